/** Runs an operation against a list of alternatives, such as the mirrors and Docker Hub. */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError, type SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { Retries, TransientError, type RetryOptions } from './retry.ts'

/** The failures that another endpoint may not have, unlike a full disk or a cancellation. */
const ENDPOINT_FAILURES = new Set(['NOT_FOUND', 'PERMISSION_DENIED', 'UNAVAILABLE'])

/**
 * Tries the candidates in order. One that fails permanently is dropped. If some fail temporarily,
 * they get another round after a pause.
 */
export class Failover<Candidate extends { readonly host: string }> {
  readonly #log: Logger
  readonly #signal: AbortSignal
  readonly #retries: Retries
  #candidates: readonly Candidate[]
  #hasProgressed = false

  constructor(
    { clock, log }: { readonly clock: Clock; readonly log: Logger },
    candidates: readonly Candidate[],
    options: RetryOptions,
  ) {
    this.#log = log
    this.#signal = options.signal
    this.#retries = new Retries(clock, options)
    this.#candidates = candidates
  }

  /**
   * Returns the result of the first attempt that succeeds.
   * @throws the last temporary error, or else the last candidate's error
   */
  run<T>(attempt: (candidate: Candidate) => Promise<T>): Promise<T> {
    return this.#retries.run(() => this.#round(attempt))
  }

  /** Reports that the current attempt got further than any before, so its candidate is retried. */
  onProgress(): void {
    this.#hasProgressed = true
    this.#retries.onProgress()
  }

  async #round<T>(attempt: (candidate: Candidate) => Promise<T>): Promise<T> {
    let failure: unknown
    for (const candidate of this.#candidates) {
      this.#hasProgressed = false
      try {
        return await attempt(candidate)
      } catch (error) {
        if (this.#endsRound(error)) throw error
        this.#log.debug({ host: candidate.host, err: error }, 'registry request failed')
        const isTransient = error instanceof TransientError
        if (!isTransient) this.#candidates = this.#candidates.filter((other) => other !== candidate)
        if (isTransient || !(failure instanceof TransientError)) failure = error
      }
    }
    throw failure as SwarmError
  }

  #endsRound(error: unknown): boolean {
    if (this.#signal.aborted || !isSwarmError(error)) return true
    return error instanceof TransientError
      ? this.#hasProgressed
      : !ENDPOINT_FAILURES.has(error.code)
  }
}
