/**
 * Exponential backoff for source addresses that keep failing. The first few failures cause no
 * delay, because users mistype tokens. The number of tracked addresses is bounded, and entries
 * expire.
 */
import { backoffMs } from '../../base/backoff.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'

/** Number of failures allowed before backoff starts. */
export const FAILURES_BEFORE_BACKOFF = 10
/** The initial delay, which doubles with each further failure up to `MAX_BACKOFF_MS`. */
const MIN_BACKOFF_MS = 1_000
export const MAX_BACKOFF_MS = 60_000
/** An address is forgotten after this long without a failure. */
const FORGET_AFTER_MS = 120_000
/** Maximum number of tracked addresses. The one with the oldest failure is evicted first. */
export const SOURCES_MAX = 1_024

/** Counts failures by source address. */
export class FailureBackoff {
  readonly #clock: Clock
  /** Ordered by the time of each address's last failure. */
  readonly #failures = new BoundedMap<string, { readonly count: number; readonly lastMs: number }>(
    SOURCES_MAX,
  )

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns how long `source` must still wait, or 0 if it may try now. */
  waitMs(source: string): number {
    const failure = this.#failures.get(source)
    if (failure === undefined || failure.count <= FAILURES_BEFORE_BACKOFF) return 0
    const doublings = failure.count - FAILURES_BEFORE_BACKOFF - 1
    const waitMs = backoffMs(doublings, { minMs: MIN_BACKOFF_MS, maxMs: MAX_BACKOFF_MS })
    return Math.max(0, failure.lastMs + waitMs - this.#clock.monotonicMs())
  }

  recordFailure(source: string): void {
    const now = this.#clock.monotonicMs()
    const previous = this.#failures.get(source)
    const recent = previous !== undefined && now - previous.lastMs < FORGET_AFTER_MS
    this.#failures.set(source, { count: recent ? previous.count + 1 : 1, lastMs: now })
  }

  forget(source: string): void {
    this.#failures.delete(source)
  }
}
