/**
 * Finds the data of a slot (`store/tables/slot-volumes.ts`). It is on the node where a task of the
 * slot last had a container. A task that was only assigned, or was rejected, does not change the
 * location. A slot has no record before or just after the swarm is upgraded to a format with
 * `slotVolumes`. In that case the location is derived from the slot's task history.
 */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { PER_NODE } from '../../store/specs/local-volume.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Service } from '../../store/tables/services.ts'
import {
  slotVolumesId,
  type EarlierVolume,
  type SlotData,
  type SlotVolumes,
  type VolumeClaim,
  type VolumeLocation,
} from '../../store/tables/slot-volumes.ts'
import { slotKey, startedVolumesOf, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isLost } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { overlaps } from '../model/shared-volumes.ts'
import { onlySlot, storeOf } from '../model/site-slots.ts'
import { byAge, isUnassigned, shouldRun, withoutStandbys } from '../model/task-state.ts'
import {
  hasPersistentMounts,
  hasStarted,
  persistentMounts,
  localMounts,
  volumeNames,
} from '../model/task-volumes.ts'
import type { Plan } from '../plan/plan.ts'
import { claimsOf } from './claims.ts'
import { locationOn, withFields } from './copy-records.ts'
import { knowsOnlyNames, storable } from './older-formats.ts'
import { hasOneSlot, partnersOf } from './partners.ts'
import {
  dataFromReports,
  newestUnclaimed,
  onRejoinedNode,
  withReportedCopies,
  withSiteMark,
} from './reported-volumes.ts'

/** Maximum number of abandoned locations per slot. Each further one replaces the last entry. */
export const ABANDONED_MAX = 8

/** Maximum number of earlier volumes per slot. The oldest is forgotten first. */
const EARLIER_MAX = 8

/** A plan, or a store on its own, in which volume options must already be decrypted. */
export type View = Plan | StoreView

function localMountsOf(view: View, task: Task): readonly MountSpec[] {
  return localMounts(('store' in view ? view.decrypted(task) : task).spec)
}

/** Returns the slot's stored tasks, without its standbys. */
export function tasksOfSlot(view: View, slot: Pick<Task, 'serviceId' | 'slot'>): Task[] {
  return withoutStandbys(storeOf(view).find('tasks', 'slot', slotKey(slot)))
}

/** Whether the task has node-local data. A global task never has, since it cannot change nodes. */
export function hasLocalData(view: View, task: Task): boolean {
  if (task.slot === 0 || task.spec.ContainerSpec.Mounts === undefined) return false
  return persistentMounts(task.spec).length > 0 && localMountsOf(view, task).length > 0
}

/**
 * Returns the data that the task should start on, or undefined if it needs none or none has been
 * written. This differs from the slot's record if the task mounts other volumes than the last one.
 */
export function findSlotData(view: View, task: Task): SlotData | undefined {
  if (!hasLocalData(view, task)) return undefined
  const own = ownData(view, task)
  if (knowsOnlyNames(storeOf(view))) return own
  const names = locationOf(view, task, own?.current.nodeId).volumes
  const isSame = own !== undefined && overlaps(names, own.current.volumes)
  const found = isSame ? undefined : otherData(view, task, names, own)
  const data = found === undefined ? own : switchTo(found, own)
  return data && withSiteMark(withKnownClaims(view, task, data, names), task.site)
}

function ownData(view: View, task: Task): SlotData | undefined {
  const record = view.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  if (record?.serviceId === task.serviceId) return record
  if (record === undefined || !isInherited(view, task, record)) return dataFromHistory(view, task)
  return isOvertaken(view, task, record) ? undefined : withReportedCopies(storeOf(view), record)
}

/** Whether a partner has taken a removed service's volume elsewhere in the meantime. */
function isOvertaken(view: View, task: Task, record: SlotVolumes): boolean {
  const { current, separate = [] } = record
  const names = current.volumes.filter((name) => !separate.includes(name))
  const isJobOf = (serviceId: string): boolean => {
    const spec = view.get('services', serviceId)?.spec
    return spec !== undefined && isJob(spec)
  }
  return partnerRecords(view, task, names).some((other) => {
    if (other.current.nodeId === current.nodeId) return false
    // A job exists to work on the files of its service, even after that has lost some writes.
    const isJobOfService = isJobOf(task.serviceId) && !isJobOf(other.serviceId)
    if (isJobOfService && other.abandoned.some(({ nodeId }) => nodeId === current.nodeId))
      return true
    return claimsOf(record).every(({ version: own }) => {
      return claimsOf(other).some(({ version }) => {
        if (version === undefined || version.volumeId !== own?.volumeId) return false
        return isJobOfService || includes(version, own)
      })
    })
  })
}

