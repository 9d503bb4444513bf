/**
 * Reads the metadata of many files of one directory, and the content of the small ones, in batches.
 * Links are never followed, and files that have vanished are left out. The addon does the work in
 * the thread pool. A file that it cannot read is tried again with Node's calls, which report the
 * error; without the addon, all files are read that way.
 */
import { constants } from 'node:fs'
import { lstat } from 'node:fs/promises'
import { hasErrno, ignoreErrno } from '../../base/errors.ts'
import { encodeNames, fileJobs } from './file-jobs.ts'
import type { Directory } from './rooted-files.ts'

/** The largest file whose content is read or written as part of a batch. */
export const SMALL_FILE_BYTES = 64 * 1024

/** Bytes of names that are offered to one job. It is more than the longest name. */
const JOB_NAME_BYTES = 16 * 1024
const READS_XATTRS = 1
const READS_CONTENT = 2
const NO_CONTENT = 0xffff_ffff
const MODE_BITS = 0o7777
const SECOND_NS = 1_000_000_000n
const XATTR_ATTEMPTS = 3
const NO_XATTRS: FileInfo['xattrs'] = new Map()

const TYPES = new Map<number, FileInfo['type']>([
  [constants.S_IFREG, 'file'],
  [constants.S_IFDIR, 'directory'],
  [constants.S_IFLNK, 'symlink'],
  [constants.S_IFIFO, 'fifo'],
  [constants.S_IFCHR, 'characterDevice'],
  [constants.S_IFBLK, 'blockDevice'],
])

/** A file as lstat(2) describes it. All names are byte strings. */
export interface FileInfo {
  readonly name: string
  readonly type:
    | 'file'
    | 'directory'
    | 'symlink'
    | 'fifo'
    | 'characterDevice'
    | 'blockDevice'
    | 'socket'
  /** Permission bits, including setuid, setgid and sticky. */
  readonly mode: number
  readonly uid: number
  readonly gid: number
  readonly nlink: number
  readonly rdev: number
  readonly blocks: number
  readonly sizeBytes: number
  readonly dev: bigint
  readonly ino: bigint
  readonly mtimeNs: bigint
  readonly ctimeNs: bigint
  /** Empty unless it is a symbolic link. */
  readonly linkPath: string
  readonly xattrs: ReadonlyMap<string, Uint8Array>
  /**
   * The `sizeBytes` bytes of a small regular file, read after the fields above and padded with
   * zeros if the file has shrunk. If it is undefined, the caller has to open the file.
   */
  readonly content: Buffer | undefined
}

export interface InspectOptions {
  readonly readsXattrs?: boolean
  readonly readsContent?: boolean
}

interface ListOptions extends InspectOptions {
  readonly filter?: ((names: readonly string[]) => readonly string[]) | undefined
}

/**
 * A `catch` handler that ignores a file that has vanished. readlink(2) fails with EINVAL if the
 * file is no longer a link.
 */
export const ignoreVanished = ignoreErrno('ENOENT', 'EINVAL')

/** @yields every entry of the directory that `filter` keeps, sorted by name */
export async function* listFiles(
  directory: Directory,
  { filter, ...options }: ListOptions = {},
): AsyncGenerator<readonly FileInfo[]> {
  const list = await fileJobs(directory)?.listNames(directory.descriptor, 0, Buffer.alloc(0))
  const isListed = list !== undefined && list.length > 0
  if (isListed && filter === undefined) return yield* inspectList(directory, list, options)
  const names = isListed
    ? list.toString('latin1', 0, list.length - 1).split('\0')
    : ((await directory.names().catch(ignoreVanished)) ?? [])
  yield* inspectFiles(directory, filter?.(names) ?? names, options)
}

/** Yields the files in the order of `names`, which may include `.`. */
export function inspectFiles(
  directory: Directory,
  names: readonly string[],
  options: InspectOptions = {},
): AsyncGenerator<readonly FileInfo[]> {
  return inspectList(directory, encodeNames(names), options)
}

/** Returns undefined if the file does not exist. */
export async function inspectFile(
  directory: Directory,
  name: string,
  options: InspectOptions = {},
): Promise<FileInfo | undefined> {
  let found
  for await (const [file] of inspectFiles(directory, [name], options)) found = file
  return found
}

/** Returns the type of file that the `mode` of stat(2) describes. */
export function fileType(mode: number): FileInfo['type'] {
  return TYPES.get(mode & constants.S_IFMT) ?? 'socket'
}

