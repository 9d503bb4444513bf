/** Warns about services that mount the same named volume and may not see the same files. */
import { MOVE_SETTING, PIN_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { PER_SITE_LABEL, isPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal } from '../model/service-mode.ts'
import { overlaps } from '../model/shared-volumes.ts'
import { withoutStandbys } from '../model/task-state.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { PARTNERS_RELEASE } from './older-formats.ts'
import {
  allowsNode,
  arePartners,
  canGather,
  hasOneSlot,
  othersMounting,
  plainVolumeNames,
} from './partners.ts'

/** Two services, and the names that both mount. */
interface Sharing {
  readonly spec: ServiceSpec
  readonly other: ServiceSpec
  readonly names: readonly string[]
}

export function sharingWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const names = plainVolumeNames(spec)
  return othersMounting(store, spec, names).flatMap(({ spec: other }) => {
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
}

/** Says why the scheduler does not keep services together that are not partners. */
function placementCause(store: StoreView, { spec, other }: Sharing): string | undefined {
  const nodesOf = (each: ServiceSpec): string[] =>
    store.list('nodes').flatMap(({ id }) => (allowsNode(store, { spec: each }, id) ? id : []))
  const [own, others] = [nodesOf(spec), nodesOf(other)]
  if (new Set([...own, ...others]).size < 2) return undefined
  // Global services are expected to work on the volume of each node.
  if (isGlobal(spec) && isGlobal(other)) return undefined
  const several = [spec, other].find((each) => !hasOneSlot(each))
  if (several !== undefined) return `${several.Name} can have several tasks`
  return `they are kept together only once all nodes have Skein ${PARTNERS_RELEASE} or later`
}

function constraintCause(store: StoreView, { spec, other, names }: Sharing): string | undefined {
  const [ownHome, otherHome] = [spec, other].map(({ Name: name }) => {
    const record = store.get('slotVolumes', slotVolumesId(name, 1))
    return record?.serviceId && overlaps(record.current.volumes, names) ? record : undefined
  })
  if (names.every((name) => ownHome?.separate?.includes(name))) return undefined
  const nodes = store.list('nodes').filter(({ id }) => allowsNode(store, { spec }, id))
  if (nodes.length > 0 && !nodes.some(({ id }) => allowsNode(store, { spec: other }, id)))
    return 'no node meets the constraints of both'
  // The rest compares the first slots, which may be at different sites.
  if (isPerSite(store, spec)) return undefined
  const { current } = otherHome ?? {}
  if (ownHome !== undefined && current !== undefined && ownHome.current.nodeId !== current.nodeId)
    return `their data is already on nodes ${ownHome.current.hostname} and ${current.hostname}`
  return exclusionCause(store, { spec, other, names }, current?.nodeId)
}

function exclusionCause(
  store: StoreView,
  { spec, other }: Sharing,
  homeId: string | undefined,
): string | undefined {
  const isNew = !store.get('slotVolumes', slotVolumesId(spec.Name, 1))?.serviceId
  const node = store.get('nodes', homeId ?? firstNodeId(store, other))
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
