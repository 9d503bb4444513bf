/** Datagrams on a byte stream: their length, big-endian, then the datagram. */
import { SwarmError } from '../../base/errors.ts'

const LENGTH_BYTES = 2

/** Most bytes of one datagram: what the length can say, and more than UDP can carry. */
const DATAGRAM_BYTES_MAX = 0xffff

/** How large datagrams are, and the numbers before them. */
interface FrameLimits {
  readonly lengthBytes: number
  readonly bytesMax: number
}

const UDP_LIMITS: FrameLimits = { lengthBytes: LENGTH_BYTES, bytesMax: DATAGRAM_BYTES_MAX }

/** `datagram` with its length in front. */
export function frameOf(datagram: Uint8Array): Uint8Array {
  const length = Math.min(datagram.length, DATAGRAM_BYTES_MAX)
  const frame = new Uint8Array(LENGTH_BYTES + length)
  frame[0] = length >> 8
  frame[1] = length & 0xff
  frame.set(datagram.subarray(0, length), LENGTH_BYTES)
  return frame
}

/**
 * The datagrams in a stream of frames; the rest of a frame that was cut off is dropped.
 * @yields one datagram, in a view of a larger buffer that nobody else has
 * @throws INVALID_ARGUMENT for one that is too long
 */
export async function* unframed(
  source: AsyncIterable<Uint8Array>,
  { lengthBytes, bytesMax }: FrameLimits = UDP_LIMITS,
): AsyncGenerator<Buffer> {
  let buffer = Buffer.alloc(0)
  for await (const chunk of source) {
    buffer = Buffer.concat([buffer, chunk])
    while (buffer.length >= lengthBytes) {
      const length = buffer.readUIntBE(0, lengthBytes)
      if (length > bytesMax) {
        throw new SwarmError('INVALID_ARGUMENT', `datagram: ${length} bytes, ${bytesMax} allowed`)
      }
      const end = lengthBytes + length
      if (buffer.length < end) break
      yield buffer.subarray(lengthBytes, end)
      buffer = buffer.subarray(end)
    }
  }
}
