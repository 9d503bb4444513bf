/** Finds the host processes that belong to a container. */
import { readlinkSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { catching, ignoreErrno } from '../../base/errors.ts'
import { sharedCall } from '../../base/shared-call.ts'
import { findCgroups } from './cgroup.ts'
import { readKernelFile } from './kernel-file.ts'

/** Index of field 6 of `/proc/PID/stat`, counted from the state field that follows the name. */
const SESSION_INDEX = 3

type AttributeReader = (pid: number) => string | undefined

/** Concurrent calls share one scan of /proc, so measuring all containers needs only one. */
export class ProcessFinder {
  readonly #inSession = processMatcher(readSession)
  readonly #inNamespace = processMatcher((pid) => readNamespace(pid, 'pid'))

  /** Lists the processes of container `id`, whose init process is `initPid`. */
  async inContainer(initPid: number, id: string): Promise<readonly number[]> {
    const [directory] = (await findCgroups(initPid, id)).values()
    if (directory === undefined) return this.#inNamespace(initPid)
    const list = readKernelFile(join(directory, 'cgroup.procs')).split('\n')
    return list.filter((pid) => pid !== '').map(Number)
  }

  /** Lists the processes in the session that `leader` leads. */
  inSession(leader: number): Promise<readonly number[]> {
    return this.#inSession(leader)
  }
}

/** Returns a function that lists the processes with the same attribute as a given one. */
function processMatcher(read: AttributeReader): (pid: number) => Promise<readonly number[]> {
  const scan = sharedCall(async () => {
    const pids = (await readdir('/proc')).filter((name) => /^\d+$/.test(name)).map(Number)
    return Map.groupBy(pids, read)
  })
  return async (pid) => {
    const groups = await scan()
    const attribute = read(pid)
    // The process may have started after a shared scan had listed /proc.
    return attribute === undefined ? [] : (groups.get(attribute) ?? [pid])
  }
}

function readSession(pid: number): string | undefined {
  const stat = readKernelFile(`/proc/${pid}/stat`)
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[SESSION_INDEX]
}

/** Identifies a namespace of a process. Undefined if it has exited or is a kernel thread. */
export function readNamespace(pid: number | 'self', kind: 'pid' | 'net'): string | undefined {
  const path = `/proc/${pid}/ns/${kind}`
  return catching(() => readlinkSync(path), ignoreErrno('ENOENT', 'ESRCH', 'EACCES'))
}
