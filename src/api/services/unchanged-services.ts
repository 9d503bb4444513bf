/** Recognises the updates that a deployment may skip. */
import { isDeepStrictEqual } from 'node:util'
import { totalCount } from '../../control/state/site-state.ts'
import type { Service } from '../../store/tables/services.ts'
import { CONTAINER_NAME_LABEL, type ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { isJob, iterationOf } from '../../control/model/service-mode.ts'
import { specJson } from './service-spec-json.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { withNetworkIds } from '../../control/allocator/networks.ts'
import { serviceSpecChanges } from '../dry-run/spec-changes.ts'
import { withEffectiveCount } from '../../control/state/autoscaled-count.ts'

/** Whether an update would change nothing. It would still resume or clear an update that failed. */
export function isUnchangedService(store: StoreView, service: Service, next: ServiceSpec): boolean {
  const { spec, updateStatus: { state } = { state: 'completed' } } = service
  if (isJob(spec) && !hasSchedule(next.Labels)) return false
  if (state !== 'completed' && state !== 'updating') return false
  const stored = withEffectiveCount(store, withNetworkIds(store, next), spec)
  const isUnresolved = spec.TaskTemplate.ContainerSpec.Image.startsWith(
    `${next.TaskTemplate.ContainerSpec.Image}@`,
  )
  if (isUnresolved) return isDeepStrictEqual(definitionOf(stored), definitionOf(spec))
  return serviceSpecChanges(spec, stored).length === 0
}

/**
 * Every update runs a job again, as in Docker. `stack deploy` asks the daemon to skip an update
 * that changes nothing, because only the daemon knows what the job's image resolves to.
 *
 * Whether `service` is a job that already has this spec, apart from its container name, and is
 * complete or still running.
 */
export function isUnchangedJob(store: StoreView, service: Service, next: ServiceSpec): boolean {
  if (!isJob(service.spec) || hasSchedule(next.Labels) || hasFailures(store, service)) return false
  const before = service.spec.TaskTemplate.ContainerSpec.Image
  const image = next.TaskTemplate.ContainerSpec.Image
  // A tag that cannot be resolved at the moment does not count as a new image.
  if (before !== image && !before.startsWith(`${image}@`)) return false
  const stored = withEffectiveCount(store, withNetworkIds(store, next))
  const [a, b] = [stored, service.spec].map((spec) =>
    definitionOf({ ...spec, Labels: { ...spec.Labels, [CONTAINER_NAME_LABEL]: '' } }),
  )
  return isDeepStrictEqual(a, b)
}

export function hasSameContainerName(a: ServiceSpec, b: ServiceSpec): boolean {
  return a.Labels?.[CONTAINER_NAME_LABEL] === b.Labels?.[CONTAINER_NAME_LABEL]
}

/** Returns the spec as clients see it, without the image and the platforms that derive from it. */
function definitionOf(spec: ServiceSpec): unknown {
  const { ContainerSpec, Placement: { Platforms: _platforms, ...Placement } = {} } =
    spec.TaskTemplate
  const template = {
    ...spec.TaskTemplate,
    Placement,
    ContainerSpec: { ...ContainerSpec, Image: '' },
  }
  return JSON.parse(JSON.stringify(specJson({ ...spec, TaskTemplate: template })))
}

/** Whether a slot of the current run has failed and has not completed since. */
function hasFailures(store: StoreView, service: Service): boolean {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed < totalCount(store, service)
  const tasks = store
    .find('tasks', 'serviceId', service.id)
    .filter((task) => task.jobIteration === iterationOf(service))
  const slots = Map.groupBy(tasks, ({ slot, nodeId }) => (slot === 0 ? nodeId : slot))
  return [...slots.values()].some((slot) => {
    const states = new Set(slot.map(({ status }) => status.state))
    return !states.has('complete') && (states.has('failed') || states.has('rejected'))
  })
}
