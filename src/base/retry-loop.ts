/**
 * Tries something until it works, waiting longer after each failure, with full jitter so that the
 * nodes of a site that comes back do not try in step. For ever, until stopped.
 *
 * Invariants: at most one attempt at a time, and at most one timer.
 */
import { backoffMs } from './backoff.ts'
import type { Clock, Timer } from './clock.ts'
import type { Random } from './random.ts'

/** Bounds of the wait, milliseconds. */
export interface BackoffTimers {
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
}

/** What a loop tries. */
interface RetriedWork {
  /** Whether there is still something to try; asked before and after each attempt. */
  wanted(): boolean
  /** One attempt; `failures` is how many failed before. Handles every operating error itself. */
  attempt(failures: number): Promise<void>
}

/** Limits how many loops try at once. */
interface RetrySlots {
  /** `granted` is false when no further attempts are allowed. */
  take(): Promise<Disposable & { readonly granted: boolean }>
}

/** What a loop is built from. */
interface RetryLoopComponents {
  readonly clock: Clock
  readonly random: Random
  /** Absent: it tries whenever it is time. */
  readonly slots?: RetrySlots
}

/** One loop of attempts. */
export class RetryLoop {
  readonly #components: RetryLoopComponents
  readonly #timers: BackoffTimers
  readonly #work: RetriedWork
  /** Attempts in a row that did not lead to something lasting. */
  #failures = 0
  /** The attempt under way; never rejects. */
  #running: Promise<void> | undefined
  #stopped = false
  #timer: Timer | undefined
  /** When the next attempt begins; only while a timer runs. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(components: RetryLoopComponents, timers: BackoffTimers, work: RetriedWork) {
    this.#components = components
    this.#timers = timers
    this.#work = work
  }

  /** Attempts after `delayMs`, in place of what was planned. */
  schedule(delayMs: number): void {
    this.#cancelTimer()
    if (!this.#mayPlan) return
    const { clock } = this.#components
    this.#dueMs = clock.monotonicMs() + delayMs
    this.#timer = clock.after(delayMs, () => {
      this.#cancelTimer()
      if (this.#mayPlan) this.#running = this.#run()
    })
  }

  /** Attempts after `delayMs` or when it is planned, whichever comes first. */
  atLatest(delayMs: number): void {
    if (this.#components.clock.monotonicMs() + delayMs < this.#dueMs) this.schedule(delayMs)
  }

  /** What stood in the way may be gone: attempts soon, whatever failed before. */
  nudge(): void {
    if (!this.#mayPlan) return
    this.#failures = Math.min(this.#failures, 1)
    this.atLatest(this.#jitteredDelayMs())
  }

  /** What worked was lost after it had lasted: attempts after `delayMs`, as if never failed. */
  restart(delayMs: number): void {
    this.#failures = 0
    this.schedule(delayMs)
  }

  /** What worked did not last: attempts after a longer wait. */
  failed(): void {
    if (!this.#mayPlan) return
    this.#failures += 1
    this.schedule(this.#jitteredDelayMs())
  }

  /** Nothing is wanted for now. */
  pause(): void {
    this.#cancelTimer()
  }

  /** No attempt begins any more. */
  stop(): void {
    this.#stopped = true
    this.#cancelTimer()
  }

  /** Resolves when no attempt is under way. */
  async settled(): Promise<void> {
    while (this.#running !== undefined) await this.#running
  }

  get #mayPlan(): boolean {
    return !this.#stopped && this.#running === undefined && this.#work.wanted()
  }

  async #run(): Promise<void> {
    using slot = await this.#components.slots?.take()
    const isGranted = slot?.granted ?? true
    if (isGranted && this.#work.wanted()) await this.#work.attempt(this.#failures)
    this.#running = undefined
    this.failed()
  }

  /** Anywhere between the least wait and a bound that doubles. */
  #jitteredDelayMs(): number {
    const { backoffMinMs: minMs, backoffMaxMs: maxMs } = this.#timers
    const bound = backoffMs(Math.min(this.#failures, 16), { minMs, maxMs })
    const floor = Math.min(minMs / 5, bound)
    return floor + this.#components.random.integer(Math.max(1, Math.floor(bound - floor)))
  }

  #cancelTimer(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#dueMs = Number.POSITIVE_INFINITY
  }
}
