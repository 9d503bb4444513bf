/** Keeps the volume records in line with a pair, which copies and switches its data by itself. */
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import { findPair, partnerOf, wantsStandby } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import {
  slotVolumesId,
  type SlotVolumes,
  type VolumeClaim,
} from '../../store/tables/slot-volumes.ts'
import { startedVolumesOf, type Task } from '../../store/tables/tasks.ts'
import type { StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone } from '../model/node-condition.ts'
import type { Plan } from '../plan/plan.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import { claimsOf, reportOf } from './claims.ts'
import { DISMISSED_MAX, LOCATIONS_MAX, withFields, withoutCopies } from './copy-records.ts'
import { allowsNode, sharersOf } from './partners.ts'
import { locationOn, withReportedCopies } from './reported-volumes.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { earlierVolumes, hasLocalData, locationOf } from './volume-records.ts'
import { rollbackOf, type PairedSlot } from '../state/pair-state.ts'

/**
 * Returns the records of the slot and of its jobs, as they are once the standby is the primary.
 * Nothing counts as abandoned: the nodes' reports show whether any writes were left behind.
 */
export function recordsAfterTakeover(plan: Plan, service: Service, primary: Task): SlotVolumes[] {
  const own = ownRecord(plan, primary)
  if (own === undefined) return []
  const location = locationOf(plan, primary)
  const { nodeId } = location
  const follow = (record: SlotVolumes, volumes: readonly string[]): SlotVolumes => {
    const claims = volumes.map((name): VolumeClaim => {
      const known = claimsOf(record).find((claim) => claim.name === name) ?? { name }
      if (!location.volumes.includes(name)) return known
      const started = startedVolumesOf(primary)?.find((volume) => volume.name === name)
      const version = (started ?? reportOf(plan.store, nodeId, name))?.version
      return version === undefined ? known : { name, version }
    })
    const abandoned = record.abandoned.filter((old) => old.nodeId !== nodeId)
    const current = { ...location, volumes }
    return withFields<SlotVolumes>(
      { ...withoutCopies(record, nodeId, volumes), current, abandoned, claims },
      {
        earlier: earlierVolumes(record, volumes),
        move: undefined,
        copyError: undefined,
        isMissing: undefined,
        isNodeRevoked: undefined,
      },
    )
  }
  const jobs = sharersOf(plan, service.spec, {
    ...own,
    current: { ...own.current, volumes: location.volumes },
  })
  return [
    follow(own, location.volumes),
    ...jobs.map(({ record }) => follow(record, record.current.volumes)),
  ]
}

/** Returns the record of the task's slot, if the task has local data. */
export function ownRecord(plan: Plan, task: Task): SlotVolumes | undefined {
  if (!hasLocalData(plan, task)) return undefined
  const record = plan.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  return record?.serviceId === task.serviceId ? record : undefined
}

/** Whether a successor or an operator has given the slot other data than that on the nodes. */
export function hasOtherData(record: SlotVolumes, nodeIds: readonly string[]): boolean {
  return !nodeIds.includes(record.current.nodeId) || claimsOf(record).some(({ choice }) => choice)
}

/** Whether the standby's node is the only one that could take a scheduled copy. */
export function isCopiedOnlyByPair(
  store: StoreView,
  { serviceId, slot, current }: SlotVolumes,
): boolean {
  const [pair] = ownersOf(store, current.nodeId, current.volumes).flatMap(
    (owner) => findPair(store, owner) ?? [],
  )
  const service = store.get('services', serviceId)
  if (pair === undefined || service === undefined) return false
  return store.list('nodes').every(({ id, spec }) => {
    return (
      partnerOf(pair, id) !== undefined ||
      spec.Availability === 'drain' ||
      !allowsNode(store, service, id, siteOfSlot(store, service, slot))
    )
  })
}

/**
 * Returns the slot's record as it is once the pair has ended, and its nodes no longer report a
 * rollback. The standby's copy is listed as a leftover, so that a move sends only the changes.
 */
export function recordsAfterPair(plan: Plan, paired: PairedSlot): SlotVolumes[] {
  const [{ store }, { nodeId }] = [plan, paired.standby]
  const record = ownRecord(plan, paired.standby)
  if (record === undefined) return []
  const { copies: reported = [] } = withReportedCopies(store, record)
  const { copies: others = [] } = withoutCopies(record, nodeId, record.current.volumes)
  const left = reported.filter((copy) => copy.nodeId === nodeId)
  const copies = [...others, ...left.map((copy) => ({ ...copy, index: store.index }))]
  const rollback = rollbackOf(paired)
  const used = rollback && { usedCopy: { takenMs: rollback.takenMs, ageMs: rollback.ageMs } }
  return [withFields(record, { copies, standbyNodeId: undefined, ...used })]
}

/**
 * Turns the diverged data that a standby has set aside into a notice. Its branch is dismissed, so
 * it is reported only once, and not at all if the user has already accepted the loss.
 */
export function noteKeptVolume(plan: Plan, report: StoredVolume): void {
  const { nodeId, name, version, state, meta } = report
  const original = nameBeforeKept(name)
  if (original === undefined || isGone(plan.store, nodeId)) return
  for (const { id } of plan.store.find('slotVolumes', 'name', original)) {
    const record = plan.get('slotVolumes', id)
    if (record === undefined || meta.createdVersion < pairedSince(plan, record)) continue
    const { renamed = [], dismissedBranches = [] } = record
    if (state === 'removed') {
      forgetKeptVolume(plan, record, report)
      continue
    }
    const isOwn = claimsOf(record).some((claim) => claim.version?.volumeId === version.volumeId)
    if (!isOwn || dismissedBranches.includes(version.branch)) continue
    const isListed = renamed.some((old) => old.nodeId === nodeId && old.volumes.includes(name))
    const added = isListed ? [] : [locationOn(plan.store, nodeId, [name])]
    plan.maybePut('slotVolumes', {
      ...record,
      abandoned: record.abandoned.filter((old) => old.nodeId !== nodeId),
      renamed: [...renamed, ...added].slice(-LOCATIONS_MAX),
      dismissedBranches: [...dismissedBranches, version.branch].slice(-DISMISSED_MAX),
    })
  }
}

function forgetKeptVolume(plan: Plan, record: SlotVolumes, { nodeId, name }: StoredVolume): void {
  const renamed = record.renamed?.filter(
    (old) => old.nodeId !== nodeId || old.volumes.join() !== name,
  )
  if (renamed?.length !== record.renamed?.length)
    plan.maybePut('slotVolumes', withFields(record, { renamed }))
}

/** Returns an index. The label or the tasks may have been removed while the pair was cut off. */
function pairedSince(plan: Plan, { serviceId, slot }: SlotVolumes): number {
  const service = plan.get('services', serviceId)
  const [oldest] = plan.slots.get(serviceId, slot)?.standbys ?? []
  const labelled = service && wantsStandby(service.spec.Labels) ? service.specVersion : Infinity
  return Math.min(labelled, oldest?.meta.createdVersion ?? Infinity)
}
