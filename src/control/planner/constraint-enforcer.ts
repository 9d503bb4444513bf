/**
 * When a node changes, the constraint enforcer rejects the tasks on it that no longer fit. They
 * stop, and their slots are free immediately. REJECTED and ORPHANED are the only observed states
 * that the leader may write for an assigned task. The enforcer applies the service's current
 * constraints, evicts only as many tasks as resources require, and ignores nodes that are not
 * active. Except during an update, the behaviour follows SwarmKit's
 * `manager/orchestrator/constraintenforcer/constraint_enforcer.go`.
 */
import { FreeResources } from '../../store/specs/generic-resources.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import type { Observations } from '../plan/observations.ts'
import { isOnTrial, promotedService, serviceOnNode } from '../model/canaries.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { isJob } from '../model/service-mode.ts'
import { isInProgress, isPaused } from '../plan/update-progress.ts'
import type { Plan } from '../plan/plan.ts'
import { chooseSlot } from '../slot/apply.ts'
import type { ChoiceOf } from '../slot/decision.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { isLeaving } from '../scheduler/handover-placement.ts'
import { reservationOf, sharesResources } from '../plan/node-usage.ts'

/** Returns false if the plan is full. The tasks of a removed service are stopped anyway. */
export function enforceConstraints(plan: Plan, observations: Observations, node: Node): boolean {
  return findEvictions(plan, node).every((choice) => {
    const service = plan.get('services', choice.task.serviceId)
    return !service || chooseSlot({ plan, service, observations }, slotKeyOf(choice.task), choice)
  })
}

function findEvictions(plan: Plan, node: Node): ChoiceOf<'evict'>[] {
  if (node.spec.Availability !== 'active' || node.status.state === 'down') return []
  const evictions: ChoiceOf<'evict'>[] = []
  const total = node.description.resources
  const reservedTotal = { nanoCpus: 0, memoryBytes: 0 }
  const free = new FreeResources(total.generic)
  for (const task of plan.tasksOfNode(node.id)) {
    if (!shouldRun(task) || isUnassigned(task) || isStandby(task)) continue
    const { nanoCpus, memoryBytes } = reservationOf(task)
    const generic = sharesResources(task) ? [] : (task.genericResources ?? [])
    if (isExcluded(plan, task, node)) {
      evictions.push({ type: 'evict', task, reason: 'assigned node no longer meets constraints' })
    } else if (
      exceeds(reservedTotal.nanoCpus, nanoCpus, total.nanoCpus) ||
      exceeds(reservedTotal.memoryBytes, memoryBytes, total.memoryBytes) ||
      !free.has(generic)
    ) {
      evictions.push({
        type: 'evict',
        task,
        reason: 'assigned node no longer has enough resources',
      })
    } else {
      reservedTotal.nanoCpus += nanoCpus
      reservedTotal.memoryBytes += memoryBytes
      free.take(generic)
    }
  }
  return evictions
}

function exceeds(reservedTotal: number, requested: number, total: number): boolean {
  return requested > 0 && reservedTotal + requested > total
}

function isExcluded(plan: Plan, task: Task, node: Node): boolean {
  if (meetsConstraintExpressions(constraintsOf(plan, task, node), node)) return false
  return !isLeftToUpdate(plan, task, node)
}

/**
 * Whether an unfinished update has brought the constraints that exclude the node. Evicting such
 * tasks would stop all of them together, whatever the update's order and parallelism.
 */
function isLeftToUpdate(plan: Plan, task: Task, node: Node): boolean {
  const service = plan.get('services', task.serviceId)
  if (service === undefined || isJob(service.spec)) return false
  if (!meetsConstraintExpressions(task.spec.Placement?.Constraints, node)) return false
  if (service.specVersion > node.meta.version) return true
  if (!meetsConstraintExpressions(service.previousSpec?.TaskTemplate.Placement?.Constraints, node))
    return false
  const { state } = service.updateStatus ?? {}
  // An update has no status until it has been planned for the first time.
  const isNew = !isAllocated(service) || service.meta.version > node.meta.version
  return isNew || isInProgress(state) || isPaused(state)
}

/**
 * New constraints do not evict a task whose successor is already being prepared elsewhere, or may
 * be waiting for the standby's node.
 */
function constraintsOf(plan: Plan, task: Task, node: Node): readonly string[] | undefined {
  const { live = [], standbys = [] } = plan.slots.get(task.serviceId, task.slot) ?? {}
  if ((standbys.some(holdsResources) && live.some(isUnassigned)) || isLeaving(plan, task))
    return task.spec.Placement?.Constraints
  const service = plan.get('services', task.serviceId)
  if (service === undefined) return task.spec.Placement?.Constraints
  // An evicted task of the promoted spec could be replaced on the same node, again and again.
  const isOld = service.canary && !isOnTrial(service, task) && isDirty(plan, service, task)
  const { spec } = isOld ? promotedService(service) : serviceOnNode(service, node)
  return spec.TaskTemplate.Placement?.Constraints
}
