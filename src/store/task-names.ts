/**
 * Skein numbers every slot from 1, but Docker numbers the slots of a replicated job from 0, and the
 * docker CLI waits for exactly those. Docker clients therefore get Docker's numbers. The store,
 * templates, container names and the skein CLI of every release use Skein's.
 */
import type { Task } from './tables/tasks.ts'

/** Returns the task with the slot number that Docker would have given it. */
export function withDockerSlot(task: Task): Task {
  return task.jobIteration === undefined || task.slot === 0
    ? task
    : { ...task, slot: task.slot - 1 }
}

/** Returns Docker's name for a task: `web.1.<id>`, or `web.<node id>.<id>` if it has no slot. */
export function taskName(task: Task): string {
  return `${slotName(task)}.${task.id}`
}

/** Returns the task's name without its ID. */
export function slotName(task: Task): string {
  return `${task.serviceName}.${task.slot > 0 ? task.slot : task.nodeId}`
}

/** Whether `name` is the task's name, with either Skein's or Docker's slot number. */
export function hasFullName(task: Task, name: string): boolean {
  return name === taskName(task) || name === taskName(withDockerSlot(task))
}
