/**
 * A frame is a big-endian u32 header followed by the body. Every mesh protocol is framed because
 * libp2p does not preserve message boundaries (a send of 1 MiB arrives in pieces). A length above
 * the protocol's limit is rejected as soon as the header has arrived, before any of the body is
 * buffered.
 *
 * In the header, bit 31 marks a part of a long body, bit 30 marks its last part, and the remaining
 * bits are the length. The parts of one body are sent in order, but whole frames may come between
 * them, so a heartbeat need not wait for eight megabytes to cross a slow link.
 */
import { SwarmError } from '../../base/errors.ts'

const FRAME_HEADER_BYTES = 4

/** Maximum size of one `send`, so that other streams get a turn in between. */
export const SEND_BYTES_MAX = 64 * 1024

/** Maximum size of one part of a long body. */
const PART_BYTES_MAX = SEND_BYTES_MAX - FRAME_HEADER_BYTES

const PART_FLAG = 0x8000_0000
const LAST_PART_FLAG = 0x4000_0000
const LENGTH_MASK = 0x3fff_ffff

/** Encodes `body` as one frame. */
export function encodeFrame(body: Uint8Array): Uint8Array {
  return buildFrame(body, 0)
}

/** Encodes the byte `tag`, followed by `rest`, as one frame. */
export function encodeTaggedFrame(tag: number, rest: Uint8Array): Uint8Array {
  const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + 1 + rest.length)
  frame.writeUInt32BE(1 + rest.length)
  frame[FRAME_HEADER_BYTES] = tag
  frame.set(rest, FRAME_HEADER_BYTES + 1)
  return frame
}

/** Encodes `body` as one frame, or as several parts if it is long. */
export function encodeParts(body: Uint8Array): Uint8Array[] {
  if (body.length <= PART_BYTES_MAX) return [encodeFrame(body)]
  const parts: Uint8Array[] = []
  for (let offset = 0; offset < body.length; offset += PART_BYTES_MAX) {
    const last = offset + PART_BYTES_MAX >= body.length
    parts.push(
      buildFrame(
        body.subarray(offset, offset + PART_BYTES_MAX),
        last ? PART_FLAG | LAST_PART_FLAG : PART_FLAG,
      ),
    )
  }
  return parts
}

function buildFrame(body: Uint8Array, flags: number): Uint8Array {
  const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + body.length)
  frame.writeUInt32BE((flags | body.length) >>> 0)
  frame.set(body, FRAME_HEADER_BYTES)
  return frame
}

/**
 * Splits a byte stream into frames. Buffers at most one incomplete frame and one incomplete long
 * body, each within the limit. Bodies may share memory with the input chunks, so a caller that
 * keeps one for long should copy it.
 */
export class FrameReader {
  readonly #limitBytes: number
  /** Chunks not yet consumed, in order; `#size` is the sum of their lengths. */
  #chunks: Uint8Array[] = []
  #size = 0
  /** Parts of an incomplete long body. `#partsBytes` is the sum of their lengths. */
  #parts: Uint8Array[] = []
  #partsBytes = 0

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /**
   * Adds bytes and returns the frames that they complete.
   * @throws RESOURCE_EXHAUSTED if a frame exceeds the limit
   */
  push(chunk: Uint8Array): Uint8Array[] {
    if (chunk.length > 0) this.#chunks.push(chunk)
    this.#size += chunk.length
    const frames: Uint8Array[] = []
    for (;;) {
      const header = this.#nextHeader()
      if (header === undefined || this.#size < FRAME_HEADER_BYTES + header.length) return frames
      const body = this.#takeBody(FRAME_HEADER_BYTES + header.length)
      const completeBody = header.isPart ? this.#append(body, header.isLast) : body
      if (completeBody !== undefined) frames.push(completeBody)
    }
  }

  /** Number of buffered bytes that belong to incomplete frames. */
  get bufferedBytes(): number {
    return this.#size + this.#partsBytes
  }

  #nextHeader(): { length: number; isPart: boolean; isLast: boolean } | undefined {
    if (this.#size < FRAME_HEADER_BYTES) return undefined
    const bytes = this.#peekHeader()
    let word = 0
    for (let index = 0; index < FRAME_HEADER_BYTES; index += 1)
      word = (word << 8) | (bytes[index] ?? 0)
    const isPart = (word & PART_FLAG) !== 0
    const length = word & LENGTH_MASK
    const totalBytes = isPart ? this.#partsBytes + length : length
    if (totalBytes > this.#limitBytes) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `frame of ${totalBytes} bytes exceeds the limit of ${this.#limitBytes}`,
      )
    }
    return { length, isPart, isLast: (word & LAST_PART_FLAG) !== 0 }
  }

  /** Buffers a part, and returns the whole body after the last one. */
  #append(part: Uint8Array, isLast: boolean): Uint8Array | undefined {
    this.#parts.push(part)
    this.#partsBytes += part.length
    if (!isLast) return undefined
    const completeBody = Buffer.concat(this.#parts, this.#partsBytes)
    this.#parts = []
    this.#partsBytes = 0
    return completeBody
  }

  #peekHeader(): Uint8Array {
    const [first] = this.#chunks
    if (first !== undefined && first.length >= FRAME_HEADER_BYTES) return first
    const joined = this.#concatChunks()
    this.#chunks = [joined]
    return joined
  }

  /** Consumes a frame of `length` bytes, including its header. */
  #takeBody(length: number): Uint8Array {
    let [first] = this.#chunks
    if (first === undefined || first.length < length) {
      first = this.#concatChunks()
      this.#chunks = [first]
    }
    if (first.length > length) this.#chunks[0] = first.subarray(length)
    else this.#chunks.shift()
    this.#size -= length
    return first.subarray(FRAME_HEADER_BYTES, length)
  }

  #concatChunks(): Uint8Array {
    const joined = new Uint8Array(this.#size)
    let offset = 0
    for (const chunk of this.#chunks) {
      joined.set(chunk, offset)
      offset += chunk.length
    }
    return joined
  }
}
