/** Checks a service's `skein.volumes` labels against the rest of its spec and against the swarm. */
import { features, requiredRelease } from '../../store/features.ts'
import { isRequiredVolume } from '../../store/specs/compose-mounts.ts'
import { MOVE_SETTING, PIN_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { PER_NODE } from '../../store/specs/local-volume.ts'
import { VOLUMES_LABEL, VOLUME_COPY_LABEL } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { COPY_AGE_LABEL, FAILOVER_DELAY_LABEL } from '../../store/specs/volume-failover.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal, replicasOf, serviceMode } from '../model/service-mode.ts'
import { formatVolumes, hasOptions, localMounts, localVolumeNames } from '../model/task-volumes.ts'
import { partnersOf } from './partners.ts'
import { sharingWarnings } from './sharing-warnings.ts'

/** Returns the labels that make the swarm copy the service's volumes. */
function copyingLabels(spec: ServiceSpec): string[] {
  const { waitsBecause, copySchedule } = dataPolicy(spec)
  return [
    ...(waitsBecause === MOVE_SETTING ? [MOVE_SETTING] : []),
    ...(copySchedule === undefined ? [] : [VOLUME_COPY_LABEL]),
  ]
}

function limitLabels({ Labels: labels }: ServiceSpec): string[] {
  return [FAILOVER_DELAY_LABEL, COPY_AGE_LABEL].filter((label) => labels?.[label])
}

function activeLabels(spec: ServiceSpec): string[] {
  const pin = dataPolicy(spec).onLoss === 'wait' ? [VOLUMES_LABEL] : []
  return [...pin, ...copyingLabels(spec), ...limitLabels(spec)]
}

/** Returns why the service's volumes cannot be copied, if its labels ask for that. */
export function volumeLabelProblem(spec: ServiceSpec): string | undefined {
  const [label] = copyingLabels(spec)
  if (label === undefined) return undefined
  if (isGlobal(spec)) {
    return `label ${label} needs a replicated service, because a global one never changes nodes`
  }
  for (const mount of localMounts(spec.TaskTemplate)) {
    const subject = `label ${label} cannot be used with volume ${mount.Source}`
    if (PER_NODE.test(mount.Source ?? ''))
      return `${subject}, because its name is different on each node`
    if (hasOptions(mount))
      return `${subject}, because its options tie it to a disk or directory of one node`
  }
  return undefined
}

/** Warns about labels that have no effect, or not the one that the user may expect. */
export function volumeLabelWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  if (localVolumeNames(spec).length === 0)
    return unused(activeLabels(spec), ', because the service has no named local volume')
  const [isAlone, isPinned] = [store.list('nodes').length < 2, dataPolicy(spec).onLoss === 'wait']
  return [
    ...unused(isAlone ? copyingLabels(spec) : [], ' until the swarm has a second node'),
    ...unused(isPinned ? limitLabels(spec) : [], ', because a pinned service never fails over'),
    ...externalVolumeWarnings(store, spec),
    ...sharingWarnings(store, spec),
  ]
}

function unused(labels: readonly string[], cause: string): string[] {
  return labels.map((label) => `label ${label} has no effect${cause}`)
}

function externalVolumeWarnings(store: StoreView, spec: ServiceSpec): string[] {
  if (features(store).requiredVolumes) return []
  return localMounts(spec.TaskTemplate)
    .filter(isRequiredVolume)
    .map(
      ({ Source: name }) =>
        `service ${spec.Name} may start on an empty volume ${name} until all nodes have Skein ` +
        `${requiredRelease('requiredVolumes')} or later; constrain it to the node that has the volume`,
    )
}

/** Suggests pinning a new single-replica service that has local data. */
export function pinAdvice(store: StoreView, spec: ServiceSpec): readonly string[] {
  const names = localVolumeNames(spec)
  const isSingle = serviceMode(spec) === 'replicated' && replicasOf(spec) === 1
  if (names.length === 0 || !isSingle) return []
  if (store.list('nodes').length < 2 || store.cluster()?.spec.WaitForVolumes === true) return []
  const partners = partnersOf(store, spec, names, undefined)
  const specs = [spec, ...partners.map(({ service }) => service.spec)]
  if (specs.some((each) => activeLabels(each).length > 0 || dataPolicy(each).hasStandby)) return []
  return [
    `service ${spec.Name} keeps ${formatVolumes(names)} on one node. If that node is ` +
      'lost or drained, the service starts on another node without its data. To make it wait ' +
      `instead, add the service label ${PIN_SETTING} (in a stack file, under deploy.labels).`,
  ]
}
