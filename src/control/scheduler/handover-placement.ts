/**
 * Places a task that is prepared while its predecessor runs (`slot/replacement.ts`). The
 * two never run together, so on one node they share their reservations and host ports.
 */
import { isDeepStrictEqual } from 'node:util'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import { isLost } from '../model/node-condition.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { isUnassigned, shouldRun, withoutStandbys } from '../model/task-state.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import type { Plan } from '../plan/plan.ts'
import { fitsOn } from './filters.ts'
import type { Ranking } from './ranking.ts'
import type { TaskRequirements } from './requirements.ts'

/** Returns the tasks that will have ended by the time the pending `task` starts. */
export function replacedTasks(plan: Plan, task: Task): readonly Task[] {
  if (!awaitsHandover(task)) return []
  const tasks = plan.slots.get(task.serviceId, slotKeyOf(task))?.all ?? []
  return withoutStandbys(tasks).filter((other) => !isUnassigned(other) && holdsResources(other))
}

/** Whether the pending task may fit where its predecessor is, even if it fits nowhere else. */
export function mayTakePlace(plan: Plan, task: Task): boolean {
  return replacedTasks(plan, task).some((other) => !isLost(plan, other))
}

/** Returns a node's load without the tasks that `task` replaces, except for their addresses. */
export function usageFor(plan: Plan, task: Task, usage: NodeUsage): NodeUsage {
  const replaced = replacedTasks(plan, task).filter(({ nodeId }) => nodeId === usage.node.id)
  return replaced.length === 0 ? usage : usageWithout(plan, usage, replaced)
}

/** The tasks keep their addresses. */
export function usageWithout(plan: Plan, usage: NodeUsage, tasks: readonly Task[]): NodeUsage {
  const rest = new NodeUsage(usage.node, usage)
  for (const { address: _address, ...task } of tasks)
    rest.remove(task, plan.store.get('tasks', task.id))
  return rest
}

/**
 * Returns the predecessor's node, unless the task does not fit there or `best` would spread the
 * service more evenly. That node has most of the image already, and can hand over by itself.
 */
export function preferSameNode(
  plan: Plan,
  task: Task,
  { requirements, ranking }: { readonly requirements: TaskRequirements; readonly ranking: Ranking },
  best: NodeUsage | undefined,
): NodeUsage | undefined {
  const old = replacedTasks(plan, task).findLast(shouldRun)
  const usage = old && plan.allocations.usageOf(old.nodeId)
  if (usage === undefined) return best
  const own = usageFor(plan, task, usage)
  if (!fitsOn(requirements, own)) return best
  if (best === undefined) return own
  const leaving = plan.store
    .find('tasks', 'nodeId', usage.node.id)
    .filter((other) => other.serviceId === task.serviceId && isLeaving(plan, other))
  ranking.update(usageWithout(plan, own, leaving))
  const shouldLeave = ranking.spreadsBetter(best.node.id, usage.node.id)
  ranking.update(usage)
  return shouldLeave ? best : own
}

/** Whether the task's successor is being prepared on another node. */
export function isLeaving(plan: Plan, task: Task): boolean {
  const live = plan.slots.get(task.serviceId, slotKeyOf(task))?.live ?? []
  return (
    live.includes(task) &&
    live.some((next) => awaitsHandover(next) && !isUnassigned(next) && next.nodeId !== task.nodeId)
  )
}

/** Records what a task that is about to be assigned needs on top of its predecessor's share. */
export function withSharedResources(plan: Plan, task: Task): Task {
  const old = replacedTasks(plan, task).findLast(shouldRun)
  if (old?.nodeId !== task.nodeId) return task
  const increase = (kind: 'NanoCPUs' | 'MemoryBytes'): number => {
    const amount = ({ spec }: Task): number => spec.Resources?.Reservations?.[kind] ?? 0
    return Math.max(0, amount(task) - amount(old))
  }
  const genericResources = (task.genericResources ?? []).filter(
    (resource) => !(old.genericResources ?? []).some((held) => isDeepStrictEqual(held, resource)),
  )
  const extra = { nanoCpus: increase('NanoCPUs'), memoryBytes: increase('MemoryBytes') }
  return { ...task, handover: { extra: { ...extra, genericResources } } }
}
