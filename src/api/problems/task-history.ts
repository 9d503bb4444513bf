/**
 * Groups tasks by slot and interprets each slot's history. For a global service, the node acts as
 * the slot.
 */
import { delayMsIn } from '../../store/specs/restart-backoff.ts'
import { restartDelayNs } from '../../store/specs/restart-policy.ts'
import { getsMoreTime, isStartMessage } from '../../store/specs/start-time.ts'
import type { ServiceFacts, TaskFacts } from './facts.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'

/** Terminal task states, split into normal and abnormal ones. */
const FINISHED_STATES = new Set(['complete', 'shutdown', 'remove'])
const FAILED_STATES = new Set(['failed', 'rejected', 'orphaned'])

/** The states of a task that ended without being asked to. */
const EXITED_STATES = new Set(['complete', 'failed', 'rejected'])

/** The desired states of a task that the swarm still wants. `complete` is used by jobs. */
const ACTIVE_DESIRED_STATES = new Set(['ready', 'running', 'complete'])

/** A task that fails after running for longer than this is not part of a crash loop. */
const CRASH_LIFETIME_MS_MAX = 5 * 60_000

/** A crash loop ends once a task has run for this long, and twice as long as those that crashed. */
const STABLE_UPTIME_MS_MIN = 30_000

/** Returns a key that identifies the task's slot. */
export function slotKey({ ServiceID, Slot, NodeID }: TaskFacts): string {
  return `${ServiceID} ${Slot ?? NodeID}`
}

export function isJob({ Spec: { Mode: mode } }: Pick<ServiceFacts, 'Spec'>): boolean {
  return Boolean(mode?.ReplicatedJob ?? mode?.GlobalJob)
}

/** Whether the swarm still wants the task to run or, in a job, to complete. */
export function isDesired({ DesiredState }: TaskFacts): boolean {
  return ACTIVE_DESIRED_STATES.has(DesiredState)
}

export function hasEnded({ Status: { State } }: TaskFacts): boolean {
  return FINISHED_STATES.has(State) || FAILED_STATES.has(State)
}

/** Whether the task exited with status 0 although its service expects it to keep running. */
export function hasExitedEarly({ Status, Spec, JobIteration }: TaskFacts): boolean {
  const { Condition: condition = 'any' } = Spec.RestartPolicy ?? {}
  return Status.State === 'complete' && JobIteration === undefined && condition === 'any'
}

/** Whether the task failed, or exited although it was expected to keep running. */
export function hasFailed(task: TaskFacts): boolean {
  return FAILED_STATES.has(task.Status.State) || hasExitedEarly(task)
}

/**
 * Returns the tasks that are running or about to run, plus the last attempt of each slot that
 * failed and has no replacement yet. Tasks of removed services are left out, because they are
 * shutting down and no longer have a name.
 */
export function currentTasks<T extends TaskFacts>(
  tasks: readonly T[],
  services: ReadonlyMap<string, ServiceFacts>,
): readonly T[] {
  const serviceTasks = tasks.filter(({ ServiceID: id }) => services.has(id))
  return [...Map.groupBy(serviceTasks, slotKey).values()].flatMap((slotTasks) => {
    const alive = slotTasks.filter((task) => !hasEnded(task))
    if (alive.length > 0) return alive
    const last = latestTask(slotTasks)
    if (last === undefined || !hasFailed(last)) return []
    return isSlotInUse(last, services.get(last.ServiceID)) ? [last] : []
  })
}

/**
 * Returns whether the task's slot still exists. A slot keeps its task history for a while after it
 * was removed by scaling down, or by a new run of its job.
 */
function isSlotInUse(task: TaskFacts, service: ServiceFacts | undefined): boolean {
  if (task.JobIteration?.Index !== service?.JobStatus?.JobIteration.Index) return false
  // The slots of sites are not numbered from 1, and all tasks of an unused one are removed.
  const hasSites = service?.Spec.Labels?.[PER_SITE_LABEL] !== undefined
  const replicas = hasSites ? Infinity : (service?.Spec.Mode?.Replicated?.Replicas ?? Infinity)
  return task.DesiredState !== 'remove' && (isDesired(task) || (task.Slot ?? 0) <= replicas)
}

/**
 * Returns the last task of each slot that the restart policy will not start again. The swarm shuts
 * a task down in the same transaction that creates its successor, so such a slot has no task that
 * is still desired, except those that completed an earlier run of a job.
 */
export function finalTasks<T extends TaskFacts>(tasks: readonly T[]): T[] {
  return [...Map.groupBy(tasks, slotKey).values()].flatMap((slotTasks) => {
    const last = latestTask(slotTasks)
    if (last === undefined || !mayBeFinal(last)) return []
    return attemptsOf(last, slotTasks).some(isDesired) ? [] : [last]
  })
}

function mayBeFinal({ Status, Spec, DesiredState }: TaskFacts): boolean {
  if (DesiredState !== 'shutdown' || !EXITED_STATES.has(Status.State)) return false
  const { Condition: condition, MaxAttempts: attempts = 0 } = Spec.RestartPolicy ?? {}
  if (attempts > 0 || condition === 'none') return true
  return condition === 'on-failure' && Status.State === 'complete'
}

/** Returns the tasks of the same slot and, in a job, of the same run. */
function attemptsOf(task: TaskFacts, tasks: readonly TaskFacts[]): TaskFacts[] {
  const [key, run] = [slotKey(task), task.JobIteration?.Index]
  return tasks.filter((other) => slotKey(other) === key && other.JobIteration?.Index === run)
}

