/** Which chunks of a layer a node has sent, and which it sends next. */
import type { Random } from '../../../base/random.ts'
import type { ChunkSource } from '../local-chunks.ts'
import { URGENCY } from './chunk-protocol.ts'
import type { ChunkSet } from '../chunk-set.ts'
import type { ChunkRun } from './frame.ts'
import type { LayerIndex } from '../layer-index.ts'

/** Counts end here: who sent a chunk so often has sent enough. */
const COUNT_MAX = 255

/**
 * Time for a node to pass on what it has got, and for others to pass it on further: a multiple of
 * what sending it took, and milliseconds. Then it is sent again.
 */
const PASSING_TIMES = 16
const PASSING_MS_MIN = 2_000

/** What a node would send. */
interface SendingLimits {
  /** Bytes of content. */
  readonly sizeBytes: number
  /** How much what others got already is needed: one of {@link URGENCY}. */
  readonly urgency: number
  /** Monotonic. */
  readonly nowMs: number
}

/** How a run ended. */
interface SendingEnd {
  /** How much of it left before it was over or the link broke, from 0 to 1. */
  readonly sentPart: number
  /** Monotonic, as {@link nowMs}. */
  readonly beganMs: number
  readonly nowMs: number
}

/** The turns of one layer's chunks. */
export class SentChunks {
  /** How often each was sent. */
  readonly #counts: Uint8Array
  /** When it may be sent again; infinite while it is being sent. */
  readonly #dueMs: Float64Array
  /** Where the search begins: behind what was sent last. */
  #next: number

  /** Nodes that all have the layer begin at different places. */
  constructor(count: number, random: Random) {
    this.#counts = new Uint8Array(count)
    this.#dueMs = new Float64Array(count)
    this.#next = random.integer(count)
  }

  /**
   * The next run of those that were sent least, which leaves `wanted`; undefined: none is here, or
   * others can send them.
   */
  next(
    source: Pick<ChunkSource, 'index' | 'held'>,
    wanted: ChunkSet,
    { sizeBytes, urgency, nowMs }: SendingLimits,
  ): ChunkRun | undefined {
    const { index, held } = source
    const isDue = (chunk: number): boolean =>
      this.#timesOf(chunk) === 0 ||
      urgency === URGENCY.high ||
      (urgency === URGENCY.some && nowMs >= (this.#dueMs[chunk] ?? 0))
    const isPossible = (chunk: number): boolean =>
      wanted.has(chunk) && (held === undefined || held.has(chunk)) && isDue(chunk)
    const first = this.#leastSent(isPossible)
    if (first === undefined) return undefined
    const times = this.#timesOf(first)
    const end = first < index.restCount ? index.restCount : index.sizes.length
    let last = first
    for (let bytes = 0; last < end && isPossible(last) && this.#timesOf(last) === times; last++) {
      bytes += index.sizes[last] ?? 0
      if (bytes > sizeBytes && last > first) break
      wanted.delete(last)
      this.#counts[last] = Math.min(times + 1, COUNT_MAX)
      this.#dueMs[last] = Infinity
    }
    this.#next = last
    return { first, count: last - first }
  }

  /**
   * Others are asked first for what has left, but not long; what has not left counts as never sent.
   */
  onEnd({ sizes }: LayerIndex, run: ChunkRun, { sentPart, beganMs, nowMs }: SendingEnd): void {
    const passingMs = Math.max(PASSING_TIMES * (nowMs - beganMs), PASSING_MS_MIN)
    const end = run.first + run.count
    const size = (chunk: number): number => sizes[chunk] ?? 0
    let leftBytes = 0
    for (let chunk = run.first; chunk < end; chunk++) leftBytes += size(chunk)
    leftBytes *= sentPart
    for (let chunk = run.first; chunk < end; chunk++) {
      leftBytes -= size(chunk)
      // The parts of a whole need not add up to it exactly.
      const hasLeft = sentPart === 1 || leftBytes >= 0
      this.#dueMs[chunk] = hasLeft ? nowMs + passingMs : nowMs
      if (!hasLeft) this.#counts[chunk] = this.#timesOf(chunk) - 1
    }
  }

  #leastSent(isPossible: (chunk: number) => boolean): number | undefined {
    const count = this.#counts.length
    let best: number | undefined
    for (let step = 0; step < count; step++) {
      const chunk = (this.#next + step) % count
      if (!isPossible(chunk)) continue
      if (best === undefined || this.#timesOf(chunk) < this.#timesOf(best)) best = chunk
      if (this.#timesOf(best) === 0) break
    }
    return best
  }

  #timesOf(chunk: number): number {
    return this.#counts[chunk] ?? 0
  }
}
