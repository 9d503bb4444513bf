/** Chooses the task to debug. Unlike `port-forward`, it accepts one that is not yet healthy. */
import type { ApiComponents } from '../../api/components.ts'
import { SwarmError, preconditionError } from '../../base/errors.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { hasFullName, servicesNamed, slotName, slotNames } from '../../store/task-names.ts'

/**
 * Prefers this node's containers, which the replica of a cut-off node may not know about.
 * @throws NOT_FOUND, FAILED_PRECONDITION if no task has a container
 */
export function chooseTask(
  { containers, remoteContainers, swarm }: ApiComponents,
  { store, nodeId }: { readonly store: StoreView; readonly nodeId: string },
  reference: string,
): Task {
  const [service] = servicesNamed(store, reference)
  const id = service === undefined ? remoteContainers?.find(reference)?.id : undefined
  const isNamed = (task: Task): boolean =>
    task.serviceId === service?.id ||
    [id, reference].includes(task.id) ||
    slotNames(store, task).includes(reference) ||
    hasFullName(task, reference)
  const own = containers.list().flatMap(({ task, local }) => (local === undefined ? task : []))
  const tasks = [...own, ...store.list('tasks')].filter(isNamed)
  if (service === undefined && tasks.length === 0)
    throw new SwarmError('NOT_FOUND', `no such task or service: ${reference}`)
  const rank = (task: Task): number => {
    if (task.nodeId === nodeId) return task.desiredState === 'running' ? 0 : 2
    if (swarm.reachability(task.nodeId) === 'unreachable') return 3
    return task.desiredState === 'running' ? 1 : 2
  }
  const [first] = tasks
    .filter((task) => task.nodeId !== nodeId || own.includes(task))
    .filter(({ status }) => status.container !== undefined && !isTerminal(status.state))
    .toSorted((a, b) => rank(a) - rank(b) || a.slot - b.slot)
  if (first !== undefined) return first
  const [named] = tasks
  const advice = `to see why, run: skein explain ${named?.serviceName ?? reference}`
  // A manager relays the request with the task's ID, which the user has not typed.
  const name = named?.id === reference ? slotName(named) : reference
  throw preconditionError(`${name} has no running task; ${advice}`)
}
