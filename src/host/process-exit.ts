/** Reports the exit of a process without polling, through the addon (`native/exit.c`). */
import { loadNative } from './addon.ts'
import { isAlive, type ProcessIdentity } from './process-identity.ts'

/**
 * Calls `onExit` when the process exits, unless the result has been disposed of. Returns undefined
 * if the process has already exited or cannot be watched, in which case the caller has to poll.
 */
export function maybeWatchExit(
  identity: ProcessIdentity,
  onExit: () => void,
): Disposable | undefined {
  const addon = loadNative()
  if (addon.type === 'absent') return undefined
  const watch = new DisposableStack()
  try {
    const handle = addon.native.watchExit(identity.pid, onExit)
    watch.defer(() => addon.native.unwatchExit(handle))
  } catch (error) {
    // The process is gone, the kernel is older than 5.3, or the daemon is out of descriptors.
    if (error instanceof Error && 'errno' in error) return undefined
    throw error
  }
  // If the process is alive now, the watch cannot belong to another one with the same PID.
  if (isAlive(identity)) return watch
  watch.dispose()
  return undefined
}
