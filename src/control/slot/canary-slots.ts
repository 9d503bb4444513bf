/** Judges the slots and tasks of a canary phase. */
import { isUnenforceable, shouldRestart } from '../../store/specs/restart-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isDrained, isNodePaused, isReady } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { isUnassigned } from '../model/task-state.ts'
import { awaitsPromotion } from '../state/slot-spec.ts'
import { allowsNode } from '../volumes/partners.ts'
import { isOnTrial, isOnCanaryNode } from '../model/canaries.ts'
import { hasFailedReload, isReloading } from '../state/config-reload.ts'
import { isDormant } from './device-waits.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { occupants } from '../state/slots.ts'
import type { CanarySlot } from '../plan/update-progress.ts'

/** Returns undefined if the promotion does not depend on the slot. */
export function canarySlot(context: ServiceContext, slot: Slot): CanarySlot | undefined {
  const { plan, service, observations } = context
  const away = absentNodeId(context, slot)
  if (away !== undefined) return { state: 'offline', nodeId: away }
  if (awaitsPromotion(context, slot)) return undefined
  const tasks = occupants(slot).filter((task) => !isDormant(plan, task))
  const [task] = tasks
  if (task === undefined) return undefined
  if (tasks.length > 1 || !isSoundCanary(plan, service, task)) return { state: 'updating' }
  const sinceMs = observations.runningSinceMs(task.id) ?? observations.startedMs
  return { state: 'running', nodeId: task.nodeId, sinceMs }
}

/** Whether the task has the new spec, and is healthy or has done its work. */
function isSoundCanary(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  const { state, health } = task.status
  if (isDirty(store, service, task) || isReloading(task)) return false
  if (state === 'complete') return !shouldRestart(task)
  return state === 'running' && health !== 'unhealthy'
}

/**
 * Whether the task has failed with the new spec, however long it had been running. This depends
 * only on the store, so a failure during an election counts too.
 */
export function isFailedCanary(
  store: Pick<StoreView, 'get'>,
  service: Service,
  task: Task,
): boolean {
  const { state } = task.status
  const hasExited = state === 'failed' || (state === 'complete' && shouldRestart(task))
  // The leader also rejects a task whose node no longer meets the constraints.
  const isRejected =
    state === 'rejected' && !isUnenforceable(task) && allowsNode(store, service, task.nodeId)
  if (!(hasExited || isRejected || hasFailedReload(task)) || isDirty(store, service, task))
    return false
  // A canary that is left from an earlier attempt is restarted with that attempt's version.
  const isRecent = task.meta.createdVersion > (service.canary?.sinceIndex ?? Infinity)
  return isOnTrial(service, task) || (isRecent && isOnCanaryNode(store, service, task))
}

/** Returns the canary node that the slot is waiting for, if that node cannot run the new spec. */
function absentNodeId(context: ServiceContext, slot: Slot): string | undefined {
  const { plan, service } = context
  const placed = slot.live.filter((task) => !isUnassigned(task))
  const tasks =
    placed.length > 0 ? placed : slot.tasks.filter((task) => task.nodeId !== '').slice(-1)
  return tasks.find((task) => {
    if (!isOnCanaryNode(plan, service, task) || isDrained(plan, task.nodeId)) return false
    if (slot.nodeId !== '' && !allowsNode(plan, service, slot.nodeId)) return false
    if (!isReady(plan, task.nodeId)) return true
    return isNodePaused(plan, slot.nodeId) && isDirty(plan, service, task)
  })?.nodeId
}
