/**
 * Reads a tree that running programs may be changing, through descriptors (`rooted-files.ts`).
 * Links are never followed. A file that vanishes or changes its type is skipped, and a file that
 * grows or shrinks is truncated or padded to the size in its entry.
 */
import type { Stats } from 'node:fs'
import { lstat, type FileHandle } from 'node:fs/promises'
import { ignoreVanished } from './file-inspection.ts'
import { openFile, type Directory, type FileLocation } from './rooted-files.ts'
import type { TreeEntry } from './tree-writer.ts'

const READ_BYTES = 256 * 1024
const MODE_BITS = 0o7777

/** One file of a tree. Its location and content are valid until the next item is requested. */
export interface TreeItem {
  readonly entry: TreeEntry
  readonly location: FileLocation
  /** The content of a regular file: exactly `entry.sizeBytes` bytes. */
  readonly content?: AsyncIterable<Uint8Array>
  /** The open regular file. */
  readonly file?: FileHandle
}

/** Reads one tree, parents before their children. Sockets are skipped. */
export class TreeReader {
  readonly #isSkipped: (directory: FileLocation) => boolean
  /** The first path seen for each hard-linked file, by device and inode. */
  readonly #paths = new Map<string, string>()

  /** Directories that `isSkipped` selects appear empty. */
  constructor(isSkipped: (directory: FileLocation) => boolean = () => false) {
    this.#isSkipped = isSkipped
  }

  /**
   * Reads the file at `location`, and everything below it if it is a directory.
   * @yields each file, starting with the one at `location`, whose entry is named `path`
   */
  async *read(location: FileLocation, path: string): AsyncGenerator<TreeItem> {
    const { stats } = location
    const entry = stats && toTreeEntry(path, stats)
    if (stats === undefined || entry === undefined) return
    if (entry.type !== 'directory') {
      yield* this.#readLeaf(entry, location)
      return
    }
    const prefix = path.endsWith('/') ? path : `${path}/`
    yield { entry: { ...entry, path: prefix }, location }
    if (this.#isSkipped(location)) return
    await using directory = await location.directory.open(location.name)
    if (directory !== undefined) yield* this.readAll(directory, prefix)
  }

  /**
   * Reads everything in `directory`.
   * @yields each file, with `prefix` before its name
   */
  async *readAll(directory: Directory, prefix: string): AsyncGenerator<TreeItem> {
    for (const name of (await directory.names().catch(ignoreVanished)) ?? []) {
      yield* this.read(await directory.entry(name), `${prefix}${name}`)
    }
  }

  async *#readLeaf(entry: TreeEntry, location: FileLocation): AsyncGenerator<TreeItem> {
    const inode = await hardLinkKey(location)
    const first = inode === undefined ? undefined : this.#paths.get(inode)
    if (first !== undefined) {
      yield { entry: { ...entry, type: 'hardlink', linkPath: first }, location }
      return
    }
    if (entry.type === 'file') {
      await using file = await openFile(location)
      if (file === undefined) return
      const { size } = await file.stat()
      yield {
        entry: { ...entry, sizeBytes: size },
        location,
        file,
        content: readContent(file, size),
      }
    } else {
      const linkPath =
        entry.type === 'symlink' ? await readLinkTarget(location).catch(ignoreVanished) : ''
      if (linkPath === undefined) return
      yield { entry: { ...entry, linkPath }, location }
    }
    if (inode !== undefined) this.#paths.set(inode, entry.path)
  }
}

/** Returns the target of the symbolic link at `location`, as a byte string. */
export async function readLinkTarget({ directory, name }: FileLocation): Promise<string> {
  return directory.calls.readlink(directory.at(name), 'latin1')
}

/**
 * Returns a key that identifies a hard-linked file, or undefined if the file has only one link. It
 * reads the stats again as bigints, because inode numbers may be too large for a `number`.
 */
async function hardLinkKey({ directory, name, stats }: FileLocation): Promise<string | undefined> {
  if (stats === undefined || stats.nlink < 2) return undefined
  const exact = await lstat(directory.at(name), { bigint: true }).catch(ignoreVanished)
  return exact && `${exact.dev}:${exact.ino}`
}

export { ignoreVanished }

function entryType(stats: Stats): TreeEntry['type'] | undefined {
  if (stats.isFile()) return 'file'
  if (stats.isDirectory()) return 'directory'
  if (stats.isSymbolicLink()) return 'symlink'
  if (stats.isFIFO()) return 'fifo'
  if (stats.isCharacterDevice()) return 'characterDevice'
  return stats.isBlockDevice() ? 'blockDevice' : undefined
}

/** Describes a file, apart from its size and link target. Returns undefined for a socket. */
export function toTreeEntry(path: string, stats: Stats): TreeEntry | undefined {
  const type = entryType(stats)
  if (type === undefined) return undefined
  const { uid, gid, mode, mtimeMs, rdev } = stats
  return {
    type,
    path,
    linkPath: '',
    sizeBytes: 0,
    mode: mode & MODE_BITS,
    uid,
    gid,
    modifiedSeconds: Math.max(0, mtimeMs / 1000),
    // Decodes the low 32 bits of a Linux device number.
    major: (rdev >> 8) & 0xfff,
    minor: (rdev & 0xff) | ((rdev >> 12) & 0xfff00),
  }
}

/** @yields exactly the bytes from `start` up to `end` */
export async function* readContent(
  file: FileHandle,
  end: number,
  start = 0,
): AsyncGenerator<Uint8Array> {
  for (let offset = start; offset < end;) {
    const buffer = Buffer.alloc(Math.min(READ_BYTES, end - offset))
    const { bytesRead } = await file.read(buffer, 0, buffer.length, offset)
    // If the file has shrunk, pad it with zeros.
    const chunk = bytesRead === 0 ? buffer : buffer.subarray(0, bytesRead)
    offset += chunk.length
    yield chunk
  }
}
