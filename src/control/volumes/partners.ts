/**
 * Partners are services and jobs with a single task that mount the same named volume. They expect
 * the same files, so they run on one node, and move and fail over together. Services that
 * have one task at each site are partners within each site.
 */
import { features } from '../../store/features.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotVolumesId, type SlotData, type SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal, isJob, jobSize, replicasOf } from '../model/service-mode.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { localMounts } from '../model/task-volumes.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { isAtSite, nodesAt, onlySlot } from '../model/site-slots.ts'

/** A plan, or a store on its own. */
export interface RecordView extends Pick<StoreView, 'get'> {
  readonly store: StoreView
}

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
export function plainVolumeNames({ TaskTemplate }: ServiceSpec): string[] {
  const names = localMounts(TaskTemplate).map(({ Source: source = '' }) => source)
  return [...new Set(names.filter((name) => !name.includes('{{')))]
}

/** Returns the other services that mount the volume, whatever their replicas, oldest first. */
export function othersMounting(store: StoreView, spec: ServiceSpec, name: string): Service[] {
  return store
    .find('services', 'volume', name)
    .filter((other) => other.spec.Name !== spec.Name && plainVolumeNames(other.spec).includes(name))
    .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion)
}

/** Returns the partners that mount any of `names`, wherever at the slot's `site` their data is. */
export function partnersOf(
  view: RecordView,
  spec: ServiceSpec,
  names: readonly string[],
  site: string | undefined,
): Partner[] {
  if (!features(view.store).volumeIdentities || !hasOneSlot(spec)) return []
  const services = new Set(names.flatMap((name) => othersMounting(view.store, spec, name)))
  const hasSites = isPerSite(view.store, spec)
  if (hasSites && site === undefined) return []
  return [...services]
    .filter((other) => hasOneSlot(other.spec) && isPerSite(view.store, other.spec) === hasSites)
    .flatMap((service) => {
      const slot = onlySlot(service, hasSites ? site : undefined)
      if (slot === undefined) return []
      const record = view.get('slotVolumes', slotVolumesId(service.spec.Name, slot))
      return { service, slot, record: record?.serviceId === service.id ? record : undefined }
    })
}

/** A partner whose data is on the same node. */
export interface Sharer extends Partner {
  readonly record: SlotVolumes
}

/** Returns the partners that share volumes at the location, directly or through each other. */
export function sharersOf(
  view: RecordView,
  spec: ServiceSpec,
  { current: location, site }: Pick<SlotData, 'current' | 'site'>,
): Sharer[] {
  const sharers = new Map<string, Sharer>()
  // Names that are added during the loop are visited too.
  const names = new Set(location.volumes)
  for (const name of names) {
    for (const { service, slot, record } of partnersOf(view, spec, [name], site)) {
      const { nodeId, volumes = [] } = record?.current ?? {}
      if (record === undefined || nodeId !== location.nodeId || !volumes.includes(name)) continue
      sharers.set(service.id, { service, slot, record })
      for (const other of volumes) names.add(other)
    }
  }
  return [...sharers.values()]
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
  view: RecordView,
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
