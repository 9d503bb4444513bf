/**
 * Finds what stands in a layer's former version where a changed part stands now. Both have most
 * chunks in common, in the same order: what is between the same neighbours was the same file once.
 */
import { DICTIONARY_BYTES_MAX } from './transfer/frame.ts'
import type { ChunkRun } from './transfer/frame.ts'
import { chunkKey } from './layer-index.ts'
import type { LayerIndex } from './layer-index.ts'

/** Chunks that are taken along on either side: cuts move, and content a little. */
const MARGIN = 4

/** A layer beside a former one, which is the base. */
export class Alignment {
  readonly #base: LayerIndex
  readonly #target: LayerIndex
  /** For each chunk: the one after the last common chunk before it, in the base. */
  readonly #after: Uint32Array
  /** For each chunk: the next common one, in the base. */
  readonly #before: Uint32Array

  constructor(base: LayerIndex, target: LayerIndex) {
    this.#base = base
    this.#target = target
    // A chunk that the base has twice, of zeros maybe, says nothing about the place.
    const places = new Map<string, number | undefined>()
    for (let chunk = 0; chunk < base.sizes.length; chunk++) {
      const key = chunkKey(base, chunk)
      places.set(key, places.has(key) ? undefined : chunk)
    }
    const common = Array.from(target.sizes, (_, chunk) => places.get(chunkKey(target, chunk)))
    this.#after = new Uint32Array(common.length)
    this.#before = new Uint32Array(common.length)
    for (const side of [sideOf(target, 0), sideOf(target, target.sizes.length)]) {
      const inBase = sideOf(base, side.isRest ? 0 : base.sizes.length)
      let after = inBase.start
      for (let chunk = side.start; chunk < side.end; chunk++) {
        this.#after[chunk] = after
        after = (common[chunk] ?? after - 1) + 1
      }
      let before = inBase.end
      for (let chunk = side.end - 1; chunk >= side.start; chunk--) {
        before = common[chunk] ?? before
        this.#before[chunk] = before
      }
    }
  }

  /** Chunks of the base that are most like a run of the target; undefined: there are none. */
  dictionaryFor({ first, count }: ChunkRun): ChunkRun | undefined {
    const side = sideOf(this.#base, first < this.#target.restCount ? 0 : this.#base.sizes.length)
    const start = Math.max(side.start, (this.#after[first] ?? 0) - MARGIN)
    const last = this.#before[first + count - 1] ?? 0
    const end = Math.min(side.end, Math.max(last, start) + MARGIN)
    return this.#fitting(start, end, this.#part(first))
  }

  /** How far into its stretch of changed chunks a run begins: 0 to 1. */
  #part(first: number): number {
    let start = first
    while (start > 0 && this.#after[start - 1] === this.#after[first]) start--
    let end = first + 1
    while (this.#before[end] === this.#before[first] && end < this.#before.length) end++
    return (first - start) / (end - start)
  }

  /** Of a stretch that is too long, what stands about where the run does. */
  #fitting(start: number, end: number, part: number): ChunkRun | undefined {
    if (end <= start) return undefined
    const { sizes } = this.#base
    let bytes = 0
    for (let chunk = start; chunk < end; chunk++) bytes += sizes[chunk] ?? 0
    let from = start
    for (let left = Math.max(0, bytes - DICTIONARY_BYTES_MAX) * part; left > 0; from++) {
      left -= sizes[from] ?? 0
    }
    let to = from
    for (let held = sizes[to] ?? 0; to < end && held <= DICTIONARY_BYTES_MAX; to++) {
      held += sizes[to + 1] ?? 0
    }
    return to > from ? { first: from, count: to - from } : undefined
  }
}

/** The chunks among which `chunk` stands: those of the rest, or those of the content. */
function sideOf(
  { sizes, restCount }: LayerIndex,
  chunk: number,
): { readonly start: number; readonly end: number; readonly isRest: boolean } {
  const isRest = chunk < restCount
  return isRest
    ? { start: 0, end: restCount, isRest }
    : { start: restCount, end: sizes.length, isRest }
}
