/**
 * The facts about a slot that receives an update late (`late-slots.ts`), when no command waits and
 * the rest of the service has long been running the new spec. The failure ratio does not apply to
 * such a slot, since a whole site may be a tiny part of a service.
 */
import { features } from '../../store/features.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isLost, isDown, isDrained, isNodePaused } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { isFallback } from '../state/late-slots.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { isJob } from '../model/service-mode.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { withSpecOf } from '../state/slot-spec.ts'
import { finishedTask, isServing } from '../state/slots.ts'
import {
  updateSettings,
  isInProgress,
  isPaused,
  withUpdateStatus,
} from '../model/update-settings.ts'
import { awaitsDependency } from '../state/site-dependencies.ts'
import { isUnassigned, hasFailed } from '../model/task-state.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { allowsNode } from '../volumes/partners.ts'

export interface Lateness {
  /** The value of `Task.lateSince` for a task that is marked now. */
  readonly index: number
  /** The task that is missing an update, and has not been marked as the fallback yet. */
  readonly missed?: Task
  /** The marked tasks to which the slot will not return. */
  readonly obsolete?: readonly Task[]
  /** When the slot's new task will have passed its monitoring period. */
  readonly provenAtMs?: number | undefined
  readonly failure?: LateFailure | undefined
}

interface LateFailure {
  readonly fallback: Task
  /** The service with the fallback's spec, if that can still run. */
  readonly source: Service | undefined
  /** The service with its update paused. Undefined if it is paused already. */
  readonly paused: Service | undefined
}

/** Returns undefined if the slot is not late. */
export function findLateness(context: ServiceContext, slot: Slot): Lateness | undefined {
  const { plan, service } = context
  if (service.previousSpec === undefined || isJob(service.spec) || !isAllocated(service))
    return undefined
  if (!features(plan.store).returningNodes) return undefined
  const { index } = plan.store
  // A task that its node restarts passes the mark on to its successor.
  const marked = slot.tasks.filter(isFallback)
  const fallback = marked.at(-1)
  if (fallback === undefined) {
    const missed = missedTask(context, slot)
    return missed && { index, missed }
  }
  const provenAtMs = provenAt(context, slot)
  if (!needsUpdate(context, fallback) || (provenAtMs ?? Infinity) <= plan.context.nowMs)
    return { index, obsolete: marked }
  const obsolete = marked.filter(
    (task) => task !== fallback && task !== marked.findLast(hasStarted),
  )
  return { index, obsolete, provenAtMs, failure: findFailure(context, slot, fallback) }
}

function missedTask(context: ServiceContext, slot: Slot): Task | undefined {
  const { plan } = context
  // The newest task may be an old version that was restarted during a download.
  const task = slot.live.findLast(hasStarted) ?? slot.tasks.findLast(hasStarted)
  if (task?.status.state !== 'running' && task?.status.state !== 'shutdown') return undefined
  const isAway =
    isDown(plan, task.nodeId) || isNodePaused(plan, slot.nodeId) || isLeftWaiting(context, slot)
  if (!isAway || !needsUpdate(context, task)) return undefined
  return slot.live.some((other) => other !== task && isServing(plan, other)) ? undefined : task
}

/** Once an update has begun elsewhere, it may complete without a site that waits. */
function isLeftWaiting({ plan, service }: ServiceContext, { number }: Slot): boolean {
  const hasBegun = service.updateStatus !== undefined && service.canary === undefined
  return hasBegun && awaitsDependency(plan.store, service, number)
}

/** Whether the task is outdated, and its node is still meant to run the service. */
function needsUpdate({ plan, service }: ServiceContext, task: Task): boolean {
  if (!isDirty(plan, service, task)) return false
  if (isUnassigned(task)) return true
  return !isDrained(plan, task.nodeId) && allowsNode(plan, service, task.nodeId)
}

function provenAt({ plan, service, observations }: ServiceContext, slot: Slot): number | undefined {
  const finished = finishedTask(slot)
  if (finished?.status.state === 'complete' && !isFallback(finished)) return -Infinity
  const task = slot.live.find((live) => !isFallback(live) && isServing(plan, live))
  return task && observations.monitoredSinceMs(task.id) + updateSettings(service).monitorMs
}

/** While the update is still in progress, its own failure action comes first. */
function findFailure(context: ServiceContext, slot: Slot, fallback: Task): LateFailure | undefined {
  const { plan, service } = context
  if (isLost(plan, fallback) || updateSettings(service).failureAction === 'continue')
    return undefined
  const failed = slot.tasks.find((task) => {
    if (!hasFailed(task) || isDirty(plan, service, task)) return false
    // Its node may have restarted it just as the slot was being restored, and it then counts again.
    const isRestarted = slot.live.some((live) => live.predecessor === task.id && !isFallback(live))
    return isRestarted || task.meta.createdVersion > (fallback.lateSince ?? 0)
  })
  const state = service.updateStatus?.state
  if (failed === undefined || isInProgress(state)) return undefined
  const paused = isPaused(state) ? undefined : pausedBy(context, failed)
  return { fallback, source: withSpecOf(plan.store, service, fallback), paused }
}

function pausedBy({ plan, service }: ServiceContext, failed: Task): Service {
  const isRollback = service.updateStatus?.state === 'rollback_completed'
  const message =
    `late ${isRollback ? 'rollback' : 'update'} of node ${hostnameOf(plan, failed.nodeId)} ` +
    `paused due to failure or early termination of task ${failed.id}`
  const state = isRollback ? 'rollback_paused' : 'paused'
  return withUpdateStatus(service, plan.context.at, {
    state,
    message,
    taskId: failed.id,
    isLate: true,
  })
}
