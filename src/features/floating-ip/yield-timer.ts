/** Decides when an outranked node lowers its priority for one address. */
import { backoffMs } from '../../base/backoff.ts'

/**
 * How long a holder must be outranked. Yielding breaks the connections to every port, so the
 * shortest wait outlasts the restart of a task. It doubles each time it yields, to limit flapping.
 */
export const YIELD_WAIT = { minMs: 10_000, maxMs: 320_000 }

/** The wait returns to its minimum after this long without yielding. */
export const CALM_MS = 900_000

type State =
  | { readonly type: 'competing' | 'yielding' }
  | { readonly type: 'waiting'; readonly untilMs: number }

export class YieldTimer {
  #state: State = { type: 'competing' }
  #recentCount = 0
  #lastMs = -Infinity

  get state(): State['type'] {
    return this.#state.type
  }

  step(node: { readonly isOutranked: boolean; readonly isHeld: boolean }, nowMs: number): void {
    if (!node.isOutranked) this.#state = { type: 'competing' }
    // A backup has no connections to lose.
    else if (!node.isHeld) this.#state = { type: 'yielding' }
    else if (this.#state.type === 'competing') {
      if (nowMs - this.#lastMs >= CALM_MS) this.#recentCount = 0
      const untilMs = nowMs + backoffMs(this.#recentCount, YIELD_WAIT)
      this.#state = { type: 'waiting', untilMs }
    } else if (this.#state.type === 'waiting' && nowMs >= this.#state.untilMs) {
      this.#state = { type: 'yielding' }
      this.#recentCount += 1
      this.#lastMs = nowMs
    }
  }
}
