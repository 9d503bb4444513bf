/** Decides when to stop waiting for services that make no progress. */
import { hasTimeToStart, slotKey } from '../../api/problems/task-history.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import { START_TIME_MAX_MS } from '../../store/specs/start-time.ts'
import { isInTimedWait } from './canary-progress.ts'

/** Default time to wait for another task to start running. */
export const TIMEOUT_DEFAULT_MS = 300_000

/** How much longer to wait for a slow start. The shorter attempts add up to about one more. */
const SLOW_START_WAIT_MS = 2 * START_TIME_MAX_MS

/** After this long, a slow start is reported, and the next deployment may take over. */
const SLOW_START_NOTICE_MS = 30_000

export const SLOW_START_HINTS = [
  'Waiting for a health check to pass. A slow start can extend this wait by up to an hour.',
  'Press Ctrl-C to stop waiting. If the check or the service is wrong, correct it and deploy again.',
]

/** Tracks the time since any task last started or made progress. */
export class ProgressTimeout {
  readonly limitMs: number
  #lastCheckMs: number
  #idleMs = 0
  #slowStartMs = 0
  #maxDoneCount = 0

  constructor(nowMs: number, limitMs: number) {
    this.#lastCheckMs = nowMs
    this.limitMs = limitMs
  }

  get isSlowStart(): boolean {
    return this.#slowStartMs >= SLOW_START_NOTICE_MS
  }

  /**
   * Updates the idle time and returns whether it has reached the limit. `done` is the number of
   * tasks in their desired state.
   */
  hasExpired(
    nowMs: number,
    snapshot: {
      readonly services: readonly ServiceJson[]
      readonly tasks: readonly TaskJson[]
      readonly done: number
    },
  ): boolean {
    const elapsedMs = nowMs - this.#lastCheckMs
    this.#lastCheckMs = nowMs
    const isStarting = snapshot.tasks.some((task) => hasTimeToStart(task, snapshot.tasks))
    if (isStarting) this.#slowStartMs += elapsedMs
    // A user who shortens the timeout wants an early answer, even if a task has time left.
    const isExcused =
      isStarting && this.limitMs >= TIMEOUT_DEFAULT_MS && this.#slowStartMs <= SLOW_START_WAIT_MS
    if (snapshot.done > this.#maxDoneCount) {
      this.#maxDoneCount = snapshot.done
      this.#idleMs = 0
      this.#slowStartMs = 0
    } else if (
      !isExcused &&
      !isAnyInProgress(snapshot.tasks) &&
      !snapshot.services.some(isInTimedWait)
    ) {
      this.#idleMs += elapsedMs
    }
    // Allow for the delay between the batches of a rolling update.
    const delaysNs = snapshot.services.map(({ Spec }) => Spec.UpdateConfig?.Delay ?? 0)
    return this.limitMs > 0 && this.#idleMs >= this.limitMs + Math.max(0, ...delaysNs) / 1e6
  }
}

/**
 * Returns whether any task is pulling its image or running a job, either of which may take hours. A
 * task that replaces a failed task does not count, because it is likely to fail in the same way.
 * For example, the pull of an image that no node has is retried indefinitely. A download that is
 * under way always counts, since it may have resumed after an outage.
 */
function isAnyInProgress(tasks: readonly TaskJson[]): boolean {
  const failedSlots = new Set(tasks.filter((task) => (task.Status.Err ?? '') !== '').map(slotKey))
  return tasks.some((task) => {
    const { Status, DesiredState, SkeinImageFetch: fetch } = task
    if (fetch !== undefined && fetch.CurrentBytes > 0) return true
    const isRunningJob = DesiredState === 'complete' && Status.State === 'running'
    return isRunningJob || (Status.State === 'preparing' && !failedSlots.has(slotKey(task)))
  })
}

export function timeoutText(timeoutMs: number): string {
  return `Timed out: no task has started in the last ${timeoutMs / 1000}s.`
}

/** `command` shows the tasks. */
export function keepsTryingText(command: string): string {
  return `Skein will keep trying in the background. Use \`${command}\` to check progress.`
}
