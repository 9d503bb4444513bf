/** A node that can encrypt nothing runs no task that relies on it. */
import { SwarmError } from '../base/errors.ts'

/** What a task on an encrypted network is refused with where nothing can be encrypted. */
export function cannotEncrypt(taskId: string): SwarmError {
  const what = 'is on an encrypted network, and this node cannot encrypt'
  return new SwarmError(
    'FAILED_PRECONDITION',
    `task ${taskId}: ${what}; run skein doctor here to see why`,
  )
}
