/** Finds the host processes that belong to a container. */
import { readdir, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrno, readTextFile } from '../../base/json-file.ts'
import { findCgroups } from './cgroup.ts'

/** Index of field 6 of `/proc/PID/stat`, counted from the state field that follows the name. */
const SESSION_INDEX = 3

/** Lists the processes of container `id`, whose init process is `initPid`. */
export async function containerProcesses(initPid: number, id: string): Promise<readonly number[]> {
  const [directory] = (await findCgroups(initPid, id)).values()
  if (directory !== undefined) {
    const list = await readTextFile(join(directory, 'cgroup.procs'))
    return (list?.split('\n') ?? []).filter((pid) => pid !== '').map(Number)
  }
  // The container has no cgroup, so list the processes in its PID namespace.
  return processesWithSameAttribute(initPid, readPidNamespace)
}

/** Lists the processes in the session that `leader` leads. */
export function sessionProcesses(leader: number): Promise<readonly number[]> {
  return processesWithSameAttribute(leader, async (pid) => {
    const stat = (await readTextFile(`/proc/${pid}/stat`)) ?? ''
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[SESSION_INDEX]
  })
}

/** Lists the processes for which `readAttribute` returns the same value as for `initPid`. */
async function processesWithSameAttribute(
  initPid: number,
  readAttribute: (pid: number) => Promise<string | undefined>,
): Promise<readonly number[]> {
  const pids = (await readdir('/proc')).filter((name) => /^\d+$/.test(name)).map(Number)
  const expected = await readAttribute(initPid)
  const attributes = await Promise.all(pids.map(readAttribute))
  return pids.filter((_, index) => expected !== undefined && attributes[index] === expected)
}

async function readPidNamespace(pid: number): Promise<string | undefined> {
  try {
    return await readlink(`/proc/${pid}/ns/pid`)
  } catch (error) {
    // The process has exited or is a kernel thread.
    if (hasErrno(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined
    throw error
  }
}
