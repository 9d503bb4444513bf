/**
 * A slot is *late* if it missed an update because its node was down, or paused in a global service,
 * or because its site was waiting for a dependency.
 * The task that it last ran is its *fallback*, and is marked with `Task.lateSince` until a newer
 * task has passed its monitoring period (`slot/late-facts.ts`).
 */
import { byName, nameList } from '../../base/wording.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { STATUS_NAMES_MAX } from '../model/messages.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { shouldRun, withoutStandbys } from '../model/task-state.ts'
import { isDirty } from './outdated-tasks.ts'

export function isFallback(task: Task): boolean {
  return task.lateSince !== undefined
}

/** Returns the nodes of the late slots that do not run the service's spec yet, sorted by name. */
export function outstandingNodes(store: StoreView, service: Service): Node[] {
  // No node has missed an update that is still limited to its canaries.
  if (service.previousSpec === undefined || service.canary !== undefined) return []
  const tasks = withoutStandbys(store.find('tasks', 'serviceId', service.id))
  const fallbacks = tasks.filter(isFallback)
  if (fallbacks.length === 0) return []
  const running = tasks.filter((task) => shouldRun(task) && task.status.state === 'running')
  const updated = new Set(running.filter((task) => !isDirty(store, service, task)).map(slotKeyOf))
  const late = fallbacks.filter((task) => !updated.has(slotKeyOf(task)))
  return nodesOfTasks(store, late)
}

/** Returns each of the tasks' nodes once, sorted by name. */
export function nodesOfTasks(store: StoreView, tasks: readonly Task[]): Node[] {
  return [...new Set(tasks.map(({ nodeId }) => nodeId))]
    .flatMap((nodeId) => store.get('nodes', nodeId) ?? [])
    .toSorted((a, b) => byName(a.description.hostname, b.description.hostname))
}

export function outstandingText(nodes: readonly Node[]): string {
  const names = nodes.map(({ description }) => description.hostname)
  return `not yet updated on ${nameList(names, STATUS_NAMES_MAX)}`
}
