/**
 * The protocol for reading a task's output from another node: one byte stream per task, with the
 * method `agent.logs`. The request is the stream's header, and the response is one frame per line
 * (`mesh/streams/frames.ts`). The response ends at the end of the log or, when following, when the
 * task ends. The requester cancels by closing the stream. The mesh's flow control keeps the writer
 * from running ahead of the reader.
 */
import { decode, encode } from 'msgpackr'
import * as z from 'zod'
import type { LogLine } from '../runtime/output/task-log.ts'
import { SwarmError } from '../base/errors.ts'
import { encodeFrame } from '../mesh/streams/frames.ts'
import { meshStream, type HeaderOf } from '../base/mesh-method.ts'

/** Maximum size of an encoded line: two 64 Ki-character pieces plus metadata. */
export const LOG_RECORD_BYTES_MAX = 512 * 1024

/** Maximum length of a timestamp. */
const TIME_LENGTH_MAX = 64

export const LOGS_METHOD = meshStream({
  name: 'agent.logs',
  callers: 'managers',
  header: () =>
    z.object({
      taskId: z.string().regex(/^[0-9a-z]{1,32}$/),
      stdout: z.boolean(),
      stderr: z.boolean(),
      follow: z.boolean(),
      /** Number of lines to read from the end. If omitted, all lines are read. */
      tail: z.int().nonnegative().optional(),
      /** An RFC 3339 timestamp. Earlier lines are skipped. */
      since: z.string().max(TIME_LENGTH_MAX).optional(),
      /** Later lines are skipped before `tail` is applied. Releases before 0.4.0 ignore this. */
      untilMs: z.number().optional(),
      /** Asks for an empty frame after the existing lines. Releases before 0.4.0 ignore this. */
      marksBacklog: z.boolean().optional(),
    }),
})

const recordSchema = z.tuple([
  z.enum(['stdout', 'stderr']),
  z.string().max(TIME_LENGTH_MAX),
  z.string(),
])

export type LogRequest = HeaderOf<typeof LOGS_METHOD>

/** Encodes a line as a frame, truncating it if it is too long. */
export function encodeLine({ stream, time, line }: LogLine): Uint8Array {
  const body = encode([stream, time, line])
  if (body.length <= LOG_RECORD_BYTES_MAX) return encodeFrame(body)
  return encodeFrame(encode([stream, time, line.slice(0, LOG_RECORD_BYTES_MAX / 8)]))
}

/** Decodes the body of a frame. @throws INVALID_ARGUMENT */
export function decodeLine(body: Uint8Array): LogLine {
  try {
    const [stream, time, line] = recordSchema.parse(decode(body))
    return { stream, time, line }
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'logs: malformed record', { cause })
  }
}
