/**
 * Works out which of a node's volumes belong to existing services, so that `prune` keeps them. A
 * name counts on every node, wherever the records place the data, because the replica can be stale.
 */
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal } from '../model/service-mode.ts'
import { persistentMounts, volumeNames } from '../model/task-volumes.ts'

/** Returns a function that tells whether an existing service needs a volume on the node. */
export function neededByServices(store: StoreView, nodeId: string): (name: string) => boolean {
  const matchers = store.list('services').map((service) => {
    const records = store.find('slotVolumes', 'serviceId', service.id)
    const recorded = new Set(records.flatMap((record) => recordedNames(record, nodeId)))
    const isMounted = mountMatcher(store, service, nodeId)
    return (name: string) =>
      recorded.has(name) || isMounted(name) || isMounted(nameBeforeKept(name) ?? name)
  })
  return (name) => matchers.some((matches) => matches(name))
}

/** The slot's data, its copies, its earlier volumes, and what it has abandoned. */
function recordedNames(record: SlotVolumes, nodeId: string): readonly string[] {
  const { current, abandoned, renamed = [], copies = [], earlier = [] } = record
  const copied = copies.map((copy) => ({ nodeId: copy.nodeId, volumes: [copy.volume] }))
  const given = earlier.map((volume) => ({ nodeId: volume.nodeId, volumes: [volume.name] }))
  return [current, ...abandoned, ...renamed, ...copied, ...given]
    .filter((location) => location.nodeId === nodeId)
    .flatMap(({ volumes }) => volumes)
}

/**
 * Matches the names that any slot would mount, with the current spec or after a rollback. A slot
 * that has been scaled away may have no record, so each number in a name is tried as a slot.
 */
function mountMatcher(
  store: StoreView,
  { id: serviceId, spec, previousSpec = spec }: Service,
  nodeId: string,
): (name: string) => boolean {
  const mounts = [spec, previousSpec].flatMap(({ TaskTemplate }) => persistentMounts(TaskTemplate))
  if (!mounts.some(({ Source }) => Source?.includes('{{')))
    return (name) => mounts.some(({ Source }) => Source === name)
  const task = { id: '', serviceId, serviceName: spec.Name, nodeId }
  return (name) => {
    const slots = isGlobal(spec) ? [0] : [1, ...(name.match(/\d+/g) ?? []).map(Number)]
    return slots.some((slot) => volumeNames(store, { ...task, slot }, mounts).includes(name))
  }
}
