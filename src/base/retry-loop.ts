/**
 * Retries an operation until it succeeds or the loop is stopped. It uses exponential backoff with
 * full jitter, so that the nodes of a recovering site do not retry in lockstep.
 *
 * There is at most one attempt in progress and at most one timer.
 */
import { backoffMs } from './backoff.ts'
import type { Clock, Timer } from './clock.ts'
import type { Random } from './random.ts'
import { isDiskError } from './errors.ts'
import type { Logger } from './log.ts'

/** The minimum and maximum delay between attempts. */
export interface BackoffOptions {
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
}

/** The operation that a loop retries. */
interface RetryableOperation {
  /** Whether another attempt is needed. It is checked before and after each attempt. */
  isNeeded(): boolean
  /**
   * Makes one attempt. `failures` is the number of failed attempts so far. The method must handle
   * its operational errors itself, except that a disk error counts as a failed attempt.
   */
  attempt(failures: number): Promise<void>
}

/** Limits how many loops make an attempt concurrently. */
interface RetrySlots {
  /** Waits for a slot. `granted` is false when no further attempts are allowed. */
  take(): Promise<Disposable & { readonly granted: boolean }>
}

interface RetryLoopComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** If omitted, attempts are not limited. */
  readonly slots?: RetrySlots
}

export class RetryLoop {
  readonly #components: RetryLoopComponents
  readonly #backoff: BackoffOptions
  readonly #operation: RetryableOperation
  /** Number of consecutive attempts that failed or whose success was short-lived. */
  #failures = 0
  /** The attempt in progress. It never rejects. */
  #running: Promise<void> | undefined
  #stopped = false
  #timer: Timer | undefined
  /** The time of the next attempt, or infinity if none is scheduled. */
  #nextAttemptMs = Number.POSITIVE_INFINITY

  constructor(
    components: RetryLoopComponents,
    backoff: BackoffOptions,
    operation: RetryableOperation,
  ) {
    this.#components = components
    this.#backoff = backoff
    this.#operation = operation
  }

  /** Schedules an attempt after `delayMs`, replacing any scheduled one. */
  schedule(delayMs: number): void {
    this.#cancelTimer()
    if (!this.#maySchedule) return
    const { clock } = this.#components
    this.#nextAttemptMs = clock.monotonicMs() + delayMs
    this.#timer = clock.after(delayMs, () => {
      this.#cancelTimer()
      if (this.#maySchedule) this.#running = this.#run()
    })
  }

  /** Schedules an attempt after `delayMs`, unless one is due sooner. */
  scheduleWithin(delayMs: number): void {
    if (this.#components.clock.monotonicMs() + delayMs < this.#nextAttemptMs) this.schedule(delayMs)
  }

  /** Retries soon regardless of earlier failures, because the cause may have been resolved. */
  nudge(): void {
    if (!this.#maySchedule) return
    this.#failures = Math.min(this.#failures, 1)
    this.scheduleWithin(this.#jitteredDelayMs())
  }

  /** Resets the backoff and retries after `delayMs`. Use it after a long period of success. */
  restart(delayMs: number): void {
    this.#failures = 0
    this.schedule(delayMs)
  }

  /** Records a failure, or a success that did not last, and retries after a longer delay. */
  failed(): void {
    if (!this.#maySchedule) return
    this.#failures += 1
    this.schedule(this.#jitteredDelayMs())
  }

  /** Cancels the scheduled attempt. */
  pause(): void {
    this.#cancelTimer()
  }

  /** Prevents any further attempt. */
  stop(): void {
    this.#stopped = true
    this.#cancelTimer()
  }

  /** Resolves when no attempt is in progress. */
  async settled(): Promise<void> {
    while (this.#running !== undefined) await this.#running
  }

  get #maySchedule(): boolean {
    return !this.#stopped && this.#running === undefined && this.#operation.isNeeded()
  }

  async #run(): Promise<void> {
    using slot = await this.#components.slots?.take()
    const isGranted = slot?.granted ?? true
    try {
      if (isGranted && this.#operation.isNeeded()) await this.#operation.attempt(this.#failures)
    } catch (error) {
      if (!isDiskError(error)) throw error
      this.#components.log.warn({ err: error }, 'an attempt hit a disk error; retrying')
    }
    this.#running = undefined
    this.failed()
  }

  /** Picks a random delay below an upper bound that doubles with each failure. */
  #jitteredDelayMs(): number {
    const { backoffMinMs: minMs, backoffMaxMs: maxMs } = this.#backoff
    const bound = backoffMs(Math.min(this.#failures, 16), { minMs, maxMs })
    const floor = Math.min(minMs / 5, bound)
    return floor + this.#components.random.integer(Math.max(1, Math.floor(bound - floor)))
  }

  #cancelTimer(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#nextAttemptMs = Number.POSITIVE_INFINITY
  }
}
