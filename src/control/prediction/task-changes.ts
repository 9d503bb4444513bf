/**
 * Compares three states of a service, slot by slot: the present, the future without a request (the
 * *baseline*) and the future with it. The request causes a change where the two futures differ, and
 * the change is described relative to the present.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isLost, isReady } from '../model/node-condition.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { byAge, isUnassigned, shouldRun, withoutStandbys } from '../model/task-state.ts'
import { reportOf } from '../volumes/claims.ts'
import { dataOfTask } from '../volumes/slot-data.ts'
import { findSlotData } from '../volumes/volume-records.ts'

export interface Timelines {
  readonly present: StoreView
  readonly baseline: StoreView
  readonly predicted: StoreView
}

/** What happens in one slot. A slot can both lose its task and wait for the next one. */
export interface TaskChange {
  /**
   * `replace` puts a new task on the same node, and `move` on another one. `reload` gives the
   * running task new configs. `pending` is a task that no node accepts.
   */
  readonly action: 'start' | 'stop' | 'replace' | 'move' | 'reload' | 'pending'
  /** 0 in a global service. */
  readonly slot: number
  /** The ID of the node that has the slot's task at present. */
  readonly from?: string
  /** The ID of the node that gets the task. A pending task has one only in a global service. */
  readonly to?: string
  /** Why the task is pending. */
  readonly reason?: string
  /** The slot's data, if the new task starts on another node. */
  readonly leftBehind?: VolumeLocation
  /** When the copy was taken that the new task starts on instead. */
  readonly copyTakenMs?: number
  /** Set if the slot's standby takes over on its latest copy, whose time may be unknown. */
  readonly usesStandby?: true
  /** The volumes that move along with the task. */
  readonly takenAlong?: readonly string[]
}

export interface ServiceChanges {
  readonly serviceId: string
  /** The changes that the request causes, ordered by slot. */
  readonly changes: readonly TaskChange[]
  /** The tasks that stay pending with or without the request. */
  readonly stillPending: readonly TaskChange[]
  /** The number of tasks that keep an old spec, because the update cannot finish. */
  readonly outdated: number
  /** The number of slots that change with or without the request. */
  readonly unrelated: number
}

type VolumeChange = Pick<TaskChange, 'leftBehind' | 'copyTakenMs' | 'usesStandby' | 'takenAlong'>

interface SlotState {
  /** The task that occupies the slot on a node. */
  readonly placed?: Task | undefined
  /** The task that waits for a node. */
  readonly waiting?: Task | undefined
}

export function compareService(timelines: Timelines, serviceId: string): ServiceChanges {
  const { present, baseline, predicted } = timelines
  const slotsIn = (store: StoreView): ReadonlyMap<number | string, SlotState> =>
    slotStates(store, serviceId, present)
  const [now, without, after] = [slotsIn(present), slotsIn(baseline), slotsIn(predicted)]
  const changes: TaskChange[] = []
  const stillPending: TaskChange[] = []
  let unrelated = 0
  for (const key of new Set([...now.keys(), ...after.keys()])) {
    const { placed, waiting } = after.get(key) ?? {}
    const anyway = without.get(key) ?? {}
    const change = describeChange(timelines, now.get(key)?.placed, placed)
    if (change !== undefined) {
      if (isSameOutcome(timelines, anyway.placed, placed)) unrelated += 1
      else changes.push(change)
    }
    if (waiting === undefined) continue
    const pending = anyway.waiting === undefined ? changes : stillPending
    pending.push(describePending(waiting))
  }
  const outdated = [...after.values()].filter(({ placed }) => isOutdated(predicted, placed)).length
  return {
    serviceId,
    changes: changes.toSorted(bySlot),
    stillPending: stillPending.toSorted(bySlot),
    outdated,
    unrelated,
  }
}

