/** Examines the directory of a repository on this host. */
import { realpath } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { findMount, type MountEntry } from '../../host/mount-table.ts'

const IN_MEMORY = /^(?:tmpfs|devtmpfs|ramfs|autofs)$/
const SHARED = /^(?:nfs4?|cifs|smb3|ceph|lustre|9p|virtiofs|fuse\..*)$/

/** Resolves symbolic links in the part of `path` that exists. */
export async function resolveDirectory(path: string): Promise<string> {
  try {
    return await realpath(path)
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR')) throw error
    return join(await resolveDirectory(dirname(path)), basename(path))
  }
}

/**
 * Classifies the storage at a resolved path. `system` is what remains at a mount point whose disk
 * is missing: memory, or the file system of the root or of the data directory.
 */
export function storageAt(
  table: readonly MountEntry[],
  { path, dataDirectory }: { readonly path: string; readonly dataDirectory: string },
): 'system' | 'disk' | 'share' {
  const mount = findMount(table, path)
  // Btrfs subvolumes of one disk can have different device numbers, but have the same source.
  const isSystem = ['/', dataDirectory].some((other) => {
    const { device, source } = findMount(table, other) ?? {}
    return device === mount?.device || source === mount?.source
  })
  if (mount === undefined || isSystem || IN_MEMORY.test(mount.fileSystem)) return 'system'
  return SHARED.test(mount.fileSystem) ? 'share' : 'disk'
}
