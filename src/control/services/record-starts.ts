/** Records the nodes and the volumes on which the slots' tasks have started. */
import { isDeepStrictEqual } from 'node:util'
import { features } from '../../store/features.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Service } from '../../store/tables/services.ts'
import {
  slotVolumesId,
  type SlotData,
  type SlotVolumes,
  type VolumeClaim,
  type VolumeLocation,
} from '../../store/tables/slot-volumes.ts'
import { startedVolumesOf, type Task, type TaskStatus } from '../../store/tables/tasks.ts'
import { isGone, isUsable } from '../model/node-condition.ts'
import type { SlotKey } from '../model/slot-index.ts'
import { isJob } from '../model/service-mode.ts'
import type { Plan } from '../plan/plan.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import { withSiteMark } from '../volumes/site-volumes.ts'
import { applyRule } from '../slot/apply.ts'
import { relocationOf } from '../slot/data-facts.ts'
import { pairAt } from '../state/pair-state.ts'
import { isStandby, shouldRun } from '../model/task-state.ts'
import { claimsOf, startsAfresh, substituteVolumeId } from '../volumes/claims.ts'
import { completeCopies, withFields } from '../volumes/copy-records.ts'
import { allowsNode, sharersOf } from '../volumes/partners.ts'
import { locationOn } from '../volumes/reported-volumes.ts'
import { hasStarted } from '../model/task-volumes.ts'
import {
  ABANDONED_MAX,
  activeTask,
  earlierVolumes,
  findSlotData,
  hasLocalData,
  locationOf,
  withCurrentLocation,
  withReleased,
} from '../volumes/volume-records.ts'

/**
 * Maximum number of records (about 500 bytes each) kept for removed services. The oldest are
 * dropped first.
 */
export const RELEASED_RECORDS_MAX = 1_000

/** The fields that end with a service. */
const WORK_IN_PROGRESS = {
  copies: undefined,
  copyError: undefined,
  occupiedNodeIds: undefined,
  move: undefined,
  isMissing: undefined,
}

/** Where a slot runs now, and the versions that its node has reported. */
interface Start {
  readonly recordId: string
  readonly location: VolumeLocation
  readonly volumes: TaskStatus['volumes']
  /** For a partner that follows: the copy on which the slot has started. */
  readonly usedCopy?: SlotData['usedCopy']
}

/** Updates the records of the given slots. Returns false if they did not all fit in the plan. */
export function recordVolumes(
  plan: Plan,
  service: Service,
  slotKeys: ReadonlySet<SlotKey>,
): boolean {
  if (!features(plan.store).slotVolumes) return true
  return slotKeys.values().every((key) => {
    // Read the stored tasks, because this plan may have evicted a task that has just started.
    const tasks = plan.indexes.slots
      .get(service.id, key)
      ?.all.filter((task) => hasLocalData(plan, task) && !isStandby(task))
    return tasks === undefined || tasks.length === 0 || maybeRecord(plan, service, tasks)
  })
}

function maybeRecord(plan: Plan, service: Service, tasks: readonly Task[]): boolean {
  const active = activeTask(plan, tasks)
  const task = active ?? nextTask(plan, service, tasks)
  if (task === undefined) return true
  const { serviceId, slot } = task
  const id = slotVolumesId(task.serviceName, slot)
  const stored = plan.get('slotVolumes', id)
  // If this plan has relocated the slot, its stored tasks describe the old location.
  if (stored?.current.nodeId !== plan.store.get('slotVolumes', id)?.current.nodeId) return true
  const site = siteOfSlot(plan, service, slot)
  const before = findSlotData(plan, task)
  let data = before
  if (active !== undefined) {
    const location = locationOf(plan, active)
    const start = { recordId: id, location, volumes: newVolumes(plan, before, active) }
    data = afterStart(plan, before, start)
    const led = { ...start, usedCopy: data.usedCopy }
    if (before !== undefined && !leadSharers(plan, service, before, led)) return false
  }
  if (data === undefined) return true
  const meta = stored?.meta ?? plan.newMeta()
  const record = { ...withSiteMark(withReleased(data, stored), site), id, serviceId, slot, meta }
  return isDeepStrictEqual(record, stored) || plan.maybePut('slotVolumes', record)
}

