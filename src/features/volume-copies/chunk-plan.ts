/** Decides where each chunk of a new copy comes from, and reads its segments from there. */
import { SwarmError } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { Entry } from '../../volumes/scanning/manifest.ts'
import type { PackPart } from './messages.ts'
import type { ReceivedChunks } from './received-chunks.ts'
import {
  HASHED_BYTES_PER_TURN,
  SEGMENT_BYTES,
  byIndex,
  chunksOf,
  keyOf,
  segmentLength,
  type Segment,
} from '../../volumes/scanning/segments.ts'
import type { VolumeReader } from './volume-reader.ts'
import { PACK_BYTES_MAX, PACK_CHUNKS_MAX } from './methods.ts'

const STEPS_PER_TURN = 2_000

/** Chunks to ask the source for in one request. */
export interface PlannedPack {
  readonly parts: PackPart[]
  chunkCount: number
  sizeBytes: number
}

interface ChunkLocation {
  readonly path: string
  readonly offset: number
}

export class ChunkPlan {
  /** The chunks that this node lacks. */
  readonly packs: PlannedPack[] = []
  /** The size of the new copy's data, less the chunks that have already been received. */
  unreceivedBytes = 0
  /** The files of the existing volume, by path. */
  readonly oldFiles = new Map<string, Entry>()
  readonly #received: ReceivedChunks
  /** The segments that the existing volume does not have at the same offset. */
  readonly #changed = new Set<Segment>()
  /** Where the existing volume has the chunks of those segments, if it does. */
  readonly #locations = new Map<string, ChunkLocation | undefined>()
  readonly #slices = new StepSlices(STEPS_PER_TURN)
  readonly #hashing = new StepSlices(HASHED_BYTES_PER_TURN)

  private constructor(received: ReceivedChunks) {
    this.#received = received
  }

  static async create(
    { entries, oldEntries }: Readonly<Record<'entries' | 'oldEntries', readonly Entry[]>>,
    received: ReceivedChunks,
  ): Promise<ChunkPlan> {
    const plan = new ChunkPlan(received)
    for (const entry of oldEntries) {
      if (entry.type === 'file') plan.oldFiles.set(entry.path, entry)
      await plan.#slices.maybeYield()
    }
    received.resetReads()
    for (const entry of entries) await plan.#findChanges(entry)
    if (plan.#locations.size === 0) return plan
    for (const entry of oldEntries) await plan.#findLocations(entry)
    for (const [number, entry] of entries.entries()) await plan.#requestMissing(number, entry)
    return plan
  }

  isChanged(segment: Segment): boolean {
    return this.#changed.has(segment)
  }

  /**
   * Reads a segment of the new copy into the start of `buffer`, and verifies it.
   * @throws STORAGE_CORRUPT
   */
  async read(
    { path, sizeBytes }: Entry,
    segment: Segment,
    { reader, buffer }: { readonly reader: VolumeReader; readonly buffer: Buffer },
  ): Promise<Buffer> {
    const bytes = buffer.subarray(0, segmentLength(segment.index, sizeBytes))
    const isChanged = this.isChanged(segment)
    if (!isChanged) await reader.read(path, bytes, segment.index * SEGMENT_BYTES)
    for (const { key, offset, sizeBytes: length } of chunksOf(segment)) {
      const chunk = bytes.subarray(offset, offset + length)
      if (isChanged && !(await this.#received.read(key, chunk))) {
        const location = this.#locations.get(key)
        if (location !== undefined) await reader.read(location.path, chunk, location.offset)
      }
      if (keyOf(chunk) !== key) {
        const message = 'the previous copy or the received data is damaged; try again'
        throw new SwarmError('STORAGE_CORRUPT', message)
      }
      await this.#hashing.maybeYield(length)
    }
    return bytes
  }

  async #findChanges({ path, segments, sizeBytes }: Entry): Promise<void> {
    const oldFile = this.oldFiles.get(path)
    const old = oldFile && byIndex(oldFile.segments)
    for (const segment of segments) {
      this.unreceivedBytes += segmentLength(segment.index, sizeBytes)
      if (old?.get(segment.index)?.keys === segment.keys) continue
      this.#changed.add(segment)
      const chunks = chunksOf(segment)
      for (const chunk of chunks) {
        if (this.#received.expectRead(chunk.key)) this.unreceivedBytes -= chunk.sizeBytes
        else this.#locations.set(chunk.key, undefined)
      }
      await this.#slices.maybeYield(chunks.length)
    }
    await this.#slices.maybeYield()
  }

  async #findLocations({ path, segments }: Entry): Promise<void> {
    for (const segment of segments) {
      const chunks = chunksOf(segment)
      for (const { key, offset } of chunks) {
        if (this.#locations.has(key))
          this.#locations.set(key, { path, offset: segment.index * SEGMENT_BYTES + offset })
      }
      await this.#slices.maybeYield(chunks.length)
    }
  }

  async #requestMissing(entry: number, { segments }: Entry): Promise<void> {
    for (const [position, segment] of segments.entries()) {
      if (!this.isChanged(segment)) continue
      const chunks = chunksOf(segment)
      const part: PackPart = { entry, segment: position, chunks: [] }
      let partBytes = 0
      for (const [number, { key, sizeBytes }] of chunks.entries()) {
        // Deleting the key keeps a repeated chunk from being requested twice.
        if (this.#locations.get(key) !== undefined || !this.#locations.delete(key)) continue
        part.chunks.push(number)
        partBytes += sizeBytes
      }
      if (partBytes > 0) this.#addPart(part, partBytes)
      await this.#slices.maybeYield(chunks.length)
    }
  }

  #addPart(part: PackPart, sizeBytes: number): void {
    const last = this.packs.at(-1)
    const chunkCount = part.chunks.length
    if (
      last === undefined ||
      last.sizeBytes + sizeBytes > PACK_BYTES_MAX ||
      last.chunkCount + chunkCount > PACK_CHUNKS_MAX
    ) {
      this.packs.push({ parts: [part], chunkCount, sizeBytes })
      return
    }
    last.parts.push(part)
    last.chunkCount += chunkCount
    last.sizeBytes += sizeBytes
  }
}
