/**
 * Decides which spec a rollback restores after a change. As in Docker, it is normally the spec that
 * the change replaces. During an unfinished update, that would discard the last spec that is known
 * to work, in favour of one that has failed or is still on trial.
 */
import { isDeepStrictEqual } from 'node:util'
import { preconditionError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { withFileIds } from '../../store/specs/file-references.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { isRollingBack } from '../model/update-settings.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { replicasOf } from '../model/service-mode.ts'
import { isSameTemplate } from '../model/task-template.ts'
import { describeUpdate, unfinishedUpdate } from '../state/unfinished-updates.ts'
import { shouldRun } from '../model/task-state.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'

type Amendment = Pick<Service, 'amendsUpdate' | 'updateStatus' | 'updatedFrom'>

/**
 * Returns the fields with which a change to `next` keeps the rollback target. Scaling also leaves a
 * failed update or rollback paused, because resuming it would break another replica.
 */
export function rollbackTargetFields(
  store: StoreView,
  service: Service,
  next: ServiceSpec,
): Amendment {
  if (!features(store).amendedUpdates) return {}
  const { spec, updateStatus, updatedFrom } = service
  const keepsTasks = hasSameTasks(spec, next)
  const isScaling = keepsTasks && changesCount(store, spec, next)
  const amendsUpdate = isScaling ? scalingAmendment(store, service) : true
  const hasFailed = isPausedByFailure(store, service)
  if (hasFailed && isScaling && replicasOf(next) > 0) {
    // `updatedFrom` tells a manual rollback from an automatic one.
    return { amendsUpdate, ...withoutUndefined({ updateStatus, updatedFrom }) }
  }
  // The rollback continues as an ordinary update, which must not fall back to the failed spec.
  if (isRollingBack(service) && keepsTasks) return { amendsUpdate: 'rollback' }
  if (!hasTargetToKeep(store, service) || !(hasFailed || isSameWorkload(spec, next))) return {}
  if (!keepsTasks || updateStatus === undefined) return { amendsUpdate }
  // If no outdated task is left, nothing else would show that the spec is still on trial.
  const resumed = { ...updateStatus, state: 'updating', message: 'update in progress' } as const
  return { amendsUpdate, updateStatus: resumed }
}

function changesCount(store: StoreView, spec: ServiceSpec, next: ServiceSpec): boolean {
  return replicasOf(next) !== replicasOf(spec) && isPerSite(store, spec) === isPerSite(store, next)
}

/** A count per site cannot take the place of a total in the previous spec, or the reverse. */
function scalingAmendment(store: StoreView, service: Service): 'replicas' | true {
  const { spec, previousSpec = spec } = service
  return isPerSite(store, spec) === isPerSite(store, previousSpec) ? 'replicas' : true
}

function hasTargetToKeep(store: StoreView, service: Service): boolean {
  const target = unfinishedUpdate(store, service)?.rollbackSpec
  if (target === undefined) return false
  // Every change counts as unfinished until the leader has seen it, even one that replaces no task.
  return service.updateStatus !== undefined || !hasSameTasks(target, service.spec)
}

function isPausedByFailure(store: StoreView, service: Service): boolean {
  const { state = '', isLate = false } = service.updateStatus ?? {}
  return isLate || (state.endsWith('paused') && !hasRecovered(store, service))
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
  throw preconditionError(
    `until every node runs Skein ${requiredRelease('amendedUpdates')} or later, a rotation would ` +
      `prevent a rollback of ${describeUpdate(update)}`,
  )
}

/** An update stays paused after a transient failure, even if all tasks then run with its spec. */
function hasRecovered(store: StoreView, service: Service): boolean {
  const tasks = shownTasks(store.find('tasks', 'serviceId', service.id)).filter(shouldRun)
  return (
    tasks.length > 0 &&
    tasks.every((task) => task.status.state === 'running' && !isDirty(store, service, task))
  )
}

/** Whether the tasks differ at most by `--force` and the versions of secrets and configs. */
function isSameWorkload(a: ServiceSpec, b: ServiceSpec): boolean {
  return hasSameTasks(withoutVersions(a), withoutVersions(b))
}

export function hasSameTasks(a: ServiceSpec, b: ServiceSpec): boolean {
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
