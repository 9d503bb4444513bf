/** Limits the rate of each caller with its own token bucket. It uses no timer. */
import type { Clock } from './clock.ts'

/** At this number of buckets, those that have refilled completely are dropped. */
const BUCKETS_MAX = 1_000

interface Limit {
  /** The size of a bucket. */
  readonly burst: number
  /** The refill rate. */
  readonly perSecond: number
}

export class TokenBuckets {
  readonly #clock: Clock
  readonly #limit: Limit
  readonly #buckets = new Map<string, { readonly tokens: number; readonly atMs: number }>()

  constructor(clock: Clock, limit: Limit) {
    this.#clock = clock
    this.#limit = limit
  }

  /**
   * Takes `tokens` from the caller's bucket and returns 0. If too few are left, it takes nothing
   * and returns the number of seconds to wait.
   */
  take(caller: string, tokens = 1): number {
    const atMs = this.#clock.monotonicMs()
    const remaining = this.#remainingAt(caller, atMs) - tokens
    if (remaining < 0) return Math.ceil(-remaining / this.#limit.perSecond)
    if (this.#buckets.size >= BUCKETS_MAX) this.#dropFullBuckets(atMs)
    this.#buckets.set(caller, { tokens: remaining, atMs })
    return 0
  }

  #dropFullBuckets(atMs: number): void {
    for (const caller of this.#buckets.keys()) {
      if (this.#remainingAt(caller, atMs) === this.#limit.burst) this.#buckets.delete(caller)
    }
  }

  #remainingAt(caller: string, atMs: number): number {
    const { burst, perSecond } = this.#limit
    const before = this.#buckets.get(caller)
    if (before === undefined) return burst
    return Math.min(burst, before.tokens + ((atMs - before.atMs) * perSecond) / 1000)
  }
}
