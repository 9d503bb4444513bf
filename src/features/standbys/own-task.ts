import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { compareTaskStates, isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import { hasFullName, slotName } from '../../store/task-names.ts'

/**
 * Finds one of this node's `tasks` by its service, slot, full name or ID. The ID of an ended task
 * stands for its slot, because holding a task replaces it.
 * @throws NOT_FOUND, INVALID_ARGUMENT
 */
export function findOwnTask(tasks: readonly Task[], name: string): Task {
  const named = tasks.filter(
    (task) => [task.serviceName, slotName(task)].includes(name) || hasFullName(task, name),
  )
  // A short name, such as `db`, must not select another service's task by the start of its ID.
  const matches =
    named.length > 0 || name.length < 12 ? named : tasks.filter(({ id }) => id.startsWith(name))
  const slots = new Set(matches.map(slotKey))
  const live = tasks
    .filter((task) => slots.has(slotKey(task)) && shouldRun(task) && !isTerminal(task.status.state))
    .toSorted((a, b) => compareTaskStates(b.status.state, a.status.state))
  const names = [...new Set(live.map(slotName))].toSorted()
  if (names.length > 1) {
    throw invalidArgument(
      `${name} has several tasks on this node; choose one of ${nameList(names)}`,
    )
  }
  if (live[0] !== undefined) return live[0]
  const inStack = tasks.find((task) => shouldRun(task) && task.serviceName.endsWith(`_${name}`))
  const advice =
    inStack === undefined
      ? 'check the name, and run the command on the node that has the task or its standby'
      : `did you mean ${inStack.serviceName}?`
  throw new SwarmError('NOT_FOUND', `${name} has no task on this node; ${advice}`)
}
