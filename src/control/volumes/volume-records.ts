/**
 * Finds the data of a slot (`store/tables/slot-volumes.ts`). It is on the node where a task of the
 * slot last had a container. A task that was only assigned, or was rejected, does not change the
 * location. A slot has no record before or just after the swarm is upgraded to a format with
 * `slotVolumes`. In that case the location is derived from the slot's task history.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import { PER_NODE } from '../../store/specs/local-volume.ts'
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
import type { Plan } from '../plan/plan.ts'
import { byAge, isUnassigned, shouldRun, withoutStandbys } from '../model/task-state.ts'
import { claimsOf } from './claims.ts'
import { withFields } from './copy-records.ts'
import { hasOneSlot, partnersOf, type RecordView } from './partners.ts'
import {
  claimUnclaimed,
  findUnclaimed,
  onRejoinedNode,
  withReportedCopies,
} from './reported-volumes.ts'
import { overlaps } from '../model/shared-volumes.ts'
import {
  hasPersistentMounts,
  hasStarted,
  persistentMounts,
  localMounts,
  volumeNames,
} from '../model/task-volumes.ts'
import { onlySlot } from '../model/site-slots.ts'
import { withSiteMark } from './site-volumes.ts'

/**
 * Maximum number of abandoned locations per slot. Once the list is full, each new location replaces
 * the last entry.
 */
export const ABANDONED_MAX = 8

/** Maximum number of earlier volumes per slot. The oldest is forgotten first. */
const EARLIER_MAX = 8

/**
 * Read access to tasks and their volume options. It is backed either by a plan or by the API's
 * store, in which volume options are already decrypted.
 */
interface VolumeView extends RecordView {
  tasksOfSlot(task: Task): readonly Task[]
  decrypted(task: Task): Task
}

/** Wraps the store that the API reads in a {@link VolumeView}. */
export function volumeView(store: StoreView): VolumeView {
  return {
    store,
    get: (table, id) => store.get(table, id),
    tasksOfSlot: (task) => withoutStandbys(store.find('tasks', 'slot', slotKey(task))),
    decrypted: (task) => task,
  }
}

/**
 * Whether the task has node-local data. Always false for a global task, which cannot be placed on
 * another node anyway.
 */
export function hasLocalData(view: Pick<VolumeView, 'decrypted'>, task: Task): boolean {
  if (task.slot === 0 || task.spec.ContainerSpec.Mounts === undefined) return false
  if (persistentMounts(task.spec).length === 0) return false
  return localMounts(view.decrypted(task).spec).length > 0
}

/**
 * Returns the data that the task should start on, or undefined if it needs none or none has been
 * written. This differs from the slot's record if the task mounts other volumes than the last one.
 */
export function findSlotData(view: VolumeView, task: Task): SlotData | undefined {
  if (!hasLocalData(view, task)) return undefined
  const own = ownData(view, task)
  if (!features(view.store).volumeIdentities) return own
  const names = namesOn(view, task, own?.current.nodeId ?? task.nodeId)
  const isSame = own !== undefined && overlaps(names, own.current.volumes)
  const found = isSame ? undefined : otherData(view, task, names, own)
  const data = found === undefined ? own : switchTo(found, own)
  return data && withSiteMark(withKnownClaims(view, task, data, names), task.site)
}

function ownData(view: VolumeView, task: Task): SlotData | undefined {
  const record = view.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  if (record?.serviceId === task.serviceId) return record
  if (record === undefined || !isInherited(view, task, record)) return dataFromHistory(view, task)
  return isOvertaken(view, task, record) ? undefined : withReportedCopies(view.store, record)
}

