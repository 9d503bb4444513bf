/**
 * The protocol for reading a task's output from another node: one byte stream per task, with the
 * method `agent.logs`. The request is the stream's header, and the response is a series of frames
 * (`mesh/streams/frames.ts`). The response ends at the end of the log or, when following, when the
 * task ends. The requester cancels by closing the stream. The mesh's flow control keeps the writer
 * from running ahead of the reader.
 *
 * A frame holds one line as MessagePack or, if the requester accepts it, a batch: `BATCH_MARK` and
 * then `<stream> <time> <text>\n` in UTF-8 for each line.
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

/** The first byte of a batch. MessagePack never uses it. */
const BATCH_MARK = Uint8Array.of(0xc1)

/** Maximum number of characters in a batch. They fit into a frame even at three bytes each. */
const BATCH_LENGTH_MAX = LOG_RECORD_BYTES_MAX / 4

const BATCH_LINE = new RegExp(`(stdout|stderr) ([^ \\n]{0,${TIME_LENGTH_MAX}}) ([^\\n]*)\\n`, 'y')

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
      /** Allows several lines in a frame. Releases before 0.4.0 ignore this. */
      acceptsBatches: z.boolean().optional(),
    }),
})

const recordSchema = z.tuple([
  z.enum(['stdout', 'stderr']),
  z.string().max(TIME_LENGTH_MAX),
  z.string(),
])

export type LogRequest = HeaderOf<typeof LOGS_METHOD>

/** Encodes lines as frames, truncating those that are too long. */
export function encodeLines(
  lines: readonly LogLine[],
  { acceptsBatches = false }: Pick<LogRequest, 'acceptsBatches'>,
): Uint8Array {
  const frames: Uint8Array[] = []
  let batch = ''
  const endBatch = (): void => {
    if (batch !== '') frames.push(encodeFrame(Buffer.concat([BATCH_MARK, Buffer.from(batch)])))
    batch = ''
  }
  for (const line of lines) {
    const text = `${line.stream} ${line.time} ${line.line}\n`
    if (batch.length + text.length > BATCH_LENGTH_MAX) endBatch()
    if (acceptsBatches && text.length <= BATCH_LENGTH_MAX) batch += text
    else frames.push(encodeLine(line))
  }
  endBatch()
  return Buffer.concat(frames)
}

function encodeLine({ stream, time, line }: LogLine): Uint8Array {
  const body = encode([stream, time, line])
  if (body.length <= LOG_RECORD_BYTES_MAX) return encodeFrame(body)
  return encodeFrame(encode([stream, time, line.slice(0, LOG_RECORD_BYTES_MAX / 8)]))
}

/** Decodes the body of a frame. @throws INVALID_ARGUMENT */
export function decodeLines(body: Uint8Array): LogLine[] {
  if (body[0] === BATCH_MARK[0]) {
    return decodeBatch(Buffer.from(body.buffer, body.byteOffset, body.length).toString('utf8', 1))
  }
  try {
    const [stream, time, line] = recordSchema.parse(decode(body))
    return [{ stream, time, line }]
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'logs: malformed record', { cause })
  }
}

function decodeBatch(text: string): LogLine[] {
  const lines: LogLine[] = []
  for (BATCH_LINE.lastIndex = 0; BATCH_LINE.lastIndex < text.length;) {
    const match = BATCH_LINE.exec(text)
    if (match === null) throw new SwarmError('INVALID_ARGUMENT', 'logs: malformed batch')
    const stream = match[1] === 'stderr' ? 'stderr' : 'stdout'
    lines.push({ stream, time: match[2] ?? '', line: match[3] ?? '' })
  }
  return lines
}
