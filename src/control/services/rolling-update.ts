/**
 * A rolling update chooses, a few at a time, the slots whose tasks differ from their service's
 * spec. The rules of a slot (`slot/rules.ts`) then replace those tasks or reload their configs.
 * Progress is derived from the tasks themselves, so a new leader continues where the old one
 * stopped. Only the timers for the delay and the monitoring period start over.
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
 * task runs until the new one has been prepared.
 *
 * An update may begin with a canary phase (`canary-phase.ts`), in which only some slots take part.
 *
 * The behaviour follows SwarmKit's `manager/orchestrator/update/updater.go`.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { awaitsHandover, isTakingOver } from '../../store/specs/task-handover.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, compareTaskStates, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { hasStopped, isLost, isReady } from '../model/node-condition.ts'
import type { Slot, SlotKey } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { FitCheck } from '../scheduler/fit-check.ts'
import { chooseSlot } from '../slot/apply.ts'
import { presentTasks, findUpdate } from '../slot/update-facts.ts'
import { isHeldByPair } from '../state/pair-state.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import { persistentMounts } from '../model/task-volumes.ts'
import { isReloading } from '../state/config-reload.ts'
import { isFallback } from '../state/late-slots.ts'
import { belongsToUpdate, isDirty } from '../state/outdated-tasks.ts'
import { awaitsPromotion } from '../state/slot-spec.ts'
import { canarySlot } from './canary-phase.ts'
import { slotInPortCycle } from './port-cycles.ts'
import { isJob } from '../model/service-mode.ts'
import {
  changedSlots,
  type ServiceContext,
  type ServiceWork,
  UpdateProgress,
  type SlotProgress,
} from '../plan/service-work.ts'
import { newTaskContract } from '../model/task-contract.ts'
import {
  isUpdateFailure,
  maybeComplete,
  maybeEndCanaryPhase,
  maybeFail,
  type UpdateContext,
  hasFailedSlot,
} from './update-outcome.ts'
import {
  updateSettings,
  isInProgress,
  isPaused,
  withUpdateStatus,
} from '../model/update-settings.ts'

/** Records the progress of the changed slots. Costs little unless the service is being updated. */
export function trackUpdate(work: ServiceWork): void {
  const { plan, service, summary } = work
  if (isJob(service.spec) || !isAllocated(service)) return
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
  // An update that has failed must not stop another old task to make room.
  if (isInProgress(service.updateStatus?.state) && maybeFail(context, update)) return
  unblockSlot(context, unsettled)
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
  const { service, settings } = context
  const state = service.updateStatus?.state
  if (isPaused(state)) return
  for (const { slot } of dueHandovers(context, unsettled))
    if (!chooseSlot(context, slot.key, { type: 'hand-over-update' })) return
  // Slots with unassigned tasks do not queue, because those tasks would otherwise be
  // scheduled with the old spec. They still count until their new tasks run or are stuck.
  const unassigned = unsettled.filter((entry) => entry.state === 'dirty')
  const busy = unsettled.filter((entry) => entry.state === 'busy' || entry.state === 'blocked')
  // A download keeps the update open, and begins it again if a change has cleared its status.
  const downloading = unsettled.filter(({ upToDate }) => upToDate.some(awaitsHandover))
  if (update.queued.size + unassigned.length + downloading.length === 0) {
    if (busy.length === 0 && isInProgress(state)) maybeComplete(context, update)
    return
  }
  if (state === undefined) maybeBegin(context, update)
  const taken = busy.length + unassigned.length
  const limit = settings.parallelism === 0 ? Infinity : settings.parallelism - taken
  for (const { slot } of [...unassigned, ...nextSlots(context, update, limit)])
    if (!chooseSlot(context, slot.key, { type: 'update' })) return
}

/**
 * Returns the slots whose old tasks may stop now. More slots than the parallelism can be prepared,
 * for example if a registry comes back after their downloads have failed.
 */
function dueHandovers(context: UpdateContext, slots: readonly SlotProgress[]): SlotProgress[] {
  const { parallelism } = context.settings
  const prepared = slots.filter(({ upToDate }) => upToDate.some(isPrepared))
  if (prepared.length === 0) return [slotInPortCycle(context, slots) ?? []].flat()
  const down = slots.filter(({ state, outdated }) => state === 'busy' && outdated.length === 0)
  return parallelism === 0 ? prepared : prepared.slice(0, Math.max(0, parallelism - down.length))
}

function isPrepared(task: Task): boolean {
  return awaitsHandover(task) && task.status.state === 'ready'
}

/**
 * A slot can still be outdated after the update has completed, if its node was paused or the slot
 * was refilled late. As in SwarmKit, it is updated without a change of update status. That also
 * goes for late slots after a repeated deployment has cleared the status.
 */
