/**
 * Rolling updates replace tasks whose template or ports differ from their service's spec, or reload
 * their configs (`config-reload.ts`), a few slots at a time. Progress is derived from the tasks
 * themselves, so a new leader continues where the old one stopped. Only the timers for the delay
 * and the monitoring period start over.
 *
 *   (none) ─dirty─► updating ─all new, monitored─► completed
 *                      │ failures over the ratio
 *                      ├─pause────► paused ─new spec─► (none)
 *                      └─rollback─► rollback_started ─► rollback_completed │ rollback_paused
 *
 * A slot does not block the others if its new task cannot be placed, or if that task fails and the
 * failure is tolerated. Once a new task fits on no node, only slots whose new tasks can be placed
 * are updated, so an unschedulable spec takes down at most one replica. If the new task fits only
 * in place of the old one, even `start-first` stops the old task first. In either order, the old
 * task runs until the new one has been prepared (`download-first.ts`).
 *
 * An update may begin with a canary phase (`canary-phase.ts`), in which only some slots take part.
 *
 * The behaviour follows SwarmKit's `manager/orchestrator/update/updater.go`.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isHeldByPair } from '../standbys/pair-state.ts'
import { canReload, isReloading, maybeReload } from './config-reload.ts'
import type { Plan } from '../plan.ts'
import { isStandby, isUnassigned, shouldRun } from '../task-state.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { changedSlots, type ServiceContext, type ServiceWork } from './service-work.ts'
import { UpdateProgress, isInProgress, isPaused, type SlotProgress } from './update-progress.ts'
import { updateSettings, type UpdateSettings } from './update-settings.ts'
import { FitCheck } from '../scheduler/fit-check.ts'
import { finishedTask, hasStopped, isLost, maybeCreateTask } from './slots.ts'
import type { Slot, SlotKey } from '../indexes/slot-index.ts'
import { newTaskContract } from './task-contract.ts'
import { belongsToUpdate, hasSameEndpoint, isDirty } from './outdated-tasks.ts'
import { persistentMounts } from '../volumes/task-volumes.ts'
import { awaitsVolumeOf, runsDuringMove } from '../volumes/volume-placement.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import {
  handOver,
  hasFailed,
  maybeHandOverRetried,
  prepareSuccessor,
  taskToKeep,
} from './download-first.ts'
import { awaitsItsNode, isFallback, isOutOfReach } from './late-slots.ts'
import { maybeBreakPortCycle } from './port-cycles.ts'
import { isUpdateFailure, maybeComplete, maybeEndCanaryPhase, maybeFail } from './update-outcome.ts'
import { awaitsPromotion, canarySlot } from './canary-slots.ts'
import { awaitsDependency } from '../sites/site-dependencies.ts'

/** The state needed to judge the slots of one service against one state of the plan. */
interface UpdateContext extends ServiceContext {
  readonly settings: UpdateSettings
  readonly fit: FitCheck
}

/** Records the progress of the changed slots. Costs little unless the service is being updated. */
export function trackUpdate(work: ServiceWork): void {
  const { plan, service, summary } = work
  if (!isAllocated(service)) return
  const needsUpdate = (slot: Slot): boolean =>
    presentTasks(plan, slot).some((task) => isDirty(plan, service, task))
  if (summary.update === undefined) {
    if (!isUnderWay(service) && !changedSlots(work).some(needsUpdate)) return
    summary.update = new UpdateProgress(plan.indexes.slots.keys(service.id))
  }
  recordSlots(updateContext(work), summary.update, work.slotKeys)
}

/** Advances a service's update by one step. */
export function planUpdate(work: ServiceWork): void {
  const { plan, service, summary } = work
  const { update } = summary
  if (update === undefined) return
  const context = updateContext(work)
  recordSlots(context, update, new Set([...update.unsettled, ...plan.slots.keys(service.id)]))
  const unsettled = update.list(update.unsettled)
  const isOutdated = update.queued.size > 0 || unsettled.some(({ outdated }) => outdated.length > 0)
  if (!isOutdated && !isUnderWay(service)) {
    summary.update = undefined
    return
  }
  plan.requeueOnNodeChange(service.id)
  if (service.canary !== undefined && maybeEndCanaryPhase(context, update)) return
  stopOutdated(context, unsettled)
  advance(context, update, unsettled)
}

