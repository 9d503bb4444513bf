/**
 * Brings the slots' records into line with the volumes that nodes report.
 *
 * Any member can report any version. A record therefore follows newer data only to the slot's
 * standby, a node with a recorded copy, or a node that the slot's own node names as the other end
 * of a copy.
 */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import { includes } from '../../store/specs/volume-version.ts'
import {
  slotVolumesId,
  type SlotVolumes,
  type VolumeClaim,
  type VolumeCopy,
  type VolumeLocation,
} from '../../store/tables/slot-volumes.ts'
import { lacksData } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { isGone, isUp } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { hasStarted } from '../model/task-volumes.ts'
import type { Plan } from '../plan/plan.ts'
import { maybeRelocate } from '../services/record-starts.ts'
import { pairAt } from '../state/pair-state.ts'
import {
  claimsOf,
  findLaterNodeId,
  reportOf,
  reportsNamed,
  substituteVolumeId,
} from '../volumes/claims.ts'
import { ON_NEW_NODE, locationOn, withFields, withoutCopies } from '../volumes/copy-records.ts'
import { UNKNOWN_TIME_MS, assumedVersion, withAnswers } from '../volumes/lagging-reports.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { noteKeptVolume } from '../volumes/pair-volumes.ts'
import { onRejoinedNode } from '../volumes/reported-volumes.ts'
import { dataOfRecord } from '../volumes/slot-data.ts'
import { liveTasks, strayTasks, withCurrentLocation } from '../volumes/volume-records.ts'

/** Maximum number of volume names that one pass examines. */
const NAMES_PER_PASS = 200

/** Examines only the volume names that a commit has affected. */
export class ReportPlanner {
  readonly #store: StoreView
  readonly #marked = new Set<string>()

  constructor(store: StoreView) {
    this.#store = store
  }

  get hasWork(): boolean {
    return this.#marked.size > 0
  }

  mark(names: Iterable<string>): void {
    for (const name of names) this.#marked.add(name)
  }

  markAll(): void {
    this.mark(this.#store.list('volumes').map(({ name }) => name))
  }

  onChanges(changes: readonly Change[]): void {
    const store = this.#store
    this.#markIdleSlots(changes)
    this.#markNodes(changes)
    for (const { table, id, before, after } of changes) {
      if (table === 'volumes') this.#marked.add((after ?? before)?.name ?? '')
      // Whether a record may change also depends on the other users of its volumes.
      if (table === 'slotVolumes') this.#markRecords([before, after])
      if (table === 'services') this.#markRecords(store.find('slotVolumes', 'serviceId', id))
    }
  }

  #markNodes(changes: readonly Change[]): void {
    const store = this.#store
    for (const { id } of changes.filter(({ table }) => table === 'nodes')) {
      this.mark(store.find('volumes', 'nodeId', id).map(({ name }) => name))
      this.#markRecords(store.find('slotVolumes', 'nodeId', id))
    }
  }

  #markRecords(records: readonly (SlotVolumes | undefined)[]): void {
    for (const record of records) {
      if (record === undefined) continue
      const { current, standbyNodeId } = record
      this.mark(current.volumes)
      if (standbyNodeId === undefined) continue
      // A volume that the standby has set aside may only now count as the slot's.
      for (const { name } of this.#store.find('volumes', 'nodeId', standbyNodeId))
        if (current.volumes.includes(nameBeforeKept(name) ?? '')) this.#marked.add(name)
    }
  }

  /** A record does not follow its volumes to another node while a task or a pair is using them. */
  #markIdleSlots(changes: readonly Change[]): void {
    for (const { table, before, after } of changes) {
      if (table !== 'tasks' || before === undefined || !shouldRun(before)) continue
      if (after !== undefined && shouldRun(after) && !lacksData(after)) continue
      const id = slotVolumesId(before.serviceName, before.slot)
      this.#markRecords([this.#store.get('slotVolumes', id)])
    }
  }

  /** Returns the names that it has examined. */
  plan(plan: Plan): readonly string[] {
    const names = this.#marked.values().take(NAMES_PER_PASS).toArray()
    for (const name of names)
      if (plan.fitsAll(() => planName(plan, name))) this.#marked.delete(name)
    return names
  }
}

function planName(plan: Plan, name: string): void {
  const { store } = plan
  const reports = store.find('volumes', 'name', name)
  const removed = reports.filter(({ state }) => state === 'removed')
  for (const { id } of reports.length === 0 ? [] : store.find('slotVolumes', 'name', name)) {
    const record = plan.get('slotVolumes', id)
    if (record !== undefined && !maybeUpdate(plan, record, removed)) return
  }
  for (const report of reports) noteKeptVolume(plan, report)
  for (const { id, nodeId, state } of reports) {
    const isObsolete = state === 'removed' || store.get('nodes', nodeId) === undefined
    if (isObsolete && plan.hasCapacity()) plan.remove('volumes', id)
  }
}

