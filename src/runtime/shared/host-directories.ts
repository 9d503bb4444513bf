/**
 * Creates the source of an anchored bind mount once. The anchor volume has a receipt for each
 * path that a task has used, so a path that disappears later is not replaced by an empty directory.
 */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { lchown, lstat, mkdir, stat } from 'node:fs/promises'
import { dirname, isAbsolute, join } from 'node:path'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { makeDirectoryDurably } from '../../host/files/durable-directory.ts'
import { anchoredPathOf, pathsOverlap } from '../../store/specs/compose-mounts.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Owner } from './id-mapping.ts'

interface HostDirectory {
  readonly path: string
  readonly anchor: string
  readonly receipt: string
}

/** Only the task's own bind mounts count, because those are what the policy has admitted. */
function hostDirectories(mounts: readonly MountSpec[], volumesDirectory: string): HostDirectory[] {
  const paths = mounts.flatMap(({ Type: type, Source: path = '', BindOptions: options }) =>
    type === 'bind' && isAbsolute(path) && options?.CreateMountpoint !== true ? path : [],
  )
  return mounts.flatMap((mount) => {
    const [anchored, anchor = ''] = [anchoredPathOf(mount), mount.Source]
    if (anchored === undefined || !VOLUME_NAME.test(anchor)) return []
    return paths
      .filter((path) => pathsOverlap(path, anchored))
      .map((path) => {
        const name = createHash('sha256').update(path).digest('hex')
        return { path, anchor, receipt: join(volumesDirectory, anchor, name) }
      })
  })
}

async function isMissing(path: string): Promise<boolean> {
  return (await stat(path).catch(ignoreErrno('ENOENT', 'ENOTDIR'))) === undefined
}

/** Returns the paths that a task has used on this node, and that are gone. */
export async function findLostDirectories(
  mounts: readonly MountSpec[],
  volumesDirectory: string,
): Promise<HostDirectory[]> {
  const lost: HostDirectory[] = []
  for (const directory of hostDirectories(mounts, volumesDirectory)) {
    if (existsSync(directory.receipt) && (await isMissing(directory.path))) lost.push(directory)
  }
  return lost
}

/** `owner` has the host's IDs. It is undefined if the daemon cannot change owners. */
export async function createHostDirectories(
  mounts: readonly MountSpec[],
  volumesDirectory: string,
  owner: Owner | undefined,
): Promise<void> {
  const directories = hostDirectories(mounts, volumesDirectory)
  // Parents come first, so that they get the owner too.
  for (const { path, receipt } of directories.toSorted((a, b) => a.path.length - b.path.length)) {
    if (existsSync(receipt)) continue
    if (await isMissing(path)) {
      if (await lstat(path).catch(ignoreErrno('ENOENT'))) {
        throw new SwarmError('INVALID_ARGUMENT', `bind source ${path} is a broken symbolic link`)
      }
      await makeDirectoryDurably(path, 0o755)
      if (owner !== undefined) await lchown(path, owner.uid, owner.gid)
    }
    // A receipt is a directory, because mkdir(2) never follows a link.
    await mkdir(receipt).catch(ignoreErrno('EEXIST'))
    await syncPath(dirname(receipt))
  }
}
