/**
 * Tracks which node holds the data of each slot (`store/tables/slot-volumes.ts`). The data is on
 * the node where a task of the slot last had a container. A task that was only assigned, or was
 * rejected, does not change the location. A slot has no record before or just after the swarm is
 * upgraded to a format with `slotVolumes`. In that case the location is derived from the slot's
 * task history.
 */
import { isDeepStrictEqual } from 'node:util'
import { features } from '../../store/features.ts'
import { movesVolumes } from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { SlotVolumes, VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { SlotKey } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { isLost } from '../orchestrator/slots.ts'
import { byAge, shouldRun } from '../task-state.ts'
import { completeCopies, withFields } from './copy-records.ts'
import { hasStarted, persistentMounts, localMounts, volumeNames } from './task-volumes.ts'

/**
 * Maximum number of abandoned locations per slot. Once the list is full, each new location replaces
 * the last entry.
 */
const ABANDONED_MAX = 8

/**
 * Maximum number of records (about 300 bytes each) kept for removed services. The oldest are
 * dropped first.
 */
export const RELEASED_RECORDS_MAX = 1_000

/** The current location of a slot's data, its copies, and the locations that it has abandoned. */
export type SlotData = Omit<SlotVolumes, 'id' | 'meta' | 'serviceId' | 'slot'>

/**
 * Read access to tasks and their volume options. It is backed either by a plan or by the API's
 * store, in which volume options are already decrypted.
 */
interface VolumeView extends Pick<StoreView, 'get'> {
  tasksOfSlot(task: Task): readonly Task[]
  decrypted(task: Task): Task
}

/** Wraps the store that the API reads in a {@link VolumeView}. */
export function volumeView(store: StoreView): VolumeView {
  return {
    get: (table, id) => store.get(table, id),
    tasksOfSlot: (task) => store.find('tasks', 'slot', slotKey(task)),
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
 * Returns the slot's data locations, or undefined if the task needs no data or none has been
 * written.
 */
export function findSlotData(view: VolumeView, task: Task): SlotData | undefined {
  if (!hasLocalData(view, task)) return undefined
  const record = view.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  const isValid = record && (record.serviceId === task.serviceId || isInherited(view, task, record))
  return isValid ? record : dataFromHistory(view, task)
}

/** Whether a removed service of the same name left a volume that this task mounts. */
function isInherited(view: VolumeView, task: Task, { current }: SlotVolumes): boolean {
  if (view.get('nodes', current.nodeId) === undefined) return false
  const { volumes } = locationOf(view, { ...task, nodeId: current.nodeId })
  return volumes.some((name) => current.volumes.includes(name))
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
function activeTask(view: VolumeView, tasks: readonly Task[]): Task | undefined {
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

function withCurrentLocation(before: SlotData | undefined, current: VolumeLocation): SlotData {
  if (before === undefined) return { current, abandoned: [] }
  const others = before.abandoned.filter(({ nodeId }) => nodeId !== current.nodeId)
  if (before.current.nodeId === current.nodeId) return { ...before, current, abandoned: others }
  return { ...before, current, abandoned: [...others.slice(0, ABANDONED_MAX - 1), before.current] }
}

/**
 * Returns the data of a slot whose task has started on `current`. After a change of nodes, the
 * copies that are newer than the data there are abandoned too, so that no later copy replaces them.
 */
function afterStart(plan: Plan, before: SlotData | undefined, current: VolumeLocation): SlotData {
  const data = withCurrentLocation(before, current)
  if (before === undefined || before.current.nodeId === current.nodeId) return data
  const copies = completeCopies(before)
  const used = copies.find(({ nodeId }) => nodeId === current.nodeId)
  const newer = copies
    .filter(({ index }) => index > (used?.index ?? -1))
    .flatMap(({ nodeId }) => {
      const hostname = plan.get('nodes', nodeId)?.description.hostname
      const { volumes } = before.current
      return hostname === undefined ? [] : { nodeId, hostname, volumes, isCopy: true as const }
    })
  const older = copies.filter(({ index }) => index < (used?.index ?? -1))
  const ageMs = Math.max(0, Date.parse(plan.context.at) - (used?.takenMs ?? 0))
  return withFields(
    { ...data, abandoned: [...data.abandoned, ...newer].slice(0, ABANDONED_MAX) },
    {
      usedCopy: used && { takenMs: used.takenMs, ageMs },
      copies: before.copies?.filter((copy) => older.some(({ nodeId }) => nodeId === copy.nodeId)),
      copyError: undefined,
      move: undefined,
    },
  )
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
      ?.all.filter((task) => hasLocalData(plan, task))
    return tasks === undefined || tasks.length === 0 || maybeRecord(plan, service, tasks)
  })
}

function maybeRecord(plan: Plan, service: Service, tasks: readonly Task[]): boolean {
  const active = activeTask(plan, tasks)
  // A recreated service may have to move its inherited volumes before any of its tasks can start.
  const heir = movesVolumes(service.spec.Labels) ? tasks.at(-1) : undefined
  const task = active ?? tasks.findLast(hasStarted) ?? heir
  if (task === undefined) return true
  const existing = findSlotData(plan, task)
  const data =
    active === undefined ? existing : afterStart(plan, existing, locationOf(plan, active))
  if (data === undefined) return true
  const { serviceId, slot } = task
  const id = slotVolumesId(task.serviceName, slot)
  const stored = plan.get('slotVolumes', id)
  const record = { ...data, id, serviceId, slot, meta: stored?.meta ?? plan.newMeta() }
  return isDeepStrictEqual(record, stored) || plan.maybePut('slotVolumes', record)
}

/** Keeps the records of a removed service for a later service of the same name. */
export function releaseVolumes(plan: Plan, serviceId: string): void {
  const records = plan.store.find('slotVolumes', 'serviceId', serviceId)
  if (records.length === 0) return
  const released = plan.store.find('slotVolumes', 'serviceId', '')
  const oldestFirst = [...released.toSorted((a, b) => a.meta.version - b.meta.version), ...records]
  const surplus = new Set(oldestFirst.slice(0, -RELEASED_RECORDS_MAX))
  for (const record of surplus) if (plan.hasCapacity()) plan.remove('slotVolumes', record.id)
  for (const record of records) {
    if (surplus.has(record)) continue
    const { id, slot, current, meta } = record
    const kept = { id, serviceId: '', slot, current, abandoned: [], meta }
    if (!plan.maybePut('slotVolumes', kept)) return
  }
}

/**
 * Returns the service's slots that have data, in ascending order. Empty if it no longer mounts a
 * named volume.
 */
export function slotsWithData(plan: Plan, service: Service): readonly number[] {
  if (persistentMounts(service.spec.TaskTemplate).length === 0) return []
  const records = plan.store.find('slotVolumes', 'serviceId', service.id)
  return records.map(({ slot }) => slot).toSorted((a, b) => a - b)
}
