/** Questions about a task, or a change to it, that need nothing else. */
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import { holdsResources, isTerminal, type Task } from '../../store/tables/tasks.ts'

/** Whether the task has not been assigned to a node, so that only the leader can end it. */
export function isUnassigned({ status: { state } }: Task): boolean {
  return state === 'pending' || state === 'new'
}

/** Whether the task should be running, now or after a delay. */
export function shouldRun(task: Task): boolean {
  return !isTerminal(task.desiredState)
}

/** Whether the task is waiting for the scheduler. */
export function isPending(task: Task): boolean {
  return isUnassigned(task) && shouldRun(task)
}

/** Whether the scheduler has found no node for the task. */
export function isUnplaced(task: Task): boolean {
  return isUnassigned(task) && task.status.err !== undefined
}

export function hasFailed({ status: { state } }: Task): boolean {
  return state === 'failed' || state === 'rejected'
}

export function isStandby(task: Task): boolean {
  return task.standby !== undefined
}

export function withoutStandbys(tasks: readonly Task[]): Task[] {
  return tasks.filter((task) => !isStandby(task))
}

/** Orders tasks oldest first. */
export function byAge(a: Task, b: Task): number {
  return (
    a.meta.createdVersion - b.meta.createdVersion || a.attempt - b.attempt || (a.id < b.id ? -1 : 1)
  )
}

/** Whether the change frees something that the task held on its node. */
export function isReleased(before: Task | undefined, after: Task | undefined): boolean {
  if (before === undefined || isUnassigned(before) || !holdsResources(before)) return false
  return after === undefined || !holdsResources(after) || shouldRun(after) !== shouldRun(before)
}

/** Whether the change puts the task on a node. */
export function isPlaced(before: Task | undefined, after: Task | undefined): boolean {
  return (
    after !== undefined && !isUnassigned(after) && (before === undefined || isUnassigned(before))
  )
}

export type SingleTask = Task & { readonly partition: TaskContract }

/** Whether the task may only run under a lease that excludes the other tasks of its slot. */
export function isSingle(task: Task): task is SingleTask {
  return task.partition?.mode === 'single'
}

/** Only a node can report that its task has ended. An orphaned task was given up by the leader. */
export function mayBeRunning(task: Task): boolean {
  const { state } = task.status
  return state === 'orphaned' || !(isTerminal(state) || isUnassigned(task))
}
