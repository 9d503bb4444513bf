/**
 * Derives events for this node's task containers from the task statuses that the node reported to
 * the swarm.
 */
import type { ContainerEvent } from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change } from '../../store/view.ts'
import { containerLabels } from '../containers/container-filters.ts'
import { taskName } from '../lookup.ts'

/** Returns the container events that a change implies on the node `nodeId`. */
export function taskEvents(change: Change, nodeId: string | undefined): readonly ContainerEvent[] {
  if (change.table !== 'tasks') return []
  const task = change.after ?? change.before
  const container = task?.status.container
  if (task === undefined || container === undefined || task.nodeId !== nodeId) return []
  const { id, exitCode } = container
  const { Image: image } = task.spec.ContainerSpec
  const attributes = { ...containerLabels(task), image, name: taskName(task) }
  const previousActions = impliedActions(change.before)
  const actions = change.after === undefined ? ['die', 'destroy'] : impliedActions(task)
  return actions
    .filter((action) => !previousActions.includes(action))
    .map((action) => {
      const exitAttributes = action === 'die' &&
        exitCode !== undefined && { exitCode: String(exitCode) }
      return { id, action, attributes: { ...attributes, ...exitAttributes } }
    })
}

/** Returns the actions that must have occurred for a task's container to reach its state. */
function impliedActions(task: Task | undefined): readonly string[] {
  if (task?.status.container === undefined) return []
  const { state, health = 'starting' } = task.status
  if (isTerminal(state)) return ['create', 'start', 'die']
  return ['create', 'start', ...(health === 'starting' ? [] : [`health_status: ${health}`])]
}
