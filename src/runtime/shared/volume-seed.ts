/**
 * Copies an image's files into a new volume.
 *
 * cp(1) is fast and can use reflinks, but it writes by path, so it is only safe where no container
 * can insert a symbolic link. For a named volume, cp therefore fills a private directory, whose
 * entries are then renamed into the volume. If renaming is not possible, for example on a mounted
 * network share, the files are copied one by one through file descriptors.
 */
import { lutimes, mkdtemp, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { Directory } from '../../host/files/rooted-files.ts'
import { runTool } from '../../host/run-command.ts'
import { hasErrno } from '../../base/errors.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Timeout for the copy. It allows for gigabytes on a slow SD card. */
const COPY_TIMEOUT_MS = 60 * 60_000

/**
 * Populates a directory that no container has mounted, and copies the owner and mode of `source`.
 */
export async function seedPrivateDirectory(source: Directory, directory: string): Promise<void> {
  const argv = ['cp', '--archive', '--reflink=auto', '--', '/proc/self/fd/3/.', directory]
  await runTool(argv, { timeoutMs: COPY_TIMEOUT_MS, descriptors: [source.descriptor] })
}

/** Populates a volume that running containers may have mounted, staging the copy in `scratch`. */
export async function seedSharedVolume(
  source: Directory,
  volume: string,
  scratch: string,
): Promise<void> {
  const isSameDisk = (await stat(volume)).dev === (await stat(scratch)).dev
  if (isSameDisk && (await trySeedByRename(source, volume, scratch))) return
  const { copyTree } = await import('../../host/files/tree-copy.ts')
  await copyTree(source, volume)
}

/**
 * Copies the files to a staging directory and renames them into the volume. Returns false if the
 * volume is on another mount or has conflicting files.
 */
async function trySeedByRename(
  source: Directory,
  volume: string,
  scratch: string,
): Promise<boolean> {
  const staging = await mkdtemp(join(scratch, 'seed-'))
  try {
    await seedPrivateDirectory(source, staging)
    const { atimeMs, mtimeMs } = await stat(staging)
    await using from = await Directory.openRoot(staging)
    await using to = await Directory.openRoot(volume)
    for (const name of await from.names()) await rename(from.at(name), to.at(name))
    // The staging directory is empty now, so this only copies its owner, mode and attributes.
    await seedPrivateDirectory(from, volume)
    await lutimes(to.at('.'), atimeMs / 1000, mtimeMs / 1000)
    return true
  } catch (error) {
    if (hasErrno(error, 'EXDEV', 'ENOTEMPTY', 'EEXIST', 'EISDIR', 'ENOTDIR')) return false
    throw error
  } finally {
    await removeTree(staging)
  }
}
