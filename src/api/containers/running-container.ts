/** Checks that a container can run or connect to a process. */
import { errorJson, type Reply } from '../../http/reply.ts'
import { isUp } from '../../containers/container-state.ts'
import type { ContainerOperations, NodeContainer } from '../../containers/interfaces.ts'

/** Returns Docker's 409 response if the container is stopped, restarting or paused. */
export async function rejectUnlessRunning(
  operations: ContainerOperations,
  container: NodeContainer,
  action: 'exec' | 'attach',
): Promise<Reply | undefined> {
  const conflict = (state: string): Reply => errorJson(409, `container ${container.id} is ${state}`)
  if (!isUp(container)) return conflict('not running')
  if (container.local?.status === 'restarting') {
    return conflict('restarting, wait until the container is running')
  }
  const isPaused = await operations.isFrozen(container)
  return isPaused ? conflict(`paused, unpause the container before ${action}`) : undefined
}
