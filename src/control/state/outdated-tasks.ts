/** Decides whether a task must be replaced because its service's spec has changed. */
import { isDeepStrictEqual } from 'node:util'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import { isUnassigned } from '../model/task-state.ts'
import { hasSameContract } from '../model/task-contract.ts'
import { isSameTemplate } from '../model/task-template.ts'

/** Whether the task is out of date with respect to its service's spec. */
export function isDirty(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  if (task.specVersion === service.specVersion) return false
  if (isAllocated(service) && !hasSameEndpoint(task, service)) return true
  if (!hasSameContract(task, service.spec)) return true
  const template = service.spec.TaskTemplate
  if (isSameTemplate(task.spec, template)) return isPullingWithOldCredentials(task, template)
  if (!isSameTemplate(withoutPlacement(task.spec), withoutPlacement(template))) return true
  return isUnassigned(task) || !meetsPlacement(template, store.get('nodes', task.nodeId))
}

/** Whether the task has its service's spec or, in a job, belongs to the current run. */
export function isUpToDate(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  if (isJob(service.spec)) return task.jobIteration === iterationOf(service)
  return !isDirty(store, service, task)
}

/**
 * Whether the service's last update created the task. An update spans several spec versions if it
 * is amended, for example by scaling (`commands/rollback-target.ts`).
 */
export function belongsToUpdate(
  store: Pick<StoreView, 'get'>,
  service: Service,
  task: Task,
): boolean {
  if (task.specVersion === service.specVersion) return true
  return (
    task.specVersion > (service.previousSpecVersion ?? Infinity) && !isDirty(store, service, task)
  )
}

/**
 * Whether the task may still be pulling its image with credentials that the service has replaced.
 */
function isPullingWithOldCredentials(
  { spec, status }: Task,
  { ContainerSpec: { SealedAccount } }: TaskSpec,
) {
  const isWaiting = compareTaskStates(status.state, 'ready') < 0
  return isWaiting && spec.ContainerSpec.SealedAccount !== SealedAccount
}

/** Whether the task has the same ports and networks as its service. */
export function hasSameEndpoint(task: Task, service: Service): boolean {
  if (!isDeepStrictEqual(task.ports, service.endpoint?.ports)) return false
  if (!isDeepStrictEqual(networkNames(task), networkNames(service.endpoint))) return false
  return (service.endpoint?.networks ?? []).every(({ address, ipv6Address }, index) => {
    const own = task.networks?.[index]
    return own?.ipv6Address === ipv6Address && (address === undefined || own?.address === address)
  })
}

function networkNames(owner: Pick<Task, 'networks'> | undefined): string[] {
  return (owner?.networks ?? []).map(({ networkId, aliases }) => [networkId, ...aliases].join(' '))
}

function withoutPlacement(spec: TaskSpec): Omit<TaskSpec, 'Placement'> {
  const { Placement: _placement, ...rest } = spec
  return rest
}
