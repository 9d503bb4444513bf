/**
 * The one resolver for paths below an untrusted root: a container's files, a volume or a layer. A
 * program there may replace a directory with a symbolic link to the host's `/etc` at any moment, so
 * the kernel never gets a whole path. Each directory is opened from the one before it, links are
 * read and followed here, inside the root, and the final call names an entry of an open directory.
 *
 * Node has no openat(2), but `/proc/self/fd/N/NAME` does the same for every call that does not
 * follow a link at the end of its path.
 *
 * File names need not be UTF-8. Names and paths are byte strings (one latin1 character per byte),
 * except in the functions that take a root by its path: those take text.
 */
import type { Stats } from 'node:fs'
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { assert } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { pooledCalls } from './file-calls.ts'
import type { FileCalls } from './file-calls.ts'
import { hasErrno } from '../../base/json-file.ts'

/** Most links followed in one path; the kernel's limit. */
const LINKS_MAX = 40
/** Most bytes read of a file like `/etc/passwd`. */
const TEXT_BYTES_MAX = 1024 * 1024
/** Deepest directory that a path may lead to: each level holds a descriptor. */
const DEPTH_MAX = 256
const PARENT_MODE = 0o755

/** open(2): refers to a file without opening it for reading; Node has no name for this flag. */
const O_PATH = 0o10_000_000
const DIRECTORY_FLAGS = O_PATH | constants.O_DIRECTORY

/** A name in an open directory, whether or not a file has that name. */
export interface Place {
  readonly directory: Directory
  /** `.` for the directory itself. */
  readonly name: string
  /** From the root, with links resolved and no leading slash; empty for the root. */
  readonly path: string
  /** Status of the entry itself at the time of the lookup; undefined if there was none. */
  readonly stats: Stats | undefined
}

/** A place that closes its directory when it is disposed of. */
export type OpenPlace = Place & AsyncDisposable

/** Options for resolving a path. */
interface FindOptions {
  /** Whether a link at the end of the path is followed. */
  readonly followsLast: boolean
  /** If present, missing parents are created, and this is called for each of them. */
  readonly onCreate?: ((parent: Place) => void | Promise<void>) | undefined
}

/** An open directory. It stays the same directory, whatever happens to its name. */
export class Directory implements AsyncDisposable {
  readonly calls: FileCalls
  readonly descriptor: number
  /** As in {@link Place}. */
  readonly path: string

  private constructor(calls: FileCalls, descriptor: number, path: string) {
    this.calls = calls
    this.descriptor = descriptor
    this.path = path
  }

  /** Opens a root by a path that can be trusted, such as `/proc/PID/root`. */
  static async openRoot(root: string, calls = pooledCalls): Promise<Directory> {
    return new Directory(calls, await calls.open(root, DIRECTORY_FLAGS, 0), '')
  }

  /** The path of an entry, only for calls that do not follow a link at its end. */
  at(name: string): Buffer {
    assert(name !== '..' && !name.includes('/'), 'a name is one step down')
    return Buffer.from(`${this.calls.descriptors}/${this.descriptor}/${name}`, 'latin1')
  }

  /** Looks an entry up. The place is valid while this directory is open. */
  async entry(name: string): Promise<Place> {
    const stats = await this.calls.lstat(this.at(name))
    return { directory: this, name, path: this.#pathOf(name), stats }
  }

  /** The names of all entries, sorted. */
  async names(): Promise<string[]> {
    return (await this.calls.readdir(this.at('.'), 'latin1')).toSorted()
  }

  /** Opens a subdirectory; undefined if the entry is missing or anything else, including a link. */
  async open(name: string): Promise<Directory | undefined> {
    try {
      const flags = DIRECTORY_FLAGS | constants.O_NOFOLLOW
      const descriptor = await this.calls.open(this.at(name), flags, 0)
      return new Directory(this.calls, descriptor, this.#pathOf(name))
    } catch (error) {
      if (hasErrno(error, 'ENOENT', 'ENOTDIR')) return undefined
      throw error
    }
  }

  /** Changes the mode of an entry, unless it is a link: chmod(2) by name would follow that. */
  async chmod(name: string, mode: number): Promise<void> {
    const { calls } = this
    const descriptor = await calls.open(this.at(name), O_PATH | constants.O_NOFOLLOW, 0)
    try {
      if ((await calls.fstat(descriptor)).isSymbolicLink()) return
      await calls.chmod(`${calls.descriptors}/${descriptor}`, mode)
    } finally {
      await calls.close(descriptor)
    }
  }

  /** Removes an entry with everything in it. */
  async remove(name: string): Promise<void> {
    await using inner = await this.open(name)
    if (inner === undefined) return await this.calls.unlink(this.at(name))
    for (const each of await inner.names()) await inner.remove(each)
    await this.calls.rmdir(this.at(name))
  }

  /**
   * Resolves `path` with this directory as the root.
   * @throws NOT_FOUND a parent is missing; INVALID_ARGUMENT a loop of links, or too deep
   */
  async find(path: string, options: FindOptions): Promise<OpenPlace> {
    const walk = new Walk(this, path, options)
    try {
      return await walk.run()
    } finally {
      await walk.rise(Infinity)
    }
  }

  /** Opens the directory that `path` leads to, with this one as the root. @throws as `find` */
  async findDirectory(path: string, onCreate?: FindOptions['onCreate']): Promise<Directory> {
    // With a last step that stays where it is, all other names are parents.
    return (await this.find(`${path}/.`, { followsLast: true, onCreate })).directory
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.calls.close(this.descriptor)
  }

  #pathOf(name: string): string {
    if (name === '.') return this.path
    return this.path === '' ? name : `${this.path}/${name}`
  }
}

/** One lookup. `..` goes back to a directory that is still open, never to the kernel's parent. */
class Walk {
  readonly #root: Directory
  readonly #path: string
  readonly #options: FindOptions
  /** From below the root down to the current directory. */
  readonly #opened: Directory[] = []

