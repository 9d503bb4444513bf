/** Exponential backoff. Callers that need jitter apply it to the result. */

export interface BackoffRange {
  /** The first delay. Must be positive. */
  readonly minMs: number
  readonly maxMs: number
}

/** Returns `minMs` doubled `doublings` times, capped at `maxMs`. */
export function backoffMs(doublings: number, { minMs, maxMs }: BackoffRange): number {
  return Math.min(maxMs, minMs * 2 ** doublings)
}
