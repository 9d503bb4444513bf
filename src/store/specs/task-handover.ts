/**
 * The rules of a handover that the leader and the nodes share. In a handover, a task is prepared
 * while its predecessor still runs (`control/slot/replacement.ts`). One transaction then
 * stops the old task and starts the new one, whose node keeps the order (`agent/handover-wait.ts`).
 */
import { compareTaskStates, isTerminal, type Task } from '../tables/tasks.ts'

/** How long a replacement waits for its predecessor to stop (SwarmKit: 1 minute). */
export const OLD_TASK_WAIT_MS = 60_000

/** Whether the task is being prepared, and the leader has not yet told it to start. */
export function awaitsHandover({ handover, desiredState }: Task): boolean {
  return handover !== undefined && desiredState === 'ready'
}

/** Whether the task has been told to start. Its restarts inherit `handover`, but do not wait. */
export function isTakingOver({ handover, desiredState, attempt, status }: Task): boolean {
  if (handover === undefined || desiredState !== 'running' || attempt > 0) return false
  return compareTaskStates(status.state, 'running') < 0
}

/** Whether `other` has to end before `task` may take over. */
export function delaysHandover(task: Task, other: Task): boolean {
  if (other.id === task.id || other.serviceId !== task.serviceId) return false
  if (other.slot !== task.slot || (task.slot === 0 && other.nodeId !== task.nodeId)) return false
  const { state } = other.status
  if (isTerminal(state) || compareTaskStates(state, 'assigned') < 0) return false
  if (isTerminal(other.desiredState)) return true
  // A standby keeps the old spec until the new task has run.
  if (other.standby !== undefined && other.nodeId !== task.nodeId) return false
  // The old task's node may have restarted it just before the handover.
  return other.desiredState === 'running' && other.specVersion < task.specVersion
}
