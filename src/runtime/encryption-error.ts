/** A node that cannot encrypt traffic must not run tasks that rely on encryption. */
import { preconditionError, type SwarmError } from '../base/errors.ts'

/** Builds the error for a task that needs an encrypted network on a node that cannot encrypt. */
export function cannotEncryptError(taskId: string): SwarmError {
  const problem = 'is on an encrypted network, but this node cannot encrypt traffic'
  return preconditionError(`task ${taskId} ${problem}; run skein doctor on this node to see why`)
}
