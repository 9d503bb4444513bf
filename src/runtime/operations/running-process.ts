/** Finds and signals a task's init process. */
import { SwarmError } from '../../base/errors.ts'
import { isAlive, signalProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'

/** @throws FAILED_PRECONDITION if the task is not running */
export async function runningProcess(files: TaskFiles): Promise<ProcessIdentity> {
  const identity = await files.readProcess()
  if (identity !== undefined && files.wasStarted() && isAlive(identity)) return identity
  throw notRunningError(files.id)
}

/** Returns the init process of the task in `directory`, or undefined if it is not alive. */
export async function findProcess(directory: string): Promise<ProcessIdentity | undefined> {
  const identity = await new TaskFiles(directory).readProcess()
  return identity !== undefined && isAlive(identity) ? identity : undefined
}

/** @throws FAILED_PRECONDITION if the task is not running */
export async function signalTask(files: TaskFiles, signalNumber: number): Promise<void> {
  if (signalProcess(await runningProcess(files), signalNumber)) return
  throw notRunningError(files.id)
}

export function notRunningError(id: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `container ${id} is not running`)
}