/** Returns the state of each slot, by its number or, in a global service, by its node. */
function slotStates(
  store: StoreView,
  serviceId: string,
  present: StoreView,
): ReadonlyMap<number | string, SlotState> {
  const isCurrent = (task: Task): boolean => {
    if (task.jobIteration === undefined || !isTerminal(task.status.state)) return shouldRun(task)
    // A job's task counts only if it has yet to do its work.
    return (
      task.status.state === 'complete' && present.get('tasks', task.id)?.status.state !== 'complete'
    )
  }
  const tasks = withoutStandbys(store.find('tasks', 'serviceId', serviceId))
    .filter(isCurrent)
    .toSorted(byAge)
  const slots = Map.groupBy(tasks, slotKeyOf)
  return new Map(
    slots.entries().map(([key, slotTasks]) => {
      const assigned = slotTasks.filter((task) => !isUnassigned(task))
      const placed = assigned.findLast((task) => !isLost(store, task)) ?? assigned.at(-1)
      return [key, { placed, waiting: slotTasks.findLast(isUnassigned) }]
    }),
  )
}

function describeChange(
  timelines: Timelines,
  before: Task | undefined,
  after: Task | undefined,
): TaskChange | undefined {
  if (after === undefined) {
    return before && { action: 'stop', slot: before.slot, from: before.nodeId }
  }
  const { slot, nodeId: to } = after
  const volumes = describeVolumes(timelines, after)
  if (before === undefined) return { action: 'start', slot, to, ...volumes }
  const { nodeId: from } = before
  if (from !== to) return { action: 'move', slot, from, to, ...volumes }
  if (before.id !== after.id) return { action: 'replace', slot, from, to, ...volumes }
  return before.specVersion === after.specVersion ? undefined : { action: 'reload', slot, from, to }
}

function describeVolumes({ present, predicted }: Timelines, task: Task): VolumeChange {
  const before = findSlotData(present, task)?.current
  if (before === undefined || before.nodeId === task.nodeId) return {}
  if (present.get('tasks', task.id)?.standby !== undefined)
    return describeTakeover({ present, predicted }, task, before)
  const after = findSlotData(predicted, task)
  const { current, abandoned = [], usedCopy } = after ?? {}
  const isLeft =
    current?.nodeId !== task.nodeId || abandoned.some(({ nodeId }) => nodeId === before.nodeId)
  if (!isLeft && dataOfTask(predicted, task)?.policy.onDrain === 'move')
    return { takenAlong: before.volumes }
  return { leftBehind: before, ...(usedCopy && { copyTakenMs: usedCopy.takenMs }) }
}

function describeTakeover(
  { present, predicted }: Pick<Timelines, 'present' | 'predicted'>,
  { nodeId }: Task,
  leftBehind: VolumeLocation,
): VolumeChange {
  // A primary that is up makes a final copy.
  if (isReady(predicted, leftBehind.nodeId)) return { takenAlong: leftBehind.volumes }
  const [copyTakenMs] = leftBehind.volumes.flatMap(
    (name) => reportOf(present, nodeId, name)?.takenMs ?? [],
  )
  return { leftBehind, usesStandby: true, ...withoutUndefined({ copyTakenMs }) }
}

function describePending({ slot, nodeId, status }: Task): TaskChange {
  const reason = status.err ?? status.message
  return { action: 'pending', slot, reason, ...(nodeId === '' ? {} : { to: nodeId }) }
}

/**
 * Whether the slot ends up with the same task in both futures, or with interchangeable new ones.
 */
function isSameOutcome(
  { present, predicted }: Timelines,
  anyway: Task | undefined,
  after: Task | undefined,
): boolean {
  if (anyway === undefined || after === undefined) return anyway === after
  if (anyway.nodeId !== after.nodeId || anyway.jobIteration !== after.jobIteration) return false
  const exists = ({ id }: Task): boolean => present.get('tasks', id) !== undefined
  if (anyway.id !== after.id && (exists(anyway) || exists(after))) return false
  return anyway.specVersion === after.specVersion || !isOutdated(predicted, anyway)
}

function isOutdated(store: StoreView, task: Task | undefined): boolean {
  const service = task && store.get('services', task.serviceId)
  return task !== undefined && service !== undefined && isDirty(store, service, task)
}

function bySlot(a: TaskChange, b: TaskChange): number {
  return a.slot - b.slot
}
