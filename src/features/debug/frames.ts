/**
 * The frames of a debug session, which add three streams to Docker's.
 *
 * The end of the input is a frame too, so a closed connection means that the client has left.
 */
import { FRAME_STREAMS, completeFrames } from '../../http/stream-frames.ts'

export const STREAMS = { ...FRAME_STREAMS, stdin: 0, resize: 4, exit: 5 } as const

const HEADER_BYTES = 8

/** @yields each frame of `chunks` */
export async function* splitFrames(
  chunks: AsyncIterable<Buffer>,
): AsyncGenerator<{ readonly stream: number; readonly payload: Buffer }> {
  for await (const bytes of completeFrames(chunks)) {
    for (let start = 0, end; start < bytes.length; start = end) {
      end = start + HEADER_BYTES + bytes.readUInt32BE(start + 4)
      yield { stream: bytes.readUInt8(start), payload: bytes.subarray(start + HEADER_BYTES, end) }
    }
  }
}
