/** Lets a slot keep the spec that it last ran, when the service's own spec has failed. */
import { features } from '../../store/features.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { runsDuringMove } from '../volumes/volume-placement.ts'
import { isDirty } from './outdated-tasks.ts'
import { isLost, isServing, maySurviveOutage } from './slots.ts'

/**
 * Returns the service with the task's spec, to build a task from. The result is undefined if one of
 * its secrets or configs has been removed, which a node that is down does not prevent.
 */
export function withSpecOf(plan: Plan, service: Service, task: Task): Service | undefined {
  const files = fileReferences(task.spec.ContainerSpec)
  if (files.some(({ kind, id }) => plan.get(`${kind}s`, id) === undefined)) return undefined
  // The service's current constraints are enforced on all of its tasks.
  const TaskTemplate = { ...task.spec, Placement: service.spec.TaskTemplate.Placement ?? {} }
  return { ...service, spec: { ...service.spec, TaskTemplate }, specVersion: task.specVersion }
}

/**
 * Returns the service from which to build a task's replacement. A paused update must not spread
 * through drains and outages. It does so only if it has succeeded everywhere but on a late node, or
 * if the earlier spec is rejected, for example because its image was lost with the node.
 */
export function replacementSource(plan: Plan, service: Service, task: Task): Service {
  const { state, isLate } = service.updateStatus ?? {}
  if (state !== 'paused' || isLate === true || !features(plan.store).handovers) return service
  if (task.status.state === 'rejected' || !isDirty(plan, service, task)) return service
  return withSpecOf(plan, service, task) ?? service
}

/**
 * Stops the failing new tasks of a paused `start-first` update once the old task has to move,
 * because they would count as its successors. Returns the slot as it is afterwards.
 */
export function dropFailedSuccessors(plan: Plan, service: Service, slot: Slot): Slot | undefined {
  if (slot.live.length < 2 || slot.nodeId !== '') return slot
  const old = slot.live.findLast((task) => isDirty(plan, service, task))
  if (old === undefined || !isLost(plan, old)) return slot
  if (replacementSource(plan, service, old) === service) return slot
  // While the old task stays live, a new one may be on trial because the earlier spec was rejected.
  const canWait = maySurviveOutage(plan, old) || runsDuringMove(plan, service, old)
  for (const task of slot.live.slice(slot.live.indexOf(old) + 1)) {
    const hasFailed = isTerminal(task.status.state) || task.restartDelay !== undefined
    const isOnTrial = canWait && !hasFailed && !isLost(plan, task)
    if (!isOnTrial && !isServing(plan, task) && plan.hasCapacity())
      plan.setDesiredState(task, 'shutdown')
  }
  return plan.slots.get(service.id, slot.key)
}
