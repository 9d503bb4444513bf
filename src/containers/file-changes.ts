/**
 * Lists the changes that a container has made to its image's files. The overlayfs upper directory
 * holds exactly those changes. In it, a character device with device number 0,0 (a whiteout) hides
 * a file of the lower layers. Source: the kernel's `filesystems/overlayfs.rst`.
 */
import { existsSync, type Stats } from 'node:fs'
import { dirname } from 'node:path'
import type { FileChange } from './interfaces.ts'
import { SwarmError } from '../base/errors.ts'
import { Directory, fromByteString } from '../host/files/rooted-files.ts'

/** Files that are mounted into every container, on empty placeholders created for that purpose. */
const MOUNTED_FILES = ['/etc/hosts', '/etc/hostname', '/etc/resolv.conf'] as const
const MOUNTED_FILE_SET: ReadonlySet<string> = new Set(MOUNTED_FILES)

/**
 * Lists the changes in the upper directory. `layers` are the image's layer directories, lowest
 * first.
 * @throws UNAVAILABLE if the container's files are a copy of the image instead of an overlay
 */
export async function listFileChanges(
  upper: string,
  layers: readonly string[],
): Promise<readonly FileChange[]> {
  if (!existsSync(upper)) {
    const reason = 'this node copies the image for each container, or the container was removed'
    throw new SwarmError('UNAVAILABLE', `diff: changes are not available: ${reason}`)
  }
  await using opened = new AsyncDisposableStack()
  const lowerDirectories: Directory[] = []
  for (const layer of layers.toReversed())
    lowerDirectories.push(opened.use(await Directory.openRoot(layer)))
  const changes: FileChange[] = []
  await collectChanges(opened.use(await Directory.openRoot(upper)), lowerDirectories, changes)
  return changes
}

/**
 * Recursively appends the changes under `upper` to `changes`. `lowerDirectories` holds the
 * corresponding directory in each layer that contributes to it, topmost first.
 */
async function collectChanges(
  upper: Directory,
  lowerDirectories: readonly Directory[],
  changes: FileChange[],
): Promise<void> {
  for (const name of await upper.names()) {
    const { stats, path: bytes } = await upper.entry(name)
    const path = `/${fromByteString(bytes)}`
    // The container may have removed the file since it was listed.
    if (
      stats === undefined ||
      (MOUNTED_FILE_SET.has(path) && stats.size === 0 && !isWhiteout(stats))
    )
      continue
    if (isWhiteout(stats)) {
      changes.push({ path, kind: 'deleted' })
      continue
    }
    await using opened = new AsyncDisposableStack()
    const { isOld, directories } = await lookUpInLayers(lowerDirectories, name, opened)
    const count = changes.push({ path, kind: isOld ? 'modified' : 'added' })
    const inner = opened.use(stats.isDirectory() ? await upper.open(name) : undefined)
    if (inner !== undefined) await collectChanges(inner, directories, changes)
    // Omit /etc if it is in the upper directory only because of the placeholders.
    if (changes.length === count && isOld && path === dirname(MOUNTED_FILES[0])) changes.pop()
  }
}

/**
 * Looks up `name` in the image's layers. `isOld` is true if the image contains it. If it is a
 * directory, also opens it in each layer, stopping at the first layer that hides the ones below.
 */
async function lookUpInLayers(
  layers: readonly Directory[],
  name: string,
  opened: AsyncDisposableStack,
): Promise<{ readonly isOld: boolean; readonly directories: readonly Directory[] }> {
  const directories: Directory[] = []
  for (const layer of layers) {
    const { stats } = await layer.entry(name)
    if (stats === undefined) continue
    const directory = stats.isDirectory() ? await layer.open(name) : undefined
    if (directory === undefined) {
      return { isOld: directories.length > 0 || !isWhiteout(stats), directories }
    }
    directories.push(opened.use(directory))
  }
  return { isOld: directories.length > 0, directories }
}

export function isWhiteout(stats: Stats): boolean {
  return stats.isCharacterDevice() && stats.rdev === 0
}