function maybeBegin({ plan, service }: ServiceContext, { slots }: UpdateProgress): void {
  // A canary phase keeps the status itself.
  if (service.canary || slots.values().every(({ outdated }) => outdated.every(isFallback))) return
  const current = plan.get('services', service.id) ?? service
  const status = { state: 'updating', message: 'update in progress' } as const
  plan.maybePut('services', withUpdateStatus(current, plan.context.at, status))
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
    const failed = slot?.all.filter((task) => !isStandby(task) && isUpdateFailure(context, task))
    update.record(key, slot && slotProgress(context, slot), failed?.map(({ id }) => id) ?? [])
    if (service.canary !== undefined) update.recordCanary(key, slot && canarySlot(context, slot))
  }
}

/** Returns undefined if the slot does not take part in the update at the moment. */
function slotProgress(context: UpdateContext, slot: Slot): SlotProgress | undefined {
  if (awaitsPromotion(context, slot)) {
    // A replica that is being replaced counts against the parallelism, also outside the canaries.
    const isDown = slot.live.length > 0 && slot.live.every((task) => isStarting(context.plan, task))
    return isDown ? { slot, outdated: [], upToDate: [], state: 'busy' } : undefined
  }
  const tasks = findUpdate(context, slot)
  if (tasks === undefined) return undefined
  // Only a drain prepares a task that is outdated, and the update waits for its handover.
  const isHeld = tasks.outdated.some(
    (task) => awaitsHandover(task) || (!isUnassigned(task) && isHeldByPair(context.plan, task)),
  )
  return { slot, ...tasks, state: isHeld ? 'busy' : slotState(context, { slot, ...tasks }) }
}

/** Whether the task is about to run for the first time, and has met no obstacle. */
function isStarting(plan: Plan, task: Task): boolean {
  const { state, err } = task.status
  const isEarly = compareTaskStates(state, 'running') < 0
  return isEarly && task.attempt === 0 && err === undefined && !isLost(plan, task)
}

function slotState(
  context: UpdateContext,
  { slot, outdated, upToDate }: Omit<SlotProgress, 'state'>,
): SlotProgress['state'] {
  if (outdated.length > 0 && upToDate.length === 0) return 'dirty'
  if (hasFailedSlot(context, slot)) return 'done'
  const { plan, service, fit } = context
  const waiting = upToDate.find((task) => isUnschedulable(plan, slot, task))
  if (waiting !== undefined) {
    plan.requeueOnLoadChange(service.id)
    if (!fit.wouldFit(waiting)) return fit.wouldFit(waiting, outdated) ? 'blocked' : 'stuck'
  }
  return outdated.length > 0 || upToDate.some((task) => isAwaited(context, task)) ? 'busy' : 'done'
}

/** Whether a new task has yet to run for the update's delay. If it is running, a timer is set. */
function isAwaited({ plan, service, observations, settings }: UpdateContext, task: Task): boolean {
  // An update that was superseded by a change of placement may have taken the slot down.
  if (isTakingOver(task) || task.desiredState === 'ready') return true
  if (!belongsToUpdate(plan, service, task) || isTerminal(task.status.state)) return false
  if (task.status.state !== 'running' || isReloading(task)) return true
  const readyMs = observations.monitoredSinceMs(task.id) + settings.delayMs
  if (readyMs > plan.context.nowMs) plan.requeueAt(service.id, readyMs)
  return readyMs > plan.context.nowMs
}

/** Whether no node accepted the task and no other task in its slot is about to free resources. */
function isUnschedulable(plan: Plan, { tasks }: Slot, task: Task): boolean {
  if (!isUnassigned(task) || task.status.err === undefined) return false
  return tasks.every((other) => shouldRun(other) || hasStopped(plan, other))
}

/**
 * Chooses up to `limit` of the queued slots. While any slot is stuck, they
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
  // The standbys on its node make room for the new task, unless they may have to take over.
  const yielding = plan.tasksOfNode(last.nodeId).filter((task) => {
    return (
      task.standby !== undefined && shouldRun(task) && isReady(plan, task.standby.partnerNodeId)
    )
  })
  return fit.wouldFit(last.slot === 0 ? next : { ...next, nodeId: '' }, [...outdated, ...yielding])
}

/** Lets one new task have the resources of its old one, unless a slot is empty for that reason. */
function unblockSlot(context: UpdateContext, progress: readonly SlotProgress[]): void {
  const hasEmptySlot = progress.some(({ state, outdated, upToDate }) => {
    return state === 'busy' && (outdated.length === 0 || upToDate.some(awaitsHandover))
  })
  const next = hasEmptySlot ? undefined : progress.find((entry) => entry.state === 'blocked')
  if (next === undefined) return
  const { slot, outdated, upToDate } = next
  if (!upToDate.some(awaitsHandover)) chooseSlot(context, slot.key, { type: 'free-resources' })
  // An address is the only thing that the two tasks of a handover cannot share.
  else if (context.fit.lacksAddress(outdated))
    chooseSlot(context, slot.key, { type: 'hand-over-update' })
}
