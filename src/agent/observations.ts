/** Builds the task statuses that this node observes, using SwarmKit's messages. */
import { isDeepStrictEqual } from 'node:util'
import { wallTimeText, type Clock } from '../base/clock.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { truncateReportText } from '../store/report-limits.ts'
import {
  compareTaskStates,
  isTerminal,
  type TaskState,
  type TaskStatus,
} from '../store/tables/tasks.ts'
import type { TaskExit } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** The human-readable message for each state. */
const MESSAGES: Readonly<Partial<Record<TaskState, string>>> = {
  accepted: 'accepted',
  preparing: 'preparing',
  ready: 'prepared',
  starting: 'starting',
  running: 'started',
  complete: 'finished',
  shutdown: 'shutdown',
  failed: 'started',
  rejected: 'preparing',
}

/** The error of a task that was interrupted because its node went down. */
const NODE_DOWN_ERROR = 'task: its node was restarted or switched off'

const EVICTED_ERROR = 'stopped because the node ran out of memory and this task had grown most'

/** Builds a status with the current time. */
export function observe(
  clock: Clock,
  state: TaskState,
  details: Partial<Omit<TaskStatus, 'state' | 'timestamp'>> = {},
): TaskStatus {
  return {
    state,
    timestamp: wallTimeText(clock.wallMs()),
    message: MESSAGES[state] ?? state,
    ...details,
  }
}

/** Builds the final status of a task that exited by itself or was stopped for being unhealthy. */
export function observeExit(clock: Clock, exit: TaskExit, last: TaskStatus): TaskStatus {
  const healthError = last.health === 'unhealthy' ? (last.err ?? 'unhealthy') : undefined
  const exitCode = withoutUndefined({ exitCode: exit.exitCode })
  const container =
    last.container === undefined ? {} : { container: { ...last.container, ...exitCode } }
  if (exit.isNodeShutdown === true)
    return observe(clock, 'shutdown', { ...container, err: NODE_DOWN_ERROR })
  if (exit.exitCode === 0 && healthError === undefined) return observe(clock, 'complete', container)
  return observe(clock, 'failed', { ...container, err: formatExitError(exit, healthError) })
}

function formatExitError(exit: TaskExit, healthError: string | undefined): string {
  if (exit.exitCode === undefined) return 'task: ended unobserved (exit code unknown)'
  if (exit.exitCode === 0) return `task: ${healthError}`
  const memoryError = exit.isEvicted === true ? EVICTED_ERROR : 'out of memory'
  const causes = [healthError, exit.outOfMemory ? memoryError : undefined]
  const suffix = causes.filter((cause) => cause !== undefined).map((cause) => `: ${cause}`)
  return `task: non-zero exit (${exit.exitCode})${suffix.join('')}`
}

/**
 * Whether the store has yet to learn of `observed`. Besides reaching a later state, a successor may
 * begin to wait for a device, a volume or the disk while its restart is being reported.
 */
export function isAhead(observed: TaskStatus, stored: TaskStatus): boolean {
  const order = compareTaskStates(observed.state, stored.state)
  if (order !== 0) return order > 0
  if (!isTerminal(observed.state) && !isDeepStrictEqual(observed.pair, stored.pair)) return true
  const mayWait = ['accepted', 'preparing', 'ready'].includes(observed.state)
  return mayWait && truncateStatus(observed).err !== stored.err
}

/**
 * A standby is prepared again after a restart, but the store drops reports of earlier states. They
 * are reported as READY, so that the leader learns if the standby is stuck.
 */
export function asReported(record: TaskRecord): TaskRecord {
  const { status, task } = record
  const isBehind = task.status.state === 'ready' && compareTaskStates(status.state, 'ready') < 0
  return isBehind && status.pair ? { ...record, status: { ...status, state: 'ready' } } : record
}

/** Truncates a status for reporting. A runtime's message may exceed what the cluster accepts. */
export function truncateStatus(status: TaskStatus): TaskStatus {
  const { message, err } = status
  return {
    ...status,
    message: truncateReportText(message),
    ...(err !== undefined && { err: truncateReportText(err) }),
  }
}
