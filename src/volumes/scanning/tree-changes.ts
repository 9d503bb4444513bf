/**
 * Adds, replaces and removes the files of a volume in place. The new files are staged in a tree of
 * their own, which is merged into the volume. Each rename takes a file out of that tree, so the
 * merge can be interrupted and repeated.
 */
import { rename } from 'node:fs/promises'
import { hasErrno } from '../../base/errors.ts'
import { SELINUX_LABEL } from '../../formats/tar/file-metadata.ts'
import { discardTree, type CleanUpComponents } from '../../host/clean-ups.ts'
import { Directory, toByteString, type FileLocation } from '../../host/files/rooted-files.ts'
import { readXattrs, removeXattr, setModifiedTime, setXattr } from '../../host/system-calls.ts'
import type { Entry } from './entry.ts'

export interface TreeChanges {
  /** Paths that the new copy does not have. Their parents stay. */
  readonly removed: readonly string[]
  /** The directories that stay, and whose metadata or list of files changes. */
  readonly directories: readonly Entry[]
}

type Paths = Readonly<Record<'volume' | 'changes' | 'discarded', string>>
type Remove = (location: FileLocation) => Promise<void>

/** Changes a volume that nothing is using. The caller must sync the result. */
export async function applyChanges(
  components: CleanUpComponents,
  paths: Paths,
  { removed, directories }: TreeChanges,
): Promise<void> {
  await using staged = await Directory.openRoot(paths.changes)
  await using root = await Directory.openRoot(paths.volume)
  const remove: Remove = async ({ directory, name, stats }) => {
    if (stats === undefined) return
    if (!stats.isDirectory()) return await directory.calls.unlink(directory.at(name))
    // Contents that cannot be removed must not block the volume.
    await rename(directory.at(name), paths.discarded)
    await discardTree(components, paths.discarded)
  }
  // Removals come first, to make room.
  await discardTree(components, paths.discarded)
  for (const path of removed) {
    await using location = await root.find(path, { followsLast: false })
    await remove(location)
  }
  await merge(staged, root, remove)
  for (const entry of directories) {
    await using location = await root.find(entry.path, { followsLast: false })
    await setMetadata(location, entry)
  }
}

async function merge(staged: Directory, target: Directory, remove: Remove): Promise<void> {
  for (const name of await staged.names()) {
    await using from = await staged.open(name)
    await using to = await target.open(name)
    if (from !== undefined && to !== undefined) await merge(from, to, remove)
    else {
      // A rename cannot replace a directory with a file, or the reverse.
      if (from !== undefined || to !== undefined) await remove(await target.entry(name))
      await rename(staged.at(name), target.at(name))
    }
  }
}

async function setMetadata({ directory, name }: FileLocation, entry: Entry): Promise<void> {
  const path = directory.at(name)
  await directory.calls.lchown(path, entry.uid, entry.gid)
  const wanted = new Set([SELINUX_LABEL, ...entry.xattrs.map(([key]) => toByteString(key))])
  for (const key of readXattrs(path, 'latin1').keys()) {
    try {
      if (!wanted.has(key)) removeXattr(path, Buffer.from(key, 'latin1'))
    } catch (error) {
      // XFS lists an ACL under two names, and removes both together.
      if (!hasErrno(error, 'ENODATA')) throw error
    }
  }
  for (const [key, value] of entry.xattrs) setXattr(path, key, Buffer.from(value, 'base64'))
  await directory.chmod(name, entry.mode)
  setModifiedTime(path, BigInt(entry.modifiedNs))
}
