/** Which processes of this host are a container's. */
import { readdir, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrno, readTextFile } from '../../base/json-file.ts'
import { cgroupsOf } from './cgroup.ts'

/** Field 6 of `/proc/PID/stat`, counted from the state, which follows the name. */
const SESSION_INDEX = 3

/** Those of the container `id` whose first process is `first`. */
export async function containerProcesses(first: number, id: string): Promise<readonly number[]> {
  const [directory] = (await cgroupsOf(first, id)).values()
  if (directory !== undefined) {
    const list = await readTextFile(join(directory, 'cgroup.procs'))
    return (list?.split('\n') ?? []).filter((pid) => pid !== '').map(Number)
  }
  // Without a cgroup of its own: what is in its pid namespace.
  return processesWith(first, pidNamespaceOf)
}

/** Those of the session that the process `leader` leads. */
export function sessionProcesses(leader: number): Promise<readonly number[]> {
  return processesWith(leader, async (pid) => {
    const stat = (await readTextFile(`/proc/${pid}/stat`)) ?? ''
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[SESSION_INDEX]
  })
}

/** Those of which `traitOf` says the same as of `first`. */
async function processesWith(
  first: number,
  traitOf: (pid: number) => Promise<string | undefined>,
): Promise<readonly number[]> {
  const pids = (await readdir('/proc')).filter((name) => /^\d+$/.test(name)).map(Number)
  const own = await traitOf(first)
  const traits = await Promise.all(pids.map(traitOf))
  return pids.filter((_, index) => own !== undefined && traits[index] === own)
}

async function pidNamespaceOf(pid: number): Promise<string | undefined> {
  try {
    return await readlink(`/proc/${pid}/ns/pid`)
  } catch (error) {
    // It has ended, or is the kernel's.
    if (hasErrno(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined
    throw error
  }
}
