/**
 * What a container has changed of its image's files: overlayfs keeps just that in the upper
 * directory. A character device 0,0 there hides a file of the layers below. Source: the kernel's
 * `filesystems/overlayfs.rst`.
 */
import { existsSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { dirname } from 'node:path'
import type { FileChange } from '../api/containers/container-ports.ts'
import { SwarmError } from '../base/errors.ts'
import { Directory, fromByteString } from '../host/files/rooted-files.ts'

/** Where something is mounted in every container, on a file that is made for that. */
const GIVEN_FILES = ['/etc/hosts', '/etc/hostname', '/etc/resolv.conf'] as const
const GIVEN: ReadonlySet<string> = new Set(GIVEN_FILES)

/**
 * `layers` are directories, lowest first.
 * @throws UNAVAILABLE its files are a copy of the image's
 */
export async function changesOf(
  upper: string,
  layers: readonly string[],
): Promise<readonly FileChange[]> {
  if (!existsSync(upper)) {
    const reason = 'this node copies an image for each container, or the container has gone'
    throw new SwarmError('UNAVAILABLE', `diff: nobody knows what has changed: ${reason}`)
  }
  await using opened = new AsyncDisposableStack()
  const below: Directory[] = []
  for (const layer of layers.toReversed()) below.push(opened.use(await Directory.openRoot(layer)))
  const changes: FileChange[] = []
  await collect(opened.use(await Directory.openRoot(upper)), below, changes)
  return changes
}

/** `below` holds the same directory in each layer that contributes to it, topmost first. */
async function collect(
  upper: Directory,
  below: readonly Directory[],
  changes: FileChange[],
): Promise<void> {
  for (const name of await upper.names()) {
    const { stats, path: bytes } = await upper.entry(name)
    const path = `/${fromByteString(bytes)}`
    // The container may have removed it meanwhile.
    if (stats === undefined || (GIVEN.has(path) && stats.size === 0 && !isWhiteout(stats))) continue
    if (isWhiteout(stats)) {
      changes.push({ path, kind: 'deleted' })
      continue
    }
    await using opened = new AsyncDisposableStack()
    const { isOld, directories } = await inLayers(below, name, opened)
    const count = changes.push({ path, kind: isOld ? 'modified' : 'added' })
    const inner = opened.use(stats.isDirectory() ? await upper.open(name) : undefined)
    if (inner !== undefined) await collect(inner, directories, changes)
    // There because of the files that every container is given.
    if (changes.length === count && isOld && path === dirname(GIVEN_FILES[0])) changes.pop()
  }
}

/** Whether the image has `name`, and its directories down to the first layer that hides them. */
async function inLayers(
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

function isWhiteout(stats: Stats): boolean {
  return stats.isCharacterDevice() && stats.rdev === 0
}
