/** Brings the slots' records into line with the volumes that nodes report. */
import { isDeepStrictEqual } from 'node:util'
import { features } from '../../store/features.ts'
import { includes } from '../../store/specs/volume-version.ts'
import {
  slotVolumesId,
  type SlotVolumes,
  type VolumeClaim,
} from '../../store/tables/slot-volumes.ts'
import { lacksData } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { isGone, isUp } from '../model/node-condition.ts'
import type { Plan } from '../plan/plan.ts'
import { pairAt } from '../state/pair-state.ts'
import { noteKeptVolume } from '../volumes/pair-volumes.ts'
import { shouldRun } from '../model/task-state.ts'
import { claimsOf, reportOf, reportsNamed, substituteVolumeId } from '../volumes/claims.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { recordsAfterMissedRun } from '../volumes/missed-runs.ts'
import { maybeRelocate } from '../services/record-starts.ts'
import { onRejoinedNode } from '../volumes/reported-volumes.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { strayTasks } from '../volumes/volume-records.ts'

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
    if (!features(store).volumeIdentities) return
    this.#markIdleSlots(changes)
    for (const { table, id, before, after } of changes) {
      if (table === 'volumes') this.#marked.add((after ?? before)?.name ?? '')
      if (table === 'slotVolumes') this.mark(after?.current.volumes ?? [])
      if (table !== 'nodes') continue
      this.mark(store.find('volumes', 'nodeId', id).map(({ name }) => name))
      for (const { current } of store.find('slotVolumes', 'nodeId', id)) this.mark(current.volumes)
    }
  }

  /** A record does not follow its volumes to another node while a task or a pair is using them. */
  #markIdleSlots(changes: readonly Change[]): void {
    for (const { table, before, after } of changes) {
      if (table !== 'tasks' || before === undefined || !shouldRun(before)) continue
      if (after !== undefined && shouldRun(after) && !lacksData(after)) continue
      const record = this.#store.get('slotVolumes', slotVolumesId(before.serviceName, before.slot))
      this.mark(record?.current.volumes ?? [])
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
  const followed = recordsAfterMissedRun(plan, before)
  if (followed.length > 0) return maybeRelocate(plan, followed)
  // A slot that has just started elsewhere stays there, and gets a notice.
  const live = plan.slots.get(before.serviceId, before.slot)?.live ?? []
  const isPaired = pairAt(plan, before.current) !== undefined
  let record =
    isPaired || strayTasks(live, before).some(hasStarted) ? before : onRejoinedNode(store, before)
  for (const report of removed) record = afterRemoval(store, record, report)
  const claims = claimsOf(record).map(
    (claim) =>
      (isPaired ? afterTurns(store, record, claim) : undefined) ?? advanced(store, record, claim),
  )
  if (!isDeepStrictEqual(claims, claimsOf(record))) record = { ...record, claims }
  record = withRejoinedLocations(store, withoutForeignCopies(store, withoutReplaced(plan, record)))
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
function advanced(store: StoreView, record: SlotVolumes, claim: VolumeClaim): VolumeClaim {
  const { name, version: claimed, choice } = claim
  const report = reportOf(store, record.current.nodeId, name)
  if (report === undefined || isUnchangedCopy(report)) return claim
  const { version } = report
  if (choice !== undefined)
    return isCarriedOut(store, record, claim, report) ? { name, version } : claim
  const isKnown =
    claimed === undefined
      ? version.volumeId !== substituteVolumeId(store, record.id, name)
      : version.branch !== claimed.branch && includes(version, claimed)
  return isKnown ? { name, version } : claim
}

/** After two takeovers, the slot's node has a branch that may lack some of the claimed writes. */
function afterTurns(
  store: StoreView,
  { current }: SlotVolumes,
  { name, version: claimed, choice }: VolumeClaim,
): VolumeClaim | undefined {
  const report = reportOf(store, current.nodeId, name)
  if (report?.state !== 'live' || claimed === undefined || choice !== undefined) return undefined
  const { version } = report
  const isOtherBranch = version.volumeId === claimed.volumeId && version.branch !== claimed.branch
  return isOtherBranch && !includes(claimed, version) ? { name, version } : undefined
}

/** Whether a partner has started on the volume that an operator chose for both. */
function isCarriedOut(
  store: StoreView,
  { current }: SlotVolumes,
  claim: VolumeClaim,
  { version }: StoredVolume,
): boolean {
  if (claim.choice === 'empty' && claim.version?.volumeId !== version.volumeId) return false
  return ownersOf(store, current.nodeId, [claim.name])
    .flatMap(claimsOf)
    .some(
      (other) => other.choice === undefined && other.version && includes(version, other.version),
    )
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

/** Forgets abandoned data once its node reports a copy of the current data in its place. */
function withoutReplaced(plan: Plan, record: SlotVolumes): SlotVolumes {
  const isReplaced = (nodeId: string, name: string): boolean => {
    const [own, copy] = [record.current.nodeId, nodeId].map((id) => reportOf(plan.store, id, name))
    if (own?.state !== 'live' || copy?.state !== 'copy' || !isUp(plan, nodeId)) return false
    return copy.version.branch === own.version.branch && includes(own.version, copy.version)
  }
  const abandoned = record.abandoned.filter(({ nodeId, volumes }) => {
    return !volumes.every((name) => isReplaced(nodeId, name))
  })
  return { ...record, abandoned }
}

/** Follows abandoned data to the new ID of a node that has joined again. */
function withRejoinedLocations(store: StoreView, record: SlotVolumes): SlotVolumes {
  const abandoned = record.abandoned.map((location) => {
    if (!isGone(store, location.nodeId)) return location
    const holder = location.volumes
      .flatMap((name) => reportsNamed(store, name))
      .find(({ nodeId, state }) => {
        if (state !== 'live' || isGone(store, nodeId) || nodeId === record.current.nodeId)
          return false
        return store.get('nodes', nodeId)?.description.hostname === location.hostname
      })
    return holder === undefined ? location : { ...location, nodeId: holder.nodeId }
  })
  return { ...record, abandoned }
}
