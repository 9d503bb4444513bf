/** Decides which of a node's tasks entitle it to an identity. */
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'

/** The desired state of a job's task is `complete` for as long as it should run. */
export function isStopping({ desiredState }: Task): boolean {
  return compareTaskStates(desiredState, 'complete') > 0
}

/** Finds a task that runs or should run on the node, with the given task's service and identity. */
export function findActiveTask(
  store: StoreView,
  nodeId: string,
  { serviceId, spec }: Task,
): Task | undefined {
  return store.find('tasks', 'nodeId', nodeId).find((other) => {
    const isActive = !isTerminal(other.status.state) && !isStopping(other)
    const hasSameIdentity = other.spec.RunOptions?.identity === spec.RunOptions?.identity
    return isActive && other.serviceId === serviceId && hasSameIdentity
  })
}
