/**
 * The simulation's single event queue, ordered by virtual time and then by creation. All promise
 * jobs that an event triggers run before the next event, so there is exactly one possible order.
 * Events belong to a process (`Host`). They are dropped if the process is dead, and deferred while
 * it is paused or busy.
 *
 * Promise jobs are drained without real I/O. Node runs `process.nextTick` callbacks only once the
 * promise queue is empty, so calling `nextTick` from a promise job waits for all other jobs.
 */
import { nextTick } from 'node:process'
import { setImmediate } from 'node:timers'
import { EventHeap } from './event-heap.ts'
import { blockNondeterminism } from '../determinism-guard.ts'
import type { Host, EventKind, SimEvent } from '../event.ts'

/** A scheduled event that can be cancelled. */
interface ScheduledEvent {
  cancel(): void
}

/**
 * Number of events to run before yielding to the real event loop, which reports unhandled
 * rejections.
 */
const EVENTS_PER_SLICE = 512

interface EventLoopOptions {
  readonly timersFirst: boolean
  /** Turns off the determinism guard, for libraries that read the system time. */
  readonly allowsSystemTime?: boolean
}

/** Runs events in virtual time. */
export class EventLoop {
  readonly #heap = new EventHeap()
  #order = 0
  /** Whether timers run before network events after a stall, as in libuv. */
  readonly #timersFirst: boolean
  readonly #block: typeof blockNondeterminism
  nowMs = 0
  /** The process that the current event runs in. */
  currentHost: Host | undefined
  /** Number of events run so far. */
  count = 0

  constructor(options: EventLoopOptions) {
    this.#timersFirst = options.timersFirst
    this.#block = options.allowsSystemTime === true ? () => () => {} : blockNondeterminism
  }

  /** Schedules `run` on `host`, or outside any process if there is no host. */
  after(
    delayMs: number,
    kind: EventKind,
    event: { readonly host?: Host | undefined; readonly run: () => void },
  ): ScheduledEvent {
    this.#order += 1
    const scheduled: SimEvent = {
      timeMs: this.nowMs + Math.max(0, delayMs),
      order: this.#order,
      kind,
      host: event.host,
      run: event.run,
      cancelled: false,
    }
    this.#heap.push(scheduled)
    return {
      cancel: () => {
        scheduled.cancelled = true
      },
    }
  }

  /**
   * Runs events until the time `untilMs`, or until `observe` returns false. `observe` is called
   * after each event with that event's host. Rejects if an event throws.
   */
  run(untilMs: number, observe: (host: Host | undefined) => boolean): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    let event: SimEvent | undefined
    let unblock = this.#block()
    const settled = Promise.resolve()
    const finish = (end: () => void): void => {
      unblock()
      end()
    }
    const step = (): void => {
      try {
        if (event !== undefined && !observe(this.currentHost)) return finish(resolve)
        event = this.#nextEvent(untilMs)
        if (event === undefined) return finish(resolve)
        event.run()
      } catch (error) {
        return finish(() => reject(error))
      }
      if (this.count % EVENTS_PER_SLICE === 0) {
        unblock()
        setImmediate(() => {
          unblock = this.#block()
          step()
        })
      } else void settled.then(barrier)
      return undefined
    }
    const barrier = (): void => nextTick(step)
    step()
    return promise
  }

  #nextEvent(untilMs: number): SimEvent | undefined {
    for (;;) {
      const event = this.#heap.peek()
      if (event === undefined || event.timeMs > untilMs) {
        this.nowMs = Math.max(this.nowMs, untilMs)
        return undefined
      }
      this.#heap.pop()
      const { host } = event
      if (event.cancelled || host?.alive === false) continue
      if (host !== undefined && host.busyUntilMs > event.timeMs) {
        this.#defer(event, host.busyUntilMs)
        continue
      }
      this.nowMs = event.timeMs
      this.currentHost = host
      this.count += 1
      return event
    }
  }

  #defer(event: SimEvent, untilMs: number): void {
    event.timeMs = untilMs
    // Timers keep their original order, which puts them before everything scheduled since.
    if (!(this.#timersFirst && event.kind === 'timer')) {
      this.#order += 1
      event.order = this.#order
    }
    this.#heap.push(event)
  }
}
