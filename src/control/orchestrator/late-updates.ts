/**
 * Guards the slots that receive an update late (`late-slots.ts`), when no command waits and the
 * rest of the service has long been running the new spec. A failure in such a slot pauses the
 * update, which holds the other late slots, and the slot returns to the spec of its fallback. That
 * is not always the service's previous spec, because a slot can miss several updates.
 *
 * The failure ratio does not apply, since a whole site may be a tiny part of a service. While the
 * update is still in progress, its own failure action comes first.
 */
import { features } from '../../store/features.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { hasStarted } from '../volumes/task-volumes.ts'
import { withSpecOf } from './earlier-spec.ts'
import { isFallback } from './late-slots.ts'
import { isDirty } from './outdated-tasks.ts'
import { isJob } from './service-mode.ts'
import { changedSlots, type ServiceContext, type ServiceWork } from './service-work.ts'
import { buildTask, finishedTask, isLost, isServing } from './slots.ts'
import { updateSettings } from './update-settings.ts'
import { awaitsDependency } from '../sites/site-dependencies.ts'

export function planLateSlots(work: ServiceWork): void {
  const { plan, service } = work
  if (service.previousSpec === undefined || isJob(service.spec) || !isAllocated(service)) return
  if (!features(plan.store).returningNodes) return
  for (const slot of changedSlots(work)) {
    const fallback = slot.tasks.findLast(isFallback)
    if (fallback === undefined) markIfLate(work, slot)
    else planLateSlot(work, slot, fallback)
  }
}

function markIfLate(context: ServiceContext, slot: Slot): void {
  const { plan } = context
  // The newest task may be an old version that was restarted during a download.
  const task = slot.live.findLast(hasStarted) ?? slot.tasks.findLast(hasStarted)
  if (task?.status.state !== 'running' && task?.status.state !== 'shutdown') return
  const node = plan.get('nodes', task.nodeId)
  const isPaused = slot.nodeId !== '' && node?.spec.Availability === 'pause'
  const isLeftOut = isPaused || isLeftWaiting(context, slot)
  if ((node?.status.state !== 'down' && !isLeftOut) || !needsUpdate(context, task)) return
  if (!slot.live.some((other) => other !== task && isServing(plan, other))) mark(plan, task)
}

/** Once an update has begun elsewhere, it may complete without a site that waits. */
function isLeftWaiting({ plan, service }: ServiceContext, { number }: Slot): boolean {
  const hasBegun = service.updateStatus !== undefined && service.canary === undefined
  return hasBegun && awaitsDependency(plan.store, service, number)
}

function planLateSlot(context: ServiceContext, slot: Slot, fallback: Task): void {
  const { plan, service } = context
  const isLate = needsUpdate(context, fallback) && !hasCaughtUp(context, slot)
  // A task that its node restarts passes the mark on to its successor.
  const marked = slot.tasks.filter(isFallback)
  const kept = isLate ? [fallback, marked.findLast(hasStarted)] : []
  for (const task of marked) if (!kept.includes(task)) unmark(plan, task)
  if (!isLate || isLost(plan, fallback)) return
  if (updateSettings(service).failureAction === 'continue') return
  const failed = findFailure(context, slot, fallback)
  if (failed !== undefined && maybePause(context, failed)) restore(context, slot, fallback)
}

/** Whether the task is outdated, and its node is still meant to run the service. */
function needsUpdate({ plan, service }: ServiceContext, task: Task): boolean {
  if (!isDirty(plan, service, task)) return false
  if (isUnassigned(task)) return true
  const node = plan.get('nodes', task.nodeId)
  if (node === undefined || node.spec.Availability === 'drain') return false
  return meetsConstraintExpressions(service.spec.TaskTemplate.Placement?.Constraints, node)
}

/** Whether a new task has passed its monitoring period. If one is in it, the slot is requeued. */
function hasCaughtUp({ plan, service, observations }: ServiceContext, slot: Slot): boolean {
  const finished = finishedTask(slot)
  if (finished?.status.state === 'complete' && !isFallback(finished)) return true
  const task = slot.live.find((live) => !isFallback(live) && isServing(plan, live))
  if (task === undefined) return false
  const runningMs = observations.runningSinceMs(task.id) ?? observations.startedMs
  const passedMs = runningMs + updateSettings(service).monitorMs
  if (passedMs > plan.context.nowMs) plan.requeueSlotAt(task, passedMs)
  return passedMs <= plan.context.nowMs
}

/**
 * Returns a failed task of the current spec that has not been dealt with. Its node may have
 * restarted it just as the slot was being restored, and it then counts again.
 */
function findFailure(context: ServiceContext, slot: Slot, fallback: Task): Task | undefined {
  return slot.tasks.find((task) => {
    if (task.status.state !== 'failed' && task.status.state !== 'rejected') return false
    if (isDirty(context.plan, context.service, task)) return false
    const isRestarted = slot.live.some((live) => live.predecessor === task.id && !isFallback(live))
    return isRestarted || task.meta.createdVersion > (fallback.lateSince ?? 0)
  })
}

/** Pauses the update unless it is in progress. Returns whether it is now paused. */
function maybePause({ plan, service: stored }: ServiceContext, failed: Task): boolean {
  const service = plan.get('services', stored.id) ?? stored
  const { state = 'completed', startedAt = plan.context.at } = service.updateStatus ?? {}
  if (!state.endsWith('completed')) return state.endsWith('paused')
  const isRollback = state === 'rollback_completed'
  const message =
    `late ${isRollback ? 'rollback' : 'update'} of node ${hostnameOf(plan, failed.nodeId)} ` +
    `paused due to failure or early termination of task ${failed.id}`
  const paused = isRollback ? 'rollback_paused' : 'paused'
  const updateStatus = { state: paused, startedAt, message, isLate: true } as const
  return plan.maybePut('services', { ...service, updateStatus })
}

/** Stops the slot's new tasks, and runs the fallback's spec again if that task has been stopped. */
function restore(context: ServiceContext, slot: Slot, fallback: Task): void {
  const { plan, service } = context
  const others = slot.live.filter((task) => task !== fallback)
  if (shouldRun(fallback)) {
    if (!mark(plan, fallback, others.length)) return
  } else {
    const earlier = withSpecOf(plan.store, service, fallback)
    if (earlier === undefined) return
    const { number, nodeId } = slot
    const seed = { number, nodeId, desiredState: 'ready', predecessor: fallback } as const
    const task = { ...buildTask(plan, earlier, seed), lateSince: plan.store.index }
    if (!plan.maybeCreateTask(task, others.length)) return
  }
  for (const task of others) plan.setDesiredState(task, 'shutdown')
}

function mark(plan: Plan, task: Task, extraActions = 0): boolean {
  return plan.maybePut('tasks', { ...task, lateSince: plan.store.index }, extraActions)
}

function unmark(plan: Plan, { lateSince: _lateSince, ...task }: Task): void {
  plan.maybePut('tasks', task)
}
