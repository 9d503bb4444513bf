/**
 * Deduplicates concurrent calls for the same operation.
 *
 * Invariant: at most one run per key is active at a time. When one caller cancels, the run
 * continues for the others. When all callers have cancelled, the run is aborted, and a later caller
 * starts a new run.
 */
import { SwarmError, isSwarmError } from '../base/errors.ts'

interface Flight<T> {
  readonly promise: Promise<T>
  readonly controller: AbortController
  /** Number of callers that are still waiting. */
  waiters: number
}

/** Runs one operation per key and shares its result among concurrent callers. */
export class SingleFlight<T> {
  readonly #flights = new Map<string, Flight<T>>()

  /**
   * Joins the running operation for `key`, or starts `work`.
   * @throws ABORTED, or any error from `work`
   */
  async run(
    key: string,
    work: (signal: AbortSignal) => Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    if (signal?.aborted === true) throw abortError(key, signal)
    const flight = this.#flights.get(key) ?? this.#start(key, work)
    flight.waiters++
    if (signal === undefined) return flight.promise
    return this.#wait(key, flight, signal)
  }

  /** Aborts all operations and waits for them to finish. */
  async close(): Promise<void> {
    const flights = [...this.#flights.values()]
    const reason = new SwarmError('SHUTTING_DOWN', 'images: the store is closed')
    for (const { controller } of flights) controller.abort(reason)
    await Promise.allSettled(flights.map(({ promise }) => promise))
  }

  #start(key: string, work: (signal: AbortSignal) => Promise<T>): Flight<T> {
    const controller = new AbortController()
    const flight: Flight<T> = { promise: work(controller.signal), controller, waiters: 0 }
    this.#flights.set(key, flight)
    const forget = (): void => {
      if (this.#flights.get(key) === flight) this.#flights.delete(key)
    }
    flight.promise.then(forget, forget)
    return flight
  }

  #wait(key: string, flight: Flight<T>, signal: AbortSignal): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const onAbort = (): void => {
        flight.waiters--
        if (flight.waiters === 0) {
          if (this.#flights.get(key) === flight) this.#flights.delete(key)
          flight.controller.abort(abortError(key, signal))
        }
        reject(abortError(key, signal))
      }
      signal.addEventListener('abort', onAbort, { once: true })
      const settle = (): void => signal.removeEventListener('abort', onAbort)
      flight.promise.then(resolve, reject).finally(settle)
    })
  }
}

/** Returns the error for a cancelled call: the abort reason itself if that is a `SwarmError`. */
export function abortError(key: string, signal: AbortSignal): SwarmError {
  if (isSwarmError(signal.reason)) return signal.reason
  return new SwarmError('ABORTED', `${key}: cancelled by the caller`, { cause: signal.reason })
}