/** Returns false if the plan is full. */
function maybeUpdate(plan: Plan, before: SlotVolumes, removed: readonly StoredVolume[]): boolean {
  const { store } = plan
  const isPaired = pairAt(plan, before.current) !== undefined
  const followed = isPaired ? [] : recordsAfterMissedRun(plan, before)
  if (followed.length > 0) return maybeRelocate(plan, followed)
  // A slot that has just started elsewhere stays there, and gets a notice.
  let record =
    isPaired || strayTasks(plan, before).some(hasStarted) ? before : onRejoinedNode(store, before)
  for (const report of removed) record = afterRemoval(store, record, report)
  const claims = claimsOf(record).map((claim) => advanced(store, record, claim, isPaired))
  if (!isDeepStrictEqual(claims, claimsOf(record))) record = { ...record, claims }
  const abandoned = record.abandoned
    .filter((location) => !isOverwritten(plan, record, location))
    .map((location) => rejoined(store, record, location))
  record = withAnswers(store, withoutForeignCopies(store, { ...record, abandoned }))
  if (isDeepStrictEqual(record, before)) return true
  if (record.serviceId === '' && record.claims?.length === 0 && record.earlier === undefined) {
    if (!plan.hasCapacity()) return false
    plan.remove('slotVolumes', record.id)
    return true
  }
  const isRelocated = record.current.nodeId !== before.current.nodeId
  return isRelocated ? maybeRelocate(plan, [record]) : plan.maybePut('slotVolumes', record)
}

/**
 * Makes the records of a slot and its partners follow it if it has run on another node without the
 * leader's knowledge: after a takeover in a pair that was removed before it could report, or when a
 * new cluster was forced on an old replica. The old volumes are kept, and are reported if they may
 * have other writes.
 */
function recordsAfterMissedRun(plan: Plan, record: SlotVolumes): SlotVolumes[] {
  const nodeId = laterNodeId(plan.store, record)
  if (nodeId === undefined) return []
  const sharers = dataOfRecord(plan, record)?.sharers ?? []
  const isAgreed = sharers.every((sharer) => {
    return isJob(sharer.service.spec) || laterNodeId(plan.store, sharer.record) === nodeId
  })
  const group = [record, ...sharers.map((sharer) => sharer.record)]
  // A task that has a node may be writing, unless it has reported that it waits for its data.
  const tasks = group.flatMap((each) => liveTasks(plan, each))
  if (!isAgreed || tasks.some((task) => !isUnassigned(task) && !lacksData(task))) return []
  return group.map((each) => relocated(plan, each, nodeId))
}

function laterNodeId(store: StoreView, record: SlotVolumes): string | undefined {
  const nodeIds = claimsOf(record).map((claim) => {
    return findLaterNodeId(store, record, claim, reportOf(store, record.current.nodeId, claim.name))
  })
  return new Set(nodeIds).size === 1 ? nodeIds[0] : undefined
}

/** If the new node never returns, the slot fails over to the copies that it has made. */
function relocated(plan: Plan, record: SlotVolumes, nodeId: string): SlotVolumes {
  const { store } = plan
  const { nodeId: oldId, volumes } = record.current
  const reports = volumes.flatMap((name) => reportOf(store, oldId, name) ?? [])
  const left = reports
    .filter(isUnchangedCopy)
    .map(({ name, state, takenMs = UNKNOWN_TIME_MS }): VolumeCopy => {
      const copy = {
        nodeId: oldId,
        volume: name,
        sourceNodeId: nodeId,
        takenMs,
        index: store.index,
      }
      return state === 'leftover' ? { ...copy, isLeftover: true } : copy
    })
  const claims = claimsOf(record).map(({ name, version: claimed }) => {
    const version = reports.find((report) => report.name === name)?.version ?? claimed
    return { name, ...withoutUndefined({ version }) }
  })
  // A node that is down may have written more since its last report.
  const isKnown = (isUp(plan, oldId) ? reports : left).length === volumes.length
  const { current, abandoned } = withCurrentLocation(record, locationOn(store, nodeId, volumes))
  const { copies = [] } = withoutCopies(record, nodeId, volumes)
  const next = { ...record, current, claims, abandoned: isKnown ? record.abandoned : abandoned }
  return withFields(next, { ...ON_NEW_NODE, copies: [...copies, ...left] })
}

/**
 * A user who removes a volume and all of its copies has given it up, so no task waits for it. That
 * does not hold if the volume itself has merely vanished, because its disk may come back.
 */
