/**
 * Derives a container's health from a series of check results. This module is pure, and all times
 * are milliseconds on a monotonic clock.
 *
 * ```
 *             a check passed
 *   starting ───────────────► healthy
 *       │  `retries` failures    │  `retries` failures in a row
 *       │  after the start       ▼
 *       └──── period ──────► unhealthy
 * ```
 *
 * An unhealthy task is stopped, but a standalone container may become healthy again. Follows the
 * behaviour of moby's `daemon/health.go` (`handleProbeResult`, `monitor`).
 */
import { assert } from '../../base/assert.ts'
import type { HealthCheck } from '../../runtime/health/health-check.ts'

type HealthStatus = 'starting' | 'healthy' | 'unhealthy'

const TRANSITIONS: Readonly<Record<HealthStatus, readonly HealthStatus[]>> = {
  starting: ['healthy', 'unhealthy'],
  healthy: ['unhealthy'],
  unhealthy: ['healthy'],
}

/** The health of one container. */
export class HealthState {
  readonly #check: HealthCheck
  readonly #startedMs: number
  #status: HealthStatus
  /** Failures since the last successful check, excluding those in the start period. */
  #failures: number

  /** The initial status and number of failures may have been recorded by an earlier daemon. */
  constructor(
    check: HealthCheck,
    initial: {
      readonly startedMs: number
      readonly known: HealthStatus
      readonly failures?: number
    },
  ) {
    this.#check = check
    this.#startedMs = initial.startedMs
    this.#status = initial.known
    this.#failures = initial.failures ?? 0
  }

  get status(): HealthStatus {
    return this.#status
  }

  get failures(): number {
    return this.#failures
  }

  /** Returns the delay before the next check, given that the last one ended at `nowMs`. */
  delayMs(nowMs: number): number {
    const { intervalMs, startIntervalMs } = this.#check
    return this.#isStartPeriod(nowMs) ? startIntervalMs : intervalMs
  }

  /** Records the result of a check that started at `checkStartedMs`, and returns the new status. */
  onResult(passed: boolean, checkStartedMs: number): HealthStatus {
    if (passed) {
      this.#failures = 0
      this.#transition('healthy')
    } else if (!this.#isStartPeriod(checkStartedMs)) {
      this.#failures += 1
      if (this.#failures >= this.#check.retries) this.#transition('unhealthy')
    }
    return this.#status
  }

  #isStartPeriod(nowMs: number): boolean {
    return this.#status === 'starting' && nowMs - this.#startedMs < this.#check.startPeriodMs
  }

  #transition(status: HealthStatus): void {
    if (status === this.#status) return
    assert(TRANSITIONS[this.#status].includes(status), `health: ${this.#status} to ${status}`)
    this.#status = status
  }
}
