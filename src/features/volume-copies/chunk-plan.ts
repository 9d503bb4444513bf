/** Decides where each chunk of a new copy comes from, and reads its segments from there. */
import { SwarmError } from '../../base/errors.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import type { ManifestDiff, NumberedEntry } from './manifest-diff.ts'
import { PlannedPack } from './planned-pack.ts'
import type { ReceivedChunks } from './received-chunks.ts'
import {
  HASHED_BYTES_PER_SLICE,
  SEGMENT_BYTES,
  byIndex,
  chunksOf,
  keyOf,
  segmentLength,
  type Segment,
} from '../../volumes/scanning/segments.ts'
import type { VolumeReader } from './volume-reader.ts'

const STEPS_PER_SLICE = 2_000
/** Downloading a chunk costs about as much as searching this many files for it. */
const FILES_PER_DOWNLOAD = 100

/** The states of a chunk that is not in the existing volume. */
const MISSING = 0
const REQUESTED = 1

type ChunkLocation = readonly [path: string, offset: number]

/** An entry of the new copy, compared with the one that has its path in the existing volume. */
export interface ComparedFile {
  readonly entry: Entry
  readonly old: Entry | undefined
  /** The segments that the old file does not have at the same offset. */
  readonly changed: readonly Segment[]
}

export class ChunkPlan {
  /** The chunks that this node lacks. */
  readonly packs: PlannedPack[] = []
  /** The size of the new copy's chunks that have already been received. */
  receivedBytes = 0
  readonly diff: ManifestDiff
  readonly #received: ReceivedChunks
  /** The changed chunks that have not arrived: their state, or where the volume has them. */
  readonly #locations = new PackedMap<ChunkLocation | typeof MISSING | typeof REQUESTED>()
  readonly #slices = new StepSlices(STEPS_PER_SLICE)
  readonly #hashing = new StepSlices(HASHED_BYTES_PER_SLICE)

  private constructor(diff: ManifestDiff, received: ReceivedChunks) {
    this.diff = diff
    this.#received = received
  }

  static async create(diff: ManifestDiff, received: ReceivedChunks): Promise<ChunkPlan> {
    const plan = new ChunkPlan(diff, received)
    received.resetReads()
    for (const numbered of diff.changed()) await plan.#findChanges(plan.compare(numbered))
    if (plan.#locations.size === 0) return plan
    if (plan.#locations.size * FILES_PER_DOWNLOAD < diff.oldEntries.length)
      for (const [, entry] of diff.outdated()) await plan.#findLocations(entry)
    else for (const entry of diff.oldEntries) await plan.#findLocations(entry)
    for (const [number, entry] of diff.changed()) await plan.#requestMissing(number, entry)
    return plan
  }

  get missingBytes(): number {
    return this.packs.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  }

  compare(numbered: NumberedEntry): ComparedFile {
    const [[, entry], old] = [numbered, this.diff.oldOf(numbered)]
    if (old === undefined) return { entry, old, changed: entry.segments }
    const before = byIndex(old.segments)
    const changed = entry.segments.filter(({ index, keys }) => before.get(index)?.keys !== keys)
    return { entry, old, changed }
  }

  /**
   * Reads a segment of the new copy into the start of `buffer`, and verifies it.
   * @throws STORAGE_CORRUPT
   */
  async read(
    { entry: { path, sizeBytes }, changed }: ComparedFile,
    segment: Segment,
    { reader, buffer }: { readonly reader: VolumeReader; readonly buffer: Buffer },
  ): Promise<Buffer> {
    const bytes = buffer.subarray(0, segmentLength(segment.index, sizeBytes))
    const isChanged = changed.includes(segment)
    if (!isChanged) await reader.read(path, bytes, segment.index * SEGMENT_BYTES)
    for (const { key, offset, sizeBytes: length } of chunksOf(segment)) {
      const chunk = bytes.subarray(offset, offset + length)
      if (isChanged && !(await this.#received.read(key, chunk))) {
        const location = this.#locations.get(key)
        if (typeof location === 'object') await reader.read(location[0], chunk, location[1])
      }
      if (keyOf(chunk) !== key) {
        const message = 'the previous copy or the received data is damaged; try again'
        throw new SwarmError('STORAGE_CORRUPT', message)
      }
      await this.#hashing.maybeYield(length)
    }
    return bytes
  }

  async #findChanges({ changed }: ComparedFile): Promise<void> {
    for (const segment of changed) {
      const chunks = chunksOf(segment)
      for (const { key, sizeBytes } of chunks) {
        if (this.#received.expectRead(key)) this.receivedBytes += sizeBytes
        else this.#locations.set(key, MISSING)
      }
      await this.#slices.maybeYield(chunks.length)
    }
    await this.#slices.maybeYield()
  }

  async #findLocations({ path, segments }: Entry): Promise<void> {
    for (const segment of segments) {
      const chunks = chunksOf(segment)
      for (const { key, offset } of chunks) {
        if (this.#locations.get(key) === MISSING)
          this.#locations.set(key, [path, segment.index * SEGMENT_BYTES + offset])
      }
      await this.#slices.maybeYield(chunks.length)
    }
    await this.#slices.maybeYield()
  }

  /** A missing chunk is in changed segments only, because the old file has all the others. */
  async #requestMissing(entry: number, { segments }: Entry): Promise<void> {
    for (const [segment, content] of segments.entries()) {
      const chunks = chunksOf(content)
      for (const [chunk, { key, sizeBytes }] of chunks.entries()) {
        if (this.#locations.get(key) !== MISSING) continue
        this.#locations.set(key, REQUESTED)
        this.#packFor(sizeBytes).add({ entry, segment, chunk }, sizeBytes)
      }
      await this.#slices.maybeYield(chunks.length)
    }
    await this.#slices.maybeYield()
  }

  #packFor(sizeBytes: number): PlannedPack {
    const last = this.packs.at(-1)
    if (last?.canAdd(sizeBytes) === true) return last
    const pack = new PlannedPack()
    this.packs.push(pack)
    return pack
  }
}
