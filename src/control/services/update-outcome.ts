/** Decides when a rolling update (`rolling-update.ts`) has failed or completed. */
import { isTakingOver } from '../../store/specs/task-handover.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Slot } from '../model/slot-index.ts'
import { hasFailed } from '../model/task-state.ts'
import type { Plan } from '../plan/plan.ts'
import type { FitCheck } from '../scheduler/fit-check.ts'
import { rollbackSpec } from '../state/autoscaled-count.ts'
import { maybePromote, isFailedCanary } from './canary-phase.ts'
import { hasFailedReload, isReloading } from '../state/config-reload.ts'
import { isDormant } from '../slot/device-waits.ts'
import { isFallback } from '../state/late-slots.ts'
import { belongsToUpdate } from '../state/outdated-tasks.ts'
import type { ServiceContext, UpdateProgress } from '../plan/service-work.ts'
import { type UpdateSettings, isRollingBack, withUpdateStatus } from '../model/update-settings.ts'

const FAILURE = 'failure or early termination of'

/** The state needed to judge the slots of one service against one state of the plan. */
export interface UpdateContext extends ServiceContext {
  readonly settings: UpdateSettings
  readonly fit: FitCheck
}

/**
 * Any failure rolls the canaries back, whatever the failure action and ratio, because Docker's
 * clients fill in `pause` whether or not the user chose it.
 */
export function maybeEndCanaryPhase(context: UpdateContext, update: UpdateProgress): boolean {
  const [failedId] = update.failedIds
  if (failedId === undefined) return maybePromote(context, [...update.canaries.values()])
  rollBack(context.plan, context.service, 'canary task', failedId)
  return true
}

/** Pauses or rolls back the update if too many new tasks have failed. Returns whether it did. */
export function maybeFail(
  { plan, service, settings }: UpdateContext,
  update: UpdateProgress,
): boolean {
  if (settings.failureAction === 'continue' || update.slots.size === 0) return false
  const failedIds = update.failedIds
  const [first] = failedIds
  if (first === undefined || failedIds.length / update.slots.size <= settings.maxFailureRatio)
    return false
  const isRollback = isRollingBack(service)
  if (!isRollback && settings.failureAction === 'rollback' && service.previousSpec !== undefined) {
    rollBack(plan, service, 'task', first)
    return true
  }
  const state = isRollback ? 'rollback_paused' : 'paused'
  const message = `${isRollback ? 'rollback' : 'update'} paused due to ${FAILURE} task ${first}`
  const status = { state, message, taskId: first } as const
  plan.maybePut('services', withUpdateStatus(service, plan.context.at, status))
  return true
}

function rollBack(
  plan: Plan,
  { canary: _canary, ...service }: Service,
  noun: 'task' | 'canary task',
  taskId: string,
): void {
  const { spec: current, previousSpec: previous = current } = service
  const message = `update rolled back due to ${FAILURE} ${noun} ${taskId}`
  const updateStatus = {
    state: 'rollback_started',
    startedAt: plan.context.at,
    message,
    taskId,
  } as const
  const spec = rollbackSpec(plan.store, { current, previous })
  const updatedFrom = service.previousSpecVersion ?? 0
  plan.maybePut('services', { ...service, spec, updateStatus, updatedFrom })
}

/**
 * Whether a new task never ran, failed to reload its configs, or ended during the monitoring
 * period.
 */
export function isUpdateFailure(context: UpdateContext, task: Task): boolean {
  const { plan, service, observations, settings } = context
  if (service.canary !== undefined) return isFailedCanary(plan, service, task)
  if (!belongsToUpdate(plan, service, task) || observations.isExcused(task.id)) return false
  if (hasFailedReload(task)) return true
  const { state } = task.status
  if (compareTaskStates(state, 'failed') < 0 || state === 'orphaned') return false
  return observations.hasEndedEarly(task.id, settings.monitorMs)
}

/** Whether a task of the current spec failed in this slot and the update continued. */
export function hasFailedSlot(
  { plan, service, observations }: ServiceContext,
  { tasks }: Slot,
): boolean {
  // A retry that has been chosen again is awaited like a first attempt.
  if (tasks.some(isTakingOver)) return false
  return tasks.some(
    (task) =>
      hasFailed(task) && belongsToUpdate(plan, service, task) && !observations.isExcused(task.id),
  )
}

export function maybeComplete(context: UpdateContext, update: UpdateProgress): void {
  const { plan, service, observations, settings } = context
  // An update is not complete before its promotion, or if no node has received it.
  if (service.canary !== undefined) return
  if (update.slots.size === 0 && plan.tasksOfService(service.id).some(isFallback)) return
  let sinceMs = -Infinity
  for (const { slot, upToDate } of update.slots.values()) {
    if (hasFailedSlot(context, slot)) continue
    for (const task of upToDate) {
      if (!belongsToUpdate(plan, service, task) || isTerminal(task.status.state)) continue
      if (isDormant(plan, task)) continue
      if (task.status.state !== 'running' || isReloading(task)) return
      sinceMs = Math.max(sinceMs, observations.monitoredSinceMs(task.id))
    }
  }
  const { nowMs, at } = plan.context
  if (sinceMs + settings.monitorMs > nowMs)
    return plan.requeueAt(service.id, sinceMs + settings.monitorMs)
  const status = isRollingBack(service)
    ? ({ state: 'rollback_completed', message: 'rollback completed' } as const)
    : ({ state: 'completed', message: 'update completed' } as const)
  plan.maybePut('services', withUpdateStatus(service, at, { ...status, completedAt: at }))
}