/** A task of a pair may be from an earlier turn, so the pair's claims follow the node's reports. */
function newVolumes(plan: Plan, before: SlotData | undefined, task: Task): Start['volumes'] {
  const volumes = startedVolumesOf(task)
  if (before?.current.nodeId !== task.nodeId || !pairAt(plan, before.current)) return volumes
  const claimedIds = new Set(claimsOf(before).map(({ version }) => version?.volumeId))
  return volumes?.filter(({ version }) => !claimedIds.has(version.volumeId))
}

/** A slot may have to move the volumes that it has found before any of its tasks can start. */
function nextTask(plan: Plan, service: Service, tasks: readonly Task[]): Task | undefined {
  const last = tasks.findLast(hasStarted)
  if (features(plan.store).volumeIdentities) return tasks.findLast(shouldRun) ?? last
  return last ?? (dataPolicy(service.spec).onDrain === 'move' ? tasks.at(-1) : undefined)
}

function afterStart(plan: Plan, before: SlotData | undefined, start: Start): SlotData {
  const { location } = start
  let data = withCurrentLocation(before, location)
  if (before !== undefined && before.current.nodeId !== location.nodeId) {
    const isSilent = startsAfresh(before) || isSameDisk(plan, before, start)
    data = isSilent ? { ...data, abandoned: before.abandoned } : leaveCopies(plan, before, data)
    data = withFields(data, { copyError: undefined, move: undefined, isNodeRevoked: undefined })
  } else if (before !== undefined) {
    const replaced = replacedVolumes(plan, before, start)
    if (replaced.length > 0) {
      const names = [...new Set([...(before.replaced ?? []), ...replaced])]
      data = withFields(leaveCopies(plan, before, data), { replaced: names })
    }
  }
  if (!features(plan.store).volumeIdentities) return data
  const earlier = before && earlierVolumes(before, location.volumes)
  const claims = location.volumes.map((name) => nextClaim(before, start, name))
  return withFields({ ...data, claims }, { earlier, isMissing: undefined, isNewcomer: undefined })
}

function nextClaim(before: SlotData | undefined, start: Start, name: string): VolumeClaim {
  const isSameNode = before?.current.nodeId === start.location.nodeId
  const old = isSameNode ? claimsOf(before).find((claim) => claim.name === name) : undefined
  const version = start.volumes?.find((volume) => volume.name === name)?.version
  if (version === undefined) return old ?? { name }
  const claimed = old?.choice === undefined ? old?.version : undefined
  return { name, version: claimed && includes(claimed, version) ? claimed : version }
}

/** Returns the names under which the task has found other data than the slot claims. */
function replacedVolumes(plan: Plan, before: SlotData, start: Start): string[] {
  return claimsOf(before)
    .filter(({ name, version: claimed, choice }) => {
      const version = start.volumes?.find((volume) => volume.name === name)?.version
      if (version === undefined || choice !== undefined) return false
      if (claimed !== undefined) return !includes(version, claimed) && !includes(claimed, version)
      return version.volumeId === substituteVolumeId(plan.store, start.recordId, name)
    })
    .map(({ name }) => name)
}

/** Whether the task has found the slot's own volumes on a node that has just joined again. */
function isSameDisk(plan: Plan, before: SlotData, { volumes = [] }: Start): boolean {
  const claims = claimsOf(before)
  const isFound = ({ name, version: claimed }: VolumeClaim): boolean => {
    const version = volumes.find((volume) => volume.name === name)?.version
    return claimed !== undefined && version?.branch === claimed.branch && includes(version, claimed)
  }
  return claims.length > 0 && isGone(plan.store, before.current.nodeId) && claims.every(isFound)
}

