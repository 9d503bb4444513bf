/**
 * Limits how long other sites keep their connections once a `prefer-site` service has a replica at
 * this site again. Without a limit, connection pools and IPVS's UDP flows would never return.
 */
import type { Clock, Timer } from '../../base/clock.ts'

export const FALLBACK_DRAIN_MS = 30_000

export class FallbackDrains {
  readonly #clock: Pick<Clock, 'after'>
  readonly #onExpired: (serviceId: string) => void
  /** The services that are draining, by ID. */
  readonly #drains = new Map<string, Timer | 'expired'>()

  constructor(clock: Pick<Clock, 'after'>, onExpired: (serviceId: string) => void) {
    this.#clock = clock
    this.#onExpired = onExpired
  }

  hasExpired(serviceId: string): boolean {
    return this.#drains.get(serviceId) === 'expired'
  }

  /** Does nothing if the service is already draining. */
  start(serviceId: string): void {
    if (this.#drains.has(serviceId)) return
    const timer = this.#clock.after(FALLBACK_DRAIN_MS, () => {
      this.#drains.set(serviceId, 'expired')
      this.#onExpired(serviceId)
    })
    this.#drains.set(serviceId, timer)
  }

  end(serviceId: string): void {
    const drain = this.#drains.get(serviceId)
    if (drain !== 'expired') drain?.cancel()
    this.#drains.delete(serviceId)
  }

  close(): void {
    for (const serviceId of this.#drains.keys()) this.end(serviceId)
  }
}
