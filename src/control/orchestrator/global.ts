/**
 * Global services: one task on each eligible node. A node that is drained or gone, or no longer
 * meets the constraints, loses its task; one that is paused or down keeps what it has and gets
 * nothing new. With a node that was removed goes the record of its tasks.
 * Source: swarmkit `manager/orchestrator/global/global.go`, in its behaviour.
 */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { meetsConstraintTexts } from '../scheduler/constraints.ts'
import { meetsPlatforms } from '../scheduler/filters.ts'
import type { Plan } from '../plan.ts'
import { removeSlot, trimSlot } from './replicated.ts'
import { restartInSlot, type ServiceContext } from './restarts.ts'
import { planUpdate } from './rolling-update.ts'
import { isHeld, isUsable, mayComeBack, maybeCreateTask, slotsOf } from './slots.ts'

/** Brings one global service closer to its spec. */
export function planGlobal(context: ServiceContext): void {
  const { plan, service } = context
  const nodes = plan.list('nodes')
  const eligible = new Set(nodes.filter((node) => isEligible(service, node)).map(({ id }) => id))
  for (const slot of slotsOf(plan, service)) {
    if (eligible.has(slot.nodeId)) restartInSlot(context, slot)
    else if (plan.get('nodes', slot.nodeId) === undefined) removeSlot(plan, slot)
    else dropSlot(plan, slot.live)
  }
  const held = new Set(
    slotsOf(plan, service)
      .filter(isHeld)
      .map((slot) => slot.nodeId),
  )
  for (const node of nodes) {
    if (!eligible.has(node.id) || held.has(node.id) || !takesNew(node)) continue
    const seed = { number: 0, nodeId: node.id, desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
  }
  for (const slot of slotsOf(plan, service)) trimSlot(plan, service, slot)
  planUpdate(context)
}

/** Whether the node is to have a task of this global service. */
export function isEligible(service: Service, node: Node): boolean {
  const template = service.spec.TaskTemplate
  return (
    isUsable(node) &&
    meetsConstraintTexts(template.Placement?.Constraints, node) &&
    meetsPlatforms({ spec: template }, node)
  )
}

/** Whether the node gets tasks that it does not have yet. */
export function takesNew(node: Node): boolean {
  return node.status.state === 'ready' && node.spec.Availability === 'active'
}

function dropSlot(plan: Plan, live: readonly Task[]): void {
  for (const task of live) {
    if (!mayComeBack(plan, task) && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
