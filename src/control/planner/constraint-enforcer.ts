/**
 * When a node changes, the constraint enforcer rejects the tasks on it that no longer fit. They
 * stop, and their slots are free immediately. REJECTED and ORPHANED are the only observed states
 * that the leader may write for an assigned task. The enforcer applies the service's current
 * constraints, evicts only as many tasks as resources require, and ignores nodes that are not
 * active. Except during an update, the behaviour follows SwarmKit's
 * `manager/orchestrator/constraintenforcer/constraint_enforcer.go`.
 */
import { FreeResources } from '../../store/specs/generic-resources.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { isOnTrial, promotedService, serviceOnNode } from '../model/canaries.ts'
import { isInProgress, isPaused } from '../model/update-settings.ts'
import { canReserve } from '../scheduler/filters.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { isJob } from '../model/service-mode.ts'
import type { Plan } from '../plan/plan.ts'
import { chooseSlot } from '../slot/apply.ts'
import type { ChoiceOf } from '../slot/decision.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { isLeaving } from '../scheduler/handover-placement.ts'
import { reservationOf, sharesResources } from '../plan/node-usage.ts'

/** Returns false if the plan is full. The tasks of a removed service are stopped anyway. */
export function enforceConstraints(plan: Plan, node: Node): boolean {
  const { observations } = plan
  return findEvictions(plan, node).every((choice) => {
    const service = plan.get('services', choice.task.serviceId)
    return !service || chooseSlot({ plan, service, observations }, slotKeyOf(choice.task), choice)
  })
}

function findEvictions(plan: Plan, node: Node): ChoiceOf<'evict'>[] {
  if (node.spec.Availability !== 'active' || node.status.state === 'down') return []
  const total = node.description.resources
  const kept = { nanoCpus: 0, memoryBytes: 0 }
  const free = new FreeResources(total.generic)
  return plan.tasksOfNode(node.id).flatMap((task): ChoiceOf<'evict'>[] => {
    if (!shouldRun(task) || isUnassigned(task) || isStandby(task)) return []
    if (
      !meetsPlacement(enforcedTemplate(plan, task, node), node) &&
      !isLeftToUpdate(plan, task, node)
    )
      return [{ type: 'evict', task, reason: 'assigned node no longer meets constraints' }]
    const { nanoCpus, memoryBytes } = reservationOf(task)
    const generic = sharesResources(task) ? [] : (task.genericResources ?? [])
    const fits =
      canReserve(kept.nanoCpus, nanoCpus, total.nanoCpus) &&
      canReserve(kept.memoryBytes, memoryBytes, total.memoryBytes) &&
      free.has(generic)
    if (!fits)
      return [{ type: 'evict', task, reason: 'assigned node no longer has enough resources' }]
    kept.nanoCpus += nanoCpus
    kept.memoryBytes += memoryBytes
    free.take(generic)
    return []
  })
}

/**
 * Whether an unfinished update has brought the constraints that exclude the node. Evicting such
 * tasks would stop all of them together, whatever the update's order and parallelism.
 */
function isLeftToUpdate(plan: Plan, task: Task, node: Node): boolean {
  const service = plan.get('services', task.serviceId)
  if (service === undefined || isJob(service.spec)) return false
  if (!meetsPlacement(task.spec, node)) return false
  if (service.specVersion > node.meta.version) return true
  if (!meetsPlacement(service.previousSpec?.TaskTemplate, node)) return false
  const { state } = service.updateStatus ?? {}
  // An update has no status until it has been planned for the first time.
  const isNew = !isAllocated(service) || service.meta.version > node.meta.version
  return isNew || isInProgress(state) || isPaused(state)
}

/**
 * New constraints do not evict a task whose successor is already being prepared elsewhere, or may
 * be waiting for the node of a standby. That standby may already have been retired for it.
 */
function enforcedTemplate(plan: Plan, task: Task, node: Node): TaskSpec {
  const { live = [], standbys = [] } = plan.slots.get(task.serviceId, task.slot) ?? {}
  if ((standbys.length > 0 && live.some(isUnassigned)) || isLeaving(plan, task)) return task.spec
  const service = plan.get('services', task.serviceId)
  if (service === undefined) return task.spec
  // An evicted task of the promoted spec could be replaced on the same node, again and again.
  const isOld = service.canary && !isOnTrial(service, task) && isDirty(plan, service, task)
  const { spec } = isOld ? promotedService(service) : serviceOnNode(service, node)
  return spec.TaskTemplate
}