/** Whether a removed service of the same name left a volume that this task mounts. */
function isInherited(view: View, task: Task, record: SlotVolumes): boolean {
  const { current, earlier = [] } = record
  // Without identities, a node that has been removed can never be recognised again.
  if (knowsOnlyNames(storeOf(view)) && view.get('nodes', current.nodeId) === undefined) return false
  const names = [...current.volumes, ...earlier.map(({ name }) => name)]
  return overlaps(locationOf(view, task, current.nodeId).volumes, names)
}

/** Looks for a partner's volumes, the slot's own earlier ones, or those that no service uses. */
function otherData(
  view: View,
  task: Task,
  names: readonly string[],
  own: SlotData | undefined,
): SlotData | undefined {
  const store = storeOf(view)
  const service = view.get('services', task.serviceId)
  if (service === undefined) return undefined
  const [shared] = partnerRecords(view, task, names)
  if (shared !== undefined) {
    const { current, isNodeRevoked } = shared
    const copies = shared.copies?.filter(({ volume }) => names.includes(volume))
    const data = { current: { ...current, volumes: names }, abandoned: [], claims: [] }
    return withFields<SlotData>(data, { copies, isNodeRevoked, isNewcomer: true })
  }
  const earlier = own?.earlier?.findLast(({ name }) => names.includes(name))
  if (earlier !== undefined) {
    const { nodeId, hostname, isNodeRevoked, ...claim } = earlier
    const data = { current: { nodeId, hostname, volumes: names }, abandoned: [], claims: [claim] }
    const marked = withFields<SlotData>(data, { isNodeRevoked })
    return withReportedCopies(store, onRejoinedNode(store, marked))
  }
  // The task is about to create its volumes, or has a record from its assignment.
  if (own === undefined && !isUnassigned(task)) return undefined
  // An earlier task that was rejected has found nothing, and may have left an empty volume.
  if (own === undefined && tasksOfSlot(view, task).some(startedVolumesOf)) return undefined
  const reports = exclusiveNames(view, task).flatMap((name) => newestUnclaimed(store, task, name))
  return dataFromReports(store, service, names, reports)
}

/** Replicas that all use one name have no way to tell which of its volumes is whose. */
function exclusiveNames(view: View, task: Task): readonly string[] {
  const spec = view.get('services', task.serviceId)?.spec
  const isAlone = spec !== undefined && hasOneSlot(spec)
  const mounts = localMountsOf(view, task).filter(({ Source: source = '' }) => {
    return !PER_NODE.test(source) && (isAlone || source.includes('.Task.Slot'))
  })
  return volumeNames(view, task, mounts)
}

/** Returns the records of the task's partners that use any of the names. */
function partnerRecords(view: View, task: Task, names: readonly string[]): SlotVolumes[] {
  const service = view.get('services', task.serviceId)
  if (service === undefined || task.slot !== onlySlot(service, task.site)) return []
  return partnersOf(view, service.spec, names, task.site)
    .flatMap(({ record }) => record ?? [])
    .filter(({ current }) => overlaps(current.volumes, names))
}

/** Returns `data`, with what the slot must remember about the volumes that it used before. */
function switchTo(data: SlotData, before: SlotData | undefined): SlotData {
  if (before === undefined) return data
  const { renamed, dismissedBranches } = before
  const abandoned = [...before.abandoned, ...data.abandoned].slice(0, ABANDONED_MAX)
  const earlier = earlierVolumes(before, data.current.volumes)
  return withFields<SlotData>({ ...data, abandoned }, { earlier, renamed, dismissedBranches })
}

/** Returns the volumes that the slot has used, apart from those that it mounts from now on. */
export function earlierVolumes(before: SlotData, names: readonly string[]): EarlierVolume[] {
  const { current, isNodeRevoked } = before
  const { nodeId, hostname } = current
  const place = { nodeId, hostname, ...(isNodeRevoked && { isNodeRevoked }) }
  const given = claimsOf(before)
    .filter(({ name, choice }) => current.volumes.includes(name) && choice !== 'empty')
    .map(({ name, version }) => ({ name, ...place, ...withoutUndefined({ version }) }))
  return [...(before.earlier ?? []), ...given]
    .filter(({ name }) => !names.includes(name))
    .slice(-EARLIER_MAX)
}

/** Adds claims for the names that are new to the slot, if their volumes exist somewhere. */
function withKnownClaims(
  view: View,
  task: Task,
  data: SlotData,
  names: readonly string[],
): SlotData {
  const claims = claimsOf(data)
  const added = names
    .filter((name) => !claims.some((claim) => claim.name === name))
    .flatMap((name): VolumeClaim[] => {
      const shared = partnerRecords(view, task, [name]).flatMap(claimsOf)
      const known = shared.find((claim) => claim.name === name)
      const earlier = data.earlier?.find((volume) => volume.name === name)
      if (known !== undefined) return [known]
      if (earlier) return [{ name, ...withoutUndefined({ version: earlier.version }) }]
      if (data.current.volumes.includes(name) || !exclusiveNames(view, task).includes(name))
        return []
      const reports = newestUnclaimed(storeOf(view), task, name)
      const best = reports.find(({ nodeId }) => nodeId === data.current.nodeId) ?? reports[0]
      return best === undefined ? [] : [{ name, version: best.version }]
    })
  return added.length === 0 ? data : { ...data, claims: [...claims, ...added] }
}

