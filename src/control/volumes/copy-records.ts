/** Keeps track of the copies of each slot's volumes (`store/tables/slot-volumes.ts`). */
import { isDeepStrictEqual } from 'node:util'
import type { Clock } from '../../base/clock.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import type {
  SlotData,
  SlotVolumes,
  VolumeCopy,
  VolumeLocation,
} from '../../store/tables/slot-volumes.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { storeOf, type SiteView } from '../model/site-slots.ts'
import { storable } from './older-formats.ts'

/**
 * Maximum number of nodes with copies that a slot remembers. The oldest is forgotten first.
 * @limit volumes Nodes on which the swarm remembers a replica's copies.
 */
const COPY_NODES_MAX = 4

/** Maximum length of a slot's lists of renamed volumes and occupied nodes. */
export const LOCATIONS_MAX = 8

/** Maximum number of dismissed branches per slot. The oldest is forgotten first. */
const DISMISSED_MAX = 32

/** The fields that no longer apply once a slot's data is on another node. */
export const ON_NEW_NODE = {
  move: undefined,
  copyError: undefined,
  isMissing: undefined,
  isNodeRevoked: undefined,
}

/** The volumes that travel between two nodes. */
export interface Route {
  readonly volumes: readonly string[]
  readonly fromNodeId: string
  readonly toNodeId: string
}

export interface FinishedCopy extends Route {
  readonly takenMs: number
  /** The new names of the volumes that the destination had before. */
  readonly keptAs: readonly string[]
  readonly isLeftover: boolean
  /** Set if the source is itself an unchanged copy. */
  readonly isFromCopy?: boolean
}

/** A node that has a copy of every volume of a slot. It is as old as the oldest of them. */
export type CompleteCopy = Omit<VolumeCopy, 'volume'>

/** Returns the slot's complete copies, newest first. */
export function completeCopies({ current, copies = [] }: SlotData): CompleteCopy[] {
  const needed = copies.filter(({ volume }) => current.volumes.includes(volume))
  return [...Map.groupBy(needed, ({ nodeId }) => nodeId).values()]
    .flatMap((onNode) => (onNode.length === current.volumes.length ? onNode.slice(0, 1) : []))
    .toSorted((a, b) => b.index - a.index)
}

type OptionalField = Exclude<keyof SlotData, 'current' | 'abandoned'>

/** Returns the record with new optional fields. Undefined or an empty list removes a field. */
export function withFields<T extends Pick<SlotVolumes, OptionalField>>(
  record: T,
  changes: { readonly [K in OptionalField]?: SlotVolumes[K] | undefined },
): T {
  const changed = { ...record }
  for (const [name, value] of Object.entries(changes)) {
    const isEmpty = value === undefined || (Array.isArray(value) && value.length === 0)
    if (isEmpty) Reflect.deleteProperty(changed, name)
    else Reflect.set(changed, name, value)
  }
  return changed
}

export function withDismissed<T extends SlotData>(record: T, branches: readonly string[]): T {
  const all = new Set([...(record.dismissedBranches ?? []), ...branches])
  return withFields(record, { dismissedBranches: [...all].slice(-DISMISSED_MAX) })
}

export function locationOn(
  view: SiteView,
  nodeId: string,
  volumes: readonly string[],
): VolumeLocation {
  // Only the records of its data still have the name of a removed node.
  const hostname =
    view.get('nodes', nodeId)?.description.hostname ??
    storeOf(view).find('slotVolumes', 'nodeId', nodeId)[0]?.current.hostname ??
    nodeId
  return { nodeId, hostname, volumes }
}

/** Returns the actions that write those of the records that differ from the stored ones. */
export function writeRecords(store: StoreView, records: readonly SlotVolumes[]): Action[] {
  return records
    .map((record) => storable(store, record))
    .filter((record) => !isDeepStrictEqual(record, store.get('slotVolumes', record.id)))
    .map(({ meta, ...object }) => {
      return { type: 'update', table: 'slotVolumes', object, version: meta.version }
    })
}

/** Returns a changed record as it was and as it is, or the records of a changed service. */
export function changedRecords(store: StoreView, change: Change): SlotVolumes[] {
  if (change.table === 'services') return store.find('slotVolumes', 'serviceId', change.id)
  return change.table === 'slotVolumes' ? [change.after ?? [], change.before ?? []].flat() : []
}

/**
 * Returns the copies that the leader checks regularly. What a move has left behind is checked only
 * if it counts as a scheduled copy, or may keep another replica waiting
 * (`scheduler/other-replicas.ts`).
 */
export function watchedCopies(store: StoreView, record: SlotVolumes): readonly VolumeCopy[] {
  const { serviceId, slot, copies = [] } = record
  const spec = store.get('services', serviceId)?.spec
  const hasOthers = slot > 1 || (spec?.Mode?.Replicated?.Replicas ?? 1) > 1
  if (hasOthers || dataPolicy(spec ?? {}).copySchedule !== undefined) return copies
  return copies.filter(({ isLeftover }) => !isLeftover)
}