function isUnderWay({ canary, updateStatus }: Service): boolean {
  return canary !== undefined || isInProgress(updateStatus?.state)
}

function advance(
  context: UpdateContext,
  update: UpdateProgress,
  unsettled: readonly SlotProgress[],
): void {
  const { plan, service, settings } = context
  const state = service.updateStatus?.state
  if (isPaused(state)) return
  if (isInProgress(state) && maybeFail(context, update)) return
  if (maybeHandOverRetried(context, unsettled) || maybeBreakPortCycle(context, unsettled)) return
  // Slots with unassigned tasks do not wait for their turn, because those tasks would otherwise be
  // scheduled with the old spec. They still count until their new tasks run or are stuck.
  const unassigned = unsettled.filter((entry) => entry.state === 'dirty')
  const busy = unsettled.filter((entry) => entry.state === 'busy' || entry.state === 'blocked')
  // A download keeps the update open, and begins it again if a change has cleared its status.
  const downloading = unsettled.filter(({ upToDate }) => upToDate.some(awaitsHandover))
  if (update.queued.size + unassigned.length + downloading.length === 0) {
    if (busy.length === 0 && isInProgress(state)) maybeComplete(context, update)
    return
  }
  // A slot can still be outdated after the update has completed, if its node was paused or the slot
  // was refilled late. As in SwarmKit, it is updated without a change of update status.
  if (state === undefined && !hasOnlyLateSlots(update)) beginUpdate(plan, service)
  const taken = busy.length + unassigned.length
  const limit = settings.parallelism === 0 ? Infinity : settings.parallelism - taken
  for (const entry of [...unassigned, ...nextSlots(context, update, limit)]) {
    if (!plan.fitsAll(() => replaceSlot(context, entry))) return
  }
}

/** Repeating a deployment clears the update status, but late slots do not start a new update. */
function hasOnlyLateSlots({ slots }: UpdateProgress): boolean {
  return slots.values().every(({ outdated }) => outdated.every(isFallback))
}

function updateContext({ plan, service, observations }: ServiceContext): UpdateContext {
  const [settings, fit] = [updateSettings(service), new FitCheck(plan, service)]
  return { plan, service, observations, settings, fit }
}

function recordSlots(
  context: UpdateContext,
  update: UpdateProgress,
  keys: Iterable<SlotKey>,
): void {
  const { plan, service } = context
  for (const key of keys) {
    const slot = plan.slots.get(service.id, key)
    const takesPart = slot !== undefined && slot.tasks.length > 0 && !isSkipped(context, slot)
    const failed =
      slot?.all.filter((task) => !isStandby(task) && isUpdateFailure(context, task)) ?? []
    update.record(
      key,
      takesPart ? slotProgress(context, slot) : undefined,
      failed.map(({ id }) => id),
    )
    if (service.canary !== undefined) update.recordCanary(key, slot && canarySlot(context, slot))
  }
}

/** Whether the slot must first wait for a promotion, a dependency or its node. */
function isSkipped(context: ServiceContext, slot: Slot): boolean {
  const { plan, service } = context
  if (awaitsPromotion(context, slot) || awaitsDependency(plan.store, service, slot.number))
    return true
  if (slot.nodeId === '') return awaitsItsNode(plan, service, slot)
  const node = plan.get('nodes', slot.nodeId)
  return node?.spec.Availability === 'pause' || node?.status.state === 'down'
}

/** Returns the tasks that occupy the slot, and that the update may replace. */
function presentTasks(plan: Plan, slot: Slot): readonly Task[] {
  const finished = finishedTask(slot)
  return finished === undefined ? slot.live.filter((task) => !isOutOfReach(plan, task)) : [finished]
}

