/**
 * Remembers the lookups that a registry rejected. A task with a mistyped image is retried every few
 * seconds for as long as its service exists, and must not query the registry each time.
 */
import { backoffMs } from '../../base/backoff.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError, type SwarmError } from '../../base/errors.ts'

/** A rejection must expire before a task's restart backoff of a minute, or the two would add up. */
const BACKOFF = { minMs: 2_000, maxMs: 55_000 }
/** A lookup that has been evicted starts its backoff over. */
const LOOKUPS_MAX = 256

interface Rejection {
  readonly error: SwarmError
  /** The number of rejections in a row. */
  readonly count: number
  /** The monotonic time from which the registry is asked again. */
  readonly retryAtMs: number
}

export class RejectedLookups {
  readonly #clock: Clock
  readonly #rejected = new BoundedMap<string, Rejection>(LOOKUPS_MAX)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Runs `lookUp`, unless the lookup identified by `key` was rejected recently.
   * @throws the error of `lookUp`, or that of the last rejection
   */
  async run<T>(key: string, lookUp: () => Promise<T>): Promise<T> {
    const last = this.#rejected.get(key)
    if (last !== undefined && this.#clock.monotonicMs() < last.retryAtMs) throw last.error
    try {
      const result = await lookUp()
      this.#rejected.delete(key)
      return result
    } catch (error) {
      if (isSwarmError(error, 'NOT_FOUND', 'PERMISSION_DENIED')) {
        const count = last?.count ?? 0
        const retryAtMs = this.#clock.monotonicMs() + backoffMs(count, BACKOFF)
        this.#rejected.set(key, { error, count: count + 1, retryAtMs })
      }
      throw error
    }
  }
}
