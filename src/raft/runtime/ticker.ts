/**
 * Ticks of the core from the monotonic clock, without waking the process for those in which nothing
 * can happen: the owner says how many these are, and they are accounted before anything else
 * touches the core (`catchUp`).
 *
 * However late the timer fires (a stalled event loop, a stopped process), it is ONE tick: several
 * at once would let a follower campaign before it has read the heartbeats that wait in its sockets,
 * and a leader count its lease down unheard. After a rest it is none, and the next one follows.
 * Lateness of less than a tick is made up, so that the mean interval is right.
 */
import type { Clock, Timer } from '../base/clock.ts'

/** What a ticker calls. */
interface TickerHooks {
  readonly onTick: () => void
  /** So many ticks have passed in which there was nothing to do. */
  readonly onRested: (ticks: number) => void
  /** In how many of the next ticks there is nothing to do. */
  readonly restTicks: () => number
}

/** Calls `onTick` about every `tickMs`, but for rests. */
export class Ticker {
  readonly #clock: Clock
  readonly #tickMs: number
  readonly #hooks: TickerHooks
  /** End of the next tick that is not rested. */
  #dueMs = 0
  /** Ticks of a rest that are not yet accounted; they end before `#dueMs`. */
  #resting = 0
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
    this.#resting = 0
  }

  /** Accounts for the ticks that have passed; to be called before the core is touched. */
  catchUp(): void {
    if (this.#resting === 0) return
    const leftMs = this.#dueMs - this.#clock.monotonicMs()
    const left = Math.min(this.#resting, Math.max(0, Math.ceil(leftMs / this.#tickMs) - 1))
    const passed = this.#resting - left
    this.#resting = left
    if (passed > 0) this.#hooks.onRested(passed)
  }

  /** Something has changed: rests no longer than there is nothing to do. */
  reconsider(): void {
    if (this.#resting === 0) return
    this.catchUp()
    const excess = this.#resting - this.#hooks.restTicks()
    if (excess <= 0) return
    this.#resting -= excess
    this.#dueMs -= excess * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }

  #arm(): void {
    const restMs = Math.max(0, this.#dueMs - this.#clock.monotonicMs())
    this.#timer = this.#clock.after(restMs, () => this.#onTimer())
  }

  #onTimer(): void {
    const lateMs = this.#clock.monotonicMs() - this.#dueMs
    const wasResting = this.#resting > 0
    this.catchUp()
    const isLate = lateMs >= this.#tickMs
    this.#dueMs += isLate ? lateMs + this.#tickMs : this.#tickMs
    this.#arm()
    if (isLate && wasResting) return
    this.#hooks.onTick()
    if (this.#timer !== undefined) this.#rest()
  }

  /** Puts the next tick off as far as there is nothing to do. */
  #rest(): void {
    const ticks = this.#hooks.restTicks()
    if (ticks === 0) return
    this.#resting = ticks
    this.#dueMs += ticks * this.#tickMs
    this.#timer?.cancel()
    this.#arm()
  }
}
