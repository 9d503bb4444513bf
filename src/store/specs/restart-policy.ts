/**
 * The restart policy as pure functions, shared by the node that holds a task (which restarts it at
 * once, without the leader) and the leader (which replaces tasks that their node cannot restart).
 * Both derive the successor's id from the predecessor's, so deciding apart they mean the same task.
 * What a node did to its task (it was switched off, rebooted, lost its disk) is neither the task's
 * failure nor its end: it is followed by another one whatever the policy says, and no attempt.
 * Source: swarmkit `manager/orchestrator/restart/restart.go` for the conditions.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import type { RestartPolicy } from './spec.ts'
import type { Task, TaskStatus } from '../tables/tasks.ts'
import type { Draft } from '../transactions/transaction.ts'
import type { Features } from '../features.ts'

/** Delay before a replacement runs when the policy names none: 5 s, in nanoseconds. */
export const RESTART_DELAY_DEFAULT_NS = 5_000_000_000

const NANOSECONDS_PER_MS = 1_000_000

/** The id of the one task that may succeed `taskId` in its slot by restart. */
export function successorTaskId(taskId: string): string {
  return identifierFrom('restart', taskId)
}

/** Whether its node ended it: SHUTDOWN is how a task ends that did not end by itself. */
export function isInterrupted({ status }: Pick<Task, 'status'>): boolean {
  return status.state === 'shutdown'
}

/**
 * The task that succeeds `task` by restart: same slot, node, spec and address. The state machine
 * writes it for a node's report, so that every member of it is part of the log's format.
 */
export function successorOf(task: Task, status: TaskStatus, available: Features): Draft<Task> {
  const { meta: _meta, ...inherited } = task
  const restarts = restartsWith(task)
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

/** Most attempts that a window can have: their times stand in each task. */
export const WINDOW_ATTEMPTS_MAX = 100
/** Digits that a time has at most; it is a node's text. */
const TIME_DIGITS_MAX = 35

/** `Task.restarts` of a slot's first task: attempts count within the policy's window, if any. */
export function firstRestarts(
  policy: RestartPolicy | undefined,
  available: Features,
): readonly string[] | undefined {
  const { MaxAttempts: attempts = 0, Window: window = 0 } = policy ?? {}
  const isCounted = attempts > 0 && attempts <= WINDOW_ATTEMPTS_MAX && window > 0
  return isCounted && available.restartWindow ? [] : undefined
}

/** `Task.restarts` of the task that follows `task`, which ended. */
export function restartsWith(
  task: Pick<Task, 'restarts' | 'status' | 'spec'>,
): readonly string[] | undefined {
  const { restarts, status, spec } = task
  if (isInterrupted(task)) return restarts
  const time = status.timestamp.slice(0, TIME_DIGITS_MAX)
  return restarts && [...restarts, time].slice(-(spec.RestartPolicy?.MaxAttempts ?? 1))
}

/** Nanoseconds that the policy asks to wait before the replacement runs. */
export function restartDelayNs(policy: RestartPolicy | undefined): number {
  return policy?.Delay ?? RESTART_DELAY_DEFAULT_NS
}

/** An ended task, as far as the policy asks about it. */
type Ended = Pick<
  Task,
  'spec' | 'status' | 'attempt' | 'interruptions' | 'restarts' | 'jobIteration'
>

/**
 * Whether the policy wants a successor for `task`, which ended: its condition and attempts. A job's
 * task that completed has done its work.
 */
export function wantsRestart(task: Ended): boolean {
  if (isInterrupted(task)) return true
  if (task.jobIteration !== undefined && task.status.state === 'complete') return false
  const policy = task.spec.RestartPolicy
  if (isOutOfAttempts(task)) return false
  if (policy?.Condition === 'none') return false
  return policy?.Condition !== 'on-failure' || task.status.state !== 'complete'
}

/**
 * Without a window all attempts count, else those whose restart lies in it, by the clock of who saw
 * the tasks end: when that clock is set, a task may get some attempts more.
 */
function isOutOfAttempts(task: Ended): boolean {
  const { spec, status, attempt, interruptions = 0, restarts } = task
  const { MaxAttempts: most = 0, Window: windowNs = 0 } = spec.RestartPolicy ?? {}
  if (most === 0) return false
  if (restarts === undefined) return attempt - interruptions >= most
  if (restarts.length < most) return false
  const sinceMs = Date.parse(status.timestamp) - Date.parse(restarts.at(-most) ?? '')
  return sinceMs >= 0 && sinceMs < windowNs / NANOSECONDS_PER_MS
}
