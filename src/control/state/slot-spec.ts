/**
 * Decides which spec a slot should run. That is its service's spec, except in three cases:
 *
 * - In a canary phase, a slot outside the canaries keeps the promoted spec (`model/canaries.ts`).
 * - While an update is paused, or a site waits for a dependency, a successor keeps its task's spec.
 * - If a late update fails, the slot returns to the spec of its fallback (`late-slots.ts`).
 *
 * The answer is the service with that spec, from which tasks are built. It is never written back.
 */
import { features } from '../../store/features.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { Service } from '../../store/tables/services.ts'
import { type Task, slotKey } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isOnCanaryNode, isOnTrial, promotedService } from '../model/canaries.ts'
import { isLost } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { hasSameContract } from '../model/task-contract.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import type { Plan } from '../plan/plan.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { isDirty } from './outdated-tasks.ts'
import { awaitsDependency } from './site-dependencies.ts'
import { occupants } from './slots.ts'

/** Whether the update must leave the slot alone until it is promoted. */
export function awaitsPromotion({ plan, service }: ServiceContext, slot: Slot): boolean {
  if (service.canary === undefined) return false
  if (slot.nodeId !== '') return !isOnCanaryNode(plan, service, slot)
  const tasks = occupants(slot)
  const placed = tasks.filter((task) => !isUnassigned(task) && !isLost(plan, task))
  if (placed.length > 0) return !placed.every((task) => isOnCanaryNode(plan, service, task))
  // A canary whose node is lost before it is assigned must be free to follow its data anywhere.
  return !tasks.some((task) => {
    if (!isUnassigned(task) || !isOnTrial(service, task)) return false
    const old = plan.get('tasks', task.predecessor ?? '')
    return old === undefined || (isOnCanaryNode(plan, service, old) && !isLost(plan, old))
  })
}

/** A standby follows a canary if it may, because one with an older image receives no copies. */
export function serviceOfPair(plan: Plan, service: Service, { live, standbys }: Slot): Service {
  if (service.canary === undefined) return service
  const members = [...live, ...standbys.filter(shouldRun)]
  const isCanary = members.every((task) => isOnCanaryNode(plan, service, task))
  const isUpdated = live.length > 0 && live.every((task) => isOnTrial(service, task))
  return isCanary && isUpdated ? service : promotedService(service)
}

/**
 * Returns the service from which to build a task's replacement. A paused update must not spread
 * through drains and outages. It does so only if it has succeeded everywhere but on a late node, or
 * if the earlier spec is rejected, for example because its image was lost with the node.
 * Nor does an update reach a site in this way while the site waits for a dependency.
 */
export function replacementSource(store: StoreView, service: Service, task: Task): Service {
  const isHeld = awaitsDependency(store, service, task.slot)
  if (!isHeld) {
    const { state, isLate } = service.updateStatus ?? {}
    if (state !== 'paused' || isLate === true || !features(store).handovers) return service
    if (task.status.state === 'rejected' || !isDirty(store, service, task)) return service
  }
  // The earlier version may not be safe without its contract.
  if (task.partition !== undefined && !hasSameContract(task, service.spec)) return service
  return withSpecOf(store, isHeld ? promotedService(service) : service, task) ?? service
}

/** Like {@link replacementSource}, for whichever task would follow the slot's volumes in a move. */
export function sourceOfSlot(store: StoreView, stored: Service, slot: number): Service {
  const service = promotedService(stored)
  if (service.updateStatus?.state !== 'paused') return service
  const live = store
    .find('tasks', 'slot', slotKey({ serviceId: service.id, slot }))
    .filter((task) => shouldRun(task) && !isStandby(task))
  const sources = live.map((task) => replacementSource(store, service, task))
  // A pending successor is what will run, even if the task before it has an earlier spec.
  return (
    sources[live.findIndex(isUnassigned)] ?? sources.find((each) => each !== service) ?? service
  )
}

/**
 * Returns the service with the task's spec. The result is undefined if one of its secrets or
 * configs has been removed, which a node that is down does not prevent.
 */
export function withSpecOf(store: StoreView, service: Service, task: Task): Service | undefined {
  const files = fileReferences(task.spec.ContainerSpec)
  if (files.some(({ kind, id }) => store.get(`${kind}s`, id) === undefined)) return undefined
  // The service's current constraints are enforced on all of its tasks.
  const TaskTemplate = { ...task.spec, Placement: service.spec.TaskTemplate.Placement ?? {} }
  return { ...service, spec: { ...service.spec, TaskTemplate }, specVersion: task.specVersion }
}
