/** Aborts a request or download that has stopped making progress. */
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'

/** Time without data after which a download switches to another source. */
const STALL_TIMEOUT_MS = 15_000

/**
 * Time without progress after which a partial download is abandoned until the next attempt. It
 * allows for a connection that stalls and takes a few seconds to re-establish.
 */
export const RESUME_TIMEOUT_MS = 15_000

/** Aborts when there is no progress for `timeoutMs`, or when the parent signal aborts. */
export class StallWatchdog implements Disposable {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #subject: string
  readonly #controller = new AbortController()
  #timer: { cancel(): void }
  #isDisposed = false
  readonly #parentSignal: AbortSignal
  readonly #onAbort = (): void => this.#controller.abort(this.#parentSignal.reason)

  constructor(
    clock: Clock,
    parentSignal: AbortSignal,
    { subject = 'peer', timeoutMs = STALL_TIMEOUT_MS } = {},
  ) {
    this.#clock = clock
    this.#subject = subject
    this.#parentSignal = parentSignal
    this.#timeoutMs = timeoutMs
    this.#timer = this.#start()
    if (parentSignal.aborted) this.#onAbort()
    parentSignal.addEventListener('abort', this.#onAbort, { once: true })
  }

  get signal(): AbortSignal {
    return this.#controller.signal
  }

  /** Whether the signal was aborted for lack of progress, and not by the parent. */
  get hasExpired(): boolean {
    return this.signal.aborted && !this.#parentSignal.aborted
  }

  reset(): void {
    if (this.#isDisposed) return
    this.#timer.cancel()
    this.#timer = this.#start()
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true
    this.#timer.cancel()
    this.#parentSignal.removeEventListener('abort', this.#onAbort)
  }

  #start(): { cancel(): void } {
    return this.#clock.after(this.#timeoutMs, () =>
      this.#controller.abort(
        new SwarmError('TIMED_OUT', `${this.#subject}: timed out waiting for a response`),
      ),
    )
  }
}
