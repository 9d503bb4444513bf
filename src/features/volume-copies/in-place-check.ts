/** An installation cannot be undone, so whatever could stop it must be found before the commit. */
import { constants } from 'node:fs'
import { access, open, type FileHandle } from 'node:fs/promises'
import { hasErrno } from '../../base/errors.ts'
import { openFile, type OpenLocation } from '../../host/files/rooted-files.ts'
import { inodeAttributes } from '../../host/system-calls.ts'

const DIRECTORY_FLAGS = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW

/**
 * Whether an entry can be patched, replaced or removed. A rename from `staging` cannot cross into
 * another subvolume, or into the directory of another project quota.
 */
export async function isChangeable(location: OpenLocation, staging: string): Promise<boolean> {
  const { directory, name, stats } = location
  if (stats === undefined || !(stats.isFile() || stats.isDirectory())) return true
  try {
    if (stats.isFile()) {
      await using file = await openFile(location)
      return file !== undefined && !inodeAttributes(file.fd).isLocked
    }
    await access(directory.at(name), constants.W_OK)
    await using target = await open(directory.at(name), DIRECTORY_FLAGS)
    await using source = await open(staging, DIRECTORY_FLAGS)
    return !inodeAttributes(target.fd).isLocked && (await areTogether(source, target))
  } catch (error) {
    if (hasErrno(error, 'EACCES', 'EPERM')) return false
    throw error
  }
}

async function areTogether(a: FileHandle, b: FileHandle): Promise<boolean> {
  const isSameProject = inodeAttributes(a.fd).projectId === inodeAttributes(b.fd).projectId
  return isSameProject && (await a.stat()).dev === (await b.stat()).dev
}
