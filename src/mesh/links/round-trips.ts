/**
 * How late something may come over a link, from the answers to its pings. What a line loses is sent
 * again after a round trip or two, and again when that is lost too: so a peer lives until it was
 * silent for ten round trips, and for no shorter than on a fast network. Of the last answers one of
 * the slowest counts: on a line that loses packets many answers are late, on a fast one with busy
 * machines few are.
 */

/** Answers that are remembered. */
const SAMPLES = 8
/** Which of them counts: one quarter may be later. */
const RANK = 0.75
/** Answers after which they need not follow each other quickly. */
const SETTLED_SAMPLES = 4
/** Up to this round trip a line is a fast one: ten of them are less than any timeout. */
const FAST_MS = 100
/** Round trips that something may be late: it may be lost three times in a row. */
const LATE_ROUND_TRIPS = 10
/** Where a line is still slower, something else is wrong with it. */
export const LATE_MAX_MS = 15_000

/** The last answers over one link. */
export class RoundTrips {
  #samples: readonly number[] = []
  /** The one of them that counts. */
  #typicalMs = 0

  note(sampleMs: number): void {
    this.#samples = [...this.#samples, sampleMs].slice(-SAMPLES)
    const ascending = this.#samples.toSorted((a, b) => a - b)
    this.#typicalMs = ascending[Math.ceil(RANK * ascending.length) - 1] ?? 0
  }

  /**
   * Whether the last answers say the same, so that the next one can wait. A slow line is believed
   * later: the first answers are late where a machine is busy with its start.
   */
  get isSettled(): boolean {
    const last = this.#samples.at(-1) ?? 0
    const { length } = this.#samples
    if (this.#typicalMs > FAST_MS) return length === SAMPLES && last > FAST_MS
    return length >= SETTLED_SAMPLES && last <= FAST_MS
  }

  /** How much later than on a fast network something may come; undefined before any answer. */
  get lateMs(): number | undefined {
    if (this.#samples.length === 0) return undefined
    const lateMs = LATE_ROUND_TRIPS * Math.max(0, this.#typicalMs - FAST_MS)
    return Math.min(LATE_MAX_MS, Math.round(lateMs))
  }
}
