/**
 * Estimates a link's latency allowance from its ping responses. A lost packet is retransmitted
 * after a round trip or two, and may be lost again, so a peer counts as alive until it has been
 * silent for ten round trips, and never for less time than on a fast network. The estimate uses a
 * high percentile of the recent samples, because many responses are late on a lossy link but only a
 * few on a fast link between busy machines.
 */

/** Number of samples kept. */
const SAMPLES = 8
/** The percentile used, so that a quarter of the samples may be slower. */
const PERCENTILE = 0.75
/** Number of samples after which a fast link needs no more frequent measurements. */
const SETTLED_SAMPLES = 4
/** A link with an RTT up to this is fast: ten round trips take less than any timeout. */
const FAST_RTT_MS = 100
/** The allowance in round trips, which covers losing a packet three times in a row. */
const ALLOWED_ROUND_TRIPS = 10
/** Maximum allowance. A link that is slower than this has some other problem. */
export const MAX_ALLOWANCE_MS = 15_000

/** The recent RTT samples of one link. */
export class RttEstimator {
  #samples: readonly number[] = []
  /** The sample at `PERCENTILE`. */
  #typicalMs = 0

  record(sampleMs: number): void {
    this.#samples = [...this.#samples, sampleMs].slice(-SAMPLES)
    const ascending = this.#samples.toSorted((a, b) => a - b)
    this.#typicalMs = ascending[Math.ceil(PERCENTILE * ascending.length) - 1] ?? 0
  }

  /**
   * Whether the recent samples agree, so that the next measurement can wait. A slow link needs more
   * samples, because a machine that is still starting up also responds late.
   */
  get isSettled(): boolean {
    const last = this.#samples.at(-1) ?? 0
    const { length } = this.#samples
    if (this.#typicalMs > FAST_RTT_MS) return length === SAMPLES && last > FAST_RTT_MS
    return length >= SETTLED_SAMPLES && last <= FAST_RTT_MS
  }

  /** Whether there are two samples. A rate limiter lets the first packets through quickly. */
  get isConfirmed(): boolean {
    return this.#samples.length > 1
  }

  /** The extra delay to allow compared with a fast network. Undefined before the first sample. */
  get lateMs(): number | undefined {
    if (this.#samples.length === 0) return undefined
    const lateMs = ALLOWED_ROUND_TRIPS * Math.max(0, this.#typicalMs - FAST_RTT_MS)
    return Math.min(MAX_ALLOWANCE_MS, Math.round(lateMs))
  }
}
