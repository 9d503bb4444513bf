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

/** Consecutive log lines of one stream, including any prefix that the daemon added. */
interface StreamRecords {
  readonly stream: 'stdout' | 'stderr'
  readonly texts: string[]
}

/**
 * Splits the stream into text records.
 * @yields the records that have arrived, in order
 * @throws see {@link readFrames}
 */
export async function* readRecords(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<StreamRecords> {
  for await (const bytes of wholeFrames(chunks)) {
    let run: StreamRecords | undefined
    for (let start = 0, end; start < bytes.length; start = end) {
      end = frameEnd(bytes, start)
      const stream = streamAt(bytes, start)
      if (run?.stream !== stream) {
        if (run !== undefined) yield run
        run = { stream, texts: [] }
      }
      run.texts.push(bytes.toString('utf8', start + HEADER_BYTES, end))
    }
    if (run !== undefined) yield run
  }
}

/**
 * Splits the stream into frames.
 * @yields frames in order
 * @throws CommandError if the daemon reports an error, after yielding every frame that preceded it
 */
export async function* readFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<StreamFrame> {
  for await (const bytes of wholeFrames(chunks)) {
    for (let start = 0, end; start < bytes.length; start = end) {
      end = frameEnd(bytes, start)
      yield { stream: streamAt(bytes, start), bytes: bytes.subarray(start + HEADER_BYTES, end) }
    }
  }
}

/** @yields the stream's bytes up to the first error, split only between frames */
async function* wholeFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  let buffered: Buffer = Buffer.alloc(0)
  for await (const chunk of chunks) {
    buffered = Buffer.concat([buffered, chunk])
    let length = 0
    while (frameEnd(buffered, length) <= buffered.length && buffered[length] !== ERROR_STREAM) {
      length = frameEnd(buffered, length)
    }
    yield buffered.subarray(0, length)
    buffered = buffered.subarray(length)
    assertNoError(buffered)
  }
  if (buffered.length > 0) throw new CommandError('the log stream ended in the middle of a record')
}

/** @throws CommandError if the first frame is too large, or is a complete error frame */
function assertNoError(bytes: Buffer): void {
  if (bytes.length < HEADER_BYTES) return
  const end = frameEnd(bytes, 0)
  const length = end - HEADER_BYTES
  if (length > RECORD_BYTES_MAX) {
    throw new CommandError(`log record of ${length} bytes is too large`)
  }
  if (bytes[0] !== ERROR_STREAM || end > bytes.length) return
  const message = bytes.toString('utf8', HEADER_BYTES, end).trimEnd()
  throw new CommandError(`error from daemon in stream: ${message}`)
}

function streamAt(bytes: Buffer, start: number): StreamFrame['stream'] {
  return bytes[start] === 2 ? 'stderr' : 'stdout'
}

/**
 * Returns the offset at which the frame at `start` ends. If the frame is incomplete, the offset
 * lies beyond the end of `bytes`.
 */
function frameEnd(bytes: Buffer, start: number): number {
  if (start + HEADER_BYTES > bytes.length) return Infinity
  return start + HEADER_BYTES + bytes.readUInt32BE(start + 4)
}
