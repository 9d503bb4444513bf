/** Tasks by the place that they take in their service: a slot, or a node of a global service. */
import type { ServiceJson, TaskJson } from './client/swarm-api.ts'

/** States from which no task comes back, in order and by accident. */
const DONE = new Set(['complete', 'shutdown', 'remove'])
const FAILED = new Set(['failed', 'rejected', 'orphaned'])

/** Tells places apart. */
export function placeOf({ ServiceID, Slot, NodeID }: TaskJson): string {
  return `${ServiceID} ${Slot ?? NodeID}`
}

/**
 * What runs or is to run; where that has failed and has no successor yet, the last attempt. Tasks
 * of a service that was removed end, and have no name any more.
 */
export function currentTasks(
  tasks: readonly TaskJson[],
  services: ReadonlyMap<string, ServiceJson>,
): readonly TaskJson[] {
  const known = tasks.filter(({ ServiceID: id }) => services.has(id))
  return [...Map.groupBy(known, placeOf).values()].flatMap((place) => {
    const alive = place.filter(({ Status: { State } }) => !DONE.has(State) && !FAILED.has(State))
    if (alive.length > 0) return alive
    const last = latest(place)
    const isFailed = last !== undefined && FAILED.has(last.Status.State)
    return isFailed && isWanted(last, services.get(last.ServiceID)) ? [last] : []
  })
}

/** A slot that scaling took away keeps its history for some time. */
function isWanted({ Slot }: TaskJson, service: ServiceJson | undefined): boolean {
  return (Slot ?? 0) <= (service?.Spec.Mode?.Replicated?.Replicas ?? Infinity)
}

/** Why a task does not run: its own trouble, or that of the one whose place it takes. */
export function reasonOf(task: TaskJson, all: readonly TaskJson[]): string {
  const own = task.Status.Err ?? ''
  if (own !== '' || task.Status.State === 'running') return own
  const before = all.filter(
    (one) =>
      placeOf(one) === placeOf(task) &&
      one.CreatedAt < task.CreatedAt &&
      (one.Status.Err ?? '') !== '',
  )
  const last = latest(before)
  return last === undefined ? '' : `starts again after: ${last.Status.Err}`
}

/** The one that was made last. */
export function latest(tasks: readonly TaskJson[]): TaskJson | undefined {
  return tasks.toSorted((a, b) => b.CreatedAt.localeCompare(a.CreatedAt))[0]
}