function afterRemoval(store: StoreView, record: SlotVolumes, removed: StoredVolume): SlotVolumes {
  const { nodeId, name, version } = removed
  const isSame = (other: Pick<VolumeClaim, 'name' | 'version'>): boolean =>
    other.name === name && (other.version ?? version).volumeId === version.volumeId
  const isLast = !reportsNamed(store, name).some(isSame)
  const earlier = record.earlier?.filter((volume) => !isSame(volume) || volume.nodeId !== nodeId)
  const claims = claimsOf(record).flatMap((claim): VolumeClaim[] => {
    const isRemoved = claim.isRemoved === true || nodeId === record.current.nodeId
    if (!isSame(claim) || !isRemoved || claim.choice !== undefined) return [claim]
    return isLast ? [] : [{ ...claim, isRemoved }]
  })
  return withFields({ ...withoutCopies(record, nodeId, [name]), claims }, { earlier })
}

/**
 * Learns the version of a volume that is older than its identity, and follows the branches that
 * other tasks start on the slot's node, because a volume remembers only a few.
 */
function advanced(
  store: StoreView,
  record: SlotVolumes,
  claim: VolumeClaim,
  isPaired: boolean,
): VolumeClaim {
  const { name, version: claimed, choice } = claim
  const report = reportOf(store, record.current.nodeId, name)
  if (report === undefined || isUnchangedCopy(report)) return claim
  const { version, state } = report
  const next = { name, version }
  if (choice !== undefined) return isCarriedOut(store, claim, report) ? next : claim
  if (claimed === undefined)
    return version.volumeId === substituteVolumeId(store, record.id, name) ? claim : next
  if (version.volumeId !== claimed.volumeId) return claim
  if (version.branch === claimed.branch) return afterSilence(store, claim, report)
  // After two takeovers, the slot's node has a branch that may lack some of the claimed writes.
  const isLaterTurn = isPaired && state === 'live' && !includes(claimed, version)
  return isLaterTurn || includes(version, claimed) ? next : claim
}

/**
 * While a standby has not reported its last copy, the claim holds the primary's last snapshot, so
 * that an old image of the primary's disk is still rejected.
 */
function afterSilence(store: StoreView, claim: VolumeClaim, report: StoredVolume): VolumeClaim {
  const version = { ...report.version, generation: report.version.generation - 1 }
  if (report.isLagging === true || includes(claim.version ?? version, version)) return claim
  const isUnknown = reportsNamed(store, claim.name).some((other) => {
    return other.isLagging === true && other.version.branch === version.branch
  })
  return isUnknown ? { ...claim, version } : claim
}

/** Whether a partner has started on the volume that an operator chose for both. */
function isCarriedOut(store: StoreView, claim: VolumeClaim, report: StoredVolume): boolean {
  const { nodeId, name, version } = report
  if (claim.choice === 'empty' && claim.version?.volumeId !== version.volumeId) return false
  return ownersOf(store, nodeId, [name])
    .flatMap(claimsOf)
    .some((other) => !other.choice && other.version && includes(version, other.version))
}

/** Forgets the copies from before format 4 that cannot be traced to the slot's volumes. */
function withoutForeignCopies(store: StoreView, record: SlotVolumes): SlotVolumes {
  if (record.move !== undefined) return record
  const copies = record.copies?.filter(({ nodeId, volume }) => {
    const claimed = claimsOf(record).find(({ name }) => name === volume)?.version
    const reported = reportOf(store, nodeId, volume)?.version
    return claimed === undefined || (reported ?? claimed).volumeId === claimed.volumeId
  })
  return withFields(record, { copies })
}

/** Whether the node of abandoned data now reports a copy of the current data in its place. */
function isOverwritten(plan: Plan, { current }: SlotVolumes, old: VolumeLocation): boolean {
  return old.volumes.every((name) => {
    const [own, copy] = [current, old].map(({ nodeId }) => reportOf(plan.store, nodeId, name))
    if (own?.state !== 'live' || copy?.state !== 'copy' || !isUp(plan, old.nodeId)) return false
    return copy.version.branch === own.version.branch && includes(assumedVersion(own), copy.version)
  })
}

/** Follows abandoned data to the new ID of a node that has joined again. */
function rejoined(store: StoreView, record: SlotVolumes, old: VolumeLocation): VolumeLocation {
  const reports = isGone(store, old.nodeId)
    ? old.volumes.flatMap((n) => reportsNamed(store, n))
    : []
  const holder = reports.find(({ nodeId, state }) => {
    if (state !== 'live' || isGone(store, nodeId) || nodeId === record.current.nodeId) return false
    return hostnameOf(store, nodeId) === old.hostname
  })
  return holder === undefined ? old : { ...old, nodeId: holder.nodeId }
}
