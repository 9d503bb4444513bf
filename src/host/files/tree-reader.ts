/**
 * Reads a tree that running programs may be changing, through descriptors (`rooted-files.ts`).
 * No link is followed, a file that vanishes or changes its type is left out, and a file that grows
 * or shrinks keeps the size that its entry states.
 */
import type { Stats } from 'node:fs'
import { lstat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { hasErrno } from '../../base/json-file.ts'
import { openFile } from './rooted-files.ts'
import type { Directory, Place } from './rooted-files.ts'
import type { TreeEntry } from './tree-writer.ts'

const READ_BYTES = 256 * 1024
const MODE_BITS = 0o7777

/** One file of a tree. Its place and content are valid until the next one is requested. */
export interface TreeItem {
  readonly entry: TreeEntry
  readonly place: Place
  /** Exactly `entry.sizeBytes` bytes; only regular files have any. */
  readonly content?: AsyncIterable<Uint8Array>
}

/** Reads one tree, parents before their children. Sockets are left out. */
export class TreeReader {
  readonly #device: number | undefined
  /** The first path of each file that has several, by device and inode. */
  readonly #paths = new Map<string, string>()

  /** If `device` is given, directories on other file systems appear empty. */
  constructor(device?: number) {
    this.#device = device
  }

  /**
   * Reads what is in `place` and below it.
   * @yields its files, the first of them under the name `path`
   */
  async *read(place: Place, path: string): AsyncGenerator<TreeItem> {
    const { stats } = place
    const type = stats && typeOf(stats)
    if (stats === undefined || type === undefined) return
    const entry = entryOf(type, path, stats)
    if (type !== 'directory') {
      yield* this.#readLeaf(entry, place)
      return
    }
    const prefix = path.endsWith('/') ? path : `${path}/`
    yield { entry: { ...entry, path: prefix }, place }
    if (this.#device !== undefined && stats.dev !== this.#device) return
    await using directory = await place.directory.open(place.name)
    if (directory !== undefined) yield* this.readAll(directory, prefix)
  }

  /**
   * Reads everything in `directory`.
   * @yields its files, with `prefix` before their names
   */
  async *readAll(directory: Directory, prefix: string): AsyncGenerator<TreeItem> {
    for (const name of (await directory.names().catch(vanished)) ?? []) {
      yield* this.read(await directory.entry(name), `${prefix}${name}`)
    }
  }

  async *#readLeaf(entry: TreeEntry, place: Place): AsyncGenerator<TreeItem> {
    const inode = await sharedInode(place)
    const first = inode === undefined ? undefined : this.#paths.get(inode)
    if (first !== undefined) {
      yield { entry: { ...entry, type: 'hardlink', linkPath: first }, place }
      return
    }
    if (entry.type === 'file') {
      await using file = await openFile(place)
      if (file === undefined) return
      const { size } = await file.stat()
      yield { entry: { ...entry, sizeBytes: size }, place, content: contentOf(file, size) }
    } else {
      const linkPath = entry.type === 'symlink' ? await linkTarget(place).catch(vanished) : ''
      if (linkPath === undefined) return
      yield { entry: { ...entry, linkPath }, place }
    }
    if (inode !== undefined) this.#paths.set(inode, entry.path)
  }
}

/** The target of the symbolic link in `place`, as a byte string. */
export async function linkTarget({ directory, name }: Place): Promise<string> {
  return directory.calls.readlink(directory.at(name), 'latin1')
}

/** Identifies a file that has several names. Inode numbers may be too large for a `number`. */
async function sharedInode({ directory, name, stats }: Place): Promise<string | undefined> {
  if (stats === undefined || stats.nlink < 2) return undefined
  const exact = await lstat(directory.at(name), { bigint: true }).catch(vanished)
  return exact && `${exact.dev}:${exact.ino}`
}

/** For `catch`. EINVAL is readlink(2)'s answer when the file is no longer a link. */
function vanished(error: unknown): undefined {
  if (hasErrno(error, 'ENOENT', 'EINVAL')) return undefined
  throw error
}

function typeOf(stats: Stats): TreeEntry['type'] | undefined {
  if (stats.isFile()) return 'file'
  if (stats.isDirectory()) return 'directory'
  if (stats.isSymbolicLink()) return 'symlink'
  if (stats.isFIFO()) return 'fifo'
  if (stats.isCharacterDevice()) return 'characterDevice'
  return stats.isBlockDevice() ? 'blockDevice' : undefined
}

function entryOf(type: TreeEntry['type'], path: string, stats: Stats): TreeEntry {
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
    // Linux' encoding of device numbers, as far as it fits into 32 bits.
    major: (rdev >> 8) & 0xfff,
    minor: (rdev & 0xff) | ((rdev >> 12) & 0xfff00),
  }
}

async function* contentOf(file: FileHandle, sizeBytes: number): AsyncGenerator<Uint8Array> {
  for (let offset = 0; offset < sizeBytes;) {
    const buffer = Buffer.alloc(Math.min(READ_BYTES, sizeBytes - offset))
    const { bytesRead } = await file.read(buffer, 0, buffer.length, offset)
    // The rest of a file that has shrunk is zeros.
    const chunk = bytesRead === 0 ? buffer : buffer.subarray(0, bytesRead)
    offset += chunk.length
    yield chunk
  }
}
