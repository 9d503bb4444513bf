/**
 * Decides when a standalone container is restarted after it exits. The behaviour follows moby
 * `restartmanager/restartmanager.go`, except that the delay grows further and counts from
 * the previous start. A container that always crashes after some seconds thus slows down too.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { ContainerRestartPolicy } from '../../runtime/standalone-container.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { RESTART_BACKOFF_MAX_MS } from '../../store/specs/restart-backoff.ts'
import { compareTaskStates, type TaskStatus } from '../../store/tables/tasks.ts'

/** The delay starts here and doubles with each restart, until a run outlasts the maximum. */
const MIN_DELAY_MS = 100

interface EndedRun {
  readonly exitCode: number
  /** Undefined if the daemon did not observe the whole run. */
  readonly ranMs: number | undefined
  /** Number of automatic restarts before this run. */
  readonly restartCount: number
  /** The delay before this run, or 0 if there was none. */
  readonly delayMs: number
}

/** Returns the least time from the run's start to the restart, or undefined if there is none. */
export function restartDelayMs(policy: ContainerRestartPolicy, run: EndedRun): number | undefined {
  if (policy.name === 'no') return undefined
  if (policy.name === 'on-failure') {
    const { attemptsMax } = policy
    if (run.exitCode === 0 || (attemptsMax > 0 && run.restartCount >= attemptsMax)) return undefined
  }
  const isStable = run.ranMs === undefined || run.ranMs >= RESTART_BACKOFF_MAX_MS
  if (isStable || run.delayMs === 0) return MIN_DELAY_MS
  return backoffMs(1, { minMs: run.delayMs, maxMs: RESTART_BACKOFF_MAX_MS })
}

/** Returns how much of the delay is left when the run ends. */
export function remainingDelayMs(delayMs: number, ranMs = 0): number {
  return Math.max(MIN_DELAY_MS, Math.round(delayMs - ranMs))
}

/**
 * Whether a run had started and was ended by a node failure. This checks the record, because a
 * power cut can lose the `started` file.
 */
export function wasInterrupted(resumedRun: TaskRecord, end: TaskStatus): boolean {
  return compareTaskStates(resumedRun.status.state, 'starting') >= 0 && end.state === 'shutdown'
}
