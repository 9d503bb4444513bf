/** Chooses the tasks that a forwarded connection tries. */
import type { ApiComponents } from '../../api/components.ts'
import { requireManager } from '../../api/access/manager.ts'
import { findService, findTask } from '../../api/lookup.ts'
import { standbyView } from '../../api/standbys/standby-view.ts'
import { SwarmError, catching, ignoreCode } from '../../base/errors.ts'
import { siteScope } from '../../network/servers/site-scope.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'

/**
 * Returns the running tasks of a service or task reference. The order is stable, so that the
 * connections of one client reach the same replica for as long as it works. A service's locality
 * applies as for any other caller on this node, but not to a task that the user has named. A
 * worker that is cut off from the managers can reach its own tasks.
 * @throws NOT_MANAGER, NOT_FOUND, FAILED_PRECONDITION if no task is running
 */
export function runningTasks(components: ApiComponents, reference: string): [Task, ...Task[]] {
  const cutOff = components.swarm.freshness().isCurrent ? undefined : components.context()
  const { store: replica, nodeId } = cutOff ?? requireManager(components)
  const store = components.observed?.() ?? replica
  const isManager = components.swarm.status().controlAvailable
  const { shown } = standbyView(components)
  const service = catching(() => findService(store, reference), ignoreCode('NOT_FOUND'))
  const scope = service && siteScope(store, nodeId, service)
  const tasks = service
    ? shownTasks(store.find('tasks', 'serviceId', service.id), shown)
    : namedTask(components, store, reference)
  const rank = (task: Task): number => {
    if (task.desiredState !== 'running') return 4
    if (task.status.health === 'unhealthy') return 3
    if (task.nodeId === nodeId) return 0
    if (components.swarm.reachability(task.nodeId) === 'unreachable') return 3
    return scope?.prefers(task) === false ? 2 : 1
  }
  const isDown = (task: Task): boolean => store.get('nodes', task.nodeId)?.status.state === 'down'
  const running = tasks
    .filter((task) => task.status.state === 'running')
    .filter((task) => task.nodeId === nodeId || (isManager && !isDown(task)))
    .toSorted((a, b) => rank(a) - rank(b) || a.slot - b.slot || a.id.localeCompare(b.id))
  const [first, ...others] = running.filter((task) => scope?.admits(task) ?? true)
  if (first !== undefined) return [first, ...others]
  requireManager(components)
  const name = tasks[0]?.serviceName ?? reference
  const message =
    running.length === 0
      ? `${reference} has no running task; to see why, run: skein explain ${name}`
      : `${reference} has skein.locality=site and no running task at this node's site; ` +
        `name one of the tasks from: skein service ps ${name}`
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/** Accepts the same names as `exec`. A slot's name, such as `web.1`, follows its replacements. */
function namedTask(components: ApiComponents, store: StoreView, reference: string): Task[] {
  const found = components.remoteContainers?.find(reference)
  const { shown } = standbyView(components)
  if (found !== undefined) return shownTasks([findTask(store, found.id, shown)], shown)
  throw new SwarmError('NOT_FOUND', `no such task or service: ${reference}`)
}
