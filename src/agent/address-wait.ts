/** A fixed address can pass from one service to another, whose tasks are replaced separately. */
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import type { NodeTasks } from './runner-components.ts'
import type { TaskWait } from './task-hooks.ts'

/** Waits until no other task on this node uses one of the task's addresses. @throws on an abort */
export async function untilAddressesFree(
  nodeTasks: NodeTasks | undefined,
  { id, networks = [] }: Task,
  { signal, onWaiting }: TaskWait,
): Promise<void> {
  for (const { address } of networks) {
    if (address === undefined || nodeTasks === undefined) continue
    for (const other of nodeTasks.list()) {
      const isHolder = other.networks?.some((attachment) => attachment.address === address)
      if (other.id === id || other.status.container === undefined || isHolder !== true) continue
      if (!isTerminal(other.status.state))
        await onWaiting(
          `waiting for the address ${address}, which service ${other.serviceName} has`,
        )
      await nodeTasks.untilReleased(other.id, signal)
    }
  }
}
