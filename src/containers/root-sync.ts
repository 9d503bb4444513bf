/** Makes files that were copied into a container survive a power cut. */
import { access, constants } from 'node:fs/promises'
import { readMountTable } from '../host/mount-table.ts'
import { syncFileSystems } from '../host/files/durable-directory.ts'
import { hasErrno } from '../base/errors.ts'

/**
 * Flushes the file system of a container's root and those of its mounts, because an archive's paths
 * and the container's symbolic links can lead into any of them.
 * @throws RUNTIME_FAILED
 */
export async function syncRoot(root: string): Promise<void> {
  const [, pid] = /^\/proc\/(\d+)\/root$/.exec(root) ?? []
  const directories = [root]
  for (const { point } of pid === undefined ? [] : await readMountTable(pid)) {
    const path = `${root}${point}/.`
    if (!/^\/(proc|sys)(\/|$)/.test(point) && (await isReadable(path))) directories.push(path)
  }
  await syncFileSystems(directories)
}

/**
 * Returns false for a mounted file, a mount hidden by another mount, or a share that denies access.
 */
async function isReadable(directory: string): Promise<boolean> {
  try {
    await access(directory, constants.R_OK)
    return true
  } catch (error) {
    if (hasErrno(error, 'ENOTDIR', 'ENOENT', 'EACCES')) return false
    throw error
  }
}
