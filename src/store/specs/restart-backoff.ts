/**
 * Slows down the restarts of a slot that keeps failing, because each one writes to flash. The
 * backoff is the time from one start to the next, so the time that a task ran counts towards it.
 * It applies only if the service does not set a restart delay.
 */
import { backoffMs, type BackoffRange } from '../../base/backoff.ts'
import { RESTART_DELAY_DEFAULT_NS, WINDOW_ATTEMPTS_MAX } from './restart-policy.ts'
import { STACK_LABEL, type TaskSpec } from './spec.ts'

/** The longest backoff leaves a task a few seconds to start within two minutes. */
export const RESTART_BACKOFF_MAX_MS = 115_000

export interface RestartBackoff extends BackoffRange {
  /** The number of failures in a row that cause no backoff. */
  readonly freeFailures: number
}

/** Returns the backoff after this many failures in a row, or 0 if there is none. */
export function restartBackoffMs(
  spec: TaskSpec,
  failures: number,
  backoff: RestartBackoff,
): number {
  // A backoff must not spread the attempts of a policy so far that it never gives up.
  const attempts = Math.min(spec.RestartPolicy?.MaxAttempts ?? 0, WINDOW_ATTEMPTS_MAX)
  const doublings = failures - Math.max(backoff.freeFailures, attempts) - 1
  return doublings < 0 || hasOwnDelay(spec) ? 0 : backoffMs(doublings, backoff)
}

/**
 * Docker's CLI and SDKs fill in the default delay, and then also spell out `MaxAttempts: 0`. A
 * stack file and Skein's CLI send only what the user wrote.
 */
export function hasOwnDelay({ RestartPolicy, ContainerSpec }: TaskSpec): boolean {
  const { Delay, MaxAttempts } = RestartPolicy ?? {}
  const isInStack = ContainerSpec.Labels?.[STACK_LABEL] !== undefined
  const isFilledIn = Delay === RESTART_DELAY_DEFAULT_NS && MaxAttempts === 0
  return typeof Delay === 'number' && (isInStack || !isFilledIn)
}

/** The status message of a task that is waiting because of a backoff. */
export function backoffMessage(delayMs: number): string {
  return `waiting ${Math.round(delayMs / 1000)} s to restart, because it keeps failing`
}

/** Extends the final status message of a task that had to wait because of a backoff. */
export function afterBackoffMessage(message: string, delayMs: number): string {
  return `${message} after waiting ${Math.round(delayMs / 1000)} s to restart`
}

/** Returns the delay that one of these two messages names. */
export function delayMsIn(message: string): number | undefined {
  const seconds = /waiting (\d{1,3}) s to restart/.exec(message)?.[1]
  return seconds === undefined ? undefined : Number(seconds) * 1000
}