export function withoutCopies(
  record: SlotVolumes,
  nodeId: string,
  volumes: readonly string[],
): SlotVolumes {
  const copies = record.copies?.filter(
    (copy) => copy.nodeId !== nodeId || !volumes.includes(copy.volume),
  )
  return withFields(record, { copies })
}

/**
 * Returns the records that a finished copy affects, as they are afterwards: those of the slots that
 * own the volumes or keep a copy on the source, and those of other slots whose copies it has
 * replaced.
 */
export function recordsAfterCopy(store: StoreView, copy: FinishedCopy): SlotVolumes[] {
  const { volumes, fromNodeId, toNodeId } = copy
  const owners = store
    .find('slotVolumes', 'nodeId', fromNodeId)
    .filter(({ current }) => current.volumes.some((name) => volumes.includes(name)))
  const candidates = copy.isFromCopy ? store.find('slotVolumes', 'copyNodeId', fromNodeId) : []
  const updated = [
    ...owners.map((record) => withCopy(store, record, { ...copy, index: store.index })),
    ...candidates.flatMap((record) => {
      // A copy of a copy is as old as the original.
      const original = record.copies?.find(({ nodeId, volume }) => {
        return nodeId === fromNodeId && volumes.includes(volume)
      })
      if (original === undefined || record.current.nodeId === toNodeId) return []
      return withCopy(store, record, { ...copy, takenMs: original.takenMs, index: original.index })
    }),
  ]
  const others = store
    .find('slotVolumes', 'copyNodeId', toNodeId)
    .filter((record) => !updated.some(({ id }) => id === record.id))
  return [...updated, ...others.map((record) => withoutCopies(record, toNodeId, volumes))]
}

function withCopy(
  store: StoreView,
  record: SlotVolumes,
  copy: FinishedCopy & Pick<VolumeCopy, 'index'>,
): SlotVolumes {
  const { toNodeId: nodeId, takenMs, index, keptAs } = copy
  const kind = copy.isLeftover && { isLeftover: true as const }
  const entry = { nodeId, sourceNodeId: copy.fromNodeId, takenMs, index, ...kind }
  const own = record.current.volumes.filter((name) => copy.volumes.includes(name))
  const all = [
    ...(withoutCopies(record, nodeId, own).copies ?? []),
    ...own.map((volume) => ({ ...entry, volume })),
  ]
    .filter((other) => store.get('nodes', other.nodeId) !== undefined)
    .toSorted((a, b) => a.index - b.index)
  const nodeIds = [...new Set(all.toReversed().map((other) => other.nodeId))]
  const renamed = keptAs.length === 0 ? [] : [locationOn(store, nodeId, keptAs)]
  // The names of the abandoned volumes now belong to the copy.
  const abandoned = record.abandoned.flatMap((location) => {
    if (location.nodeId !== nodeId) return location
    const volumes = location.volumes.filter((name) => !copy.volumes.includes(name))
    return volumes.length === 0 ? [] : { ...location, volumes }
  })
  // If there was nothing to rename, the abandoned data is gone, which must not end the notice.
  const isLost =
    keptAs.length === 0 &&
    record.usedCopy === undefined &&
    record.abandoned.some((location) => location.nodeId === nodeId)
  return withFields(
    { ...record, abandoned },
    {
      ...(isLost && { replaced: [...new Set([...(record.replaced ?? []), ...own])] }),
      copies: all.filter((other) => nodeIds.indexOf(other.nodeId) < COPY_NODES_MAX),
      renamed: [...(record.renamed ?? []), ...renamed].slice(-LOCATIONS_MAX),
      occupiedNodeIds: record.occupiedNodeIds?.filter((id) => id !== nodeId),
      ...(own.length === record.current.volumes.length && { copyError: undefined }),
    },
  )
}

/** Returns the wall-clock time of a snapshot of the given age. */
export function snapshotTimeMs(clock: Pick<Clock, 'wallMs'>, ageMs: number): number {
  return Math.max(0, Math.round(clock.wallMs() - ageMs))
}

/**
 * Records a copy that a user has made. Does nothing if it concerns no slot.
 * @throws the errors of a proposal
 */
export async function recordCopy(
  components: {
    readonly store: StoreView
    readonly proposer: Proposer
    readonly clock: Pick<Clock, 'wallMs'>
  },
  route: Route & Pick<FinishedCopy, 'isFromCopy'>,
  { ageMs, keptAs }: { readonly ageMs: number; readonly keptAs: readonly string[] },
): Promise<void> {
  const { store, proposer, clock } = components
  const copy = { ...route, takenMs: snapshotTimeMs(clock, ageMs), keptAs, isLeftover: false }
  const derive = (): Action[] => writeRecords(store, recordsAfterCopy(store, copy))
  if (derive().length > 0) await proposeContended(proposer, derive)
}
