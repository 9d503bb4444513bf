/**
 * A manually advanced clock for tests and simulations. Timers fire in order of due time, then of
 * creation, and all work triggered by one timer runs before the next fires. Tests that use real
 * disks can set `pace`, the number of real milliseconds that each simulated millisecond takes.
 */
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import type { Clock, Timer } from '../../base/clock.ts'

interface PendingTimer {
  readonly dueMs: number
  readonly serial: number
  readonly callback: () => void
}

/** Maximum simulated time between checks of a condition. */
const POLL_INTERVAL_MS = 100

/** A `Clock` that only moves when a test advances it. */
export class SimulatedClock implements Clock {
  #nowMs = 0
  #serial = 0
  readonly #pending = new Set<PendingTimer>()
  readonly #pace: number

  constructor(options: { readonly pace?: number } = {}) {
    this.#pace = options.pace ?? 0
  }

  monotonicMs(): number {
    return this.#nowMs
  }

  wallMs(): number {
    return this.#nowMs
  }

  after(delayMs: number, callback: () => void): Timer {
    this.#serial += 1
    const pending = { dueMs: this.#nowMs + delayMs, serial: this.#serial, callback }
    this.#pending.add(pending)
    return { cancel: () => this.#pending.delete(pending) }
  }

  /** Number of timers that have not fired yet. */
  get pendingTimers(): number {
    return this.#pending.size
  }

  /** Advances the clock by `durationMs`, firing timers one by one. */
  async advance(durationMs: number): Promise<void> {
    const endMs = this.#nowMs + durationMs
    await setImmediate()
    for (let next = this.#nextTimer(endMs); next !== undefined; next = this.#nextTimer(endMs)) {
      await this.#elapse(next.dueMs)
      if (!this.#pending.delete(next)) continue
      next.callback()
      await setImmediate()
    }
    await this.#elapse(endMs)
  }

  /** Advances the clock without firing timers, as if the process had been suspended. */
  stall(durationMs: number): void {
    this.#nowMs += durationMs
  }

  /**
   * Advances the clock until `condition` holds or `limitMs` has passed. Returns whether it holds.
   */
  async advanceUntil(condition: () => boolean, limitMs: number): Promise<boolean> {
    const endMs = this.#nowMs + limitMs
    await setImmediate()
    while (!condition() && this.#nowMs < endMs) {
      const next = this.#nextTimer(endMs)
      const dueMs = Math.min(next?.dueMs ?? endMs, endMs, this.#nowMs + POLL_INTERVAL_MS)
      await this.advance(dueMs - this.#nowMs)
    }
    return condition()
  }

  async #elapse(untilMs: number): Promise<void> {
    const durationMs = Math.max(0, untilMs - this.#nowMs)
    if (this.#pace > 0 && durationMs > 0) await sleep(durationMs * this.#pace)
    this.#nowMs += durationMs
  }

  #nextTimer(endMs: number): PendingTimer | undefined {
    let first: PendingTimer | undefined
    for (const timer of this.#pending) {
      if (timer.dueMs > endMs) continue
      if (first === undefined || timer.dueMs < first.dueMs) first = timer
    }
    return first
  }
}
