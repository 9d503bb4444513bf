/** Lets a slot keep the spec that it last ran, when the service's own spec has failed. */
import { features } from '../../store/features.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import { isDirty } from './outdated-tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import { hasSameContract } from '../model/task-contract.ts'
import { promotedService } from '../model/canaries.ts'
import { awaitsDependency } from './site-dependencies.ts'

/**
 * Returns the service with the task's spec, to build a task from. The result is undefined if one of
 * its secrets or configs has been removed, which a node that is down does not prevent.
 */
export function withSpecOf(store: StoreView, service: Service, task: Task): Service | undefined {
  const files = fileReferences(task.spec.ContainerSpec)
  if (files.some(({ kind, id }) => store.get(`${kind}s`, id) === undefined)) return undefined
  // The service's current constraints are enforced on all of its tasks.
  const TaskTemplate = { ...task.spec, Placement: service.spec.TaskTemplate.Placement ?? {} }
  return { ...service, spec: { ...service.spec, TaskTemplate }, specVersion: task.specVersion }
}

/**
 * Returns the service from which to build a task's replacement. A paused update must not spread
 * through drains and outages. It does so only if it has succeeded everywhere but on a late node, or
 * if the earlier spec is rejected, for example because its image was lost with the node.
 * Nor does an update reach a site in this way while the site waits for a dependency.
 */
export function replacementSource(store: StoreView, service: Service, task: Task): Service {
  if (awaitsDependency(store, service, task.slot)) {
    const isSafe = task.partition === undefined || hasSameContract(task, service.spec)
    return (isSafe ? withSpecOf(store, promotedService(service), task) : undefined) ?? service
  }
  const { state, isLate } = service.updateStatus ?? {}
  if (state !== 'paused' || isLate === true || !features(store).handovers) return service
  if (task.status.state === 'rejected' || !isDirty(store, service, task)) return service
  // The earlier version may not be safe without its contract.
  if (task.partition !== undefined && !hasSameContract(task, service.spec)) return service
  return withSpecOf(store, service, task) ?? service
}

/** Returns the service with the spec that a replica would run after moving to another node. */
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
