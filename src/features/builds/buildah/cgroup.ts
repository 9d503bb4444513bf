/** The cgroup of RUN steps. Its name is fixed, so that it can be removed after a crash. */
import { hash } from 'node:crypto'
import { rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrno } from '../../../base/errors.ts'
import { listDirectory } from '../../../base/json-file.ts'
import { CGROUP_ROOT } from '../../../host/mount-table.ts'

/** `directory` is the builder's, which tells apart the daemons on one machine. */
export function buildCgroup(directory: string): string {
  return `/skein-build-${hash('sha256', directory).slice(0, 12)}`
}

/** Removes the cgroup from every hierarchy. Returns false if it still has processes. */
export async function removeBuildCgroup(directory: string): Promise<boolean> {
  const hierarchies = await listDirectory(CGROUP_ROOT)
  let isRemoved = true
  for (const hierarchy of ['', ...hierarchies]) {
    try {
      await rmdir(join(CGROUP_ROOT, hierarchy, buildCgroup(directory)))
    } catch (error) {
      if (hasErrno(error, 'EBUSY')) isRemoved = false
      else if (!hasErrno(error, 'ENOENT', 'ENOTDIR', 'EROFS', 'EACCES')) throw error
    }
  }
  return isRemoved
}