  constructor(root: Directory, path: string, options: FindOptions) {
    this.#root = root
    this.#path = path
    this.#options = options
  }

  async run(): Promise<OpenPlace> {
    const pending = steps(this.#path)
    let links = 0
    for (let name = pending.pop(); name !== undefined; name = pending.pop()) {
      if (name === '..') await this.rise(1)
      if (name === '..' || name === '.') continue
      const isLast = pending.length === 0
      if (!isLast && (await this.#maybeDescend(name))) continue
      const place = await this.#here.entry(name)
      if (place.stats?.isSymbolicLink() === true && (this.#options.followsLast || !isLast)) {
        if (++links > LINKS_MAX) throw this.#invalid('too many symbolic links')
        const target = await this.#root.calls.readlink(this.#here.at(name), 'latin1')
        if (target.startsWith('/')) await this.rise(Infinity)
        pending.push(...steps(target))
      } else if (isLast) return this.#keep(place)
      else await this.#create(place)
    }
    return this.#keep(await this.#here.entry('.'))
  }

  /** Closes directories, at most up to the root. */
  async rise(levels: number): Promise<void> {
    const closed = this.#opened.splice(Math.max(0, this.#opened.length - levels))
    for (const directory of closed) await directory[Symbol.asyncDispose]()
  }

  get #here(): Directory {
    return this.#opened.at(-1) ?? this.#root
  }

  async #maybeDescend(name: string): Promise<boolean> {
    const inner = await this.#here.open(name)
    if (inner === undefined) return false
    this.#opened.push(inner)
    if (this.#opened.length <= DEPTH_MAX) return true
    throw this.#invalid(`more than ${DEPTH_MAX} directories deep`)
  }

  /** Enters a parent that could not be opened, by creating it if that is allowed. */
  async #create(parent: Place): Promise<void> {
    const { onCreate } = this.#options
    if (onCreate === undefined) {
      const reason = parent.stats === undefined ? 'no such file or directory' : 'not a directory'
      throw new SwarmError('NOT_FOUND', `${textOf(this.#path)}: ${reason}`)
    }
    if (parent.stats === undefined) {
      await this.#root.calls.mkdir(parent.directory.at(parent.name), PARENT_MODE)
      await onCreate(parent)
    }
    if (await this.#maybeDescend(parent.name)) return
    throw this.#invalid(`parent ${textOf(parent.path)} is not a directory`)
  }

  /** Hands the current directory over to the caller. */
  async #keep(place: Place): Promise<OpenPlace> {
    const directory = this.#opened.pop() ?? (await this.#root.open('.'))
    if (directory === undefined) throw new SwarmError('NOT_FOUND', 'the root directory is gone')
    return { ...place, directory, [Symbol.asyncDispose]: () => directory[Symbol.asyncDispose]() }
  }

  #invalid(reason: string): SwarmError {
    return new SwarmError('INVALID_ARGUMENT', `${textOf(this.#path)}: ${reason}`)
  }
}

/** The names in a path, last one first. */
function steps(path: string): string[] {
  return path
    .split('/')
    .filter((name) => name !== '')
    .toReversed()
}

/** {@link Directory.find} for a root and a path that are given as text. */
export async function findInRoot(
  root: string,
  path: string,
  options: FindOptions,
): Promise<OpenPlace> {
  await using directory = await Directory.openRoot(root)
  return await directory.find(bytesOf(path), options)
}

/** Opens the directory at `path` below `root`; undefined if the path does not lead to one. */
export async function openInRoot(root: string, path: string): Promise<Directory | undefined> {
  await using directory = await Directory.openRoot(root)
  return await directory.findDirectory(bytesOf(path)).catch(nowhere)
}

/** The beginning of a small text file below `root`; empty if the path does not lead to a file. */
export async function readTextInRoot(root: string, path: string): Promise<string> {
  await using place = await findInRoot(root, path, { followsLast: true }).catch(nowhere)
  // Some regular files, such as /proc/kmsg, would keep the read waiting.
  await using file = place && (await openFile(place, constants.O_NONBLOCK))
  if (file === undefined) return ''
  const buffer = Buffer.alloc(TEXT_BYTES_MAX)
  const { bytesRead } = await file.read(buffer, 0, buffer.length, 0)
  return buffer.toString('utf8', 0, bytesRead)
}

/** For `catch`: turns the failure to resolve a path into undefined. */
export function nowhere(error: unknown): undefined {
  if (isSwarmError(error, 'NOT_FOUND') || isSwarmError(error, 'INVALID_ARGUMENT')) return undefined
  throw error
}

/** Refers to the entry itself, whatever its type; undefined if there is none. */
export async function pinEntry({ directory, name }: Place): Promise<FileHandle | undefined> {
  try {
    return await open(directory.at(name), O_PATH | constants.O_NOFOLLOW)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return undefined
    throw error
  }
}

/** Opens a regular file for reading; undefined for anything else. Never opens a link or device. */
export async function openFile(place: Place, flags = 0): Promise<FileHandle | undefined> {
  await using found = await pinEntry(place)
  if (found === undefined || !(await found.stat()).isFile()) return undefined
  return await open(`/proc/self/fd/${found.fd}`, constants.O_RDONLY | flags)
}

/** Text as a byte string. */
export function bytesOf(text: string): string {
  return Buffer.from(text).toString('latin1')
}

/** A byte string as text, for messages and for the API. */
export function textOf(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString()
}
