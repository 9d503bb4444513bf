/**
 * Groups tasks by slot and interprets each slot's history. For a global service, the node acts as
 * the slot.
 */
import type { ServiceJson, TaskJson } from './client/swarm-api.ts'

/** Terminal task states, split into normal and abnormal ones. */
const FINISHED_STATES = new Set(['complete', 'shutdown', 'remove'])
const FAILED_STATES = new Set(['failed', 'rejected', 'orphaned'])

/** The states of a task that ended without being asked to. */
const EXITED_STATES = new Set(['complete', 'failed', 'rejected'])

/** The desired states of a task that the swarm still wants. `complete` is used by jobs. */
const ACTIVE_DESIRED_STATES = new Set(['ready', 'running', 'complete'])

/** A task that has been up for this long is no longer considered to be in a restart loop. */
const RESTART_LOOP_MS = 60_000

/** Returns a key that identifies the task's slot. */
export function slotKey({ ServiceID, Slot, NodeID }: TaskJson): string {
  return `${ServiceID} ${Slot ?? NodeID}`
}

export function isJob({ Spec: { Mode: mode } }: ServiceJson): boolean {
  return Boolean(mode?.ReplicatedJob ?? mode?.GlobalJob)
}

/** Whether the swarm still wants the task to run or, in a job, to complete. */
export function isDesired({ DesiredState }: TaskJson): boolean {
  return ACTIVE_DESIRED_STATES.has(DesiredState)
}

function hasEnded({ Status: { State } }: TaskJson): boolean {
  return FINISHED_STATES.has(State) || FAILED_STATES.has(State)
}

/** Whether the task exited with status 0 although its service expects it to keep running. */
export function hasExitedEarly({ Status, Spec, JobIteration }: TaskJson): boolean {
  const { Condition: condition = 'any' } = Spec.RestartPolicy ?? {}
  return Status.State === 'complete' && JobIteration === undefined && condition === 'any'
}

/** Whether the task failed, or exited although it was expected to keep running. */
export function hasFailed(task: TaskJson): boolean {
  return FAILED_STATES.has(task.Status.State) || hasExitedEarly(task)
}

/**
 * Returns the tasks that are running or about to run, plus the last attempt of each slot that
 * failed and has no replacement yet. Tasks of removed services are left out, because they are
 * shutting down and no longer have a name.
 */
export function currentTasks(
  tasks: readonly TaskJson[],
  services: ReadonlyMap<string, ServiceJson>,
): readonly TaskJson[] {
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
function isSlotInUse(task: TaskJson, service: ServiceJson | undefined): boolean {
  if (task.JobIteration?.Index !== service?.JobStatus?.JobIteration.Index) return false
  const replicas = service?.Spec.Mode?.Replicated?.Replicas ?? Infinity
  return task.DesiredState !== 'remove' && (isDesired(task) || (task.Slot ?? 0) <= replicas)
}

/**
 * Returns the last task of each slot that the restart policy will not start again. The swarm shuts
 * a task down in the same transaction that creates its successor, so such a slot has no task that
 * is still desired.
 */
export function finalTasks(tasks: readonly TaskJson[]): TaskJson[] {
  return [...Map.groupBy(tasks, slotKey).values()].flatMap((slotTasks) => {
    const last = slotTasks.some(isDesired) ? undefined : latestTask(slotTasks)
    return last !== undefined && mayBeFinal(last) ? [last] : []
  })
}

function mayBeFinal({ Status, Spec, DesiredState }: TaskJson): boolean {
  if (DesiredState !== 'shutdown' || !EXITED_STATES.has(Status.State)) return false
  const { Condition: condition, MaxAttempts: attempts = 0 } = Spec.RestartPolicy ?? {}
  if (attempts > 0 || condition === 'none') return true
  return condition === 'on-failure' && Status.State === 'complete'
}

/** Returns the task that ran in the slot before `task`. */
export function previousTask(task: TaskJson, tasks: readonly TaskJson[]): TaskJson | undefined {
  const key = slotKey(task)
  return latestTask(tasks.filter((other) => slotKey(other) === key && byAge(other, task) < 0))
}

/** Returns the task's error, or else the reason why its exit was unexpected. */
export function taskError(task: TaskJson): string {
  return task.Status.Err ?? (hasExitedEarly(task) ? 'the program exited with status 0' : '')
}

/** Returns the error of a running task, such as a closed port, other than a volume notice. */
export function taskNotice({ Status, SkeinVolumeMove: move }: TaskJson): string {
  return Status.State === 'running' && Status.Err !== move?.Message ? (Status.Err ?? '') : ''
}

/**
 * Explains what is wrong with a task, using its own error or the error of the task that it
 * replaces. Returns an empty string if nothing is.
 */
export function taskReason(task: TaskJson, tasks: readonly TaskJson[], nowMs: number): string {
  const error = taskError(task)
  if (error !== '' || hasEnded(task)) return error
  const previous = previousTask(task, tasks)
  if (previous === undefined || taskError(previous) === '') return ''
  const cause = hasExitedEarly(previous)
    ? taskError(previous)
    : `last error: ${taskError(previous)}`
  if (task.Status.State !== 'running') return `restarting; ${cause}`
  const earlier = previousTask(previous, tasks)
  const isLooping = earlier !== undefined && [earlier, previous].every(hasFailed)
  // The loop is over once a task outlives its predecessor.
  const lifetimeMs = Date.parse(previous.Status.Timestamp) - Date.parse(previous.CreatedAt)
  const uptimeMs = nowMs - Date.parse(task.Status.Timestamp)
  const isYoung = uptimeMs < Math.min(lifetimeMs, RESTART_LOOP_MS)
  return isLooping && isYoung ? `keeps restarting; ${cause}` : ''
}

/** Returns the most recently created task. */
export function latestTask(tasks: readonly TaskJson[]): TaskJson | undefined {
  return tasks.toSorted(byAge).at(-1)
}

/** Orders tasks oldest first. Restarts that a node reports together have the same creation time. */
function byAge(a: TaskJson, b: TaskJson): number {
  return (
    a.CreatedAt.localeCompare(b.CreatedAt) || a.Status.Timestamp.localeCompare(b.Status.Timestamp)
  )
}
