/** Keeps the volume records in line with a pair, which copies and switches its data by itself. */
import { isDeepStrictEqual } from 'node:util'
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import {
  slotVolumesId,
  type SlotVolumes,
  type VolumeClaim,
} from '../../store/tables/slot-volumes.ts'
import { startedVolumesOf, type Task } from '../../store/tables/tasks.ts'
import type { StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { hasPersistentMounts } from '../model/task-volumes.ts'
import type { Plan } from '../plan/plan.ts'
import { rollbackOf, type PairedSlot } from '../state/pair-state.ts'
import { claimsOf, reportOf } from './claims.ts'
import {
  LOCATIONS_MAX,
  ON_NEW_NODE,
  locationOn,
  withDismissed,
  withFields,
  withoutCopies,
} from './copy-records.ts'
import { recordOf } from './partners.ts'
import { withReportedCopies } from './reported-volumes.ts'
import { dataOfRecord, type SlotDataView } from './slot-data.ts'
import { earlierVolumes, hasLocalData, locationOf } from './volume-records.ts'

/** Returns the recorded data of the slot to which a task of a pair belongs, if it has any. */
export function dataOfPair(plan: Plan, task: Task): SlotDataView | undefined {
  const service = hasLocalData(plan, task) ? plan.get('services', task.serviceId) : undefined
  return service && dataOfRecord(plan, recordOf(plan, service, task.slot))
}

/**
 * Returns the records of the slot and of its jobs, as they are once the standby is the primary.
 * Nothing counts as abandoned: the nodes' reports show whether any writes were left behind.
 */
export function recordsAfterTakeover(plan: Plan, primary: Task): SlotVolumes[] {
  const own = dataOfPair(plan, primary)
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
    const next = { ...withoutCopies(record, nodeId, volumes), current, abandoned, claims }
    return withFields(next, { ...ON_NEW_NODE, earlier: earlierVolumes(record, volumes) })
  }
  const shared = own.with({ current: { ...own.current, volumes: location.volumes } })
  return [
    follow(own.record, location.volumes),
    ...followersOf(plan, shared).map((record) => follow(record, record.current.volumes)),
  ]
}

/**
 * A standby's node runs no job on the pair's volumes. A job therefore follows even if an update,
 * which has yet to reach the pair, has ended their partnership.
 */
function followersOf(plan: Plan, { current, sharers }: SlotDataView): SlotVolumes[] {
  const jobs = ownersOf(plan.store, current.nodeId, current.volumes).flatMap(({ id }) => {
    const data = dataOfRecord(plan, plan.get('slotVolumes', id))
    if (data?.current.nodeId !== current.nodeId || !isJob(data.service.spec)) return []
    const isCovered = data.current.volumes.every((name) => current.volumes.includes(name))
    return isCovered && hasPersistentMounts(data.service) ? data : []
  })
  return [...new Map([...sharers, ...jobs].map(({ record }) => [record.id, record])).values()]
}

/**
 * Returns the slot's record as it is once the pair has ended, and its nodes no longer report a
 * rollback. The standby's copy is listed as a leftover, so that a move sends only the changes.
 */
export function recordsAfterPair(plan: Plan, paired: PairedSlot): SlotVolumes[] {
  const [{ store }, { nodeId }] = [plan, paired.standby]
  const record = dataOfPair(plan, paired.standby)?.record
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
 * Returns the slot's record with the standby's node, if it is not stored like that. The pair keeps
 * replacing the copy on that node, so the leader must not rely on it.
 */
export function recordWithStandby(plan: Plan, standby: Task): SlotVolumes | undefined {
  const record = dataOfPair(plan, standby)?.record
  if (record === undefined) return undefined
  const { nodeId: standbyNodeId } = standby
  const next = { ...withoutCopies(record, standbyNodeId, record.current.volumes), standbyNodeId }
  return isDeepStrictEqual(next, record) ? undefined : next
}

/**
 * Turns the diverged data that a standby has set aside into a notice. Its branch is dismissed, so
 * it is reported only once, and not at all if the user has already accepted the loss.
 */
export function noteKeptVolume(plan: Plan, report: StoredVolume): void {
  const original = nameBeforeKept(report.name)
  if (original === undefined || isGone(plan.store, report.nodeId)) return
  for (const { id } of plan.store.find('slotVolumes', 'name', original)) {
    const record = plan.get('slotVolumes', id)
    if (record === undefined || report.meta.createdVersion < pairedSince(plan, record)) continue
    const next = withKeptVolume(plan.store, record, report)
    if (!isDeepStrictEqual(next, record)) plan.maybePut('slotVolumes', next)
  }
}

function withKeptVolume(store: StoreView, record: SlotVolumes, report: StoredVolume): SlotVolumes {
  const { nodeId, name, version, state } = report
  const { renamed = [], dismissedBranches = [] } = record
  if (state === 'removed') {
    const others = renamed.filter((old) => old.nodeId !== nodeId || old.volumes.join() !== name)
    return withFields(record, { renamed: others })
  }
  const isOwn = claimsOf(record).some((claim) => claim.version?.volumeId === version.volumeId)
  if (!isOwn || dismissedBranches.includes(version.branch)) return record
  const isListed = renamed.some((old) => old.nodeId === nodeId && old.volumes.includes(name))
  const added = isListed ? [] : [locationOn(store, nodeId, [name])]
  return {
    ...withDismissed(record, [version.branch]),
    abandoned: record.abandoned.filter((old) => old.nodeId !== nodeId),
    renamed: [...renamed, ...added].slice(-LOCATIONS_MAX),
  }
}

/** Returns an index. The label or the tasks may have been removed while the pair was cut off. */
function pairedSince(plan: Plan, { serviceId, slot }: SlotVolumes): number {
  const service = plan.get('services', serviceId)
  const [oldest] = plan.slots.get(serviceId, slot)?.standbys ?? []
  const labelled = service && wantsStandby(service.spec.Labels) ? service.specVersion : Infinity
  return Math.min(labelled, oldest?.meta.createdVersion ?? Infinity)
}

/** Returns the slot's record if a change to a task has started, changed or ended its pair. */
export function recordOfChangedPair(
  store: StoreView,
  before: Task | undefined,
  after: Task | undefined,
): SlotVolumes | undefined {
  const task = after ?? before
  if (task === undefined || (before?.standby ?? after?.standby) === undefined) return undefined
  const isSame = isDeepStrictEqual(before?.standby, after?.standby)
  if (isSame && before?.desiredState === after?.desiredState) return undefined
  return store.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
}
