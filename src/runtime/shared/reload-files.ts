/**
 * Replaces the configs of a running task and signals its process. A program that has just started
 * may have read the old files but not yet installed a handler, so the signal waits for one.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { signalProcess } from '../../host/process-identity.ts'
import type { ReloadCapability, ReloadRequest } from '../capabilities.ts'
import { markNotified, replaceMemoryFiles } from './memory-files.ts'
import { canReplaceMounts } from './replace-mount.ts'
import { handlesSignal } from './signal-handlers.ts'
import { TaskFiles } from './task-files.ts'

const POLL_MS = 100

/** Returns the `reload` capability for tasks on the host's kernel, if the kernel supports it. */
export function reloadCapability(clock: Clock): { readonly reload?: ReloadCapability } {
  if (!canReplaceMounts()) return {}
  return { reload: { reload: (directory, request) => reloadFiles(clock, directory, request) } }
}

async function reloadFiles(
  clock: Clock,
  directory: string,
  { files, signalNumber, handlerDeadlineMs, signal }: ReloadRequest,
): Promise<void> {
  const identity = await new TaskFiles(directory).readProcess()
  if (identity === undefined) return
  const { pid } = identity
  if (!(await replaceMemoryFiles(directory, { pid, files }))) return
  while (!(await handlesSignal(pid, signalNumber)) && clock.monotonicMs() < handlerDeadlineMs) {
    await delay(clock, POLL_MS, signal)
  }
  signalProcess(identity, signalNumber)
  await markNotified(directory)
}
