/** Chooses the tasks that a forwarded connection tries. */
import type { ApiComponents } from '../../api/components.ts'
import { requireManager } from '../../api/access/manager.ts'
import { findService } from '../../api/lookup.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'

/**
 * Returns the running tasks of a service or task reference. The order is stable, so that the
 * connections of one client reach the same replica for as long as it works.
 * @throws NOT_MANAGER, NOT_FOUND, FAILED_PRECONDITION if no task is running
 */
export function runningTasks(components: ApiComponents, reference: string): [Task, ...Task[]] {
  const { store, nodeId } = requireManager(components)
  const tasks = serviceTasks(store, reference) ?? namedTask(components, store, reference)
  const rank = (task: Task): number => {
    if (task.desiredState !== 'running') return 3
    if (task.nodeId === nodeId) return 0
    return components.swarm.reachability(task.nodeId) === 'unreachable' ? 2 : 1
  }
  const [first, ...others] = tasks
    .filter((task) => task.status.state === 'running')
    .filter((task) => store.get('nodes', task.nodeId)?.status.state !== 'down')
    .toSorted((a, b) => rank(a) - rank(b) || a.slot - b.slot || a.id.localeCompare(b.id))
  if (first !== undefined) return [first, ...others]
  const service = tasks[0]?.serviceName ?? reference
  const message = `${reference} has no running task; to see why, run: skein explain ${service}`
  throw new SwarmError('FAILED_PRECONDITION', message)
}

function serviceTasks(store: StoreView, reference: string): readonly Task[] | undefined {
  try {
    return shownTasks(store.find('tasks', 'serviceId', findService(store, reference).id))
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return undefined
    throw error
  }
}

/** Accepts the same names as `exec`. A slot's name, such as `web.1`, follows its replacements. */
function namedTask(components: ApiComponents, store: StoreView, reference: string): Task[] {
  const found = components.remoteContainers?.find(reference)
  const task = found && store.get('tasks', found.id)
  if (task !== undefined) return shownTasks([task])
  throw new SwarmError('NOT_FOUND', `no such task or service: ${reference}`)
}
