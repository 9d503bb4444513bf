/** Lets a slot keep the spec that it last ran, when the service's own spec has failed. */
import { features } from '../../store/features.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan.ts'
import { isDirty } from './outdated-tasks.ts'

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
