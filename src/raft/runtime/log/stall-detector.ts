/** An abort signal that follows a parent signal and also fires when an operation stalls. */
import type { Clock, Timer } from '../../base/clock.ts'
import type { RaftError } from '../../base/errors.ts'

/** The stall timeout, and the error to abort with. */
interface StallDetectorOptions {
  readonly timeoutMs: number
  readonly createError: () => RaftError
}

/** Watches one operation. Aborts when `parent` does, or when the operation stalls. */
export class StallDetector {
  readonly #clock: Clock
  readonly #options: StallDetectorOptions
  readonly #parent: AbortSignal
  readonly #controller = new AbortController()
  readonly #failed = Promise.withResolvers<never>()
  readonly #onAbort = (): void => this.#abort(this.#parent.reason)
  #timer: Timer
  #lastProgressMs: number

  constructor(clock: Clock, parent: AbortSignal, options: StallDetectorOptions) {
    this.#clock = clock
    this.#options = options
    this.#parent = parent
    this.#lastProgressMs = clock.monotonicMs()
    this.#failed.promise.catch(() => {}) // It may reject while no `race` is waiting.
    this.#timer = this.#arm(options.timeoutMs)
    parent.addEventListener('abort', this.#onAbort, { once: true })
    if (parent.aborted) this.#onAbort()
  }

  get signal(): AbortSignal {
    return this.#controller.signal
  }

  /** Records progress. */
  recordProgress(): void {
    this.#lastProgressMs = this.#clock.monotonicMs()
  }

  /** Waits for `work`, but rejects with the abort reason if the detector aborts first. */
  race<T>(work: Promise<T>): Promise<T> {
    return Promise.race([work, this.#failed.promise])
  }

  /** Stops watching. */
  stop(): void {
    this.#timer.cancel()
    this.#parent.removeEventListener('abort', this.#onAbort)
  }

  #arm(delayMs: number): Timer {
    return this.#clock.after(delayMs, () => {
      const remainingMs = this.#lastProgressMs + this.#options.timeoutMs - this.#clock.monotonicMs()
      if (remainingMs > 0) this.#timer = this.#arm(remainingMs)
      else this.#abort(this.#options.createError())
    })
  }

  #abort(reason: unknown): void {
    this.stop()
    this.#failed.reject(reason)
    this.#controller.abort(reason)
  }
}
