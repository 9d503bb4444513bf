/** Groups tasks by slot. For a global service, the node acts as the slot. */
import type { ServiceJson, TaskJson } from './client/swarm-api.ts'

/** Terminal task states, split into normal and abnormal ones. */
const FINISHED_STATES = new Set(['complete', 'shutdown', 'remove'])
const FAILED_STATES = new Set(['failed', 'rejected', 'orphaned'])

/** Returns a key that identifies the task's slot. */
export function slotKey({ ServiceID, Slot, NodeID }: TaskJson): string {
  return `${ServiceID} ${Slot ?? NodeID}`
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
    const alive = slotTasks.filter(
      ({ Status: { State } }) => !FINISHED_STATES.has(State) && !FAILED_STATES.has(State),
    )
    if (alive.length > 0) return alive
    const last = latestTask(slotTasks)
    const isFailed = last !== undefined && FAILED_STATES.has(last.Status.State)
    return isFailed && isSlotInUse(last, services.get(last.ServiceID)) ? [last] : []
  })
}

/**
 * Returns whether the task's slot still exists. A slot that was removed by scaling down keeps its
 * task history for a while.
 */
function isSlotInUse({ Slot }: TaskJson, service: ServiceJson | undefined): boolean {
  return (Slot ?? 0) <= (service?.Spec.Mode?.Replicated?.Replicas ?? Infinity)
}

/**
 * Explains why a task is not running, using its own error or the error from the task it replaces.
 */
export function taskReason(task: TaskJson, allTasks: readonly TaskJson[]): string {
  const error = task.Status.Err ?? ''
  if (error !== '' || task.Status.State === 'running') return error
  const earlierFailures = allTasks.filter(
    (other) =>
      slotKey(other) === slotKey(task) &&
      other.CreatedAt < task.CreatedAt &&
      (other.Status.Err ?? '') !== '',
  )
  const last = latestTask(earlierFailures)
  return last === undefined ? '' : `restarting; last error: ${last.Status.Err}`
}

/** Returns the most recently created task. */
export function latestTask(tasks: readonly TaskJson[]): TaskJson | undefined {
  return tasks.toSorted((a, b) => b.CreatedAt.localeCompare(a.CreatedAt))[0]
}
