/**
 * Predicts whether a task could be scheduled. A rolling update checks this before it waits for a
 * new task, stops an old task to make room for it, or moves on to the next slot.
 */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { LOAD_FILTERS, STATIC_FILTERS, buildRequirements, passes } from './filters.ts'
import { withTaskAddresses } from '../allocator/networks.ts'
import { NodeUsage, measureNode } from './node-usage.ts'
import type { Plan } from '../plan.ts'
import { findHome } from '../volumes/volume-placement.ts'

/** Whether any node would accept `task`, assuming that the tasks in `stopped` have ended. */
export function wouldFit(
  plan: Plan,
  service: Service,
  task: Task,
  stopped: readonly Task[] = [],
): boolean {
  const freesAddress = stopped.some(({ networks = [] }) => networks.length > 0)
  const attachments = freesAddress ? [] : (service.endpoint?.networks ?? [])
  if (typeof withTaskAddresses(plan, attachments) === 'string') return false
  const requirements = buildRequirements(task, service, plan.store)
  const ids = new Set(stopped.map(({ id }) => id))
  const hasCapacity = (node: Node | undefined): boolean => {
    if (node === undefined) return false
    const usage = measureNode(plan, node, ({ id }) => !ids.has(id))
    return passes(LOAD_FILTERS, requirements, usage)
  }
  const home = findHome(plan, service, task)
  if (home !== undefined) {
    return home.obstacle === undefined && hasCapacity(plan.get('nodes', home.nodeId))
  }
  return plan.list('nodes').some((node) => {
    if (task.nodeId !== '' && node.id !== task.nodeId) return false
    return passes(STATIC_FILTERS, requirements, new NodeUsage(node)) && hasCapacity(node)
  })
}
