/**
 * Packs the changes that a container has made into an image layer, for `commit`.
 *
 * The overlayfs upper directory says which files have changed, but they are read from the mounted
 * root. Depending on the kernel's defaults, the upper directory may hold only the metadata of a
 * file (`metacopy`) or the old name of a directory (`redirect_dir`). The root is mounted on the
 * host without the container's volumes, secrets and configs, so their content is out of reach.
 *
 * Sources: the kernel's `filesystems/overlayfs.rst`; OCI image-spec `layer.md`.
 */
import { stat } from 'node:fs/promises'
import { SwarmError, hasErrno, ignoreErrno } from '../base/errors.ts'
import {
  Directory,
  fromByteString,
  toByteString,
  ignoreUnresolved,
  type FileLocation,
} from '../host/files/rooted-files.ts'
import { archiveTree, type ArchiveItem } from '../host/files/tree-archive.ts'
import { TreeReader } from '../host/files/tree-reader.ts'
import { hasXattr, readXattrs } from '../host/system-calls.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from '../formats/tar/whiteout-names.ts'
import { isWhiteout } from './file-changes.ts'
import { SYSTEM_DIRECTORIES } from './tar-out.ts'
import type { IdMapping } from '../runtime/shared/id-mapping.ts'
import { withContainerOwners } from './remapped-archive.ts'

/** Attributes of a directory that does not show the lower layers' files of the same path. */
const REPLACED_ATTRIBUTES = ['trusted.overlay.opaque', 'trusted.overlay.redirect'] as const
/** The attributes that belong in an image. Others, such as SELinux labels, describe the host. */
const IMAGE_ATTRIBUTE = /^(?:security\.capability$|user\.(?!overlay\.))/

interface ContainerFiles {
  /** The mounted overlay. */
  readonly root: string
  readonly upper: string
  /** The destinations of the container's mounts. */
  readonly mountPoints: readonly string[]
  /** Set if the root has the owners of a user namespace. */
  readonly mapping?: IdMapping | undefined
}

/**
 * Archives the container's changes.
 * @yields the layer, uncompressed
 * @throws FAILED_PRECONDITION
 */
export async function* packChanges(files: ContainerFiles): AsyncGenerator<Uint8Array> {
  await using root = await Directory.openRoot(files.root)
  await using upper = await Directory.openRoot(files.upper)
  const { dev: device } = await stat(root.at('.'))
  const reader = new ChangeReader(device, await resolvePaths(root, files.mountPoints))
  yield* archiveTree(withContainerOwners(reader.read(root, upper, false), files.mapping))
  // A container that exits is unmounted before its files are deleted. The reader skips files that
  // vanish, so the layer could be incomplete.
  const [mounted, disk] = await Promise.all([deviceOf(files.root), deviceOf(files.upper)])
  if (mounted !== device || mounted === disk) {
    throw new SwarmError('FAILED_PRECONDITION', 'commit: the container exited during the commit')
  }
}

class ChangeReader {
  readonly #device: number
  readonly #mountPoints: ReadonlySet<string>
  readonly #tree = new TreeReader()

  constructor(device: number, mountPoints: ReadonlySet<string>) {
    this.#device = device
    this.#mountPoints = mountPoints
  }

  /**
   * Reads the changes in one directory, or all of its files if it has been replaced.
   * @yields each entry of the layer, parents first
   */
  async *read(
    merged: Directory,
    upper: Directory | undefined,
    isReplaced: boolean,
  ): AsyncGenerator<ArchiveItem> {
    for (const name of (await (isReplaced ? merged : upper)?.names().catch(ignoreMissing)) ?? []) {
      const changed = await upper?.entry(name)
      if (changed !== undefined && this.#isPlaceholder(changed)) continue
      if (changed?.stats !== undefined && isWhiteout(changed.stats)) {
        yield marker(merged, `${WHITEOUT_PREFIX}${name}`)
        continue
      }
      const location = await merged.entry(name)
      yield* this.#readEntry(location)
      if (location.stats?.isDirectory() === true && location.stats.dev === this.#device) {
        yield* this.#readChildren(location, upper, isReplaced)
      }
    }
  }

  async *#readChildren(
    { directory, name }: FileLocation,
    upperParent: Directory | undefined,
    isInReplaced: boolean,
  ): AsyncGenerator<ArchiveItem> {
    await using merged = await directory.open(name)
    await using upper = await upperParent?.open(name)
    if (merged === undefined) return
    const isReplaced =
      upper !== undefined && REPLACED_ATTRIBUTES.some((key) => hasXattr(upper.at('.'), key))
    if (isReplaced && !isInReplaced) yield marker(merged, OPAQUE_NAME)
    yield* this.read(merged, upper, isReplaced || isInReplaced)
  }

  /**
   * Reads one file, or one directory without its children.
   * @yields nothing if it has vanished or is a socket
   */
  async *#readEntry(location: FileLocation): AsyncGenerator<ArchiveItem> {
    if (location.name.startsWith(WHITEOUT_PREFIX)) {
      const reason = `in an image, names that start with ${WHITEOUT_PREFIX} mark deleted files`
      const path = JSON.stringify(`/${fromByteString(location.path)}`)
      throw new SwarmError('FAILED_PRECONDITION', `commit: rename or remove ${path}: ${reason}`)
    }
    for await (const item of this.#tree.read(location, location.path)) {
      yield { ...item, xattrs: imageAttributes(location) }
      if (item.entry.type === 'directory') return
    }
  }

  /** Whether the runtime created the entry in order to mount something on it. */
  #isPlaceholder({ path, stats }: FileLocation): boolean {
    if (stats?.isDirectory() === true) return SYSTEM_DIRECTORIES.has(path)
    return stats?.isFile() === true && stats.size === 0 && this.#mountPoints.has(path)
  }
}

/** Returns the empty file that marks a deletion in `directory`. */
function marker(directory: Directory, name: string): ArchiveItem {
  const path = directory.path === '' ? name : `${directory.path}/${name}`
  const zeros = { sizeBytes: 0, mode: 0, uid: 0, gid: 0, modifiedSeconds: 0, major: 0, minor: 0 }
  return { entry: { type: 'file', path, linkPath: '', ...zeros } }
}

function imageAttributes({ directory, name }: FileLocation): Record<string, Uint8Array> {
  try {
    const attributes = [...readXattrs(directory.at(name))]
    return Object.fromEntries(attributes.filter(([key]) => IMAGE_ATTRIBUTE.test(key)))
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return {}
    throw error
  }
}

/** Follows symbolic links as the runtime did, since `/sbin` often leads to `/usr/sbin`. */
async function resolvePaths(root: Directory, paths: readonly string[]): Promise<Set<string>> {
  const resolved = new Set<string>()
  for (const path of paths) {
    await using location = await root
      .find(toByteString(path), { followsLast: true })
      .catch(ignoreUnresolved)
    if (location !== undefined) resolved.add(location.path)
  }
  return resolved
}

async function deviceOf(path: string): Promise<number | undefined> {
  return (await stat(path).catch(ignoreMissing))?.dev
}

/** Ignores a file that a running container has just removed. */
const ignoreMissing = ignoreErrno('ENOENT')
