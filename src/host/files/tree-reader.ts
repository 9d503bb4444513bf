/**
 * Reads a tree that running programs may be changing, through descriptors (`rooted-files.ts`).
 * Links are never followed. A file that vanishes or changes its type is skipped, and a file that
 * grows or shrinks is truncated or padded to the size in its entry.
 */
import type { Stats } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { fileType, inspectFile, listFiles } from './file-inspection.ts'
import type { FileInfo, InspectOptions } from './file-inspection.ts'
import { openFile, type Directory, type FileLocation } from './rooted-files.ts'
import type { TreeEntry } from './tree-writer.ts'

const READ_BYTES = 256 * 1024
const MODE_BITS = 0o7777

/** One file of a tree. Its directory and content are valid until the next item is requested. */
export interface TreeItem {
  readonly entry: TreeEntry
  readonly info: FileInfo
  /** The directory that contains the file. */
  readonly directory: Directory
  /** The content of a regular file: exactly `entry.sizeBytes` bytes. */
  readonly content?: Uint8Array | AsyncIterable<Uint8Array> | undefined
  /** The open regular file, unless its content is already in memory. */
  readonly file?: FileHandle
}

interface ReadOptions {
  /** Selects directories that appear empty, by their path from the root and their device. */
  readonly isSkipped?: (path: string, device: number) => boolean
  readonly readsXattrs?: boolean
}

/** Reads one tree, parents before their children. Sockets are skipped. */
export class TreeReader {
  readonly #isSkipped: ReadOptions['isSkipped']
  readonly #options: InspectOptions
  /** The first path seen for each hard-linked file, by device and inode. */
  readonly #paths = new Map<string, string>()

  constructor({ isSkipped, readsXattrs = false }: ReadOptions = {}) {
    this.#isSkipped = isSkipped
    this.#options = { readsXattrs, readsContent: true }
  }

  /**
   * Reads the file at `location`, and everything below it if it is a directory.
   * @yields each file, starting with the one at `location`, whose entry is named `path`
   */
  async *read({ directory, name }: FileLocation, path: string): AsyncGenerator<TreeItem> {
    const info = await this.#inspect(directory, name)
    if (info !== undefined) yield* this.#readFiles(directory, [info], () => path)
  }

  /**
   * Reads everything in `directory`.
   * @yields each file, with `prefix` before its name
   */
  async *readAll(directory: Directory, prefix: string): AsyncGenerator<TreeItem> {
    for await (const files of listFiles(directory, this.#options))
      yield* this.#readFiles(directory, files, (name) => prefix + name)
  }

  #inspect(directory: Directory, name: string): Promise<FileInfo | undefined> {
    return inspectFile(directory, name, this.#options)
  }

  async *#readFiles(
    directory: Directory,
    files: readonly FileInfo[],
    pathOf: (name: string) => string,
  ): AsyncGenerator<TreeItem> {
    for (const listed of files) {
      const info = isStale(listed, files) ? await this.#inspect(directory, listed.name) : listed
      if (info === undefined) continue
      const entry = describe(pathOf(info.name), info, secondsOf(info.mtimeNs))
      if (entry === undefined) continue
      const item = { entry, info, directory, content: info.content }
      if (entry.type === 'directory') {
        yield* this.#readDirectory(item)
        continue
      }
      const inode = info.nlink < 2 ? undefined : `${info.dev}:${info.ino}`
      const linkPath = inode === undefined ? undefined : this.#paths.get(inode)
      if (linkPath !== undefined) {
        yield { entry: { ...entry, type: 'hardlink', linkPath, sizeBytes: 0 }, info, directory }
        continue
      }
      if (entry.type !== 'file' || info.content !== undefined) yield item
      else if (!(yield* readLargeFile(item))) continue
      if (inode !== undefined) this.#paths.set(inode, entry.path)
    }
  }

  async *#readDirectory({ entry, info, directory }: TreeItem): AsyncGenerator<TreeItem> {
    const prefix = entry.path.endsWith('/') ? entry.path : `${entry.path}/`
    yield { entry: { ...entry, path: prefix }, info, directory }
    if (this.#isSkipped?.(directory.pathOf(info.name), Number(info.dev)) === true) return
    await using children = await directory.open(info.name)
    if (children !== undefined) yield* this.readAll(children, prefix)
  }
}

/**
 * Whether a file has to be inspected again before it is opened. It may have been replaced while the
 * earlier files of its batch were sent, and must not get the old file's mode, owner or links.
 */
function isStale(file: FileInfo, batch: readonly FileInfo[]): boolean {
  return file.type === 'file' && file.content === undefined && file !== batch[0]
}

/** @yields the item with its open file. Returns false instead if the file has vanished. */
async function* readLargeFile(item: TreeItem): AsyncGenerator<TreeItem, boolean> {
  const { entry, info, directory } = item
  await using file = await openFile({ directory, name: info.name })
  if (file === undefined) return false
  const { size } = await file.stat()
  yield { ...item, entry: { ...entry, sizeBytes: size }, file, content: readContent(file, size) }
  return true
}

/** Returns the chunks of an item's content. */
export function chunksOf({ content }: TreeItem): Iterable<Uint8Array> | AsyncIterable<Uint8Array> {
  return content instanceof Uint8Array ? [content] : (content ?? [])
}

/** Returns the target of the symbolic link at `location`, as a byte string. */
export async function readLinkTarget({ directory, name }: FileLocation): Promise<string> {
  return directory.calls.readlink(directory.at(name), 'latin1')
}

/** Describes a file, apart from its link target. Returns undefined for a socket. */
export function toTreeEntry(path: string, stats: Stats): TreeEntry | undefined {
  const { uid, gid, mode, rdev, size } = stats
  const info = { type: fileType(mode), linkPath: '', sizeBytes: size, mode, uid, gid, rdev }
  return describe(path, info, stats.mtimeMs / 1000)
}

function describe(
  path: string,
  info: Pick<FileInfo, 'type' | 'linkPath' | 'sizeBytes' | 'mode' | 'uid' | 'gid' | 'rdev'>,
  modifiedSeconds: number,
): TreeEntry | undefined {
  const { type, linkPath, sizeBytes, uid, gid, mode, rdev } = info
  if (type === 'socket') return undefined
  return {
    type,
    path,
    linkPath,
    sizeBytes: type === 'file' ? sizeBytes : 0,
    mode: mode & MODE_BITS,
    uid,
    gid,
    modifiedSeconds: Math.max(0, modifiedSeconds),
    // Decodes the low 32 bits of a Linux device number.
    major: (rdev >> 8) & 0xfff,
    minor: (rdev & 0xff) | ((rdev >> 12) & 0xfff00),
  }
}

/** Keeps only microseconds, so that the result is never rounded up to the next second. */
function secondsOf(timeNs: bigint): number {
  return Number(timeNs / 1000n) / 1e6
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
