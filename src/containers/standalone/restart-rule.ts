/**
 * Decides when a standalone container is restarted after it exits. The behaviour follows moby
 * `restartmanager/restartmanager.go`.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { ContainerRestartPolicy } from '../../runtime/standalone-container.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { compareTaskStates, type TaskStatus } from '../../store/tables/tasks.ts'

/** The delay starts at the minimum and doubles with each restart, up to the maximum. */
const MIN_DELAY_MS = 100
const MAX_DELAY_MS = 60_000
/** A run that lasts this long resets the delay to the minimum. */
const STABLE_RUN_MS = 10_000

interface EndedRun {
  readonly exitCode: number
  /** Undefined if the daemon did not observe the whole run. */
  readonly ranMs: number | undefined
  /** Number of automatic restarts before this run. */
  readonly restartCount: number
  /** The delay before this run, or 0 if there was none. */
  readonly delayMs: number
}

/** Returns the delay in milliseconds before the restart, or undefined if there is no restart. */
export function restartDelayMs(policy: ContainerRestartPolicy, run: EndedRun): number | undefined {
  if (policy.name === 'no') return undefined
  if (policy.name === 'on-failure') {
    const { attemptsMax } = policy
    if (run.exitCode === 0 || (attemptsMax > 0 && run.restartCount >= attemptsMax)) return undefined
  }
  const isStable = run.ranMs === undefined || run.ranMs >= STABLE_RUN_MS
  if (isStable || run.delayMs === 0) return MIN_DELAY_MS
  return backoffMs(1, { minMs: run.delayMs, maxMs: MAX_DELAY_MS })
}

/**
 * Whether a run had started and was ended by a node failure. This checks the record, because a
 * power cut can lose the `started` file.
 */
export function wasInterrupted(resumedRun: TaskRecord, end: TaskStatus): boolean {
  return compareTaskStates(resumedRun.status.state, 'starting') >= 0 && end.state === 'shutdown'
}
