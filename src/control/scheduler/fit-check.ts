/**
 * Whether a task would get a node. Updates ask it before they wait for one, stop another task for
 * it, or go on with the next slot.
 */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { LOAD_FILTERS, STATIC_FILTERS, demandOf, passes } from './filters.ts'
import { withTaskAddresses } from '../allocator/networks.ts'
import { NodeUsage, usageOf } from './node-usage.ts'
import type { Plan } from '../plan.ts'
import { homeOf } from '../volumes/volume-placement.ts'

/** Whether any node would take `task`, or would when the tasks `gone` had ended. */
export function wouldFit(
  plan: Plan,
  service: Service,
  task: Task,
  gone: readonly Task[] = [],
): boolean {
  const freesAddress = gone.some(({ networks = [] }) => networks.length > 0)
  const attachments = freesAddress ? [] : (service.endpoint?.networks ?? [])
  if (typeof withTaskAddresses(plan, attachments) === 'string') return false
  const demand = demandOf(task, service, plan.store)
  const ids = new Set(gone.map(({ id }) => id))
  const hasCapacity = (node: Node | undefined): boolean => {
    if (node === undefined) return false
    const usage = usageOf(plan, node, ({ id }) => !ids.has(id))
    return passes(LOAD_FILTERS, demand, usage)
  }
  const home = homeOf(plan, service, task)
  if (home !== undefined) {
    return home.obstacle === undefined && hasCapacity(plan.get('nodes', home.nodeId))
  }
  return plan.list('nodes').some((node) => {
    if (task.nodeId !== '' && node.id !== task.nodeId) return false
    return passes(STATIC_FILTERS, demand, new NodeUsage(node)) && hasCapacity(node)
  })
}
