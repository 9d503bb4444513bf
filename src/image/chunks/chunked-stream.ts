/** Splits a stream into chunks and computes their digests. */
import { createHash, hash } from 'node:crypto'
import { Chunker } from './chunker.ts'
import type { ChunkRun } from './transfer/frame.ts'
import { CHUNK_DIGEST_BYTES, type LayerIndex } from './layer-index.ts'

/** Whether `bytes` matches the digests that the index lists for a run of chunks. */
export function matchesIndex(
  { sizes, digests }: LayerIndex,
  { first, count }: ChunkRun,
  bytes: Uint8Array,
): boolean {
  let start = 0
  for (let chunk = first; chunk < first + count; chunk++) {
    const end = start + (sizes[chunk] ?? 0)
    const offset = chunk * CHUNK_DIGEST_BYTES
    const digest = hash('sha256', bytes.subarray(start, end), 'hex')
    const expected = digests.toString('hex', offset, offset + CHUNK_DIGEST_BYTES)
    if (digest.slice(0, 2 * CHUNK_DIGEST_BYTES) !== expected) return false
    start = end
  }
  return true
}

/** Accepts bytes incrementally and records the size and digest of each chunk. */
export class ChunkedStream {
  readonly sizes: number[] = []
  readonly digests: Buffer[] = []
  readonly #chunker = new Chunker()
  readonly #onChunk: (pieces: readonly Uint8Array[]) => void
  #hash = createHash('sha256')
  /** The data of the current chunk so far. */
  #pieces: Uint8Array[] = []
  #size = 0

  /** `onChunk` receives the content of each completed chunk. */
  constructor(onChunk: (pieces: readonly Uint8Array[]) => void = () => undefined) {
    this.#onChunk = onChunk
  }

  write(bytes: Uint8Array): void {
    for (let start = 0; start < bytes.length;) {
      const end = this.#chunker.next(bytes, start)
      const piece = bytes.subarray(start, end === 0 ? undefined : end)
      this.#hash.update(piece)
      this.#pieces.push(piece)
      this.#size += piece.length
      if (end === 0) return
      this.#finish()
      start = end
    }
  }

  /** Forces a chunk boundary at the current position. */
  forceBoundary(): void {
    this.#chunker.forceBoundary()
    if (this.#size > 0) this.#finish()
  }

  #finish(): void {
    this.sizes.push(this.#size)
    this.digests.push(this.#hash.digest().subarray(0, CHUNK_DIGEST_BYTES))
    this.#onChunk(this.#pieces)
    this.#hash = createHash('sha256')
    this.#pieces = []
    this.#size = 0
  }
}
