/**
 * The only resolver for paths below an untrusted root: a container's files, a volume or a layer. A
 * program there may replace a directory with a symbolic link to the host's `/etc` at any moment, so
 * the kernel is never given a whole path. Instead, each directory is opened relative to its parent.
 * This module follows links itself, without leaving the root, and the final system call refers to a
 * single entry of an open directory.
 *
 * Node has no openat(2), but `/proc/self/fd/N/NAME` does the same for every call that does not
 * follow a link at the end of its path.
 *
 * File names need not be UTF-8, so names and paths are byte strings (one latin1 character per
 * byte). The exception is the functions that take the root as a path: they use ordinary strings.
 */
import { constants, type Stats } from 'node:fs'
import { open, opendir, type FileHandle } from 'node:fs/promises'
import { assert } from '../../base/assert.ts'
import { SwarmError, hasErrno, ignoreCode, ignoreErrno } from '../../base/errors.ts'
import { pooledCalls, type FileCalls } from './file-calls.ts'
import { O_PATH, holdFile, type HeldFile } from './held-file.ts'

/** Maximum number of links followed in one path, as in the kernel. */
const LINKS_MAX = 40
/** Maximum number of bytes read from a file such as `/etc/passwd`. */
const TEXT_BYTES_MAX = 1024 * 1024
/** Maximum depth of a path. Each level holds a descriptor open. */
const DEPTH_MAX = 256
const PARENT_MODE = 0o755
/** Names that are read from a directory at a time. */
const READ_NAMES = 256
/** Entries that are handled concurrently. A small batch leaves room in the thread pool. */
const BATCH_NAMES = 16

/** A name in an open directory. The file does not have to exist. */
export interface FileLocation {
  readonly directory: Directory
  /** `.` for the directory itself. */
  readonly name: string
  /** The path from the root, with links resolved and no leading slash. It is empty for the root. */
  readonly path: string
  /** The result of lstat(2) at the time of the lookup, or undefined if the entry did not exist. */
  readonly stats: Stats | undefined
}

/** A location that closes its directory when it is disposed of. */
export type OpenLocation = FileLocation & AsyncDisposable

interface FindOptions {
  /** Whether a link at the end of the path is followed. */
  readonly followsLast: boolean
  /** If set, missing parents are created and this is called for each of them. */
  readonly onCreate?: ((parent: FileLocation) => void | Promise<void>) | undefined
}

/** An open directory. It refers to the same directory even if that is renamed or replaced. */
export class Directory implements AsyncDisposable {
  readonly calls: FileCalls
  /** The path from the root, as in {@link FileLocation}. */
  readonly path: string
  readonly #held: HeldFile

  private constructor(calls: FileCalls, held: HeldFile, path: string) {
    this.calls = calls
    this.#held = held
    this.path = path
  }

  /** Opens a root by a path that can be trusted, such as `/proc/PID/root`. */
  static async openRoot(root: string | Buffer, calls = pooledCalls): Promise<Directory> {
    return new Directory(calls, await holdFile(calls, Buffer.from(root), constants.O_DIRECTORY), '')
  }

  get descriptor(): number {
    const { descriptor } = this.#held
    assert(descriptor !== undefined, 'a directory that is reached by name has no descriptor')
    return descriptor
  }

