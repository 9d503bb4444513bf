/**
 * Removes a container's cgroup, which is normally the runtime's job. A container that shares its
 * PID namespace can leave processes behind when its init exits, and only the cgroup lists them.
 */
import { existsSync } from 'node:fs'
import { readdir, rmdir } from 'node:fs/promises'
import { constants } from 'node:os'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, hasErrno, ignoreErrno } from '../../base/errors.ts'
import { readJsonFile, readTextFile } from '../../base/json-file.ts'
import { identifyProcess, signalProcess } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { hierarchies } from './cgroup-parent.ts'
import type { OciSpec } from './spec.ts'

/** How long to wait for killed processes to exit. */
const EXIT_TIMEOUT_MS = 10_000
const POLL_MS = 10

/**
 * Kills the processes of the container in `directory`, and removes its cgroup. Idempotent.
 * @throws TIMED_OUT if a process does not exit
 */
export async function removeCgroup(clock: Clock, directory: string): Promise<void> {
  const { id } = new TaskFiles(directory)
  const spec = (await readJsonFile(join(directory, 'config.json'))) as OciSpec | undefined
  const cgroup = spec?.linux['cgroupsPath']
  // Any other cgroup could hold processes that are not the container's.
  if (typeof cgroup !== 'string' || !cgroup.endsWith(`/${id}`)) return
  const deadline = clock.monotonicMs() + EXIT_TIMEOUT_MS
  for (const path of hierarchies().map((hierarchy) => join(hierarchy, cgroup))) {
    while (existsSync(path) && !(await tryRemove(path))) {
      if (clock.monotonicMs() > deadline) {
        throw new SwarmError('TIMED_OUT', `container ${id}: the processes in ${path} did not exit`)
      }
      await delay(clock, POLL_MS)
    }
  }
}

/** Kills the processes in a cgroup and its children. Returns false until they have all exited. */
async function tryRemove(path: string): Promise<boolean> {
  const members = (await readTextFile(join(path, 'cgroup.procs'))) ?? ''
  for (const [pid] of members.matchAll(/^[1-9]\d*$/gm)) {
    const identity = identifyProcess(Number(pid))
    if (identity !== undefined) signalProcess(identity, constants.signals.SIGKILL)
  }
  const entries = await readdir(path, { withFileTypes: true }).catch(ignoreErrno('ENOENT'))
  for (const entry of entries ?? []) {
    if (entry.isDirectory()) await tryRemove(join(path, entry.name))
  }
  try {
    await rmdir(path)
  } catch (error) {
    if (hasErrno(error, 'EBUSY')) return false
    // systemd removes the cgroups of a scope that has ended.
    if (!hasErrno(error, 'ENOENT', 'EROFS')) throw error
  }
  return true
}
