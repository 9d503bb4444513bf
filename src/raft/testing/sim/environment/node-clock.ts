/**
 * The monotonic clock of one process. It may run fast or slow or jump forward, and it keeps running
 * while the process is paused or busy.
 */
import type { Clock, Timer } from '../../../base/clock.ts'
import type { EventLoop } from './event-loop.ts'
import type { Host } from '../event.ts'

/** The `Clock` of a host. */
export class NodeClock implements Clock {
  readonly #loop: EventLoop
  readonly #host: Host
  /** Local milliseconds per virtual millisecond. */
  #rate: number
  #sinceMs: number
  #baseMs: number
  /** Offset of the wall clock, which can jump independently. */
  #wallOffsetMs = 0

  constructor(
    loop: EventLoop,
    host: Host,
    start: { readonly rate: number; readonly atMs: number },
  ) {
    this.#loop = loop
    this.#host = host
    this.#rate = start.rate
    this.#sinceMs = loop.nowMs
    this.#baseMs = start.atMs
  }

  monotonicMs(): number {
    const nowMs = Math.max(this.#loop.nowMs, this.#host.busyUntilMs)
    return this.#baseMs + (nowMs - this.#sinceMs) * this.#rate
  }

  wallMs(): number {
    return this.monotonicMs() + this.#wallOffsetMs
  }

  after(delayMs: number, callback: () => void): Timer {
    const busyMs = Math.max(0, this.#host.busyUntilMs - this.#loop.nowMs)
    const waitMs = busyMs + Math.max(0, delayMs) / this.#rate
    return this.#loop.after(waitMs, 'timer', { host: this.#host, run: callback })
  }

  /** Changes the rate of the clock from this moment on. */
  setRate(rate: number): void {
    this.#baseMs = this.monotonicMs()
    this.#sinceMs = Math.max(this.#loop.nowMs, this.#host.busyUntilMs)
    this.#rate = rate
  }

  /** Moves the wall clock forward or back. */
  jumpWall(durationMs: number): void {
    this.#wallOffsetMs += durationMs
  }

  /** Jumps the clock forward. Pending timers keep their remaining delay. */
  jump(durationMs: number): void {
    this.#baseMs += durationMs
  }
}
