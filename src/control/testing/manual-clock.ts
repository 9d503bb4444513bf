/** A clock that advances only on request. Timers fire in order of deadline, then of creation. */
import { setImmediate } from 'node:timers/promises'
import type { Clock, Timer } from '../../base/clock.ts'

interface PendingTimer {
  readonly atMs: number
  readonly callback: () => void
}

/** A clock for tests. */
export class ManualClock implements Clock {
  #nowMs = 1_000
  readonly #timers = new Set<PendingTimer>()

  monotonicMs(): number {
    return this.#nowMs
  }

  wallMs(): number {
    return Date.UTC(2026, 0, 1) + this.#nowMs
  }

  after(delayMs: number, callback: () => void): Timer {
    const timer: PendingTimer = { atMs: this.#nowMs + delayMs, callback }
    this.#timers.add(timer)
    return { cancel: () => this.#timers.delete(timer) }
  }

  /** Number of timers that have not fired. */
  get pending(): number {
    return this.#timers.size
  }

  /** Skips `durationMs`. The timers that became due fire during the next `advance`. */
  jump(durationMs: number): void {
    this.#nowMs += durationMs
  }

  /** Advances by `durationMs`, letting promises settle after each timer. */
  async advance(durationMs: number): Promise<void> {
    const endMs = this.#nowMs + durationMs
    for (;;) {
      await setImmediate()
      const next = this.#next()
      if (next === undefined || next.atMs > endMs) break
      this.#timers.delete(next)
      this.#nowMs = Math.max(this.#nowMs, next.atMs)
      next.callback()
    }
    this.#nowMs = endMs
  }

  #next(): PendingTimer | undefined {
    let first: PendingTimer | undefined
    for (const timer of this.#timers) {
      if (first === undefined || timer.atMs < first.atMs) first = timer
    }
    return first
  }
}