/**
 * Returns the data of a slot that has started without its latest writes. The copies that are newer
 * than what it has started on are abandoned too, so that no later copy goes to their nodes.
 */
function leaveCopies(plan: Plan, before: SlotData, data: SlotData): SlotData {
  const copies = completeCopies(before)
  const used = copies.find(({ nodeId }) => nodeId === data.current.nodeId)
  const newer = copies
    .filter(({ nodeId, index }) => index > (used?.index ?? -1) && plan.get('nodes', nodeId))
    .map(({ nodeId }) => locationOn(plan.store, nodeId, before.current.volumes))
    .map((location) => ({ ...location, isCopy: true as const }))
  const older = copies.filter(({ index }) => index < (used?.index ?? -1))
  const ageMs = Math.max(0, Date.parse(plan.context.at) - (used?.takenMs ?? 0))
  return withFields(
    { ...data, abandoned: [...data.abandoned, ...newer].slice(0, ABANDONED_MAX) },
    {
      usedCopy: used && { takenMs: used.takenMs, ageMs },
      copies: before.copies?.filter((copy) => older.some(({ nodeId }) => nodeId === copy.nodeId)),
    },
  )
}

/** Takes the slot's partners along to its new node. Returns false if the plan is full. */
function leadSharers(plan: Plan, leader: Service, before: SlotData, start: Start): boolean {
  const { nodeId } = start.location
  if (before.current.nodeId === nodeId) return true
  const home = plan.get('nodes', before.current.nodeId)
  const isHomeFine = home !== undefined && isUsable(home) && before.isMissing !== true
  const sharers = sharersOf(plan, leader.spec, before)
  // Nothing is taken from a node that still works, except for the jobs of its last service.
  const isLast = !isJob(leader.spec) && sharers.every(({ service }) => isJob(service.spec))
  if (isHomeFine && !isLast) return true
  return sharers.every(({ service, record }) => {
    return !allowsNode(plan, service, nodeId) || maybeFollow(plan, record, start)
  })
}

function maybeFollow(plan: Plan, record: SlotVolumes, start: Start): boolean {
  const location = { ...start.location, volumes: record.current.volumes }
  const started = afterStart(plan, record, { ...start, recordId: record.id, location })
  const data = withFields(started, { usedCopy: start.usedCopy ?? started.usedCopy })
  const { id, serviceId, slot, meta } = record
  return maybeRelocate(plan, [{ ...data, id, serviceId, slot, meta }])
}

/**
 * Writes records that name another node, and stops the tasks that would otherwise bring them back.
 * Returns false, and changes nothing, if the plan is full.
 */
export function maybeRelocate(plan: Plan, records: readonly SlotVolumes[]): boolean {
  return applyRule(plan, 'follow-data', relocationOf(plan, records))
}

/** Keeps the records of a removed service for a later service of the same name. */
export function releaseVolumes(plan: Plan, serviceId: string): void {
  const records = plan.store.find('slotVolumes', 'serviceId', serviceId)
  if (records.length === 0) return
  const released = plan.store.find('slotVolumes', 'serviceId', '')
  const oldestFirst = [...released.toSorted((a, b) => a.meta.version - b.meta.version), ...records]
  const surplus = new Set(oldestFirst.slice(0, -RELEASED_RECORDS_MAX))
  for (const record of surplus) if (plan.hasCapacity()) plan.remove('slotVolumes', record.id)
  for (const { id } of records.filter((record) => !surplus.has(record))) {
    const record = plan.get('slotVolumes', id)
    if (record === undefined) continue
    const { slot, current, meta } = record
    // With identities, a service that is created again finds its copies, and keeps its notices.
    const kept = features(plan.store).volumeIdentities
      ? withFields(record, WORK_IN_PROGRESS)
      : { id, slot, current, abandoned: [], meta }
    if (!plan.maybePut('slotVolumes', { ...kept, serviceId: '' })) return
  }
}
