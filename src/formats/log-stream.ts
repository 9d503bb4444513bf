/**
 * Decodes the daemon's multiplexed log stream. Each frame is an 8-byte header (stream, three zeros,
 * length) followed by one record. Source: Docker Engine API, "Stream format".
 */
import { CommandError } from '../base/command-error.ts'

const HEADER_BYTES = 8

/** Maximum size of a record. The daemon's lines are far shorter. */
const RECORD_BYTES_MAX = 16 * 1024 * 1024

/** ID of the stream that carries the daemon's own errors. */
const ERROR_STREAM = 3

/** A chunk of a process's output. */
interface StreamFrame {
  readonly stream: 'stdout' | 'stderr'
  readonly bytes: Buffer
}

/** A log line, including any prefix that the daemon added. */
interface StreamRecord {
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
}

/**
 * Splits the stream into text records.
 * @yields records in order
 * @throws see {@link readFrames}
 */
export async function* readRecords(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<StreamRecord> {
  for await (const { stream, bytes } of readFrames(chunks)) {
    yield { stream, text: bytes.toString('utf8') }
  }
}

/**
 * Splits the stream into frames.
 * @yields frames in order
 * @throws CommandError if the daemon reports an error, after yielding every frame that preceded it
 */
export async function* readFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<StreamFrame> {
  let buffered: Buffer = Buffer.alloc(0)
  for await (const chunk of chunks) {
    buffered = buffered.length === 0 ? Buffer.from(chunk) : Buffer.concat([buffered, chunk])
    for (let end = frameEnd(buffered); end <= buffered.length; end = frameEnd(buffered)) {
      const bytes = buffered.subarray(HEADER_BYTES, end)
      if (buffered[0] === ERROR_STREAM) {
        throw new CommandError(`error from daemon in stream: ${bytes.toString('utf8').trimEnd()}`)
      }
      yield { stream: buffered[0] === 2 ? 'stderr' : 'stdout', bytes }
      buffered = buffered.subarray(end)
    }
  }
  if (buffered.length > 0) throw new CommandError('the log stream ended in the middle of a record')
}

/**
 * Returns the offset at which the first frame ends. If the frame is incomplete, the offset lies
 * beyond the end of `bytes`.
 */
function frameEnd(bytes: Buffer): number {
  if (bytes.length < HEADER_BYTES) return Infinity
  const length = bytes.readUInt32BE(4)
  if (length > RECORD_BYTES_MAX)
    throw new CommandError(`log record of ${length} bytes is too large`)
  return HEADER_BYTES + length
}
