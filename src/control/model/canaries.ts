/**
 * Decides which spec applies where while an update is in its canary phase
 * (`services/canary-phase.ts`).
 *
 * Only the update itself creates tasks from the new spec, and only in slots that are on canary
 * nodes. Every other new task gets the promoted spec, and becomes a canary later if it lands on
 * such a node. A replica therefore fails over as freely as it does outside an update.
 */
import { canaryConstraint } from '../../store/specs/canary-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsConstraintExpressions } from './constraints.ts'

export function isCanaryNode({ spec }: Pick<Service, 'spec'>, node: Node | undefined): boolean {
  const constraint = canaryConstraint(spec.Labels)
  if (constraint === undefined || node === undefined) return false
  return meetsConstraintExpressions([constraint], node)
}

export function isOnCanaryNode(
  store: Pick<StoreView, 'get'>,
  service: Service,
  { nodeId }: { readonly nodeId: string },
): boolean {
  return isCanaryNode(service, store.get('nodes', nodeId))
}

/** Whether the task has a spec that has not been promoted. */
export function isOnTrial({ canary }: Service, task: Pick<Task, 'specVersion'>): boolean {
  return canary !== undefined && task.specVersion > canary.sinceIndex
}

/** Returns the spec that is on trial, or the one with canaries that has been rolled back. */
export function unpromotedSpec(service: Service): ServiceSpec | undefined {
  const { canary, spec, previousSpec, updateStatus } = service
  if (canary !== undefined) return spec
  const isRolledBack = updateStatus?.state.startsWith('rollback') === true
  return isRolledBack && canaryConstraint(previousSpec?.Labels) ? previousSpec : undefined
}

/**
 * Returns the service as it is outside the canaries, where its template is the last promoted one
 * and it has no update. The result must never be written back.
 */
export function promotedService(service: Service): Service {
  if (service.canary === undefined) return service
  const { canary: _canary, updateStatus: _status, ...rest } = service
  const { spec, previousSpec = spec, previousSpecVersion: specVersion = 0, endpoint } = service
  const isAllocated = endpoint?.allocatedFor === service.specVersion
  return {
    ...rest,
    spec: { ...spec, TaskTemplate: previousSpec.TaskTemplate },
    specVersion,
    ...(isAllocated && { endpoint: { ...endpoint, allocatedFor: specVersion } }),
  }
}

/** Returns the specs from which the service's new tasks are built. */
export function specsInUse(service: Service): readonly ServiceSpec[] {
  return service.canary === undefined
    ? [service.spec]
    : [service.spec, promotedService(service).spec]
}

/** Returns the service as it applies to the tasks on a node. */
export function serviceOnNode(service: Service, node: Node | undefined): Service {
  return service.canary === undefined || isCanaryNode(service, node)
    ? service
    : promotedService(service)
}
