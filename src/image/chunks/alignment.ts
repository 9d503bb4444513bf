/**
 * Maps a changed region of a layer to the corresponding region of its previous version. The two
 * versions share most chunks in the same order, so the base data that lies between the same two
 * shared chunks is probably an older version of the same file.
 */
import { DICTIONARY_BYTES_MAX, type ChunkRun } from './transfer/frame.ts'
import { chunkKey, type LayerIndex } from './layer-index.ts'

/** Extra chunks included on each side, because boundaries and content shift slightly. */
const MARGIN = 4

/** Aligns a target layer with an earlier version of it, the base. */
export class Alignment {
  readonly #base: LayerIndex
  readonly #target: LayerIndex
  /** For each target chunk, the base position just after the preceding shared chunk. */
  readonly #baseStarts: Uint32Array
  /** For each target chunk, the base position of the next shared chunk. */
  readonly #baseEnds: Uint32Array

  constructor(base: LayerIndex, target: LayerIndex) {
    this.#base = base
    this.#target = target
    // A chunk that occurs twice in the base (zeros, for example) does not identify a position.
    const positions = new Map<string, number | undefined>()
    for (let chunk = 0; chunk < base.sizes.length; chunk++) {
      const key = chunkKey(base, chunk)
      positions.set(key, positions.has(key) ? undefined : chunk)
    }
    const basePositions = Array.from(target.sizes, (_, chunk) =>
      positions.get(chunkKey(target, chunk)),
    )
    this.#baseStarts = new Uint32Array(basePositions.length)
    this.#baseEnds = new Uint32Array(basePositions.length)
    for (const range of [streamRange(target, 0), streamRange(target, target.sizes.length)]) {
      const baseRange = streamRange(base, range.isMetadata ? 0 : base.sizes.length)
      let after = baseRange.start
      for (let chunk = range.start; chunk < range.end; chunk++) {
        this.#baseStarts[chunk] = after
        after = (basePositions[chunk] ?? after - 1) + 1
      }
      let before = baseRange.end
      for (let chunk = range.end - 1; chunk >= range.start; chunk--) {
        before = basePositions[chunk] ?? before
        this.#baseEnds[chunk] = before
      }
    }
  }

  /**
   * Returns the base chunks that best correspond to a run of target chunks, for use as a
   * compression dictionary. Returns undefined if there are none.
   */
  dictionaryFor({ first, count }: ChunkRun): ChunkRun | undefined {
    const range = streamRange(
      this.#base,
      first < this.#target.metadataCount ? 0 : this.#base.sizes.length,
    )
    const start = Math.max(range.start, (this.#baseStarts[first] ?? 0) - MARGIN)
    const last = this.#baseEnds[first + count - 1] ?? 0
    const end = Math.min(range.end, Math.max(last, start) + MARGIN)
    return this.#trimToLimit(start, end, this.#relativePosition(first))
  }

  /** Returns how far into its range of changed chunks a run starts, from 0 to 1. */
  #relativePosition(first: number): number {
    let start = first
    while (start > 0 && this.#baseStarts[start - 1] === this.#baseStarts[first]) start--
    let end = first + 1
    while (this.#baseEnds[end] === this.#baseEnds[first] && end < this.#baseEnds.length) end++
    return (first - start) / (end - start)
  }

  /**
   * Trims a range to the dictionary size limit, keeping the part at the run's relative position.
   */
  #trimToLimit(start: number, end: number, fraction: number): ChunkRun | undefined {
    if (end <= start) return undefined
    const { sizes } = this.#base
    let bytes = 0
    for (let chunk = start; chunk < end; chunk++) bytes += sizes[chunk] ?? 0
    let from = start
    for (
      let skipBytes = Math.max(0, bytes - DICTIONARY_BYTES_MAX) * fraction;
      skipBytes > 0;
      from++
    ) {
      skipBytes -= sizes[from] ?? 0
    }
    let to = from
    for (let keptBytes = sizes[to] ?? 0; to < end && keptBytes <= DICTIONARY_BYTES_MAX; to++) {
      keptBytes += sizes[to + 1] ?? 0
    }
    return to > from ? { first: from, count: to - from } : undefined
  }
}

/** Returns the range of chunk numbers of the stream (metadata or content) that contains `chunk`. */
function streamRange(
  { sizes, metadataCount }: LayerIndex,
  chunk: number,
): { readonly start: number; readonly end: number; readonly isMetadata: boolean } {
  const isMetadata = chunk < metadataCount
  return isMetadata
    ? { start: 0, end: metadataCount, isMetadata }
    : { start: metadataCount, end: sizes.length, isMetadata }
}
