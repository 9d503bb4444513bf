/**
 * The planner's part in moving a `single` slot from one task to the next. The granter refuses a new
 * lease while a slot has two tasks that should run, so the planner must shut one of them down.
 */
import type { Task } from '../../store/tables/tasks.ts'
import { isLost } from '../orchestrator/slots.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { shouldRun } from '../task-state.ts'
import { isSingle, mayBeRunning } from './lease-granter.ts'

/**
 * Whether the lease of a `single` task has run out. If not, its slot is planned again when the
 * lease does.
 */
export function hasLeaseExpired(plan: Plan, task: Task): boolean {
  if (!isSingle(task)) return false
  const untilMs = plan.context.leases?.heldUntilMs(task) ?? 0
  if (untilMs <= plan.context.nowMs) return true
  plan.requeueSlotAt(task, untilMs)
  return false
}

/**
 * Whether the task must stay in the store because it may hold a lease. The next leader has no other
 * way to learn of that lease and of its length.
 */
export function mayHoldLease(plan: Plan, task: Task): boolean {
  if (!isSingle(task) || !mayBeRunning(task)) return false
  // The task can be granted a lease until its shutdown is committed.
  return shouldRun(plan.store.get('tasks', task.id) ?? task) || !hasLeaseExpired(plan, task)
}

/**
 * Shuts down all but one of the tasks that compete for the slot's lease, which happens when a lost
 * node returns. A running task is kept even if it is outdated; the rolling update replaces it.
 * Returns false if no tasks compete.
 */
export function maybeTrimRivals(plan: Plan, { live }: Slot): boolean {
  if (live.length < 2) return false
  const rivals = live.filter(
    (task) => isSingle(task) && task.desiredState === 'running' && !isLost(plan, task),
  )
  const kept = rivals.findLast(({ status }) => status.state === 'running') ?? rivals.at(-1)
  for (const task of rivals) {
    if (task !== kept && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
  return rivals.length > 1
}
