/**
 * Orchestrates global services, which run one task on each eligible node. A node that is drained or
 * removed, or no longer meets the constraints, loses its task. A node that is paused or down keeps
 * its task but gets no new one. Removing a node also deletes its task history. The behaviour
 * follows SwarmKit's `manager/orchestrator/global/global.go`.
 */
import { features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { meetsPlatforms } from '../scheduler/filters.ts'
import type { Plan } from '../plan.ts'
import { removeSlot, trimSlot } from './replicated.ts'
import { restartInSlot, type ServiceContext } from './restarts.ts'
import { planUpdate } from './rolling-update.ts'
import { isOccupied, isUsable, maySurviveOutage, maybeCreateTask, listSlots } from './slots.ts'

/** Reconciles one global service with its spec. */
export function planGlobal(context: ServiceContext): void {
  const { plan, service } = context
  const nodes = plan.list('nodes')
  const eligible = new Set(
    nodes.filter((node) => isEligible(plan.store, service, node)).map(({ id }) => id),
  )
  for (const slot of listSlots(plan, service)) {
    if (eligible.has(slot.nodeId)) restartInSlot(context, slot)
    else if (plan.get('nodes', slot.nodeId) === undefined) removeSlot(plan, slot)
    else shutDownTasks(plan, slot.live)
  }
  const occupied = new Set(
    listSlots(plan, service)
      .filter(isOccupied)
      .map((slot) => slot.nodeId),
  )
  for (const node of nodes) {
    if (!eligible.has(node.id) || occupied.has(node.id) || !acceptsNewTasks(node)) continue
    const seed = { number: 0, nodeId: node.id, desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
  }
  for (const slot of listSlots(plan, service)) trimSlot(plan, service, slot)
  planUpdate(context)
}

/** Whether the node should run a task of this global service. */
export function isEligible(store: FormatSource, service: Service, node: Node): boolean {
  const template = service.spec.TaskTemplate
  return (
    isUsable(node) &&
    meetsConstraintExpressions(template.Placement?.Constraints, node) &&
    meetsPlatforms({ spec: template }, node, features(store))
  )
}

/** Whether the node accepts new tasks. */
export function acceptsNewTasks(node: Node): boolean {
  return node.status.state === 'ready' && node.spec.Availability === 'active'
}

function shutDownTasks(plan: Plan, live: readonly Task[]): void {
  for (const task of live) {
    if (!maySurviveOutage(plan, task) && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
