/**
 * Tasks that wait for a device. One that has a node stays there, so that it can start without a
 * leader when the device returns, unless another node could run it.
 */
import { compareTaskStates, type Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { isUnassigned } from '../model/task-state.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { lacksDevices } from '../scheduler/node-filters.ts'
import { hasLocalData } from '../volumes/volume-records.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'

/** Time for a device to return before its task may be replaced. */
export const LEAVE_AFTER_MS = 15_000

/** Interval between searches for another node. */
const SEARCH_INTERVAL_MS = 2_000

/**
 * Returns the present time if a replica should leave its node for lack of a device, and otherwise
 * when to check again. Returns undefined if it has no reason to leave.
 */
export function deviceWait(context: ServiceContext, task: Task): number | undefined {
  const { plan, service, observations } = context
  if (task.slot === 0 || isUnassigned(task) || !awaitsDevice(plan, task)) return undefined
  if (hasLocalData(plan, task) || isDirty(plan, service, task)) return undefined
  const { nowMs } = plan.context
  const endedMs = observations.endedAtMs(task.predecessor ?? '')
  const leaveAtMs = Math.max(observations.firstSeenMs(task.id), endedMs) + LEAVE_AFTER_MS
  if (nowMs < leaveAtMs) return leaveAtMs
  return wouldFit(plan, service, { ...task, nodeId: '' }) ? nowMs : nowMs + SEARCH_INTERVAL_MS
}

/**
 * Whether a global task waits for a device, and so did the task that it replaces. An update does
 * not wait for such a task, because its node may never get the device.
 */
export function isDormant(plan: Plan, task: Task): boolean {
  if (task.slot !== 0 || !isUnassigned(task) || !awaitsDevice(plan, task)) return false
  const predecessor = plan.get('tasks', task.predecessor ?? '')
  return predecessor === undefined || !hasStarted(predecessor)
}

function awaitsDevice(plan: Plan, task: Task): boolean {
  if (task.spec.RunOptions?.devices === undefined) return false
  const node = plan.get('nodes', task.nodeId)
  const isWaiting = compareTaskStates(task.status.state, 'preparing') <= 0
  return isWaiting && node?.status.state === 'ready' && lacksDevices(task, node)
}
