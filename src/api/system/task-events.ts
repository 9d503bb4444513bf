/** Events of the containers of this node's tasks, made of what the node reported to the swarm. */
import type { ContainerEvent } from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change } from '../../store/view.ts'
import { containerLabels } from '../containers/container-filters.ts'
import { taskName } from '../lookup.ts'

/** What a change says about a container of the node `nodeId`. */
export function taskEvents(change: Change, nodeId: string | undefined): readonly ContainerEvent[] {
  if (change.table !== 'tasks') return []
  const task = change.after ?? change.before
  const container = task?.status.container
  if (task === undefined || container === undefined || task.nodeId !== nodeId) return []
  const { id, exitCode } = container
  const { Image: image } = task.spec.ContainerSpec
  const attributes = { ...containerLabels(task), image, name: taskName(task) }
  const known = pastOf(change.before)
  const past = change.after === undefined ? ['die', 'destroy'] : pastOf(task)
  return past
    .filter((action) => !known.includes(action))
    .map((action) => {
      const end = action === 'die' && exitCode !== undefined && { exitCode: String(exitCode) }
      return { id, action, attributes: { ...attributes, ...end } }
    })
}

/** What must have happened to a task's container for it to be as it is. */
function pastOf(task: Task | undefined): readonly string[] {
  if (task?.status.container === undefined) return []
  const { state, health = 'starting' } = task.status
  if (isTerminal(state)) return ['create', 'start', 'die']
  return ['create', 'start', ...(health === 'starting' ? [] : [`health_status: ${health}`])]
}
