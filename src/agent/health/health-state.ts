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
 *
 * A task that is allowed a time for its start (`start-time.ts`) stays `starting` for at least that
 * long. Checks then run at the start interval, but only one failure per interval counts.
 */
import { assert } from '../../base/assert.ts'
import type { HealthCheck } from '../../runtime/health/health-check.ts'

type HealthStatus = 'starting' | 'healthy' | 'unhealthy'

const TRANSITIONS: Readonly<Record<HealthStatus, readonly HealthStatus[]>> = {
  starting: ['healthy', 'unhealthy'],
  healthy: ['unhealthy'],
  unhealthy: ['healthy'],
}

/** With a longer interval, an update that never becomes healthy could take days to fail. */
const START_PACE_MAX_MS = 5 * 60_000

/** Returns the time between the failures that count against a start with an allowed time. */
export function startPaceMs({ intervalMs }: HealthCheck): number {
  return Math.min(intervalMs, START_PACE_MAX_MS)
}

/** The health of one container. */
export class HealthState {
  readonly #check: HealthCheck
  readonly #startedMs: number
  readonly #allowedMs: number | undefined
  /** When the last failure that counted ended, or else when the container started. */
  #countedMs: number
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
      readonly allowedMs?: number | undefined
    },
  ) {
    this.#check = check
    this.#startedMs = initial.startedMs
    this.#allowedMs = initial.allowedMs
    this.#countedMs = initial.startedMs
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
    if (this.#isStartPeriod(nowMs)) return startIntervalMs
    return this.#deadlineMs === undefined ? intervalMs : Math.min(intervalMs, startIntervalMs)
  }

  /** Records the result of a check that started at `checkStartedMs`, and returns the new status. */
  onResult(passed: boolean, checkStartedMs: number, endedMs = checkStartedMs): HealthStatus {
    if (passed) {
      this.#failures = 0
      this.#transition('healthy')
    } else if (!this.#isStartPeriod(checkStartedMs)) {
      if (!this.#isEarly(checkStartedMs)) {
        this.#failures += 1
        this.#countedMs = endedMs
      }
      const hasTime = checkStartedMs < (this.#deadlineMs ?? -Infinity)
      if (this.#failures >= this.#check.retries && !hasTime) this.#transition('unhealthy')
    }
    return this.#status
  }

  /** The end of the allowed time. Undefined if there is none, or once the start is over. */
  get #deadlineMs(): number | undefined {
    if (this.#status !== 'starting' || this.#allowedMs === undefined) return undefined
    return this.#startedMs + this.#allowedMs
  }

  /** Timers are inexact, so the check that is nearest to the end of an interval counts. */
  #isEarly(checkStartedMs: number): boolean {
    if (this.#deadlineMs === undefined) return false
    const remainingMs = this.#countedMs + startPaceMs(this.#check) - checkStartedMs
    return remainingMs > this.delayMs(checkStartedMs) / 2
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