  /** Opens this directory again, as a root of its own. */
  reopenAsRoot(): Promise<Directory> {
    return Directory.openRoot(this.#held.address, this.calls)
  }

  /** Returns a path to an entry. Use it only with calls that do not follow a final link. */
  at(name: string): Buffer {
    assert(name !== '..' && !name.includes('/'), 'a name must be a single path component')
    return Buffer.concat([this.#held.address, Buffer.from(`/${name}`, 'latin1')])
  }

  /** Returns the path of an entry from the root. */
  pathOf(name: string): string {
    if (name === '.') return this.path
    return this.path === '' ? name : `${this.path}/${name}`
  }

  /** Looks up an entry. The location is valid while this directory is open. */
  async entry(name: string): Promise<FileLocation> {
    const stats = await this.calls.lstat(this.at(name))
    return { directory: this, name, path: this.pathOf(name), stats }
  }

  /** Returns the sorted names of all entries. */
  async names(): Promise<string[]> {
    return (await this.calls.readdir(this.at('.'), 'latin1')).toSorted()
  }

  /**
   * Reads the directory gradually, because it may hold millions of entries.
   * @yields a few names at a time
   */
  async *nameBatches(): AsyncGenerator<readonly string[]> {
    // Names need not be UTF-8. Node accepts this encoding, although its types omit it.
    const options = { encoding: 'buffer' as BufferEncoding, bufferSize: READ_NAMES }
    const entries = await opendir(this.at('.'), options).catch(ignoreErrno('ENOENT', 'EACCES'))
    const batch: string[] = []
    for await (const { name } of entries ?? []) {
      batch.push(Buffer.from(name).toString('latin1'))
      if (batch.length === BATCH_NAMES) yield batch.splice(0)
    }
    yield batch
  }

  /** Opens a subdirectory. Returns undefined if the entry is missing, a link or another type. */
  async open(name: string): Promise<Directory | undefined> {
    try {
      const flags = constants.O_DIRECTORY | constants.O_NOFOLLOW
      const held = await holdFile(this.calls, this.at(name), flags)
      return new Directory(this.calls, held, this.pathOf(name))
    } catch (error) {
      if (hasErrno(error, 'ENOENT', 'ENOTDIR')) return undefined
      throw error
    }
  }

  /**
   * Changes the mode of an entry, unless it is a symbolic link. Uses a descriptor, because chmod(2)
   * by name would follow a link.
   */
  async chmod(name: string, mode: number): Promise<void> {
    await using file = await holdFile(this.calls, this.at(name), constants.O_NOFOLLOW)
    if (!(await file.stat()).isSymbolicLink()) await this.calls.chmod(file.address, mode)
  }

  /**
   * Resolves `path` with this directory as the root.
   * @throws NOT_FOUND if a parent is missing; INVALID_ARGUMENT for a link loop or excessive depth
   */
  async find(path: string, options: FindOptions): Promise<OpenLocation> {
    const walk = new Walk(this, path, options)
    try {
      return await walk.run()
    } finally {
      await walk.ascend(Infinity)
    }
  }

  /** Opens the directory at `path`, with this one as the root. @throws the same errors as `find` */
  async findDirectory(path: string, onCreate?: FindOptions['onCreate']): Promise<Directory> {
    // Appending `.` turns every component of the path into a parent.
    return (await this.find(`${path}/.`, { followsLast: true, onCreate })).directory
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#held[Symbol.asyncDispose]()
  }
}

/**
 * The state of one lookup. `..` is handled by returning to a parent directory that is still open,
 * so the kernel never resolves it.
 */
class Walk {
  readonly #root: Directory
  readonly #path: string
  readonly #options: FindOptions
  /** The open directories below the root, ending with the current one. */
  readonly #opened: Directory[] = []

  constructor(root: Directory, path: string, options: FindOptions) {
    this.#root = root
    this.#path = path
    this.#options = options
  }

  async run(): Promise<OpenLocation> {
    const pending = reversedComponents(this.#path)
    let links = 0
    for (let name = pending.pop(); name !== undefined; name = pending.pop()) {
      if (name === '..') await this.ascend(1)
      if (name === '..' || name === '.') continue
      const isLast = pending.length === 0
      if (!isLast && (await this.#maybeDescend(name))) continue
      const location = await this.#current.entry(name)
      if (location.stats?.isSymbolicLink() === true && (this.#options.followsLast || !isLast)) {
        if (++links > LINKS_MAX) throw this.#invalidPathError('too many symbolic links')
        const target = await this.#root.calls.readlink(this.#current.at(name), 'latin1')
        if (target.startsWith('/')) await this.ascend(Infinity)
        pending.push(...reversedComponents(target))
      } else if (isLast) return this.#transfer(location)
      else await this.#createParent(location)
    }
    return this.#transfer(await this.#current.entry('.'))
  }

  /** Goes up by closing directories, but never above the root. */
  async ascend(levels: number): Promise<void> {
    const closed = this.#opened.splice(Math.max(0, this.#opened.length - levels))
    for (const directory of closed) await directory[Symbol.asyncDispose]()
  }

  get #current(): Directory {
    return this.#opened.at(-1) ?? this.#root
  }

  async #maybeDescend(name: string): Promise<boolean> {
    const subdirectory = await this.#current.open(name)
    if (subdirectory === undefined) return false
    this.#opened.push(subdirectory)
    if (this.#opened.length <= DEPTH_MAX) return true
    throw this.#invalidPathError(`more than ${DEPTH_MAX} directories deep`)
  }

  /** Handles a parent that could not be opened: creates and enters it if that is allowed. */
  async #createParent(parent: FileLocation): Promise<void> {
    const { onCreate } = this.#options
    if (onCreate === undefined) {
      const reason = parent.stats === undefined ? 'no such file or directory' : 'not a directory'
      throw new SwarmError('NOT_FOUND', `${fromByteString(this.#path)}: ${reason}`)
    }
    if (parent.stats === undefined) {
      await this.#root.calls.mkdir(parent.directory.at(parent.name), PARENT_MODE)
      await onCreate(parent)
    }
    if (await this.#maybeDescend(parent.name)) return
    throw this.#invalidPathError(`parent ${fromByteString(parent.path)} is not a directory`)
  }

  /** Transfers ownership of the current directory to the caller. */
  async #transfer(location: FileLocation): Promise<OpenLocation> {
    const directory = this.#opened.pop() ?? (await this.#root.open('.'))
    if (directory === undefined)
      throw new SwarmError('NOT_FOUND', 'the root directory no longer exists')
    return { ...location, directory, [Symbol.asyncDispose]: () => directory[Symbol.asyncDispose]() }
  }

  #invalidPathError(reason: string): SwarmError {
    return new SwarmError('INVALID_ARGUMENT', `${fromByteString(this.#path)}: ${reason}`)
  }
}

/** Splits a path into its components, in reverse order. */
function reversedComponents(path: string): string[] {
  return path
    .split('/')
    .filter((name) => name !== '')
    .toReversed()
}

/** Like {@link Directory.find}, for a root and a path given as ordinary strings. */
export async function findInRoot(
  root: string,
  path: string,
  options: FindOptions,
): Promise<OpenLocation> {
  await using directory = await Directory.openRoot(root)
  return await directory.find(toByteString(path), options)
}

/** Opens the directory at `path` below `root`. Returns undefined if there is none. */
export async function openInRoot(root: string, path: string): Promise<Directory | undefined> {
  await using directory = await Directory.openRoot(root)
  return await directory.findDirectory(toByteString(path)).catch(ignoreUnresolved)
}

/** Reads the start of a small text file below `root`. Returns '' if there is no such file. */
export async function readTextInRoot(root: string, path: string): Promise<string> {
  await using location = await findInRoot(root, path, { followsLast: true }).catch(ignoreUnresolved)
  // Reading some regular files, such as /proc/kmsg, would block.
  await using file = location && (await openFile(location, constants.O_NONBLOCK))
  if (file === undefined) return ''
  const buffer = Buffer.alloc(TEXT_BYTES_MAX)
  const { bytesRead } = await file.read(buffer, 0, buffer.length, 0)
  return buffer.toString('utf8', 0, bytesRead)
}

/** A `catch` handler that turns a failure to resolve a path into undefined. */
export const ignoreUnresolved = ignoreCode('NOT_FOUND', 'INVALID_ARGUMENT')

/** Opens a handle to the entry itself, whatever its type. Returns undefined if it is missing. */
export async function pinEntry({ directory, name }: FileLocation): Promise<FileHandle | undefined> {
  return await open(directory.at(name), O_PATH | constants.O_NOFOLLOW).catch(ignoreErrno('ENOENT'))
}

/** Opens a regular file for reading. Returns undefined for any other type, without opening it. */
export async function openFile(
  { directory, name }: Pick<FileLocation, 'directory' | 'name'>,
  flags = 0,
): Promise<FileHandle | undefined> {
  const holding = holdFile(directory.calls, directory.at(name), constants.O_NOFOLLOW)
  await using found = await holding.catch(ignoreErrno('ENOENT'))
  if (found === undefined || !(await found.stat()).isFile()) return undefined
  return await open(found.address, constants.O_RDONLY | flags)
}

/** Converts a string to a byte string. */
export function toByteString(text: string): string {
  return Buffer.from(text).toString('latin1')
}

/** Converts a byte string to an ordinary string, for messages and the API. */
export function fromByteString(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString()
}
