/** A node must not run a task without a kind of network that the task relies on. */
import { preconditionError, SwarmError } from '../base/errors.ts'

/** Builds the error for a task that needs an encrypted network on a node that cannot encrypt. */
export function cannotEncryptError(taskId: string): SwarmError {
  const problem = 'is on an encrypted network, but this node cannot encrypt traffic'
  return preconditionError(`task ${taskId} ${problem}; run skein doctor on this node to see why`)
}

export function noBridgesError(taskId: string): SwarmError {
  const reason = 'this node has no kernel networking for tasks; run skein doctor there to see why'
  return new SwarmError(
    'RUNTIME_FAILED',
    `task ${taskId}: cannot join a bridge with a subnet: ${reason}`,
  )
}
