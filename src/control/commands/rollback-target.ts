/**
 * Decides which spec a rollback restores after a change. As in Docker, it is normally the spec that
 * the change replaces. During an unfinished update, that would discard the last spec that is known
 * to work, in favour of one that has failed or is still on trial.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { withFileIds } from '../../store/specs/file-references.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { isDirty } from '../orchestrator/outdated-tasks.ts'
import { replicasOf } from '../orchestrator/service-mode.ts'
import { isSameTemplate } from '../orchestrator/task-template.ts'
import { describeUpdate, unfinishedUpdate } from '../orchestrator/unfinished-updates.ts'
import { shouldRun } from '../task-state.ts'

/**
 * Returns the fields with which a change to `next` keeps the rollback target. Scaling also leaves a
 * failed update paused, because resuming it would break another replica.
 */
export function rollbackTargetFields(
  store: StoreView,
  service: Service,
  next: ServiceSpec,
): Pick<Service, 'amendsUpdate' | 'updateStatus'> {
  if (!features(store).amendedUpdates) return {}
  const { spec, updateStatus } = service
  const isScaling = ![0, replicasOf(spec)].includes(replicasOf(next)) && hasSameTasks(spec, next)
  if (isScaling && updateStatus?.isLate === true) return { amendsUpdate: true, updateStatus }
  const target = unfinishedUpdate(store, service)?.rollbackSpec
  // Every change counts as unfinished until the leader has seen it, even one that replaces no task.
  if (target === undefined || (updateStatus === undefined && hasSameTasks(target, spec))) return {}
  if (updateStatus?.state !== 'paused' || hasRecovered(store, service))
    return isSameWorkload(spec, next) ? { amendsUpdate: true } : {}
  return { amendsUpdate: true, ...(isScaling && { updateStatus }) }
}

/**
 * Refuses a rotation that would discard the rollback target in an older format. A rotation may
 * follow another one, because `--to-version` can undo both.
 * @throws FAILED_PRECONDITION
 */
export function assertRotationKeepsTarget(store: StoreView, service: Service): void {
  if (features(store).amendedUpdates) return
  const update = unfinishedUpdate(store, service)
  if (update?.rollbackSpec === undefined || isSameWorkload(update.rollbackSpec, service.spec))
    return
  throw new SwarmError(
    'FAILED_PRECONDITION',
    `until every node runs Skein ${requiredRelease('amendedUpdates')} or later, a rotation would ` +
      `prevent a rollback of ${describeUpdate(update)}`,
  )
}

/** An update stays paused after a transient failure, even if all tasks then run with its spec. */
function hasRecovered(store: StoreView, service: Service): boolean {
  const tasks = store.find('tasks', 'serviceId', service.id).filter(shouldRun)
  return (
    tasks.length > 0 &&
    tasks.every((task) => task.status.state === 'running' && !isDirty(store, service, task))
  )
}

/** Whether the tasks differ at most by `--force` and the versions of secrets and configs. */
function isSameWorkload(a: ServiceSpec, b: ServiceSpec): boolean {
  return hasSameTasks(withoutVersions(a), withoutVersions(b))
}

function hasSameTasks(a: ServiceSpec, b: ServiceSpec): boolean {
  return (
    isSameTemplate(a.TaskTemplate, b.TaskTemplate) &&
    isDeepStrictEqual(a.TaskTemplate.Networks ?? [], b.TaskTemplate.Networks ?? []) &&
    isDeepStrictEqual(a.EndpointSpec?.Ports ?? [], b.EndpointSpec?.Ports ?? [])
  )
}

function withoutVersions(spec: ServiceSpec): ServiceSpec {
  const ContainerSpec = withFileIds(spec.TaskTemplate.ContainerSpec, () => '')
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec, ForceUpdate: 0 } }
}
