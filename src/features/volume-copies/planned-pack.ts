/** The chunks to ask the source for in one request, by their positions in its manifest. */
import type { PackPart } from './messages.ts'
import { PACK_BYTES_MAX, PACK_CHUNKS_MAX } from './methods.ts'

const FIELDS = 3

type ChunkPosition = Readonly<Record<'entry' | 'segment' | 'chunk', number>>

export class PlannedPack {
  readonly #positions = new Uint32Array(FIELDS * PACK_CHUNKS_MAX)
  #count = 0
  #sizeBytes = 0

  get sizeBytes(): number {
    return this.#sizeBytes
  }

  canAdd(sizeBytes: number): boolean {
    return this.#count < PACK_CHUNKS_MAX && this.#sizeBytes + sizeBytes <= PACK_BYTES_MAX
  }

  add({ entry, segment, chunk }: ChunkPosition, sizeBytes: number): void {
    this.#positions.set([entry, segment, chunk], FIELDS * this.#count++)
    this.#sizeBytes += sizeBytes
  }

  /** Groups the chunks by segment. */
  parts(): PackPart[] {
    const parts: PackPart[] = []
    for (let start = 0; start < FIELDS * this.#count; start += FIELDS) {
      const [entry = 0, segment = 0, chunk = 0] = this.#positions.subarray(start, start + FIELDS)
      const last = parts.at(-1)
      if (last?.entry === entry && last.segment === segment) last.chunks.push(chunk)
      else parts.push({ entry, segment, chunks: [chunk] })
    }
    return parts
  }
}