/** Returns the attempt that came before `task`. */
export function previousTask(task: TaskFacts, tasks: readonly TaskFacts[]): TaskFacts | undefined {
  return latestTask(attemptsOf(task, tasks).filter((other) => byAge(other, task) < 0))
}

/** Returns the task's error, or else the reason why its exit was unexpected. */
export function taskError(task: TaskFacts): string {
  return task.Status.Err ?? (hasExitedEarly(task) ? 'the program exited with status 0' : '')
}

/** Returns the error of a running task, such as a closed port, other than a volume notice. */
export function taskNotice({ Status, SkeinVolumeMove: move }: TaskFacts): string {
  return Status.State === 'running' && Status.Err !== move?.Message ? (Status.Err ?? '') : ''
}

/**
 * Explains what is wrong with a task, using its own error or the error of the task that it
 * replaces. Returns an empty string if nothing is.
 */
export function taskReason(task: TaskFacts, tasks: readonly TaskFacts[], nowMs: number): string {
  const error = taskError(task)
  if (error !== '' || hasEnded(task) || tasks.length === 0) return error
  const previous = previousTask(task, tasks)
  if (previous === undefined || taskError(previous) === '') return ''
  if (task.Status.State !== 'running') return `restarting; ${restartCause(previous)}`
  const [crash] = crashLoop(task, tasks, nowMs)
  return crash === undefined ? '' : crashLoopReason(crash)
}

function restartCause(ended: TaskFacts): string {
  // A task that was shut down gives a reason, such as a handover, which is not an error.
  const isOrderly = hasExitedEarly(ended) || ended.Status.State === 'shutdown'
  return isOrderly ? taskError(ended) : `last error: ${taskError(ended)}`
}

export function crashLoopReason(lastCrash: TaskFacts): string {
  return `keeps restarting; ${restartCause(lastCrash)}`
}

export function finalReason(lastAttempt: TaskFacts): string {
  return `restarts have stopped; ${restartCause(lastAttempt)}`
}

/**
 * Returns the crashes that led up to `current`, newest first, if its slot is in a crash loop: at
 * least two tasks in a row crashed soon after they started, and `current` has not stayed up yet.
 * Otherwise the result is empty.
 */
export function crashLoop(
  current: TaskFacts,
  tasks: readonly TaskFacts[],
  nowMs: number,
): readonly TaskFacts[] {
  const history = attemptsOf(current, tasks)
    .filter((task) => (task === current ? hasEnded(task) : byAge(task, current) < 0))
    .toSorted((a, b) => byAge(b, a))
  const lifetimes = history.map((task, index) => lifetimeMs(task, history[index + 1]))
  const end = history.findIndex((task, index) => {
    return !hasCrashed(task) || (lifetimes[index] ?? 0) > CRASH_LIFETIME_MS_MAX
  })
  const crashes = end === -1 ? history : history.slice(0, end)
  // A swarm may be set to keep only one ended task per slot.
  const isTrimmed = end === -1 && (crashes.at(-1)?.restarts ?? 0) > 0
  if (crashes.length < 2 && !isTrimmed) return []
  if (current.Status.State !== 'running') return crashes
  // The crashes of another version say nothing about this one.
  if (crashes[0]?.specVersion !== current.specVersion) return []
  const stableMs = Math.max(STABLE_UPTIME_MS_MIN, 2 * Math.max(...lifetimes.slice(0, 2)))
  const uptimeMs = current.uptimeMs ?? nowMs - Date.parse(current.Status.Timestamp)
  return uptimeMs < stableMs ? crashes : []
}

/**
 * A rejected or orphaned task has failed too, but not because of its program. One that started too
 * slowly may only need the time that its successor gets.
 */
function hasCrashed(task: TaskFacts): boolean {
  return (task.Status.State === 'failed' && !getsMoreTime(task.Status.Err)) || hasExitedEarly(task)
}

/** Whether the task is within the time allowed for its start, and does not follow a crash. */
export function hasTimeToStart(task: TaskFacts, tasks: readonly TaskFacts[]): boolean {
  if (task.Status.State !== 'starting' || !isStartMessage(task.Status.Message)) return false
  return !hasCrashed(previousTask(task, tasks) ?? task)
}

/**
 * Estimates how long an ended task ran. A restart is measured from the end of its predecessor,
 * because both times then come from the same node's clock.
 */
function lifetimeMs(task: TaskFacts, previous: TaskFacts | undefined): number {
  const isRestart =
    previous !== undefined && previous.NodeID === task.NodeID && hasCrashed(previous)
  const since = isRestart ? previous.Status.Timestamp : task.CreatedAt
  const delayMs =
    delayMsIn(task.Status.Message) ?? restartDelayNs(task.Spec.RestartPolicy) / NS_PER_MS
  return Date.parse(task.Status.Timestamp) - Date.parse(since) - delayMs || 0
}

/** Returns the most recently created task. */
export function latestTask<T extends TaskFacts>(tasks: readonly T[]): T | undefined {
  return tasks.toSorted(byAge).at(-1)
}

export function oldestTask(tasks: readonly TaskFacts[]): TaskFacts | undefined {
  return tasks.toSorted(byAge)[0]
}

/** Orders tasks oldest first. Restarts that a node reports together have the same creation time. */
function byAge(a: TaskFacts, b: TaskFacts): number {
  if (a.position !== undefined && b.position !== undefined) return a.position - b.position
  return (
    a.CreatedAt.localeCompare(b.CreatedAt) || a.Status.Timestamp.localeCompare(b.Status.Timestamp)
  )
}
