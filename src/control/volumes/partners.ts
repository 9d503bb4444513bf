/**
 * Partners are services and jobs with a single task that mount the same named volume. They expect
 * the same files, so they run on one node, and move and fail over together. Services that
 * have one task at each site are partners within each site.
 */
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotVolumesId, type SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { isUsable } from '../model/node-condition.ts'
import { isGlobal, isJob, jobSize, replicasOf } from '../model/service-mode.ts'
import { isAtSite, nodesAt, onlySlot, storeOf, type SiteView } from '../model/site-slots.ts'
import { isCopyable, localVolumeNames } from '../model/task-volumes.ts'
import { knowsOnlyNames } from './older-formats.ts'

export interface Partner {
  readonly service: Service
  readonly slot: number
  /** Undefined until the partner has had a task with data. */
  readonly record: SlotVolumes | undefined
}

/** Whether the service never has more than one slot, or more than one at each site. */
export function hasOneSlot(spec: ServiceSpec): boolean {
  if (isGlobal(spec)) return false
  return (isJob(spec) ? jobSize(spec).completions : replicasOf(spec)) <= 1
}

/** Returns the names of the local volumes that mean the same in every task. */
export function plainVolumeNames(spec: ServiceSpec): string[] {
  return localVolumeNames(spec).filter((name) => !name.includes('{{'))
}

export function arePartners(store: StoreView, a: ServiceSpec, b: ServiceSpec): boolean {
  if (knowsOnlyNames(store) || !hasOneSlot(a) || !hasOneSlot(b)) return false
  return isPerSite(store, a) === isPerSite(store, b)
}

/** Returns the other services that mount any of the volumes. For each, the oldest comes first. */
export function othersMounting(
  store: StoreView,
  spec: ServiceSpec,
  names: readonly string[],
): Service[] {
  const mounting = (name: string): Service[] =>
    store
      .find('services', 'volume', name)
      .filter(
        (other) => other.spec.Name !== spec.Name && plainVolumeNames(other.spec).includes(name),
      )
      .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion)
  return [...new Set(names.flatMap(mounting))]
}

/** Returns the partners that mount any of `names`, wherever at the slot's `site` their data is. */
export function partnersOf(
  view: SiteView,
  spec: ServiceSpec,
  names: readonly string[],
  site: string | undefined,
): Partner[] {
  const store = storeOf(view)
  const hasSites = isPerSite(store, spec)
  if (!hasOneSlot(spec) || (hasSites && site === undefined)) return []
  return othersMounting(store, spec, names)
    .filter((other) => arePartners(store, spec, other.spec))
    .flatMap((service) => {
      const slot = onlySlot(service, hasSites ? site : undefined)
      return slot === undefined ? [] : { service, slot, record: recordOf(view, service, slot) }
    })
}

/** Ignores a record that a removed service of the same name has left. */
export function recordOf(view: SiteView, service: Service, slot: number): SlotVolumes | undefined {
  const record = view.get('slotVolumes', slotVolumesId(service.spec.Name, slot))
  return record?.serviceId === service.id ? record : undefined
}

/** Whether the node exists, meets the service's constraints, and is at `site` if that is given. */
export function allowsNode(
  view: Pick<StoreView, 'get'>,
  { spec }: Pick<Service, 'spec'>,
  nodeId: string,
  site?: string,
): boolean {
  const node = view.get('nodes', nodeId)
  const constraints = spec.TaskTemplate.Placement?.Constraints
  return node !== undefined && isAtSite(node, site) && meetsConstraintExpressions(constraints, node)
}

/** Returns the nodes that the constraints of the service's partners exclude. */
export function nodesWithoutPartners(
  view: SiteView,
  { spec }: Service,
  names: readonly string[],
  site: string | undefined,
): string[] {
  const constrained = partnersOf(view, spec, names, site).filter(({ service }) => {
    return (service.spec.TaskTemplate.Placement?.Constraints ?? []).length > 0
  })
  if (constrained.length === 0) return []
  const nodeIds = nodesAt(view, site).map(({ id }) => id)
  return nodeIds.filter((id) => constrained.some(({ service }) => !allowsNode(view, service, id)))
}

/** Whether the services' volumes can be moved to a node that meets the constraints of all. */
export function canGather(store: StoreView, specs: readonly ServiceSpec[], site?: string): boolean {
  if (!specs.every(({ TaskTemplate }) => isCopyable(TaskTemplate))) return false
  return nodesAt(store, site).some((node) => {
    return isUsable(node) && specs.every((spec) => allowsNode(store, { spec }, node.id))
  })
}
