import { readFile, readdir } from 'node:fs/promises'
import { hasErrno } from '../../base/errors.ts'
import { identifyProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import type { TaskFiles } from './task-files.ts'

/**
 * Finds a task's monitor by the argument that names its exit file or directory. This reads the
 * command line of every process, so use it only when a monitor is overdue.
 */
export async function findMonitor(files: TaskFiles): Promise<ProcessIdentity | undefined> {
  const markers = new Set([`--exit-dir=${files.exitDirectory}`, files.exit])
  for (const pid of (await readdir('/proc')).map(Number).filter(Number.isInteger)) {
    if ((await readArguments(pid)).some((word) => markers.has(word))) return identifyProcess(pid)
  }
  return undefined
}

/** The read is asynchronous, because it blocks while the process is being swapped in. */
async function readArguments(pid: number): Promise<readonly string[]> {
  try {
    return (await readFile(`/proc/${pid}/cmdline`, 'utf8')).split('\0')
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH', 'EACCES', 'EPERM')) return []
    throw error
  }
}
