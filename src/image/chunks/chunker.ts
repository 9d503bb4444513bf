/**
 * Content-defined chunking. The same content produces the same chunks at any offset, and an edit
 * moves only the boundaries next to it. A rolling hash over the last 32 bytes decides where a chunk
 * ends. A boundary is less likely below the average size than above it, which narrows the size
 * distribution.
 *
 * The sizes and the gear table are part of the peer protocol, so changing them requires a new
 * version of {@link LayerIndex}. Source: Xia et al., FastCDC, USENIX ATC 2016.
 */
import { createHash } from 'node:crypto'

/** Chunk sizes in bytes. The last chunk of a stream may be smaller than `min`. */
export const CHUNK_BYTES = { min: 4 << 10, average: 16 << 10, max: 64 << 10 } as const

/**
 * Masks of the hash bits that must be zero at a boundary. The strict mask applies below the average
 * chunk size, and the loose mask above it.
 */
const STRICT_MASK = highBits(16)
const LOOSE_MASK = highBits(12)

const GEAR = Int32Array.from({ length: 256 }, (_, byte) =>
  createHash('sha256').update(`skein chunk ${byte}`).digest().readInt32LE(0),
)

/** Finds chunk boundaries in a stream that arrives incrementally. */
export class Chunker {
  /** Length of the current chunk so far, in bytes. */
  #length = 0
  #hash = 0

  /** Forces a chunk boundary, regardless of content. */
  forceBoundary(): void {
    this.#length = 0
    this.#hash = 0
  }

  /**
   * Scans `bytes` from `start`. Returns the offset at which the current chunk ends, or 0 if the
   * chunk continues past the end of `bytes`.
   */
  next(bytes: Uint8Array, start: number): number {
    let position = start + Math.max(0, CHUNK_BYTES.min - this.#length)
    const strictEnd = Math.min(bytes.length, start + CHUNK_BYTES.average - this.#length)
    const end = Math.min(bytes.length, start + CHUNK_BYTES.max - this.#length)
    let hash = this.#hash
    for (; position < strictEnd; position++) {
      hash = ((hash << 1) + (GEAR[bytes[position] ?? 0] ?? 0)) | 0
      if ((hash & STRICT_MASK) === 0) return this.#endChunk(position + 1)
    }
    for (; position < end; position++) {
      hash = ((hash << 1) + (GEAR[bytes[position] ?? 0] ?? 0)) | 0
      if ((hash & LOOSE_MASK) === 0) return this.#endChunk(position + 1)
    }
    if (this.#length + end - start === CHUNK_BYTES.max) return this.#endChunk(end)
    this.#length += bytes.length - start
    this.#hash = hash
    return 0
  }

  #endChunk(position: number): number {
    this.forceBoundary()
    return position
  }
}

function highBits(count: number): number {
  return -1 << (32 - count)
}
