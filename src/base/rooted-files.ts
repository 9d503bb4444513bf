/**
 * Files below a root directory in which programs run that nobody trusts. Such a program may put a
 * symbolic link to the host's `/etc` where a directory was a moment ago. So no path is given to the
 * kernel as a whole: each directory on the way is opened from the one before, links are read and
 * followed here, and what is done at the end is done in a directory that is held open.
 *
 * `/proc/self/fd/N/NAME` is such a place, for every call that does not follow a link at its end.
 */
import type { Stats } from 'node:fs'
import { constants } from 'node:fs'
import { chmod, lstat, open, readdir, readlink, rmdir, unlink } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { SwarmError } from './errors.ts'

/** Most links followed in one path; the kernel's limit. */
const LINKS_MAX = 40
/** Most bytes read of a file like `/etc/passwd`. */
const TEXT_BYTES_MAX = 1024 * 1024
/** Deepest directory that is opened: each step down holds a descriptor. */
const DEPTH_MAX = 256

/** open(2): a place without a right to read it; Node has no name for it. */
const O_PATH = 0o10_000_000

/** A name in a directory that is held open, whether or not there is anything. */
export class RootedPlace implements AsyncDisposable {
  readonly #directory: FileHandle
  /** `.` for the directory itself. */
  readonly name: string
  /** Absolute, as seen from the root, its links followed. */
  readonly seenAs: string
  /** Of the thing itself when it was found; undefined: there was none. */
  readonly stats: Stats | undefined

  constructor(
    directory: FileHandle,
    what: {
      readonly name: string
      readonly seenAs: string
      readonly stats: Stats | undefined
    },
  ) {
    this.#directory = directory
    this.name = what.name
    this.seenAs = what.seenAs
    this.stats = what.stats
  }

  /** For calls that follow no link at the end of a path. */
  get path(): string {
    return `${pathOf(this.#directory)}/${this.name}`
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#directory.close()
  }
}

/**
 * Where `path` leads below `root`, a directory or `/proc/PID/root`; a link at its end is followed
 * if asked. Its directory exists.
 * @throws NOT_FOUND a directory on the way is missing; INVALID_ARGUMENT a loop of links
 */
export async function findInRoot(
  root: string,
  path: string,
  { followsLast }: { readonly followsLast: boolean },
): Promise<RootedPlace> {
  const walk = new Walk(await open(root, constants.O_RDONLY | constants.O_DIRECTORY))
  try {
    return await walk.to(path, followsLast)
  } finally {
    await walk.close()
  }
}

/**
 * Opens a regular file for reading; undefined when it is none. Neither a link nor a device is
 * opened in its place, whatever happens meanwhile.
 */
export async function openFile(place: string): Promise<FileHandle | undefined> {
  await using found = await open(place, O_PATH | constants.O_NOFOLLOW)
  return (await found.stat()).isFile() ? await open(pathOf(found), constants.O_RDONLY) : undefined
}

/** The beginning of a small text file, links followed; empty when there is none. */
export async function readTextInRoot(root: string, path: string): Promise<string> {
  await using place = await findInRoot(root, path, { followsLast: true })
  await using file = place.stats === undefined ? undefined : await openFile(place.path)
  if (file === undefined) return ''
  const buffer = Buffer.alloc(TEXT_BYTES_MAX)
  const { bytesRead } = await file.read(buffer, 0, buffer.length, 0)
  return buffer.toString('utf8', 0, bytesRead)
}

/** Opens a directory for reading. @throws ENOTDIR, also for a link */
export function openDirectory(place: string): Promise<FileHandle> {
  return open(place, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW)
}

/** Changes the mode of the thing itself: chmod(2) on its name would follow a link. */
export async function changeMode(place: string, mode: number): Promise<void> {
  await using found = await open(place, O_PATH | constants.O_NOFOLLOW)
  if (!(await found.stat()).isSymbolicLink()) await chmod(pathOf(found), mode)
}

/** Removes a file, or a directory with all that is in it, without following any link. */
export async function removeTree(place: string): Promise<void> {
  if (!(await lstat(place)).isDirectory()) return unlink(place)
  await using directory = await openDirectory(place)
  for (const name of await readdir(pathOf(directory))) {
    await removeTree(`${pathOf(directory)}/${name}`)
  }
  await rmdir(place)
}

/** The path of what is open. */
export function pathOf(handle: FileHandle): string {
  return `/proc/self/fd/${handle.fd}`
}

class Walk {
  /** From the root down; never empty until it is closed. */
  readonly #directories: FileHandle[]
  readonly #names: string[] = []

  constructor(root: FileHandle) {
    this.#directories = [root]
  }

  async to(path: string, followsLast: boolean): Promise<RootedPlace> {
    const pending = steps(path)
    for (let links = 0; pending.length > 0;) {
      const name = pending.pop() ?? ''
      if (name === '..') {
        await this.#rise(1)
        continue
      }
      const at = `${this.#here}/${name}`
      const stats = await maybeStats(at)
      const isLast = pending.length === 0
      if (stats?.isSymbolicLink() === true && (followsLast || !isLast)) {
        links += 1
        if (links > LINKS_MAX) throw new SwarmError('INVALID_ARGUMENT', `${path}: a loop of links`)
        const target = await readlink(at)
        if (target.startsWith('/')) await this.#rise(this.#names.length)
        pending.push(...steps(target))
        continue
      }
      if (isLast) return this.#place(name, stats)
      if (stats === undefined) throw noSuchFile(path)
      await this.#descend(name, path)
    }
    return this.#place('.', await lstat(`${this.#here}/.`))
  }

  async close(): Promise<void> {
    await Promise.all(this.#directories.splice(0).map((each) => each.close()))
  }

  get #here(): string {
    const directory = this.#directories.at(-1)
    return directory === undefined ? '' : pathOf(directory)
  }

  async #descend(name: string, path: string): Promise<void> {
    if (this.#names.length >= DEPTH_MAX) {
      throw new SwarmError('INVALID_ARGUMENT', `${path}: more than ${DEPTH_MAX} directories deep`)
    }
    try {
      this.#directories.push(await openDirectory(`${this.#here}/${name}`))
      this.#names.push(name)
    } catch (cause) {
      throw new SwarmError('NOT_FOUND', `${path}: not a directory`, { cause })
    }
  }

  async #rise(levels: number): Promise<void> {
    const left = Math.max(0, this.#names.length - levels)
    this.#names.length = left
    await Promise.all(this.#directories.splice(left + 1).map((each) => each.close()))
  }

  /** Takes the last directory over. */
  #place(name: string, stats: Stats | undefined): RootedPlace {
    const directory = this.#directories.pop()
    if (directory === undefined) throw new SwarmError('INTERNAL', 'a walk was used twice')
    const names = name === '.' ? this.#names : [...this.#names, name]
    return new RootedPlace(directory, { name, stats, seenAs: `/${names.join('/')}` })
  }
}

/** The last one first. */
function steps(path: string): string[] {
  return path
    .split('/')
    .filter((name) => name !== '' && name !== '.')
    .toReversed()
}

async function maybeStats(path: string): Promise<Stats | undefined> {
  try {
    return await lstat(path)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined
    throw error
  }
}

function noSuchFile(path: string): SwarmError {
  return new SwarmError('NOT_FOUND', `${path}: no such file or directory`)
}
