/** Checks a service's `skein.volumes` labels against its spec, its partners and the swarm. */
import { features, requiredRelease } from '../../store/features.ts'
import { isRequiredVolume } from '../../store/specs/compose-mounts.ts'
import {
  MOVE_SETTING,
  PIN_SETTING,
  dataPolicy,
  lacksScheduledCopy,
} from '../../store/specs/data-policy.ts'
import { PER_NODE } from '../../store/specs/local-volume.ts'
import { VOLUMES_LABEL, VOLUME_COPY_LABEL } from '../../store/specs/service-labels.ts'
import { PER_SITE_LABEL, isPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { COPY_AGE_LABEL, FAILOVER_DELAY_LABEL } from '../../store/specs/volume-failover.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal, replicasOf, serviceMode } from '../model/service-mode.ts'
import { overlaps } from '../model/shared-volumes.ts'
import { withoutStandbys } from '../model/task-state.ts'
import { formatVolumes, hasOptions, localMounts, localVolumeNames } from '../model/task-volumes.ts'
import { PARTNERS_RELEASE } from './older-formats.ts'
import {
  allowsNode,
  arePartners,
  canGather,
  hasOneSlot,
  othersMounting,
  partnersOf,
  plainVolumeNames,
} from './partners.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'
import { nameList } from '../../base/wording.ts'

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
    ...uncopiedWarnings(store, spec),
    ...externalVolumeWarnings(store, spec),
    ...sharingWarnings(store, spec),
  ]
}

function unused(labels: readonly string[], cause: string): string[] {
  return labels.map((label) => `label ${label} has no effect${cause}`)
}

function uncopiedWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const partners = partnersOf(store, spec, localVolumeNames(spec), undefined)
  const policy = dataPolicy(spec, { partners: partners.map(({ service }) => service.spec) })
  const cause =
    ` without a copy to fail over to: with ${MOVE_SETTING}, a task waits for a lost ` +
    `node; to schedule copies, add the label ${VOLUME_COPY_LABEL}`
  return unused(lacksScheduledCopy(policy) ? limitLabels(spec) : [], cause)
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
  const names = localVolumeNames(spec).filter((name) => !isGroupAnchor(name))
  const isSingle = serviceMode(spec) === 'replicated' && replicasOf(spec) === 1
  if (names.length === 0 || !isSingle) return []
  if (store.list('nodes').length < 2 || store.cluster()?.spec.WaitForVolumes === true) return []
  const partners = partnersOf(store, spec, localVolumeNames(spec), undefined)
  const specs = [spec, ...partners.map(({ service }) => service.spec)]
  if (specs.some((each) => activeLabels(each).length > 0 || dataPolicy(each).hasStandby)) return []
  return [
    `service ${spec.Name} keeps ${formatVolumes(names)} on one node. If that node is ` +
      'lost or drained, the service starts on another node without its data. To make it wait ' +
      `instead, add the service label ${PIN_SETTING} (in a stack file, under deploy.labels).`,
  ]
}

/** Two services, and the names that both mount. */
interface Sharing {
  readonly spec: ServiceSpec
  readonly other: ServiceSpec
  readonly names: readonly string[]
}

/** Warns about services that mount the same named volume and may not see the same files. */
export function sharingWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const { anchors = [], names = [] } = Object.groupBy(plainVolumeNames(spec), (name) =>
    isGroupAnchor(name) ? 'anchors' : 'names',
  )
  const members = othersMounting(store, spec, anchors).map((other) => other.spec)
  const shared = othersMounting(store, spec, names).flatMap(({ spec: other }) => {
    const both = { spec, other, names: plainVolumeNames(other).filter((n) => names.includes(n)) }
    const withSites = [spec, other].filter((each) => isPerSite(store, each))
    const isKept = arePartners(store, spec, other)
    let cause = isKept ? constraintCause(store, both) : placementCause(store, both)
    if (cause !== undefined && withSites.length === 1)
      cause = `only ${withSites[0]?.Name} has the label ${PER_SITE_LABEL}`
    const split =
      `services ${spec.Name} and ${other.Name} both mount ${formatVolumes(both.names)}, but may ` +
      `see different files, because each node has its own and ${cause}`
    const labels = isKept ? pinWarning(both) : followWarning(both)
    return [cause ? split : [], labels ?? []].flat()
  })
  return [...shared, ...groupWarnings(store, spec, members)]
}