/** Whether a partner has taken a removed service's volume elsewhere in the meantime. */
function isOvertaken(view: VolumeView, task: Task, record: SlotVolumes): boolean {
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
function isInherited(view: VolumeView, task: Task, record: SlotVolumes): boolean {
  const { current, earlier = [] } = record
  // Without identities, a node that has been removed can never be recognised again.
  const isFindable = features(view.store).volumeIdentities || view.get('nodes', current.nodeId)
  const names = [...current.volumes, ...earlier.map(({ name }) => name)]
  return Boolean(isFindable) && overlaps(namesOn(view, task, current.nodeId), names)
}

function namesOn(view: VolumeView, task: Task, nodeId: string): readonly string[] {
  return locationOf(view, { ...task, nodeId }).volumes
}

/** Looks for a partner's volumes, the slot's own earlier ones, or those that no service uses. */
function otherData(
  view: VolumeView,
  task: Task,
  names: readonly string[],
  own: SlotData | undefined,
): SlotData | undefined {
  const { store } = view
  const service = view.get('services', task.serviceId)
  if (service === undefined) return undefined
  const [shared] = partnerRecords(view, task, names)
  if (shared !== undefined) {
    const copies = shared.copies?.filter(({ volume }) => names.includes(volume))
    const data = { current: { ...shared.current, volumes: names }, abandoned: [], claims: [] }
    return withFields<SlotData>(data, {
      copies,
      isNodeRevoked: shared.isNodeRevoked,
      isNewcomer: true,
    })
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
  if (own === undefined && view.tasksOfSlot(task).some(startedVolumesOf)) return undefined
  return findUnclaimed(
    store,
    service,
    { all: names, exclusive: exclusiveNames(view, task) },
    task.site,
  )
}

/** Replicas that all use one name have no way to tell which of its volumes is whose. */
function exclusiveNames(view: VolumeView, task: Task): readonly string[] {
  const spec = view.get('services', task.serviceId)?.spec
  const isAlone = spec !== undefined && hasOneSlot(spec)
  const mounts = localMounts(view.decrypted(task).spec).filter(({ Source: source = '' }) => {
    return !PER_NODE.test(source) && (isAlone || source.includes('.Task.Slot'))
  })
  return volumeNames(view, task, mounts)
}

/** Returns the records of the task's partners that use any of the names. */
function partnerRecords(view: VolumeView, task: Task, names: readonly string[]): SlotVolumes[] {
  const service = view.get('services', task.serviceId)
  if (service === undefined || task.slot !== onlySlot(service, task.site)) return []
  return partnersOf(view, service.spec, names, task.site)
    .flatMap(({ record }) => record ?? [])
    .filter(({ current }) => overlaps(current.volumes, names))
}

/** Returns `data`, with what the slot must remember about the volumes that it used before. */
function switchTo(data: SlotData, before: SlotData | undefined): SlotData {
  if (before === undefined) return data
  return withFields(
    { ...data, abandoned: [...before.abandoned, ...data.abandoned].slice(0, ABANDONED_MAX) },
    {
      earlier: earlierVolumes(before, data.current.volumes),
      renamed: before.renamed,
      dismissedBranches: before.dismissedBranches,
    },
  )
}

/** Returns the volumes that the slot has used, apart from those that it mounts from now on. */
export function earlierVolumes(before: SlotData, names: readonly string[]): EarlierVolume[] {
  const { current, isNodeRevoked } = before
  const place = { nodeId: current.nodeId, hostname: current.hostname }
  const given = claimsOf(before)
    .filter(({ name, choice }) => current.volumes.includes(name) && choice !== 'empty')
    .map(({ name, version }) => ({
      name,
      ...place,
      ...withoutUndefined({ version, isNodeRevoked }),
    }))
  return [...(before.earlier ?? []), ...given]
    .filter(({ name }) => !names.includes(name))
    .slice(-EARLIER_MAX)
}

/** Adds claims for the names that are new to the slot, if their volumes exist somewhere. */
function withKnownClaims(
  view: VolumeView,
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
      const isNew =
        !data.current.volumes.includes(name) && exclusiveNames(view, task).includes(name)
      return isNew ? claimUnclaimed(view.store, task, name, data.current.nodeId) : []
    })
  return added.length === 0 ? data : { ...data, claims: [...claims, ...added] }
}

function dataFromHistory(view: VolumeView, task: Task): SlotData | undefined {
  const tasks = view.tasksOfSlot(task).toSorted(byAge)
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
export function activeTask(view: VolumeView, tasks: readonly Task[]): Task | undefined {
  const live = tasks.filter((task) => shouldRun(task) && hasStarted(task))
  const running = live.filter(({ status }) => status.state === 'running')
  return running.findLast((task) => !isLost(view, task)) ?? running.at(-1) ?? live.at(-1)
}

/** Returns the node to which a task is assigned, and the task's local volumes on that node. */
export function locationOf(view: VolumeView, task: Task): VolumeLocation {
  const { nodeId } = task
  const hostname = view.get('nodes', nodeId)?.description.hostname ?? nodeId
  const volumes = volumeNames(view, task, localMounts(view.decrypted(task).spec))
  return { nodeId, hostname, volumes }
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

/**
 * Returns the service's slots that have data, in ascending order. Empty if it no longer mounts a
 * named volume.
 */
export function slotsWithData(plan: Plan, service: Service): readonly number[] {
  if (!hasPersistentMounts(service)) return []
  const records = plan.store.find('slotVolumes', 'serviceId', service.id)
  return records.map(({ slot }) => slot).toSorted((a, b) => a - b)
}

/** Returns those of the slot's tasks that are assigned to another node than the record names. */
export function strayTasks(tasks: readonly Task[], { current }: SlotData): Task[] {
  return tasks.filter((task) => {
    return shouldRun(task) && !isUnassigned(task) && task.nodeId !== current.nodeId
  })
}

/** A service that was created again with other volumes may still return to the old ones. */
export function withReleased(data: SlotData, stored: SlotVolumes | undefined): SlotData {
  const marked = withFields(data, { siteVolumeIds: stored?.siteVolumeIds })
  if (stored?.serviceId !== '' || data.claims === undefined) return marked
  return withFields(marked, { earlier: earlierVolumes(stored, data.current.volumes) })
}

/**
 * Gives a slot that has found existing data its first record, before its task is assigned. Returns
 * false if the plan is full.
 */
export function maybeRecordFound(plan: Plan, task: Task): boolean {
  const data = features(plan.store).volumeIdentities ? findSlotData(plan, task) : undefined
  if (data === undefined) return true
  const { serviceId, slot } = task
  const id = slotVolumesId(task.serviceName, slot)
  const stored = plan.get('slotVolumes', id)
  if (stored?.serviceId === serviceId) return true
  const meta = stored?.meta ?? plan.newMeta()
  return plan.maybePut('slotVolumes', { ...withReleased(data, stored), id, serviceId, slot, meta })
}
