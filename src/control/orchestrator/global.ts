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
import { meetsPlatforms } from '../scheduler/platforms.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { removeSlot, trimSlot } from './replicated.ts'
import { restartInSlot } from './restarts.ts'
import type { Orchestrator, ServiceContext } from './service-work.ts'
import { planUpdate, trackUpdate } from './rolling-update.ts'
import { isOccupied, isUsable, maySurviveOutage, maybeCreateTask } from './slots.ts'
import { isCanaryNode, promotedService } from './canaries.ts'
import { enterSlot } from './canary-slots.ts'

export const globalOrchestrator: Orchestrator = {
  planSlots(work) {
    for (const key of work.slotKeys) {
      const context = enterSlot(work, key)
      const { plan, service } = context
      const nodeId = String(key)
      const slot = plan.slots.get(service.id, nodeId)
      if (slot !== undefined) reconcileGlobalSlot(context, slot)
      const current = plan.slots.get(service.id, nodeId)
      if (current === undefined || !isOccupied(current)) startOnNode(work, nodeId)
      else trimSlot(plan, service, current)
    }
    trackUpdate(work)
  },
  planService: planUpdate,
}

/** Restarts the slot's tasks if its node is eligible, and otherwise stops or removes them. */
export function reconcileGlobalSlot(context: ServiceContext, slot: Slot): void {
  const { plan, service } = context
  const node = plan.get('nodes', slot.nodeId)
  if (node === undefined) removeSlot(plan, slot)
  else if (isEligible(plan.store, service, node)) restartInSlot(context, slot)
  else shutDownTasks(plan, slot.live)
}

/** Creates the node's task, if the node is eligible and accepts new tasks. */
export function startOnNode({ plan, service }: ServiceContext, nodeId: string): void {
  const node = plan.get('nodes', nodeId)
  if (node === undefined || !acceptsNewTasks(node) || !isEligible(plan.store, service, node)) return
  const mayBeCanary = isCanaryNode(service, node)
  maybeCreateTask(plan, service, { number: 0, nodeId, desiredState: 'running', mayBeCanary })
}

/** Whether the node should run a task of this global service. */
export function isEligible(store: FormatSource, service: Service, node: Node): boolean {
  const { spec } = isCanaryNode(service, node) ? service : promotedService(service)
  const template = spec.TaskTemplate
  return (
    isUsable(node) &&
    meetsConstraintExpressions(template.Placement?.Constraints, node) &&
    meetsPlatforms({ spec: template }, node, features(store))
  )
}

/** Whether the node accepts new tasks. */
function acceptsNewTasks(node: Node): boolean {
  return node.status.state === 'ready' && node.spec.Availability === 'active'
}

function shutDownTasks(plan: Plan, live: readonly Task[]): void {
  for (const task of live) {
    if (!maySurviveOutage(plan, task) && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
