/** Frames datagrams on a byte stream, each with a big-endian length prefix. */
import { SwarmError } from '../../base/errors.ts'

const LENGTH_BYTES = 2

/** The largest size that the length prefix can express, which is more than UDP can carry. */
const DATAGRAM_BYTES_MAX = 0xffff

/** The size of the length prefix and the maximum size of a datagram. */
interface FrameLimits {
  readonly lengthBytes: number
  readonly bytesMax: number
}

const UDP_LIMITS: FrameLimits = { lengthBytes: LENGTH_BYTES, bytesMax: DATAGRAM_BYTES_MAX }

/** Adds the length prefix to a datagram. */
export function encodeFrame(datagram: Uint8Array): Uint8Array {
  const length = Math.min(datagram.length, DATAGRAM_BYTES_MAX)
  const frame = new Uint8Array(LENGTH_BYTES + length)
  frame[0] = length >> 8
  frame[1] = length & 0xff
  frame.set(datagram.subarray(0, length), LENGTH_BYTES)
  return frame
}

/**
 * Splits a stream of frames into datagrams. A truncated final frame is dropped.
 * @yields each datagram, as a view into a larger private buffer
 * @throws INVALID_ARGUMENT if a datagram is too long
 */
export async function* readFrames(
  source: AsyncIterable<Uint8Array>,
  { lengthBytes, bytesMax }: FrameLimits = UDP_LIMITS,
): AsyncGenerator<Buffer> {
  let buffer = Buffer.alloc(0)
  for await (const chunk of source) {
    buffer = Buffer.concat([buffer, chunk])
    while (buffer.length >= lengthBytes) {
      const length = buffer.readUIntBE(0, lengthBytes)
      if (length > bytesMax) {
        throw new SwarmError('INVALID_ARGUMENT', `datagram: ${length} bytes, limit is ${bytesMax}`)
      }
      const end = lengthBytes + length
      if (buffer.length < end) break
      yield buffer.subarray(lengthBytes, end)
      buffer = buffer.subarray(end)
    }
  }
}
