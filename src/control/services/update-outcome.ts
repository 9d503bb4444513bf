/** Decides when a rolling update (`rolling-update.ts`) has failed or completed. */
import { isTakingOver } from '../../store/specs/task-handover.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Slot } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { rollbackSpec } from '../state/autoscaled-count.ts'
import { maybePromote } from './canary-phase.ts'
import { isFailedCanary } from '../slot/canary-slots.ts'
import { hasFailedReload, isReloading } from '../state/config-reload.ts'
import { isDormant } from '../slot/device-waits.ts'
import { isFallback } from '../state/late-slots.ts'
import { belongsToUpdate } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import type { UpdateProgress } from '../plan/update-progress.ts'
import type { UpdateSettings } from '../model/update-settings.ts'

interface OutcomeContext extends ServiceContext {
  readonly settings: UpdateSettings
}

/** Any failure rolls the canaries back, whatever the failure action and ratio. */
export function maybeEndCanaryPhase(context: OutcomeContext, update: UpdateProgress): boolean {
  const [failedId] = [...update.failures.values()].flat().toSorted()
  if (failedId === undefined) return maybePromote(context, [...update.canaries.values()])
  rollBack(context.plan, context.service, `failure or early termination of canary task ${failedId}`)
  return true
}

/** Pauses or rolls back the update if too many new tasks have failed. Returns whether it did. */
export function maybeFail(
  { plan, service, settings }: OutcomeContext,
  update: UpdateProgress,
): boolean {
  if (settings.failureAction === 'continue' || update.slots.size === 0) return false
  const failedIds = [...update.failures.values()].flat().toSorted()
  const [first] = failedIds
  if (first === undefined || failedIds.length / update.slots.size <= settings.maxFailureRatio)
    return false
  const reason = `failure or early termination of task ${first}`
  const rollingBack = service.updateStatus?.state === 'rollback_started'
  if (rollingBack) endUpdate(plan, service, 'rollback_paused', `rollback paused due to ${reason}`)
  else if (settings.failureAction === 'rollback' && service.previousSpec !== undefined) {
    rollBack(plan, service, reason)
  } else endUpdate(plan, service, 'paused', `update paused due to ${reason}`)
  return true
}

function rollBack(plan: Plan, { canary: _canary, ...service }: Service, reason: string): void {
  const { spec: current, previousSpec: previous = current } = service
  const message = `update rolled back due to ${reason}`
  const updateStatus = { state: 'rollback_started', startedAt: plan.context.at, message } as const
  const spec = rollbackSpec(plan.store, { current, previous })
  const updatedFrom = service.previousSpecVersion ?? 0
  plan.maybePut('services', { ...service, spec, updateStatus, updatedFrom })
}

/**
 * Whether a new task never ran, failed to reload its configs, or ended during the monitoring
 * period.
 */
export function isUpdateFailure(context: OutcomeContext, task: Task): boolean {
  const { plan, service, observations, settings } = context
  if (service.canary !== undefined) return isFailedCanary(plan, service, task)
  if (!belongsToUpdate(plan, service, task) || observations.isExcused(task.id)) return false
  if (hasFailedReload(task)) return true
  const { state } = task.status
  if (compareTaskStates(state, 'failed') < 0 || state === 'orphaned') return false
  const runningMs = observations.runningSinceMs(task.id)
  return (
    runningMs === undefined || observations.endedAtMs(task.id) - runningMs <= settings.monitorMs
  )
}

/** Whether a task of the current spec failed in this slot and the update continued. */
export function hasFailed(
  { plan, service, observations }: ServiceContext,
  { tasks }: Slot,
): boolean {
  // A retry that has been chosen again is awaited like a first attempt.
  if (tasks.some(isTakingOver)) return false
  return tasks.some((task) => {
    const { state } = task.status
    const isFailure = state === 'failed' || state === 'rejected'
    return isFailure && belongsToUpdate(plan, service, task) && !observations.isExcused(task.id)
  })
}

export function maybeComplete(context: OutcomeContext, update: UpdateProgress): void {
  const { plan, service, observations, settings } = context
  if (isHeldBack(context, update)) return
  let monitorEndMs = 0
  for (const { slot, upToDate } of update.slots.values()) {
    if (hasFailed(context, slot)) continue
    for (const task of upToDate) {
      if (!belongsToUpdate(plan, service, task) || isTerminal(task.status.state)) continue
      if (isDormant(plan, task)) continue
      if (task.status.state !== 'running' || isReloading(task)) return
      const runningMs = observations.runningSinceMs(task.id) ?? observations.startedMs
      monitorEndMs = Math.max(monitorEndMs, runningMs + settings.monitorMs)
    }
  }
  const rollingBack = service.updateStatus?.state === 'rollback_started'
  if (monitorEndMs > plan.context.nowMs) plan.requeueAt(service.id, monitorEndMs)
  else if (rollingBack) endUpdate(plan, service, 'rollback_completed', 'rollback completed')
  else endUpdate(plan, service, 'completed', 'update completed')
}

/** An update is not complete before its promotion, or if no node has received it. */
function isHeldBack({ plan, service }: ServiceContext, update: UpdateProgress): boolean {
  if (service.canary !== undefined) return true
  return update.slots.size === 0 && plan.tasksOfService(service.id).some(isFallback)
}

function endUpdate(
  plan: Plan,
  service: Service,
  state: 'paused' | 'completed' | 'rollback_paused' | 'rollback_completed',
  message: string,
): void {
  const { at } = plan.context
  const startedAt = service.updateStatus?.startedAt ?? at
  const ended = state === 'completed' || state === 'rollback_completed'
  const updateStatus = { state, startedAt, message, ...(ended ? { completedAt: at } : {}) }
  plan.maybePut('services', { ...service, updateStatus })
}
