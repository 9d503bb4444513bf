/**
 * Works out what an unfinished update needs besides the service's current spec: the specs of the
 * old tasks, which their nodes may have to restart, and the spec that a rollback would restore. The
 * secrets, configs, networks, images and volumes in those specs cannot be removed until the update
 * has finished. If a secret, config or network is removed after that, a rollback that needs it is
 * rejected before any task stops.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isLost } from '../model/node-condition.ts'
import { isPaused, isRollingBack } from '../model/update-settings.ts'
import { isDirty } from './outdated-tasks.ts'
import { isJob } from '../model/service-mode.ts'
import { shouldRun, withoutStandbys } from '../model/task-state.ts'
import { persistentMounts, volumeNames } from '../model/task-volumes.ts'
import { isFallback } from './late-slots.ts'

/** A service whose update or rollback has not finished. */
export interface UnfinishedUpdate {
  readonly service: Service
  /**
   * The spec that a rollback would restore. Undefined during a rollback, because the previous spec
   * is then the one that failed.
   */
  readonly rollbackSpec?: ServiceSpec
  /** Templates of the current spec, the rollback spec and the tasks that have not been replaced. */
  readonly templates: readonly TaskSpec[]
}

/**
 * Returns the updates and rollbacks that are running, paused or about to start, sorted by service
 * name.
 */
export function unfinishedUpdates(store: StoreView): readonly UnfinishedUpdate[] {
  return store
    .list('services')
    .flatMap((service) => unfinishedUpdate(store, service) ?? [])
    .toSorted((a, b) => (a.service.spec.Name < b.service.spec.Name ? -1 : 1))
}

export function unfinishedUpdate(store: StoreView, service: Service): UnfinishedUpdate | undefined {
  if (service.previousSpec === undefined || isJob(service.spec)) return undefined
  const tasks = store
    .find('tasks', 'serviceId', service.id)
    .filter((task) => (shouldRun(task) || isFallback(task)) && !isLost(store, task))
  const outdated = tasks.filter((task) => isDirty(store, service, task))
  const { state, isLate } = service.updateStatus ?? {}
  const isAboutToStart =
    !withoutStandbys(outdated).every(isFallback) || (tasks.length > 0 && !isAllocated(service))
  const isUpdating =
    service.canary !== undefined ||
    (state === undefined ? isAboutToStart : state === 'updating' || state === 'paused')
  if (!isUpdating && !isRollingBack(service) && outdated.length === 0) return undefined
  // After a late failure, the current spec is still the one that works on the other nodes.
  const rollbackSpec = isUpdating && isLate !== true ? service.previousSpec : undefined
  const templates = [
    service.spec.TaskTemplate,
    ...(rollbackSpec === undefined ? [] : [rollbackSpec.TaskTemplate]),
    ...outdated.map(({ spec }) => spec),
  ]
  return { service, templates, ...withoutUndefined({ rollbackSpec }) }
}

/** Describes the update for an error such as "secret 'x' is in use by …". */
export function describeUpdate({ service }: UnfinishedUpdate): string {
  const alternative = isRollingBack(service) ? '' : ' or roll it back'
  const promotion = service.canary === undefined ? '' : 'been promoted and has '
  const advice = isPaused(service.updateStatus?.state)
    ? `it is paused, so update the service again${alternative} first`
    : `try again when it has ${promotion}finished`
  return `the unfinished update of service ${service.spec.Name} (${advice})`
}

/** Returns the volumes on a node that unfinished updates need, keyed by name. */
export function volumesNeededByUpdates(
  store: StoreView,
  nodeId: string,
): ReadonlyMap<string, UnfinishedUpdate> {
  const entries: readonly Pick<Task, 'serviceId' | 'slot'>[] = [
    ...store.find('tasks', 'nodeId', nodeId),
    ...store.find('slotVolumes', 'nodeId', nodeId),
  ]
  const needed = new Map<string, UnfinishedUpdate>()
  for (const [serviceId, slots] of Map.groupBy(entries, (entry) => entry.serviceId)) {
    const service = store.get('services', serviceId)
    const update = service && unfinishedUpdate(store, service)
    if (update === undefined) continue
    const mounts = update.templates.flatMap(persistentMounts)
    for (const slot of new Set(slots.map((entry) => entry.slot))) {
      const task = { id: '', serviceId, serviceName: update.service.spec.Name, slot, nodeId }
      for (const name of volumeNames(store, task, mounts)) needed.set(name, update)
    }
  }
  return needed
}
