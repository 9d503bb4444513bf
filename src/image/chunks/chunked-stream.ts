/** The chunks of a stream, with their digests. */
import { createHash } from 'node:crypto'
import { Chunker } from './chunker.ts'
import type { ChunkRun } from './transfer/frame.ts'
import { CHUNK_DIGEST_BYTES } from './layer-index.ts'
import type { LayerIndex } from './layer-index.ts'

/** Whether the content of a run of chunks is what the index says. */
export function areRight(
  { sizes, digests }: LayerIndex,
  { first, count }: ChunkRun,
  bytes: Uint8Array,
): boolean {
  let start = 0
  for (let chunk = first; chunk < first + count; chunk++) {
    const end = start + (sizes[chunk] ?? 0)
    const place = chunk * CHUNK_DIGEST_BYTES
    const digest = createHash('sha256').update(bytes.subarray(start, end)).digest()
    if (digest.compare(digests, place, place + CHUNK_DIGEST_BYTES, 0, CHUNK_DIGEST_BYTES) !== 0) {
      return false
    }
    start = end
  }
  return true
}

/** Takes bytes piece by piece. */
export class ChunkedStream {
  readonly sizes: number[] = []
  readonly digests: Buffer[] = []
  readonly #chunker = new Chunker()
  readonly #onChunk: (pieces: readonly Uint8Array[]) => void
  #hash = createHash('sha256')
  /** Of the chunk that is open. */
  #pieces: Uint8Array[] = []
  #size = 0

  /** `onChunk` gets the content of each. */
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

  /** The open chunk ends here. */
  cut(): void {
    this.#chunker.cut()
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