function slotProgress(context: UpdateContext, slot: Slot): SlotProgress {
  const { plan, service } = context
  const present = presentTasks(plan, slot)
  const outdated = present.filter((task) => isDirty(plan, service, task))
  const upToDate = present.filter((task) => !outdated.includes(task))
  const slotTasks = { slot, outdated, upToDate }
  const isHeld = outdated.some((task) => !isUnassigned(task) && isHeldByPair(plan, task))
  return { ...slotTasks, state: isHeld ? 'busy' : slotState(context, slotTasks) }
}

function slotState(
  context: UpdateContext,
  { slot, outdated, upToDate }: Omit<SlotProgress, 'state'>,
): SlotProgress['state'] {
  if (outdated.length > 0 && upToDate.length === 0) return 'dirty'
  if (hasFailed(context, slot)) return 'done'
  const { plan, service, observations, settings, fit } = context
  const waiting = upToDate.find((task) => isUnschedulable(plan, slot, task))
  if (waiting !== undefined) {
    plan.requeueOnLoadChange(service.id)
    if (!fit.wouldFit(waiting)) return fit.wouldFit(waiting, outdated) ? 'blocked' : 'stuck'
  }
  if (outdated.length > 0) return 'busy'
  for (const task of upToDate) {
    if (!belongsToUpdate(plan, service, task) || isTerminal(task.status.state)) continue
    if (task.status.state !== 'running' || isReloading(task)) return 'busy'
    const readyMs =
      (observations.runningSinceMs(task.id) ?? observations.startedMs) + settings.delayMs
    if (readyMs <= plan.context.nowMs) continue
    plan.requeueAt(service.id, readyMs)
    return 'busy'
  }
  return 'done'
}

/** Whether no node accepted the task and no other task in its slot is about to free resources. */
function isUnschedulable(plan: Plan, { tasks }: Slot, task: Task): boolean {
  if (!isUnassigned(task) || task.status.err === undefined) return false
  return tasks.every((other) => shouldRun(other) || hasStopped(plan, other))
}

/**
 * Chooses up to `limit` of the slots that are waiting for their turn. While any slot is stuck, they
 * are chosen only from the slots whose new tasks can be placed.
 */
function nextSlots(context: UpdateContext, update: UpdateProgress, limit: number): SlotProgress[] {
  if (limit <= 0) return []
  const hasStuckSlot = update.unsettled
    .values()
    .some((key) => update.slots.get(key)?.state === 'stuck')
  // An earlier update may have left a slot down. Updating another one first would make that two.
  const { down = [], serving = [] } = Object.groupBy(update.list(update.queued), ({ outdated }) =>
    outdated.some(({ status }) => status.state === 'running') ? 'serving' : 'down',
  )
  const queued = [...down, ...serving]
  if (!hasStuckSlot) return queued.slice(0, limit)
  // An update that fits nowhere checks every slot, so slots that are alike share one answer.
  const answers = new Map<SlotKey, boolean>()
  const hasVolumes = persistentMounts(context.service.spec.TaskTemplate).length > 0
  const isSafe = (entry: SlotProgress): boolean => {
    const key = hasVolumes ? entry.slot.key : entry.outdated.map(loadKey).join()
    const answer = answers.get(key) ?? canUpdateSafely(context, entry)
    answers.set(key, answer)
    return answer
  }
  return queued.values().filter(isSafe).take(limit).toArray()
}

/** Tasks of one service that have the same key free the same room when they stop. */
function loadKey({ nodeId, specVersion, desiredState, status }: Task): string {
  return `${nodeId}/${specVersion}/${desiredState}/${status.state}`
}

/**
 * Whether replacing the slot's task is safe: either it has no task on a usable node, or its new
 * task could be placed.
 */
function canUpdateSafely(
  { plan, service, fit }: UpdateContext,
  { outdated }: SlotProgress,
): boolean {
  const last = outdated.findLast((task) => !isLost(plan, task))
  if (last === undefined) return true
  const { specVersion, spec } = service
  const { partition: _partition, ...rest } = last
  const contract = withoutUndefined({ partition: newTaskContract(plan.store, spec, last.id) })
  const next = { ...rest, ...contract, specVersion, spec: spec.TaskTemplate }
  const isGlobal = last.slot === 0
  return fit.wouldFit(isGlobal ? next : { ...next, nodeId: '' }, outdated)
}

