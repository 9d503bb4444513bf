/**
 * The task reaper keeps the last few finished tasks of each slot for inspection. It deletes a task
 * that is marked for removal once the task has stopped, was never assigned, or is on a down node.
 * If that node returns, it stops any task that is no longer in the store. The behaviour follows
 * SwarmKit's `manager/orchestrator/taskreaper/task_reaper.go`.
 */
import type { Service } from '../../store/tables/services.ts'
import { holdsResources, isTerminal, type Task } from '../../store/tables/tasks.ts'
import { hasStopped } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { applyRule } from '../slot/apply.ts'
import { isSingle, mayBeRunning, isUnassigned, shouldRun } from '../model/task-state.ts'
import { isFallback } from '../state/late-slots.ts'
import { finishedTask, isStopping } from '../state/slots.ts'

/** Default number of finished tasks kept per slot. */
const TASK_HISTORY_DEFAULT = 5

/** Deletes the tasks in `slots` that `service` no longer needs to keep. */
export function reapTasks(plan: Plan, service: Service, slots: readonly Slot[]): void {
  const limit = historyLimit(plan, service)
  for (const slot of slots) {
    for (const task of slot.all) maybeReap(plan, task)
    if (slot.standbys.length > 0) trimStandbys(plan, slot, slot.tasks.length === 0 ? 0 : limit)
    if (limit >= 0 && slot.tasks.length - slot.live.length > limit) trimHistory(plan, slot, limit)
  }
}

/** Standbys have their own history, so that a failing one does not displace the primary's logs. */
function trimStandbys(plan: Plan, { standbys }: Slot, limit: number): void {
  const ended = standbys.filter((task) => !holdsResources(task))
  if (limit < 0 || ended.length <= limit) return
  for (const task of ended.slice(0, ended.length - limit)) maybeDelete(plan, task)
}

function trimHistory(plan: Plan, slot: Slot, limit: number): void {
  const finished = finishedTask(slot)
  const ended = slot.tasks.filter(
    (task) =>
      !shouldRun(task) &&
      isTerminal(task.status.state) &&
      task.id !== finished?.id &&
      !isFallback(task),
  )
  for (const task of ended.slice(0, Math.max(0, ended.length - limit))) maybeDelete(plan, task)
}

/** Stops and then deletes the tasks of a removed service. */
export function reapOrphans(plan: Plan, tasks: readonly Task[]): void {
  for (const task of tasks) {
    if (!applyRule(plan, 'remove-service', task)) return
    const current = plan.get('tasks', task.id)
    if (current !== undefined) maybeReap(plan, current)
  }
}

/** Deletes a task that is marked for removal, or orphans one whose node has been removed. */
function maybeReap(plan: Plan, task: Task): void {
  if (task.desiredState === 'remove') maybeDelete(plan, task)
  else if (!isUnassigned(task) && !isTerminal(task.status.state) && !plan.get('nodes', task.nodeId))
    orphanTask(plan, task)
}

function maybeDelete(plan: Plan, task: Task): void {
  if (!hasStopped(plan, task) || mayHoldLease(plan, task)) return
  if (plan.hasCapacity()) plan.remove('tasks', task.id)
}

/** The next leader could not learn of a lease, and of its length, if its task were deleted. */
function mayHoldLease(plan: Plan, task: Task): boolean {
  if (!isSingle(task) || !mayBeRunning(task)) return false
  // The task can be granted a lease until its shutdown is committed.
  if (shouldRun(plan.store.get('tasks', task.id) ?? task)) return true
  const untilMs = plan.context.leases?.heldUntilMs(task) ?? 0
  if (untilMs > plan.context.nowMs) plan.requeueSlotAt(task, untilMs)
  return untilMs > plan.context.nowMs
}

/**
 * Returns how many finished tasks to keep per slot, where a negative number means all. If restart
 * attempts are limited, the task of every attempt is kept.
 */
function historyLimit(plan: Plan, service: Service): number {
  const cluster = plan.store.cluster()
  const limit = cluster?.spec.Orchestration?.TaskHistoryRetentionLimit ?? TASK_HISTORY_DEFAULT
  const attempts = service.spec.TaskTemplate.RestartPolicy?.MaxAttempts ?? 0
  return limit >= 0 && attempts > 0 ? attempts + 1 : limit
}

/** Marks a task as orphaned because its node will never report on it again. */
export function orphanTask(plan: Plan, task: Task): void {
  plan.maybePut('tasks', { ...task, status: plan.finalStatus(task, 'orphaned', 'node is gone') })
}

/** Deletes removed networks whose last tasks have stopped. */
export function reapNetworks(plan: Plan): void {
  const { removedNetworks, networkTasks } = plan.indexes
  for (const id of removedNetworks) {
    const isInUse = networkTasks
      .members(id)
      .some((task) => !hasStopped(plan, task) && isStopping(plan, task))
    if (!isInUse && plan.hasCapacity()) plan.remove('networks', id)
  }
}
