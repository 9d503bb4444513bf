/** Records the nodes and the volumes on which the slots' tasks have started. */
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
import { isGone } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import type { SlotKey } from '../model/slot-index.ts'
import { isStandby } from '../model/task-state.ts'
import type { Plan } from '../plan/plan.ts'
import { applyRule } from '../slot/apply.ts'
import { relocationOf } from '../slot/data-facts.ts'
import { pairAt } from '../state/pair-state.ts'
import { claimsOf, startsAfresh, substituteVolumeId } from '../volumes/claims.ts'
import { ON_NEW_NODE, completeCopies, locationOn, withFields } from '../volumes/copy-records.ts'
import { keepsRecords, releasedRecord, taskToRecord } from '../volumes/older-formats.ts'
import { allowsNode } from '../volumes/partners.ts'
import { dataOfTask, type TaskData } from '../volumes/slot-data.ts'
import {
  ABANDONED_MAX,
  activeTask,
  earlierVolumes,
  hasLocalData,
  locationOf,
  maybeRecord,
  withCurrentLocation,
} from '../volumes/volume-records.ts'

/**
 * Maximum number of records (500 bytes each) kept for removed services. The oldest go first.
 * @limit volumes Replicas of removed services whose volumes the swarm remembers.
 */
export const RELEASED_RECORDS_MAX = 1_000

/** Where a slot runs now, and the versions that its node has reported. */
interface Start {
  readonly location: VolumeLocation
  readonly volumes: TaskStatus['volumes']
}

/** Updates the records of the given slots. Returns false if they did not all fit in the plan. */
export function recordVolumes(
  plan: Plan,
  service: Service,
  slotKeys: ReadonlySet<SlotKey>,
): boolean {
  if (!keepsRecords(plan.store)) return true
  return slotKeys.values().every((key) => {
    // Read the stored tasks, because this plan may have evicted a task that has just started.
    const tasks = plan.indexes.slots
      .get(service.id, key)
      ?.all.filter((task) => hasLocalData(plan, task) && !isStandby(task))
    return tasks === undefined || tasks.length === 0 || recordSlot(plan, service, tasks)
  })
}

function recordSlot(plan: Plan, service: Service, tasks: Task[]): boolean {
  const active = activeTask(plan, tasks)
  const task = active ?? taskToRecord(plan.store, service, tasks)
  if (task === undefined) return true
  const id = slotVolumesId(task.serviceName, task.slot)
  // If this plan has relocated the slot, its stored tasks describe the old location.
  const [planned, stored] = [plan.get('slotVolumes', id), plan.store.get('slotVolumes', id)]
  if (planned?.current.nodeId !== stored?.current.nodeId) return true
  const site = siteOfSlot(plan, service, task.slot)
  const before = dataOfTask(plan, task, service)
  if (active === undefined) return !before || maybeRecord(plan, task, before.record, site)
  const start = { location: locationOf(plan, task), volumes: newVolumes(plan, before, task) }
  const data = afterStart(plan, id, before?.record, start)
  if (before && !leadSharers(plan, before, start, data.usedCopy)) return false
  return maybeRecord(plan, task, data, site)
}

/** A task of a pair may be from an earlier turn, so the pair's claims follow the node's reports. */
function newVolumes(plan: Plan, before: TaskData | undefined, task: Task): Start['volumes'] {
  const volumes = startedVolumesOf(task)
  if (before?.current.nodeId !== task.nodeId || !pairAt(plan, before.current)) return volumes
  const claimedIds = new Set(claimsOf(before.record).map(({ version }) => version?.volumeId))
  return volumes?.filter(({ version }) => !claimedIds.has(version.volumeId))
}

function afterStart(plan: Plan, id: string, before: SlotData | undefined, start: Start): SlotData {
  const { location } = start
  const claims = location.volumes.map((name) => nextClaim(before, start, name))
  let data: SlotData = { ...withCurrentLocation(before, location), claims }
  if (before === undefined) return data
  if (before.current.nodeId === location.nodeId) {
    const lost = claimsOf(before).filter((claim) => isReplaced(plan, id, claim, start))
    const replaced = [...new Set([...(before.replaced ?? []), ...lost.map(({ name }) => name)])]
    if (lost.length > 0) data = { ...leaveCopies(plan, before, data), replaced }
  } else {
    const isSilent = startsAfresh(before) || isSameDisk(plan, before, start)
    data = isSilent ? { ...data, abandoned: before.abandoned } : leaveCopies(plan, before, data)
    data = withFields(data, ON_NEW_NODE)
  }
  const earlier = earlierVolumes(before, location.volumes)
  return withFields(data, { earlier, isMissing: undefined, isNewcomer: undefined })
}

function nextClaim(before: SlotData | undefined, start: Start, name: string): VolumeClaim {
  const isSameNode = before?.current.nodeId === start.location.nodeId
  const old = isSameNode ? claimsOf(before).find((claim) => claim.name === name) : undefined
  const version = start.volumes?.find((volume) => volume.name === name)?.version
  if (version === undefined) return old ?? { name }
  const claimed = old?.choice === undefined ? old?.version : undefined
  return { name, version: claimed && includes(claimed, version) ? claimed : version }
}

/** Whether the task has found other data than the record with that ID claims. */
function isReplaced({ store }: Plan, id: string, claim: VolumeClaim, start: Start): boolean {
  const { name, version: claimed, choice } = claim
  const version = start.volumes?.find((volume) => volume.name === name)?.version
  if (version === undefined || choice !== undefined) return false
  if (claimed !== undefined) return !includes(version, claimed) && !includes(claimed, version)
  return version.volumeId === substituteVolumeId(store, id, name)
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

/**
 * Takes the slot's partners along to its new node, and to the copy on which it has started there.
 * Returns false if the plan is full.
 */
function leadSharers(
  plan: Plan,
  before: TaskData,
  start: Start,
  usedCopy: SlotData['usedCopy'],
): boolean {
  const { nodeId } = start.location
  if (before.current.nodeId === nodeId) return true
  const { sharers } = before
  const isHomeFine = before.isNodeUsable && before.record.isMissing !== true
  // Nothing is taken from a node that still works, except for the jobs of its last service.
  const isLast = !isJob(before.service.spec) && sharers.every(({ service }) => isJob(service.spec))
  if (isHomeFine && !isLast) return true
  return sharers.every(({ service, record }) => {
    if (!allowsNode(plan, service, nodeId)) return true
    const { id, serviceId, slot, meta, current } = record
    const location = { ...start.location, volumes: current.volumes }
    const data = {
      ...afterStart(plan, id, record, { ...start, location }),
      ...(usedCopy && { usedCopy }),
    }
    return maybeRelocate(plan, [{ ...data, id, serviceId, slot, meta }])
  })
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
    // The record keeps its notices, and the next service finds the copies among the reports.
    const work = { copies: undefined, copyError: undefined, occupiedNodeIds: undefined }
    const idle = withFields(record, { ...work, move: undefined, isMissing: undefined })
    if (!plan.maybePut('slotVolumes', releasedRecord(plan.store, idle))) return
  }
}
