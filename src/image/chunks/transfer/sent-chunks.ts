/** Tracks which chunks of a layer this node has sent, and picks the next ones to send. */
import type { Random } from '../../../base/random.ts'
import type { ChunkSource } from '../local-chunks.ts'
import { URGENCY } from './chunk-protocol.ts'
import type { ChunkSet } from '../chunk-set.ts'
import type { ChunkRun } from './frame.ts'
import type { LayerIndex } from '../layer-index.ts'

/** Send counts saturate at this value. */
const COUNT_MAX = 255

/**
 * How long to wait for a sent chunk to spread among the receivers before sending it again:
 * `PROPAGATION_FACTOR` times as long as it took to send, but at least `MIN_PROPAGATION_MS`.
 */
const PROPAGATION_FACTOR = 16
const MIN_PROPAGATION_MS = 2_000

/** Constraints on the next run. */
interface SendLimits {
  /** Maximum amount of content. */
  readonly sizeBytes: number
  /** How urgently the requester needs chunks that others already received; see {@link URGENCY}. */
  readonly urgency: number
  /** Monotonic time. */
  readonly nowMs: number
}

/** The outcome of sending a run. */
interface SendResult {
  /** Fraction of the run that was sent before it finished or the link broke, from 0 to 1. */
  readonly sentFraction: number
  /** The monotonic time at which sending started. {@link nowMs} is the time at which it ended. */
  readonly startMs: number
  readonly nowMs: number
}

/** The send history of one layer's chunks. */
export class SentChunks {
  /** How many times each chunk has been sent. */
  readonly #counts: Uint8Array
  /** When each chunk may be sent again; infinite while it is being sent. */
  readonly #resendAtMs: Float64Array
  /** The next search starts here, just after the last run that was sent. */
  #next: number

  /**
   * With `random`, the first search starts at a random chunk, so that nodes with the same layer
   * begin by sending different chunks.
   */
  constructor(count: number, random?: Random) {
    this.#counts = new Uint8Array(count)
    this.#resendAtMs = new Float64Array(count)
    this.#next = random?.integer(count) ?? 0
  }

  /**
   * Picks the next run among the least-sent chunks and removes it from `wanted`. Returns undefined
   * if none of the requested chunks is available, or if other nodes can forward the available ones.
   */
  next(
    source: Pick<ChunkSource, 'index' | 'held'>,
    wanted: ChunkSet,
    { sizeBytes, urgency, nowMs }: SendLimits,
  ): ChunkRun | undefined {
    const { index, held } = source
    const maySend = (chunk: number): boolean =>
      this.#sendCount(chunk) === 0 ||
      urgency === URGENCY.high ||
      (urgency === URGENCY.some && nowMs >= (this.#resendAtMs[chunk] ?? 0))
    const isEligible = (chunk: number): boolean =>
      wanted.has(chunk) && (held === undefined || held.has(chunk)) && maySend(chunk)
    const first = this.#leastSent(isEligible)
    if (first === undefined) return undefined
    const sendCount = this.#sendCount(first)
    const end = first < index.metadataCount ? index.metadataCount : index.sizes.length
    let last = first
    for (
      let bytes = 0;
      last < end && isEligible(last) && this.#sendCount(last) === sendCount;
      last++
    ) {
      bytes += index.sizes[last] ?? 0
      if (bytes > sizeBytes && last > first) break
      wanted.delete(last)
      this.#counts[last] = Math.min(sendCount + 1, COUNT_MAX)
      this.#resendAtMs[last] = Infinity
    }
    this.#next = last
    return { first, count: last - first }
  }

  /**
   * Records the outcome of sending a run. For a limited time, requests for the sent chunks are
   * referred to other nodes. Chunks that did not go out are not counted as sent.
   */
  onEnd({ sizes }: LayerIndex, run: ChunkRun, { sentFraction, startMs, nowMs }: SendResult): void {
    const propagationMs = Math.max(PROPAGATION_FACTOR * (nowMs - startMs), MIN_PROPAGATION_MS)
    const end = run.first + run.count
    const size = (chunk: number): number => sizes[chunk] ?? 0
    let sentBytes = 0
    for (let chunk = run.first; chunk < end; chunk++) sentBytes += size(chunk)
    sentBytes *= sentFraction
    for (let chunk = run.first; chunk < end; chunk++) {
      sentBytes -= size(chunk)
      // Rounding errors must not make a fully sent run look incomplete.
      const wasSent = sentFraction === 1 || sentBytes >= 0
      this.#resendAtMs[chunk] = wasSent ? nowMs + propagationMs : nowMs
      if (!wasSent) this.#counts[chunk] = this.#sendCount(chunk) - 1
    }
  }

  #leastSent(isEligible: (chunk: number) => boolean): number | undefined {
    const count = this.#counts.length
    let best: number | undefined
    for (let step = 0; step < count; step++) {
      const chunk = (this.#next + step) % count
      if (!isEligible(chunk)) continue
      if (best === undefined || this.#sendCount(chunk) < this.#sendCount(best)) best = chunk
      if (this.#sendCount(best) === 0) break
    }
    return best
  }

  #sendCount(chunk: number): number {
    return this.#counts[chunk] ?? 0
  }
}
