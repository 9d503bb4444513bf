/** The state and labels by which containers are selected, for standalone containers and tasks. */
import type { ImageDetails } from '../image/interfaces.ts'
import type { ContainerStatus } from '../runtime/standalone-container.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import type { NodeContainer } from './interfaces.ts'
import { taskLabels } from '../store/task-names.ts'

/** Reports whether a container is running or waiting to restart. */
export function isUp({ local, task }: NodeContainer): boolean {
  if (local === undefined) return !isTerminal(task.status.state)
  return local.status === 'running' || local.status === 'restarting'
}

/** Returns undefined if the container has not exited or its exit code is unknown. */
export function exitCodeOf({ local, task }: NodeContainer): number | undefined {
  return local?.exitCode ?? task.status.container?.exitCode
}

/** Returns Docker's state name for a container. A paused container counts as running. */
export function stateOf({ task, local }: NodeContainer): ContainerStatus {
  if (local !== undefined) return local.status
  const { state, container } = task.status
  // A container starts running before its task counts as running, because the task may have to
  // become healthy first.
  if (state === 'running' || (state === 'starting' && container !== undefined)) return 'running'
  return isTerminal(task.status.state) ? 'exited' : 'created'
}

/** Returns a container's labels. For a service task, adds the labels that identify the task. */
export function containerLabels(task: Task, image?: ImageDetails): Record<string, string> {
  return taskLabels(task, image?.labels)
}
