/**
 * The protocol for tracing tasks on another node: one byte stream per node. Its header is the
 * target, and the response is one frame per report. The manager half-closes the stream to ask for
 * the remaining events, and resets it to cancel.
 */
import { decode, encode } from 'msgpackr'
import * as z from 'zod'
import type { NodeReport, TaskReport } from './api-types.ts'
import { SwarmError } from '../../base/errors.ts'
import { encodeFrame } from '../../mesh/streams/frames.ts'
import { objectId } from './methods.ts'

export type Report = TaskReport | NodeReport

/** The largest report is an exec whose 2 KiB of arguments are all invalid UTF-8. */
export const REPORT_BYTES_MAX = 16 * 1024

const count = z.int().nonnegative()

const task = { TaskID: objectId(), Slot: count }
const event = {
  Time: z.iso.datetime(),
  ...task,
  PID: count,
  ParentPID: count,
  UID: count,
  Command: z.string(),
}

const reportSchema = z.discriminatedUnion('Type', [
  z.object({
    Type: z.literal('exec'),
    ...event,
    Path: z.string(),
    Args: z.array(z.string()),
    Truncated: z.boolean(),
  }),
  z.object({
    Type: z.literal('connect'),
    ...event,
    Protocol: z.string(),
    Address: z.string(),
    Port: count,
  }),
  z.object({ Type: z.literal('oom'), ...event }),
  z.object({ Type: z.literal('attached'), ...task }),
  z.object({ Type: z.literal('untraceable'), ...task, Reason: z.string() }),
  z.object({ Type: z.literal('ready') }),
  z.object({ Type: z.literal('lost'), Count: count }),
])

export function encodeReport(report: Report): Uint8Array {
  return encodeFrame(encode(report))
}

/** Decodes the body of a frame. @throws INVALID_ARGUMENT */
export function decodeReport(body: Uint8Array): Report {
  try {
    return reportSchema.parse(decode(body))
  } catch {
    // The details would quote untrusted data, and differ from one retry to the next.
    throw new SwarmError('INVALID_ARGUMENT', 'it sent a malformed report')
  }
}
