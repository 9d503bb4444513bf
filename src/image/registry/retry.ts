/** Decides whether and when a failed registry operation is tried again. */
import { backoffMs } from '../../base/backoff.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { abortError } from '../single-flight.ts'

/** Time limit for retrying a transfer that makes no progress. */
export const TRANSFER_RETRY_MS = 2 * 60_000
const BACKOFF = { minMs: 500, maxMs: 15_000 }

/** A failure that may go away by itself, such as a rate limit or a broken connection. */
export class TransientError extends SwarmError {
  /** The delay that the server asked for, or 0. */
  readonly retryAfterMs: number

  constructor(message: string, retryAfterMs = 0) {
    super('UNAVAILABLE', message)
    this.retryAfterMs = retryAfterMs
  }
}

export interface RetryOptions {
  /** How long to keep trying. It is also the longest `Retry-After` that is waited for. */
  readonly limitMs: number
  readonly signal: AbortSignal
  /** Receives a progress message such as `Retrying in 4 seconds` before each wait. */
  readonly onRetry?: ((status: string, error: TransientError) => void) | undefined
}

/** The retries of one operation. */
export class Retries {
  readonly #clock: Clock
  readonly #options: RetryOptions
  #failures = 0
  /** The monotonic time of the first failure since the last progress. */
  #failingSinceMs: number | undefined

  constructor(clock: Clock, options: RetryOptions) {
    this.#clock = clock
    this.#options = options
  }

  /** Repeats `attempt` until it succeeds or {@link waitAfter} gives up. */
  async run<T>(attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await attempt()
      } catch (error) {
        await this.waitAfter(error)
      }
    }
  }

  /** Starts the time limit and the backoff over. */
  onProgress(): void {
    this.#failures = 0
    this.#failingSinceMs = undefined
  }

  /**
   * Waits until the next attempt is due.
   * @throws `error` if it is permanent or the time is up; ABORTED
   */
  async waitAfter(error: unknown): Promise<void> {
    if (!(error instanceof TransientError)) throw error
    const { limitMs, signal, onRetry } = this.#options
    const nowMs = this.#clock.monotonicMs()
    this.#failingSinceMs ??= nowMs
    if (nowMs - this.#failingSinceMs >= limitMs || error.retryAfterMs > limitMs) throw error
    const delayMs = Math.max(error.retryAfterMs, backoffMs(this.#failures++, BACKOFF))
    const seconds = Math.ceil(delayMs / 1_000)
    onRetry?.(`Retrying in ${seconds} ${seconds === 1 ? 'second' : 'seconds'}`, error)
    try {
      await delay(this.#clock, delayMs, signal)
    } catch {
      throw abortError('image', signal)
    }
  }
}