/** Warns if a service cannot stay with the other members of its group, or cannot move with them. */
function groupWarnings(
  store: StoreView,
  spec: ServiceSpec,
  members: readonly ServiceSpec[],
): string[] {
  if (members.length === 0 || store.list('nodes').length < 2) return []
  if (!hasOneSlot(spec)) {
    const others = nameList(members.map(({ Name }) => Name))
    return [`service ${spec.Name} can have several tasks, which may run apart from ${others}`]
  }
  return members.flatMap((other) => {
    const [pinned, moving] = (['wait', 'move'] as const).map(
      (onDrain) => [spec, other].find((each) => dataPolicy(each).onDrain === onDrain)?.Name,
    )
    if (pinned === undefined || moving === undefined) return []
    return (
      `service ${moving} will neither move nor fail over, because it stays on one node with ` +
      `service ${pinned}, which is pinned to its data; give ${pinned} the same ${VOLUMES_LABEL} ` +
      `labels, or give ${moving} its own placement to take it out of the group`
    )
  })
}

function allowedNodeIds(store: StoreView, spec: ServiceSpec): Set<string> {
  return new Set(
    store.list('nodes').flatMap(({ id }) => (allowsNode(store, { spec }, id) ? id : [])),
  )
}

/** Says why the scheduler does not keep services together that are not partners. */
function placementCause(store: StoreView, { spec, other }: Sharing): string | undefined {
  if (allowedNodeIds(store, spec).union(allowedNodeIds(store, other)).size < 2) return undefined
  // Global services are expected to work on the volume of each node.
  if (isGlobal(spec) && isGlobal(other)) return undefined
  const several = [spec, other].find((each) => !hasOneSlot(each))
  if (several !== undefined) return `${several.Name} can have several tasks`
  return `they are kept together only once all nodes have Skein ${PARTNERS_RELEASE} or later`
}

function constraintCause(store: StoreView, both: Sharing): string | undefined {
  const { spec, other, names } = both
  const [ownHome, otherHome] = [spec, other].map(({ Name: name }) => {
    const record = store.get('slotVolumes', slotVolumesId(name, 1))
    return record?.serviceId && overlaps(record.current.volumes, names) ? record : undefined
  })
  if (names.every((name) => ownHome?.separate?.includes(name))) return undefined
  const own = allowedNodeIds(store, spec)
  if (own.size > 0 && own.isDisjointFrom(allowedNodeIds(store, other)))
    return 'no node meets the constraints of both'
  // The rest compares the first slots, which may be at different sites.
  if (isPerSite(store, spec)) return undefined
  const { current } = otherHome ?? {}
  if (ownHome !== undefined && current !== undefined && ownHome.current.nodeId !== current.nodeId)
    return `their data is already on nodes ${ownHome.current.hostname} and ${current.hostname}`
  return exclusionCause(store, both, current?.nodeId ?? firstNodeId(store, other))
}

function exclusionCause(store: StoreView, both: Sharing, homeId: string): string | undefined {
  const { spec, other } = both
  const isNew = !store.get('slotVolumes', slotVolumesId(spec.Name, 1))?.serviceId
  const node = store.get('nodes', homeId)
  if (node === undefined || allowsNode(store, { spec }, node.id)) return undefined
  const canMove = isNew
    ? dataPolicy(other).onDrain !== 'wait' && canGather(store, [spec, other])
    : dataPolicy(spec, { partners: [other] }).onDrain === 'move'
  if (canMove) return undefined
  const { hostname } = node.description
  return `the constraints of ${spec.Name} exclude node ${hostname}, where ${other.Name} is`
}

function pinWarning({ spec, other, names }: Sharing): string | undefined {
  const pinned = [spec, other].find((each) => dataPolicy(each).onDrain === 'wait')
  const moving = [spec, other].find((each) => dataPolicy(each).onDrain === 'move')
  if (pinned === undefined || moving === undefined) return undefined
  return (
    `service ${moving.Name} will not move, because it shares ${formatVolumes(names)} with ` +
    `service ${pinned.Name}, which has the label ${PIN_SETTING}`
  )
}

/** A service that is not a partner does not follow a volume that another service takes along. */
function followWarning({ spec, other, names }: Sharing): string | undefined {
  const isMoving = dataPolicy(spec).onDrain === 'move'
  if ((dataPolicy(other).onDrain === 'move') === isMoving) return undefined
  const [moving, staying] = isMoving ? [spec.Name, other.Name] : [other.Name, spec.Name]
  return (
    `service ${staying} would not follow ${formatVolumes(names)} when service ${moving} moves; ` +
    `give both the label ${MOVE_SETTING}`
  )
}

/** Returns the node of a service whose first task has not started yet, or an empty string. */
function firstNodeId(store: StoreView, { Name: name }: ServiceSpec): string {
  const [service] = store.find('services', 'name', name)
  return withoutStandbys(store.find('tasks', 'serviceId', service?.id ?? '')).at(-1)?.nodeId ?? ''
}
