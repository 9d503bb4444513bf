/**
 * Compares the volumes that a slot claims with those that nodes have. The leader applies these
 * rules to the nodes' reports, and a node applies them to its disk before it starts a task.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { includes, type VolumeVersion } from '../../store/specs/volume-version.ts'
import type { SlotData, VolumeClaim } from '../../store/tables/slot-volumes.ts'
import { isUnchangedCopy, storedVolumeId } from '../../store/tables/volumes.ts'
import type { StoredVolume, VolumeReport } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { ownersOf } from './shared-volumes.ts'

/** How a node's volume differs from the claimed one. */
export type Mismatch =
  | { readonly type: 'missing' | 'different' | 'older' }
  /** The volume is as recent as the claim, but another node has, or had, newer data. */
  | { readonly type: 'superseded' | 'moved'; readonly nodeId: string }

/** A record from before format 4 claims whatever its node has under the slot's names. */
export function claimsOf({ claims, current }: SlotData): readonly VolumeClaim[] {
  return claims ?? current.volumes.map((name) => ({ name }))
}

/** Whether an operator has given up all of the slot's data, so that it is tied to no node. */
export function startsAfresh({ claims = [] }: SlotData): boolean {
  return claims.length > 0 && claims.every(({ choice }) => choice === 'empty')
}

/** Returns what the node has reported about a volume that it still has. */
export function reportOf(store: StoreView, nodeId: string, name: string): StoredVolume | undefined {
  const report = store.get('volumes', storedVolumeId(nodeId, name))
  return report?.state === 'removed' ? undefined : report
}

/** Returns the volumes of that name on all members. */
export function reportsNamed(store: StoreView, name: string): StoredVolume[] {
  return store.find('volumes', 'name', name).filter(({ state, nodeId }) => {
    return state !== 'removed' && store.get('nodes', nodeId) !== undefined
  })
}

export function isNewer(version: VolumeVersion, other: VolumeVersion): boolean {
  return includes(version, other) && !includes(other, version)
}

/** Returns how `found`, on the slot's node, falls short of the claim, if it does. */
export function findMismatch(
  store: StoreView,
  data: SlotData,
  { name, version, choice }: VolumeClaim,
  found: VolumeReport | undefined,
): Mismatch | undefined {
  if (choice === 'empty') return undefined
  if (found === undefined) return { type: 'missing' }
  if (choice === 'existing') return undefined
  if (version !== undefined && !includes(found.version, version))
    return { type: version.volumeId === found.version.volumeId ? 'older' : 'different' }
  const newer = otherHolders(store, data, name).find((other) => {
    const isSameLine = isUnchangedCopy(found) || other.version.branch === found.version.branch
    return isSameLine && other.state !== 'changed' && isNewer(other.version, found.version)
  })
  if (newer !== undefined) return { type: 'superseded', nodeId: newer.nodeId }
  if (found.state !== 'leftover' || found.otherNodeId === undefined) return undefined
  // If the destination has not used the volume, the move was cancelled at its very end.
  const moved = reportOf(store, found.otherNodeId, name)
  const isCancelled = moved?.state === 'copy' && includes(moved.version, found.version)
  return isCancelled ? undefined : { type: 'moved', nodeId: found.otherNodeId }
}

/** Returns the other nodes' volumes of that name that no slot uses and no user has dismissed. */
export function otherHolders(store: StoreView, data: SlotData, name: string): StoredVolume[] {
  const { current, abandoned, dismissedBranches = [] } = data
  return reportsNamed(store, name).filter(({ nodeId, version }) => {
    if ([current, ...abandoned].some((location) => location.nodeId === nodeId)) return false
    if (dismissedBranches.includes(version.branch)) return false
    return ownersOf(store, nodeId, [name]).length === 0
  })
}

/** Completes the sentence "node NAME …". */
export function mismatchText(store: StoreView, name: string, mismatch: Mismatch): string {
  const other = (nodeId: string): string => {
    const hostname = store.get('nodes', nodeId)?.description.hostname
    return hostname === undefined ? 'a node that is not in the swarm' : `node ${hostname}`
  }
  switch (mismatch.type) {
    case 'missing':
      return `does not have volume ${name}`
    case 'different':
      return `has a different volume named ${name}`
    case 'older':
      return `has an older version of volume ${name}`
    case 'superseded':
      return `has an older version of volume ${name} than ${other(mismatch.nodeId)}`
    case 'moved':
      return `has only the copy that volume ${name} left when it moved to ${other(mismatch.nodeId)}`
    default:
      return mismatch satisfies never
  }
}

/**
 * Returns the ID that a node gives to a volume that it creates in place of a missing one whose
 * version was never reported. The ID tells the leader that the task has started without its data.
 */
export function substituteVolumeId(store: StoreView, recordId: string, name: string): string {
  const createdAt = store.get('slotVolumes', recordId)?.meta.createdAt
  return identifierFrom('substitute', `${store.cluster()?.id} ${recordId} ${createdAt} ${name}`)
}
