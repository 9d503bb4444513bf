/** Tells a version that does not work from a swarm that cannot run it at the moment. */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { suitsTemplate } from '../model/eligible-nodes.ts'
import { hasFailed, isUnplaced, shouldRun } from '../model/task-state.ts'
import { isUpToDate } from './outdated-tasks.ts'

/**
 * Whether a failed or stuck task is on a node whose disk is full or nearly full, or, after a
 * timeout, whether tasks are waiting while a node is down.
 */
export function isSiteAtFault(
  store: StoreView,
  services: readonly Service[],
  { isTimeout }: { readonly isTimeout: boolean },
): boolean {
  return services.some((service) =>
    store.find('tasks', 'serviceId', service.id).some((task) => {
      if (hasFailed(task))
        return isOfLastUpdate(store, service, task) && nodesOf(store, task).some(lacksSpace)
      if (!shouldRun(task) || isTerminal(task.status.state)) return false
      if (isTimeout && nodesOf(store, task).some(isAway)) return true
      // Only a full disk keeps a task from being placed.
      if (isUnplaced(task)) return nodesOf(store, task).some(isFull)
      return isTimeout && isUnfinished(task) && nodesOf(store, task).some(lacksSpace)
    }),
  )
}

/** After a rollback, the tasks of the update that failed have the previous spec. */
function isOfLastUpdate(store: StoreView, service: Service, task: Task): boolean {
  const { updateStatus, previousSpecVersion = 0 } = service
  if (updateStatus?.state.startsWith('rollback')) return task.specVersion >= previousSpecVersion
  return isUpToDate(store, service, task)
}

function isUnfinished({ status, jobIteration }: Task): boolean {
  return status.state !== 'running' || jobIteration !== undefined
}

/** Returns the task's node or, if it has none yet, the nodes that it could run on. */
function nodesOf(store: StoreView, { nodeId, spec }: Task): readonly Node[] {
  if (nodeId === '') return store.list('nodes').filter((node) => suitsTemplate(store, spec, node))
  return [store.get('nodes', nodeId) ?? []].flat()
}

function isAway({ status }: Node): boolean {
  return status.state !== 'ready'
}

function isFull({ description }: Node): boolean {
  return description.isDiskFull === true
}

function lacksSpace(node: Node): boolean {
  return isFull(node) || node.description.isLowOnDisk === true
}
