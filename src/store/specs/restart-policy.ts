/**
 * The restart policy as pure functions. They are shared by a task's node, which restarts the task
 * immediately without involving the leader, and by the leader, which replaces tasks that their node
 * cannot restart. Both derive the successor's ID from the predecessor's, so independent decisions
 * refer to the same task. If a task ended because its node was shut down, rebooted or lost its
 * disk, the task neither failed nor completed. It is replaced whatever the policy says, and this
 * does not count as an attempt. Source for the conditions: swarmkit
 * `manager/orchestrator/restart/restart.go`.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import type { RestartPolicy } from './spec.ts'
import type { Task, TaskStatus } from '../tables/tasks.ts'
import type { Draft } from '../transactions/transaction.ts'
import type { Features } from '../features.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

/** Default delay before a replacement task runs: 5 s, in nanoseconds. */
export const RESTART_DELAY_DEFAULT_NS = 5_000_000_000

/** Returns the ID of the only task that may replace `taskId` in its slot through a restart. */
export function successorTaskId(taskId: string): string {
  return identifierFrom('restart', taskId)
}

/** Whether the task was ended by its node. A task that did not exit by itself ends in SHUTDOWN. */
export function isInterrupted({ status }: Pick<Task, 'status'>): boolean {
  return status.state === 'shutdown'
}

/** The status message of a task that its node rejected because it cannot enforce the lease. */
export const UNENFORCEABLE_MESSAGE = 'cannot enforce the lease'

/** Whether the task must move to another node, through no fault of its own. */
export function isUnenforceable({ status }: Pick<Task, 'status'>): boolean {
  return status.state === 'rejected' && status.message === UNENFORCEABLE_MESSAGE
}

/**
 * Builds the task that replaces `task` on restart, with the same slot, node, spec and address. The
 * state machine creates it from a node's report, so every field is part of the log format.
 */
export function buildSuccessor(task: Task, status: TaskStatus, available: Features): Draft<Task> {
  const { meta: _meta, ...inherited } = task
  const restarts = successorRestarts(task)
  const isCounted = !available.interruptions || !isInterrupted(task)
  return {
    ...inherited,
    id: successorTaskId(task.id),
    desiredState: 'running',
    status,
    predecessor: task.id,
    attempt: task.attempt + 1,
    restartDelay: restartDelayNs(task.spec.RestartPolicy),
    ...(restarts === undefined ? {} : { restarts }),
    ...(isCounted ? {} : { interruptions: (task.interruptions ?? 0) + 1 }),
  }
}

/**
 * Maximum number of attempts in a restart window. It is limited because each task stores the
 * timestamps of those attempts.
 * @limit services Restart attempts tracked within `--restart-window`. With a higher
 * `--restart-max-attempts`, all restarts count.
 */
export const WINDOW_ATTEMPTS_MAX = 100
/** Maximum length of a stored timestamp, which is arbitrary text from a node. */
const TIMESTAMP_LENGTH_MAX = 35

/** Returns `Task.restarts` for a slot's first task. It is only set if the policy has a window. */
export function initialRestarts(
  policy: RestartPolicy | undefined,
  available: Features,
): readonly string[] | undefined {
  const { MaxAttempts: attempts = 0, Window: window = 0 } = policy ?? {}
  const isCounted = attempts > 0 && attempts <= WINDOW_ATTEMPTS_MAX && window > 0
  return isCounted && available.restartWindow ? [] : undefined
}

/** Returns `Task.restarts` for the successor of `task`, which has ended. */
export function successorRestarts(
  task: Pick<Task, 'restarts' | 'status' | 'spec'>,
): readonly string[] | undefined {
  const { restarts, status, spec } = task
  if (isInterrupted(task)) return restarts
  const time = status.timestamp.slice(0, TIMESTAMP_LENGTH_MAX)
  return restarts && [...restarts, time].slice(-(spec.RestartPolicy?.MaxAttempts ?? 1))
}

/** Returns the delay before the replacement runs, in nanoseconds. */
export function restartDelayNs(policy: RestartPolicy | undefined): number {
  return policy?.Delay ?? RESTART_DELAY_DEFAULT_NS
}

/** The fields of an ended task that the policy needs. */
type EndedTask = Pick<
  Task,
  'spec' | 'status' | 'attempt' | 'interruptions' | 'restarts' | 'jobIteration'
>

/**
 * Whether the policy's condition and attempt limit allow a successor for the ended `task`. A job's
 * task is not restarted after it completes.
 */
export function shouldRestart(task: EndedTask): boolean {
  if (isInterrupted(task) || isUnenforceable(task)) return true
  if (task.jobIteration !== undefined && task.status.state === 'complete') return false
  const policy = task.spec.RestartPolicy
  if (isOutOfAttempts(task)) return false
  if (policy?.Condition === 'none') return false
  return policy?.Condition !== 'on-failure' || task.status.state !== 'complete'
}

/**
 * Whether the task has used up its restart attempts. Without a restart window, every attempt
 * counts; with a window, only the attempts inside it count. The timestamps come from the node that
 * saw the tasks end, so a task may get a few extra attempts if that node's clock changes.
 */
function isOutOfAttempts(task: EndedTask): boolean {
  const { spec, status, attempt, interruptions = 0, restarts } = task
  const { MaxAttempts: maxAttempts = 0, Window: windowNs = 0 } = spec.RestartPolicy ?? {}
  if (maxAttempts === 0) return false
  if (restarts === undefined) return attempt - interruptions >= maxAttempts
  if (restarts.length < maxAttempts) return false
  const sinceMs = Date.parse(status.timestamp) - Date.parse(restarts.at(-maxAttempts) ?? '')
  return sinceMs >= 0 && sinceMs < windowNs / NS_PER_MS
}
