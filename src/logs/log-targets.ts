/** Finds the tasks whose logs a request selects. */
import { STACK_LABEL } from '../store/specs/spec.ts'
import { shownTasks, type TaskFilter } from '../store/specs/standby.ts'
import type { Service } from '../store/tables/services.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Commit, StoreView } from '../store/view.ts'
import type { LogTarget, StackTarget } from './interfaces.ts'

/**
 * Returns the target's assigned tasks in creation order, except those on nodes that have been
 * removed from the swarm.
 */
export function tasksOf(store: StoreView, target: LogTarget, shown?: TaskFilter): Task[] {
  return selectTasks(store, target, shown)
    .filter((task) => task.nodeId !== '' && store.get('nodes', task.nodeId) !== undefined)
    .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion || a.slot - b.slot)
}

function selectTasks(store: StoreView, target: LogTarget, shown?: TaskFilter): readonly Task[] {
  if ('taskId' in target) {
    const task =
      store.get('tasks', target.taskId) ??
      shownTasks(store.list('tasks'), shown).find(({ id }) => id === target.taskId)
    return task === undefined ? [] : [task]
  }
  const ids = 'stack' in target ? servicesOf(store, target).map(({ id }) => id) : [target.serviceId]
  return ids.flatMap((id) => shownTasks(store.find('tasks', 'serviceId', id), shown))
}

function servicesOf(store: StoreView, target: StackTarget): Service[] {
  return store.list('services').filter((service) => isSelected(service, target))
}

function isSelected(service: Service | undefined, { stack, services }: StackTarget): boolean {
  if (service?.spec.Labels?.[STACK_LABEL] !== stack) return false
  return services.length === 0 || services.includes(service.spec.Name)
}

export function isTargetRemoved(store: StoreView, target: LogTarget): boolean {
  if ('taskId' in target) return store.get('tasks', target.taskId) === undefined
  if ('stack' in target) return servicesOf(store, target).length === 0
  return store.get('services', target.serviceId) === undefined
}

/** Whether a commit may have changed the target or any of its tasks. */
export function affectsTarget(commit: Commit, target: LogTarget, store: StoreView): boolean {
  if (commit.type === 'restored') return true
  return commit.changes.some((change) => {
    if ('taskId' in target) return change.table === 'tasks' && change.id === target.taskId
    if (change.table === 'services') return 'stack' in target || change.id === target.serviceId
    if (change.table !== 'tasks') return false
    const serviceId = (change.after ?? change.before)?.serviceId ?? ''
    return 'stack' in target
      ? isSelected(store.get('services', serviceId), target)
      : serviceId === target.serviceId
  })
}
