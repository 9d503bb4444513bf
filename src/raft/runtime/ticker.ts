/**
 * Generates the core's ticks from the monotonic clock. The process is not woken for idle ticks, in
 * which the core has nothing to do. Instead, the owner reports how many are coming up, and
 * `catchUp` accounts for the elapsed ones before anything else accesses the core.
 *
 * However late the timer fires (a stalled event loop, a suspended process), it counts as ONE tick.
 * A burst of ticks would let a follower campaign before reading the heartbeats waiting in its
 * sockets, and let a leader run down its lease without reading any responses. A late timer after an
 * idle period counts as no tick at all. A delay of less than a tick shortens the next interval,
 * which keeps the mean interval correct.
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
  #nextTickAtMs = 0
  /** Idle ticks before `#nextTickAtMs` that have not been accounted for yet. */
  #idleTicks = 0
  #timer: Timer | undefined

  constructor(clock: Clock, tickMs: number, hooks: TickerHooks) {
    this.#clock = clock
    this.#tickMs = tickMs
    this.#hooks = hooks
  }

  start(): void {
    this.#nextTickAtMs = this.#clock.monotonicMs() + this.#tickMs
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
    const remainingMs = this.#nextTickAtMs - this.#clock.monotonicMs()
    const remainingTicks = Math.min(
      this.#idleTicks,
      Math.max(0, Math.ceil(remainingMs / this.#tickMs) - 1),
    )
    const elapsedTicks = this.#idleTicks - remainingTicks
    this.#idleTicks = remainingTicks
    if (elapsedTicks > 0) this.#hooks.onIdleTicks(elapsedTicks)
  }

  /** Shortens the idle period if there is now something to do sooner. */
  reschedule(): void {
    if (this.#idleTicks === 0) return
    this.catchUp()
    const excess = this.#idleTicks - this.#hooks.idleTicks()
    if (excess <= 0) return
    this.#idleTicks -= excess
    this.#nextTickAtMs -= excess * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }

  #arm(): void {
    const delayMs = Math.max(0, this.#nextTickAtMs - this.#clock.monotonicMs())
    this.#timer = this.#clock.after(delayMs, () => this.#onTimer())
  }

  #onTimer(): void {
    const lateMs = this.#clock.monotonicMs() - this.#nextTickAtMs
    const wasIdle = this.#idleTicks > 0
    this.catchUp()
    const isLate = lateMs >= this.#tickMs
    this.#nextTickAtMs += isLate ? lateMs + this.#tickMs : this.#tickMs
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
    this.#nextTickAtMs += ticks * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }
}