/**
 * Stops an old task in any of these cases:
 * - Its replacement is running.
 * - Its replacement needs its resources, and no other slot is already empty for the same reason.
 * - Its replacement is waiting for it to stop. This happens if the node restarted the old task
 *   before learning of the update.
 * - The order is `stop-first` and the replacement is about to use the old task's volume, which its
 *   node does not allow. This happens if that node has returned, or the order has been changed.
 *
 * If the replacement needs the old task's resources or volume, a handover takes its place.
 */
function stopOutdated(context: UpdateContext, progress: readonly SlotProgress[]): void {
  const { plan, settings } = context
  const hasEmptySlot = progress.some(({ state, outdated, upToDate }) => {
    return state === 'busy' && (outdated.length === 0 || upToDate.some(awaitsHandover))
  })
  const next = hasEmptySlot ? undefined : progress.find((entry) => entry.state === 'blocked')
  for (const entry of progress) {
    const { slot, outdated, upToDate } = entry
    const successor = upToDate.find(awaitsHandover)
    if (successor !== undefined) {
      // An address is the only thing that the two tasks cannot share.
      if (entry === next && context.fit.lacksAddress(outdated)) handOver(plan, successor, outdated)
      continue
    }
    const isReplacementReady = upToDate.some(({ status, desiredState }) => {
      return status.state === 'running' || desiredState === 'ready'
    })
    const mustReleaseVolume = settings.order === 'stop-first' && blocksVolume(plan, entry)
    if (entry !== next && !isReplacementReady && !mustReleaseVolume) continue
    const kept = isReplacementReady ? undefined : taskToKeep(context, outdated)
    if (kept !== undefined) prepareSuccessor(context, slot, kept)
    else for (const task of outdated) if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}

function blocksVolume(plan: Plan, { outdated, upToDate }: SlotProgress): boolean {
  const awaits = (task: Task, old: Task): boolean =>
    isUnassigned(task)
      ? awaitsVolumeOf(plan, task, old)
      : task.nodeId === old.nodeId && persistentMounts(task.spec).length > 0
  return outdated.some((old) => !isLost(plan, old) && upToDate.some((task) => awaits(task, old)))
}

function beginUpdate(plan: Plan, service: Service): void {
  // A canary phase keeps the status itself.
  if (service.canary !== undefined) return
  const current = plan.get('services', service.id) ?? service
  const { at } = plan.context
  const updateStatus = { state: 'updating', startedAt: at, message: 'update in progress' } as const
  plan.maybePut('services', { ...current, updateStatus })
}

function replaceSlot(context: UpdateContext, progress: SlotProgress): void {
  const { plan, service, settings } = context
  const { slot, outdated } = progress
  if (outdated.every((task) => hasSameEndpoint(task, service) && canReload(plan, service, task))) {
    for (const task of outdated) if (!maybeReload(plan, service, task)) return
    return
  }
  const running = outdated.some((task) => !isUnassigned(task) && !isLost(plan, task))
  // The move stops the old task, once most of its data is on the new node.
  const isMoving = outdated.some((task) => runsDuringMove(plan, service, task))
  const startFirst = isMoving || (settings.order === 'start-first' && running)
  const kept = startFirst ? undefined : taskToKeep(context, outdated)
  if (kept !== undefined) {
    prepareSuccessor(context, slot, kept)
    return
  }
  const seed = {
    number: slot.number,
    nodeId: slot.nodeId,
    desiredState: startFirst || !running ? 'running' : 'ready',
    predecessor: outdated.at(-1),
    mayBeCanary: true,
  } as const
  if (!maybeCreateTask(plan, service, seed, outdated.length)) return
  for (const task of outdated) {
    if (!startFirst || (isMoving && isUnassigned(task))) plan.setDesiredState(task, 'shutdown')
  }
}
