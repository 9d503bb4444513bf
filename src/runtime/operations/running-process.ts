/** The first process of a task. */
import { SwarmError } from '../../base/errors.ts'
import { isAlive, signalProcess } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import type { TaskFiles } from '../shared/task-files.ts'

/** @throws FAILED_PRECONDITION it does not run */
export async function runningProcess(files: TaskFiles): Promise<ProcessIdentity> {
  const mark = await files.readProcess()
  if (mark !== undefined && files.wasStarted() && isAlive(mark)) return mark
  throw new SwarmError('FAILED_PRECONDITION', `container ${files.id} is not running`)
}

/** @throws FAILED_PRECONDITION it does not run */
export async function signalTask(files: TaskFiles, signalNumber: number): Promise<void> {
  if (signalProcess(await runningProcess(files), signalNumber)) return
  throw new SwarmError('FAILED_PRECONDITION', `container ${files.id} is not running`)
}
