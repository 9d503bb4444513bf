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
import { isGone, isUp } from '../model/node-condition.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { isAtSite } from '../model/site-slots.ts'
import { assumedVersion } from './lagging-reports.ts'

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

/** Like {@link isNewer}, for reports that may lag. */
export function isAhead(report: VolumeReport, other: VolumeReport): boolean {
  return isNewer(assumedVersion(report, other), assumedVersion(other, report))
}

/** Only one node writes to a branch, so a later generation of it proves a loss on that node. */
export function isRolledBackFrom(known: readonly VolumeVersion[], found?: VolumeReport): boolean {
  if (found === undefined || isUnchangedCopy(found)) return false
  return known.some((each) => each.branch === found.version.branch && isNewer(each, found.version))
}

/** Without `expected`, the volume only has to exist. */
export function findShortfall(
  found?: VolumeReport,
  expected?: VolumeVersion,
): Mismatch | undefined {
  if (found === undefined) return { type: 'missing' }
  if (expected === undefined || includes(assumedVersion(found), expected)) return undefined
  return { type: expected.volumeId === found.version.volumeId ? 'older' : 'different' }
}

/** Returns how `found`, on the slot's node, falls short of the claim, if it does. */
export function findMismatch(
  store: StoreView,
  data: SlotData,
  claim: VolumeClaim,
  found: VolumeReport | undefined,
): Mismatch | undefined {
  const { name, version, choice } = claim
  if (choice === 'empty') return undefined
  const shortfall = findShortfall(found, choice === 'existing' ? undefined : version)
  if (shortfall !== undefined || found === undefined || choice === 'existing') return shortfall
  const newer = otherHolders(store, data, name).find((other) => {
    const isSameLine = isUnchangedCopy(found) || other.version.branch === found.version.branch
    return isSameLine && other.state !== 'changed' && isAhead(other, found)
  })
  const nodeId = newer?.nodeId ?? findLaterNodeId(store, data, claim, found)
  return nodeId === undefined ? movedMismatch(store, name, found) : { type: 'superseded', nodeId }
}

function movedMismatch(store: StoreView, name: string, found: VolumeReport): Mismatch | undefined {
  if (found.state !== 'leftover' || found.otherNodeId === undefined) return undefined
  // If the destination has not used the volume, the move was cancelled at its very end.
  const moved = reportOf(store, found.otherNodeId, name)
  const isCancelled = moved?.state === 'copy' && includes(moved.version, found.version)
  return isCancelled ? undefined : { type: 'moved', nodeId: found.otherNodeId }
}

/**
 * Returns the node on which the slot has continued since it ran on `found`, if there is exactly
 * one. Any member can report any version, so only a node that is known to have received the data
 * counts.
 */
export function findLaterNodeId(
  store: StoreView,
  data: SlotData,
  { name, version: claimed, choice }: VolumeClaim,
  found: VolumeReport | undefined,
): string | undefined {
  if (claimed === undefined || choice !== undefined || data.isNodeRevoked === true) return undefined
  // A node that is down cannot say more than it has reported, so its data will count as abandoned.
  const isAsked = found !== undefined && isUp(store, data.current.nodeId)
  const own = isAsked ? assumedVersion(found) : (found?.version ?? claimed)
  if (own.volumeId !== claimed.volumeId) return undefined
  const receivers = (data.copies ?? []).filter(({ isLeftover }) => !isLeftover)
  const trustedIds = [found?.otherNodeId, data.standbyNodeId, ...receivers.map((c) => c.nodeId)]
  const sourceId = found && laterSourceId(data, claimed, found)
  // The last report of that source may be on a branch that has been dismissed since.
  const holders = otherHolders(store, sourceId ? { ...data, dismissedBranches: [] } : data, name)
  const [later, rival] = holders.filter((holder) => {
    const [{ nodeId, state }, version] = [holder, assumedVersion(holder, found)]
    if (isGone(store, nodeId) || !isAtSite(store.get('nodes', nodeId), data.site)) return false
    if (found !== undefined && predatesMove(data, found, nodeId)) return false
    if (sourceId !== undefined) return nodeId === sourceId && state !== 'leftover'
    const isDescendant = state === 'live' && isNewer(version, own) && includes(version, claimed)
    return isDescendant && trustedIds.includes(nodeId)
  })
  return rival === undefined ? later?.nodeId : undefined
}

/** Whether `found` describes an earlier copy than the one that moved the data from that node. */
function predatesMove({ copies = [] }: SlotData, found: VolumeReport, fromId: string): boolean {
  const left = copies.find(({ nodeId, isLeftover }) => nodeId === fromId && isLeftover)
  return left !== undefined && isUnchangedCopy(found) && (found.takenMs ?? Infinity) < left.takenMs
}

/** A copy of a later branch shows that its source has run the slot, before that node reports it. */
function laterSourceId(
  { standbyNodeId, dismissedBranches = [] }: SlotData,
  claimed: VolumeVersion,
  { state, version, otherNodeId }: VolumeReport,
): string | undefined {
  if (state !== 'copy' || [claimed.branch, ...dismissedBranches].includes(version.branch))
    return undefined
  // A standby may have taken over on a copy from before the claimed version.
  const isTakeover = otherNodeId === standbyNodeId && !includes(claimed, version)
  return isTakeover || includes(version, claimed) ? otherNodeId : undefined
}

/** Returns the other nodes' volumes of that name that no slot uses and no user has dismissed. */
function otherHolders(store: StoreView, data: SlotData, name: string): StoredVolume[] {
  const { current, abandoned, dismissedBranches = [] } = data
  return reportsNamed(store, name).filter(({ nodeId, version }) => {
    if ([current, ...abandoned].some((location) => location.nodeId === nodeId)) return false
    if (dismissedBranches.includes(version.branch)) return false
    return ownersOf(store, nodeId, [name]).length === 0
  })
}

/** Returns the volumes on other nodes to which a task has written what the slot's node lacks. */
export function unmergedVolumes(store: StoreView, data: SlotData): StoredVolume[] {
  return claimsOf(data).flatMap(({ name, version: claimed }) => {
    if (claimed === undefined) return []
    const own = reportOf(store, data.current.nodeId, name) ?? { version: claimed, state: 'copy' }
    return otherHolders(store, data, name).filter((other) => {
      if (other.state !== 'live' || other.version.volumeId !== claimed.volumeId) return false
      return !includes(own.version, assumedVersion(other, own))
    })
  })
}

/** Completes the sentence "node NAME …". */
export function mismatchText(store: StoreView, name: string, mismatch: Mismatch): string {
  const node = 'nodeId' in mismatch ? store.get('nodes', mismatch.nodeId) : undefined
  const other = node ? `node ${node.description.hostname}` : 'a node that is not in the swarm'
  const texts: Record<Mismatch['type'], string> = {
    missing: `does not have volume ${name}`,
    different: `has a different volume named ${name}`,
    older: `has an older version of volume ${name}`,
    superseded: `has an older version of volume ${name} than ${other}`,
    moved: `has only the copy that volume ${name} left when it moved to ${other}`,
  }
  return texts[mismatch.type]
}

/**
 * Returns the ID that a node gives to a volume that it creates in place of a missing one whose
 * version was never reported. The ID tells the leader that the task has started without its data.
 */
export function substituteVolumeId(store: StoreView, recordId: string, name: string): string {
  const createdAt = store.get('slotVolumes', recordId)?.meta.createdAt
  return identifierFrom('substitute', `${store.cluster()?.id} ${recordId} ${createdAt} ${name}`)
}