function dataFromHistory(view: View, task: Task): SlotData | undefined {
  const tasks = tasksOfSlot(view, task).toSorted(byAge)
  const newest = tasks.findLast((other) => byAge(other, task) > 0) ?? task
  const writers = tasks.filter((other) => hasStarted(other) && hasLocalData(view, other))
  // The task that wrote last is not always the newest: an older task outlives its replacement if
  // its node returns in time.
  const replaced = writers.find(({ id }) => id === newest.predecessor && !hasStarted(newest))
  const last = activeTask(view, writers) ?? replaced
  let data: SlotData | undefined
  for (const writer of last === undefined ? writers : writers.slice(0, writers.indexOf(last) + 1)) {
    data = withCurrentLocation(data, locationOf(view, writer))
  }
  return data
}

/**
 * Returns the task that currently uses the slot's data. A task on an unreachable node is a
 * fallback, because that node may still return.
 */
export function activeTask(view: View, tasks: readonly Task[]): Task | undefined {
  const live = tasks.filter((task) => shouldRun(task) && hasStarted(task))
  const running = live.filter(({ status }) => status.state === 'running')
  return running.findLast((task) => !isLost(view, task)) ?? running.at(-1) ?? live.at(-1)
}

/** Returns the task's local volumes on a node, by default the one that it is assigned to. */
export function locationOf(view: View, task: Task, nodeId = task.nodeId): VolumeLocation {
  return locationOn(view, nodeId, volumeNames(view, { ...task, nodeId }, localMountsOf(view, task)))
}

export function withCurrentLocation(
  before: SlotData | undefined,
  current: VolumeLocation,
): SlotData {
  if (before === undefined) return { current, abandoned: [] }
  const others = before.abandoned.filter(({ nodeId }) => nodeId !== current.nodeId)
  if (before.current.nodeId === current.nodeId) return { ...before, current, abandoned: others }
  return { ...before, current, abandoned: [...others.slice(0, ABANDONED_MAX - 1), before.current] }
}

/** Returns the slots that have data, the lowest first, unless the service no longer mounts any. */
export function slotsWithData(plan: Plan, service: Service): readonly number[] {
  if (!hasPersistentMounts(service)) return []
  const records = plan.store.find('slotVolumes', 'serviceId', service.id)
  return records.map(({ slot }) => slot).toSorted((a, b) => a - b)
}

/** Returns the slot's tasks that should run, with the plan's changes. */
export function liveTasks(plan: Plan, slot: Pick<Task, 'serviceId' | 'slot'>): readonly Task[] {
  return plan.slots.get(slot.serviceId, slot.slot)?.live ?? []
}

/** Returns those that have local data, and are assigned to another node than the record names. */
export function strayTasks(plan: Plan, record: SlotVolumes): Task[] {
  const { nodeId } = record.current
  return liveTasks(plan, record).filter(
    (task) => hasLocalData(plan, task) && !isUnassigned(task) && task.nodeId !== nodeId,
  )
}

/** Writes the data as the record of the task's slot. Returns false if the plan is full. */
export function maybeRecord(plan: Plan, task: Task, data: SlotData, site?: string): boolean {
  const { serviceId, slot } = task
  const id = slotVolumesId(task.serviceName, slot)
  const stored = plan.get('slotVolumes', id)
  let next = withFields(data, { siteVolumeIds: stored?.siteVolumeIds })
  // A service that was created again with other volumes may still return to the old ones.
  if (stored?.serviceId === '' && data.claims !== undefined)
    next = withFields(next, { earlier: earlierVolumes(stored, data.current.volumes) })
  const meta = stored?.meta ?? plan.newMeta()
  const record = storable(plan.store, { ...withSiteMark(next, site), id, serviceId, slot, meta })
  return isDeepStrictEqual(record, stored) || plan.maybePut('slotVolumes', record)
}

/**
 * Gives a slot that has found existing data its first record, before its task is assigned. Returns
 * false if the plan is full.
 */
export function maybeRecordFound(plan: Plan, task: Task): boolean {
  const stored = plan.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  if (knowsOnlyNames(plan.store) || stored?.serviceId === task.serviceId) return true
  const data = findSlotData(plan, task)
  return data === undefined || maybeRecord(plan, task, data)
}
