/**
 * Generates the core's ticks from the monotonic clock. It does not wake the process for idle ticks:
 * the owner reports how many there are, and `catchUp` accounts for them before anything else
 * accesses the core.
 *
 * However late the timer fires (a stalled event loop, a suspended process), it counts as ONE tick.
 * A burst would let a follower campaign before reading the heartbeats waiting in its sockets, and
 * let a leader run down its lease without reading any responses. A late timer after an idle period
 * counts as no tick at all. Delays of less than a tick are made up, which keeps the mean interval
 * correct.
 */
import type { Clock, Timer } from '../base/clock.ts'

interface TickerHooks {
  readonly onTick: () => void
  /** Reports that `ticks` idle ticks have passed. */
  readonly onIdleTicks: (ticks: number) => void
  /** Returns the number of upcoming ticks with nothing to do. */
  readonly idleTicks: () => number
}

/** Calls `onTick` about every `tickMs`, except while idle. */
export class Ticker {
  readonly #clock: Clock
  readonly #tickMs: number
  readonly #hooks: TickerHooks
  /** When the next non-idle tick is due. */
  #dueMs = 0
  /** Idle ticks before `#dueMs` that have not been accounted for yet. */
  #idleTicks = 0
  #timer: Timer | undefined

  constructor(clock: Clock, tickMs: number, hooks: TickerHooks) {
    this.#clock = clock
    this.#tickMs = tickMs
    this.#hooks = hooks
  }

  start(): void {
    this.#dueMs = this.#clock.monotonicMs() + this.#tickMs
    this.#arm()
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#idleTicks = 0
  }

  /** Accounts for elapsed idle ticks. Must be called before accessing the core. */
  catchUp(): void {
    if (this.#idleTicks === 0) return
    const leftMs = this.#dueMs - this.#clock.monotonicMs()
    const left = Math.min(this.#idleTicks, Math.max(0, Math.ceil(leftMs / this.#tickMs) - 1))
    const passed = this.#idleTicks - left
    this.#idleTicks = left
    if (passed > 0) this.#hooks.onIdleTicks(passed)
  }

  /** Shortens the idle period if there is now something to do sooner. */
  reschedule(): void {
    if (this.#idleTicks === 0) return
    this.catchUp()
    const excess = this.#idleTicks - this.#hooks.idleTicks()
    if (excess <= 0) return
    this.#idleTicks -= excess
    this.#dueMs -= excess * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }

  #arm(): void {
    const delayMs = Math.max(0, this.#dueMs - this.#clock.monotonicMs())
    this.#timer = this.#clock.after(delayMs, () => this.#onTimer())
  }

  #onTimer(): void {
    const lateMs = this.#clock.monotonicMs() - this.#dueMs
    const wasIdle = this.#idleTicks > 0
    this.catchUp()
    const isLate = lateMs >= this.#tickMs
    this.#dueMs += isLate ? lateMs + this.#tickMs : this.#tickMs
    this.#arm()
    if (isLate && wasIdle) return
    this.#hooks.onTick()
    if (this.#timer !== undefined) this.#skipIdleTicks()
  }

  /** Postpones the next tick for as long as there is nothing to do. */
  #skipIdleTicks(): void {
    const ticks = this.#hooks.idleTicks()
    if (ticks === 0) return
    this.#idleTicks = ticks
    this.#dueMs += ticks * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }
}
