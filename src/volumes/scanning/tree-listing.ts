/** Lists the files of a volume that containers may be changing, through descriptors. */
import type { BigIntStats } from 'node:fs'
import { lstat } from 'node:fs/promises'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import { Directory, type FileLocation } from '../../host/files/rooted-files.ts'
import { readLinkTarget, ignoreVanished } from '../../host/files/tree-reader.ts'
import { readXattrs } from '../../host/system-calls.ts'
import { DEPTH_MAX, ENTRIES_MAX, ROOT_PATH, fingerprintOf, type Entry } from './manifest.ts'
import type { Segment } from './segments.ts'
import { SELINUX_LABEL } from '../../formats/tar/file-metadata.ts'

/** Files that are looked up concurrently. A small batch leaves room in the thread pool. */
const BATCH_FILES = 16

export interface FoundFile {
  readonly location: FileLocation
  readonly stats: BigIntStats
}

export interface Listing {
  readonly entries: Entry[]
  /** Number of device files. They would give the destination's containers access to its devices. */
  skippedFiles: number
}

interface ListOptions {
  readonly signal?: AbortSignal
  /** Returns undefined if the file has vanished. Without this option, files have no segments. */
  readonly segmentsOf?: (file: FoundFile) => Promise<readonly Segment[] | undefined>
}

/**
 * Lists a tree in a fixed order, parents first. Sockets and files that vanish are left out.
 * @throws RESOURCE_EXHAUSTED
 */
export async function listTree(root: string, options: ListOptions = {}): Promise<Listing> {
  await using directory = await Directory.openRoot(root)
  const walk = new TreeWalk(options)
  await walk.visit(await findFile(directory, '.', ROOT_PATH))
  return walk.listing
}

/** Returns the fingerprint of a tree, without reading its files. */
export async function treeFingerprint(root: string): Promise<string> {
  return await fingerprintOf((await listTree(root)).entries)
}

export function inodeKey({ dev, ino }: BigIntStats): string {
  return `${dev}:${ino}`
}

export function stampOf({ ctimeNs, mtimeNs, size }: BigIntStats): string {
  return `${ctimeNs} ${mtimeNs} ${size}`
}

class TreeWalk {
  readonly listing: Listing = { entries: [], skippedFiles: 0 }
  readonly #options: ListOptions
  /** The first path of each file that has several. */
  readonly #firstPaths = new Map<string, string>()

  constructor(options: ListOptions) {
    this.#options = options
  }

  async visit(file: FoundFile | undefined): Promise<void> {
    const entry = file && (await this.#describe(file))
    if (file === undefined || entry === undefined) return
    if (this.listing.entries.push(entry) > ENTRIES_MAX)
      throw tooLarge(`more than ${ENTRIES_MAX} files`)
    if (entry.type === 'directory') await this.#visitChildren(file.location)
    else if (file.stats.nlink > 1n && entry.type !== 'hardlink')
      this.#firstPaths.set(inodeKey(file.stats), entry.path)
  }

  async #visitChildren({ directory: parent, name, path }: FileLocation): Promise<void> {
    await using directory = await parent.open(name)
    if (directory === undefined) return
    const names = (await directory.names().catch(ignoreVanished)) ?? []
    if (names.length > 0 && path.split('/').length > DEPTH_MAX)
      throw tooLarge(`more than ${DEPTH_MAX} levels of directories`)
    for (let start = 0; start < names.length; start += BATCH_FILES) {
      this.#options.signal?.throwIfAborted()
      const batch = names.slice(start, start + BATCH_FILES)
      const lookups = batch.map((child) => findFile(directory, child, `${path}/${child}`))
      for (const file of await Promise.all(lookups)) await this.visit(file)
    }
  }

  async #describe(file: FoundFile): Promise<Entry | undefined> {
    const { location, stats } = file
    const type = typeOf(stats)
    if (type === undefined) {
      if (!stats.isSocket()) this.listing.skippedFiles += 1
      return undefined
    }
    const entry: Entry = {
      path: location.path,
      type,
      mode: Number(stats.mode) & 0o7777,
      uid: Number(stats.uid),
      gid: Number(stats.gid),
      modifiedNs: String(stats.mtimeNs),
      sizeBytes: 0,
      linkPath: '',
      xattrs: [],
      segments: [],
    }
    const firstPath = type === 'directory' ? undefined : this.#firstPaths.get(inodeKey(stats))
    if (firstPath !== undefined) return { ...entry, type: 'hardlink', linkPath: firstPath }
    const xattrs = xattrsOf(location)
    if (xattrs === undefined) return undefined
    if (type === 'symlink') {
      const linkPath = await readLinkTarget(location).catch(ignoreVanished)
      return linkPath === undefined ? undefined : { ...entry, xattrs, linkPath }
    }
    if (type !== 'file') return { ...entry, xattrs }
    const { segmentsOf } = this.#options
    const segments = segmentsOf === undefined ? [] : await segmentsOf(file)
    return segments && { ...entry, xattrs, segments, sizeBytes: Number(stats.size) }
  }
}

async function findFile(
  directory: Directory,
  name: string,
  path: string,
): Promise<FoundFile | undefined> {
  const stats = await lstat(directory.at(name), { bigint: true }).catch(ignoreVanished)
  return stats && { location: { directory, name, path, stats: undefined }, stats }
}

function typeOf(stats: BigIntStats): Entry['type'] | undefined {
  if (stats.isFile()) return 'file'
  if (stats.isDirectory()) return 'directory'
  if (stats.isSymbolicLink()) return 'symlink'
  if (stats.isFIFO()) return 'fifo'
  return stats.isCharacterDevice() && stats.rdev === 0n ? 'whiteout' : undefined
}

/** Returns undefined if the file has vanished. */
function xattrsOf({ directory, name }: FileLocation, attempts = 3): Entry['xattrs'] | undefined {
  try {
    // SELinux labels depend on the node, so they are not copied.
    return [...readXattrs(directory.at(name))]
      .filter(([key]) => key !== SELINUX_LABEL)
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, value]) => [key, Buffer.from(value).toString('base64')])
  } catch (error) {
    // An attribute changed while it was being read.
    if (attempts > 1 && hasErrno(error, 'ENODATA', 'ERANGE'))
      return xattrsOf({ directory, name, path: '', stats: undefined }, attempts - 1)
    if (hasErrno(error, 'ENOENT')) return undefined
    throw error
  }
}

function tooLarge(what: string): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `a volume with ${what} cannot be copied`)
}