async function* inspectList(
  directory: Directory,
  names: Buffer,
  options: InspectOptions,
): AsyncGenerator<readonly FileInfo[]> {
  const { readsXattrs = false, readsContent = false } = options
  const flags = (readsXattrs ? READS_XATTRS : 0) | (readsContent ? READS_CONTENT : 0)
  const jobs = fileJobs(directory)
  for (let offset = 0; offset < names.length;) {
    const offered = names.subarray(offset, offset + JOB_NAME_BYTES)
    const reply = await jobs?.inspectFiles(directory.descriptor, flags, offered)
    const handledBytes = reply?.readUInt32LE(0) ?? 0
    if (reply !== undefined && handledBytes > 0) {
      offset += handledBytes
      yield new ReplyDecoder(reply).files()
      continue
    }
    const name = names.toString('latin1', offset, names.indexOf(0, offset))
    offset += name.length + 1
    const file = await inspectSlowly(directory, name, readsXattrs)
    if (file !== undefined) yield [file]
  }
}

class ReplyDecoder {
  readonly #reply: Buffer
  readonly #view: DataView
  #offset = 4

  constructor(reply: Buffer) {
    this.#reply = reply
    this.#view = new DataView(reply.buffer, reply.byteOffset, reply.length)
  }

  files(): FileInfo[] {
    const files = []
    while (this.#offset < this.#reply.length) files.push(this.#file())
    return files
  }

  /** The fields are evaluated in the order in which they are stored. */
  #file(): FileInfo {
    const dev = this.#view.getBigUint64(this.#advance(8), true)
    const ino = this.#view.getBigUint64(this.#advance(8), true)
    const mode = this.#number()
    const type = fileType(mode)
    return {
      type,
      dev,
      ino,
      mode: mode & MODE_BITS,
      uid: this.#number(),
      gid: this.#number(),
      nlink: this.#number(),
      rdev: this.#number(),
      blocks: this.#number(),
      sizeBytes: this.#number(),
      mtimeNs: this.#time(),
      ctimeNs: this.#time(),
      name: this.#text(),
      linkPath: type === 'symlink' ? this.#text() : '',
      content: type === 'symlink' ? undefined : this.#content(),
      xattrs: this.#xattrs(),
    }
  }

  #content(): Buffer | undefined {
    const length = this.#length()
    return length === NO_CONTENT ? undefined : this.#bytes(length)
  }

  #xattrs(): FileInfo['xattrs'] {
    const length = this.#length()
    if (length === 0) return NO_XATTRS
    // Values are copied, so that keeping one does not keep the whole batch in memory.
    return new Map(
      Array.from({ length }, () => [this.#text(), Buffer.from(this.#bytes(this.#length()))]),
    )
  }

  #time(): bigint {
    return BigInt(this.#number()) * SECOND_NS + BigInt(this.#number())
  }

  #text(): string {
    return this.#reply.toString('latin1', this.#advance(this.#length()), this.#offset)
  }

  #bytes(length: number): Buffer {
    return this.#reply.subarray(this.#advance(length), this.#offset)
  }

  #number(): number {
    return this.#view.getFloat64(this.#advance(8), true)
  }

  #length(): number {
    return this.#view.getUint32(this.#advance(4), true)
  }

  /** Returns the offset before the step. */
  #advance(bytes: number): number {
    this.#offset += bytes
    return this.#offset - bytes
  }
}

async function inspectSlowly(
  directory: Directory,
  name: string,
  readsXattrs: boolean,
): Promise<FileInfo | undefined> {
  const path = directory.at(name)
  const stats = await lstat(path, { bigint: true }).catch(ignoreErrno('ENOENT'))
  if (stats === undefined) return undefined
  const { dev, ino, mtimeNs, ctimeNs } = stats
  const type = fileType(Number(stats.mode))
  const linkPath =
    type === 'symlink'
      ? await Promise.resolve(directory.calls.readlink(path, 'latin1')).catch(ignoreVanished)
      : ''
  const xattrs = readsXattrs ? await xattrsOf(path) : NO_XATTRS
  if (linkPath === undefined || xattrs === undefined) return undefined
  return {
    type,
    dev,
    ino,
    mode: Number(stats.mode) & MODE_BITS,
    uid: Number(stats.uid),
    gid: Number(stats.gid),
    nlink: Number(stats.nlink),
    rdev: Number(stats.rdev),
    blocks: Number(stats.blocks),
    sizeBytes: Number(stats.size),
    mtimeNs,
    ctimeNs,
    name,
    linkPath,
    content: undefined,
    xattrs,
  }
}

/** Returns undefined if the file has vanished. */
async function xattrsOf(
  path: Buffer,
  attempts = XATTR_ATTEMPTS,
): Promise<FileInfo['xattrs'] | undefined> {
  // Only the daemon reads attributes, and a client may lack the library for it.
  const { readXattrs } = await import('../system-calls.ts')
  try {
    return readXattrs(path, 'latin1')
  } catch (error) {
    // An attribute changed while it was being read.
    if (attempts > 1 && hasErrno(error, 'ENODATA', 'ERANGE')) return xattrsOf(path, attempts - 1)
    if (hasErrno(error, 'ENOENT')) return undefined
    throw error
  }
}
