/**
 * The one extractor: writes the entries of an archive below an untrusted root, through descriptors
 * (`rooted-files.ts`). Layers, `cp`, volume restores and the first files of a volume differ only in
 * their {@link WriteRules}.
 *
 * - `..` in an entry's name cannot climb above the target directory. A parent that is a symbolic
 *   link is legal (merged /usr) and is followed inside the root. Missing parents are created.
 * - What exists is removed first, but a directory stays for a directory.
 * - The owner is set first, because chown(2) clears setuid bits and capabilities. Modes and times
 *   of directories are set last.
 */
import { constants } from 'node:fs'
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { nowhere, textOf } from './rooted-files.ts'
import type { Directory, OpenPlace, Place } from './rooted-files.ts'
import type { SpecialFile } from '../system-calls.ts'

/** `NAME_MAX` of Linux. */
const NAME_BYTES_MAX = 255
const CREATE_FLAGS =
  constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL | constants.O_NOFOLLOW
const PRIVATE_FILE = 0o600
const OWNER_DIRECTORY = 0o700
const PERMISSIONS = 0o777
const PAGE_BYTES = 4_096
const ZERO_PAGE = Buffer.alloc(PAGE_BYTES)

/** One file of a tree, as in a tar header. Paths are byte strings. */
export interface TreeEntry {
  readonly type: 'file' | 'directory' | 'symlink' | 'hardlink' | SpecialFile['type']
  readonly path: string
  /** Empty unless it is a symbolic or hard link. */
  readonly linkPath: string
  readonly sizeBytes: number
  /** Permission bits with setuid, setgid and sticky. */
  readonly mode: number
  readonly uid: number
  readonly gid: number
  readonly modifiedSeconds: number
  readonly major: number
  readonly minor: number
  readonly xattrs?: ReadonlyMap<string, Uint8Array>
}

/** The choices that each user of the writer makes. */
export interface WriteRules {
  /** The directory that entries are relative to, from the root. Default: the root. */
  readonly target?: string
  /** Whether entries get their owner, which requires root. */
  readonly setsOwners: boolean
  /** Whether pages of zeros become holes, so that a small archive of zeros cannot fill a disk. */
  readonly makesHoles: boolean
  /** mknod(2), which Node lacks. */
  readonly makeNode: (path: Uint8Array, mode: number, node: SpecialFile) => void | Promise<void>
  /** Without it, extended attributes are ignored. */
  readonly setXattr?: (path: Uint8Array, name: string, value: Uint8Array) => void
  /** Called with the resolved path of each parent that had to be created. */
  readonly onImplied?: (path: string) => void
}

interface OpenFile {
  readonly descriptor: number
  readonly entry: TreeEntry
  readonly place: Place
  /** Offset of the next byte. */
  position: number
  /** The end of what has been written: less than `position` after a hole. */
  sizeBytes: number
}

/** Writes one tree. For each entry: `locate`, `create`, `write` or `skip` its content, `end`. */
export class TreeWriter implements AsyncDisposable {
  readonly #root: Directory
  readonly #rules: WriteRules
  /** Directories whose mode and time are set at the end, by resolved path. */
  readonly #directories = new Map<string, Pick<TreeEntry, 'mode' | 'modifiedSeconds'>>()
  /** The previous entry's parent, which most entries share, and its unresolved path. */
  #parent: Directory | undefined
  #parentPath: string | undefined
  #file: OpenFile | undefined

  /** The root stays the caller's to close. */
  constructor(root: Directory, rules: WriteRules) {
    this.#root = root
    this.#rules = rules
  }

  /** Where an entry goes; valid until the next call. Creates parents. @throws INVALID_ARGUMENT */
  async locate(path: string): Promise<Place> {
    assert(this.#file === undefined, 'the previous entry has ended')
    const names = entryNames(path)
    const name = names.pop() ?? '.'
    const parentPath = [this.#rules.target ?? '', ...names].join('/')
    if (this.#parent === undefined || parentPath !== this.#parentPath) {
      await this.#closeParent()
      this.#parent = await this.#root.findDirectory(parentPath, (parent) =>
        this.#rules.onImplied?.(parent.path),
      )
      this.#parentPath = parentPath
    }
    return this.#parent.entry(name)
  }

  /** Creates the entry, replacing any existing file. @throws INVALID_ARGUMENT, system errors */
  async create(entry: TreeEntry, place: Place): Promise<void> {
    const { calls } = this.#root
    const { type, mode, modifiedSeconds } = entry
    if (type === 'hardlink') return this.#link(entry, place)
    const isKept = type === 'directory' && place.stats?.isDirectory() === true
    if (place.stats !== undefined && !isKept) await this.remove(place)
    const path = place.directory.at(place.name)
    switch (type) {
      case 'file': {
        const descriptor = await calls.open(path, CREATE_FLAGS, PRIVATE_FILE)
        this.#file = { descriptor, entry, place, position: 0, sizeBytes: 0 }
        return
      }
      case 'directory':
        if (!isKept) await calls.mkdir(path, (mode & PERMISSIONS) | OWNER_DIRECTORY)
        this.#directories.delete(place.path)
        this.#directories.set(place.path, { mode, modifiedSeconds })
        break
      case 'symlink':
        await calls.symlink(Buffer.from(entry.linkPath, 'latin1'), path)
        break
      case 'fifo':
      case 'characterDevice':
      case 'blockDevice':
        await this.#rules.makeNode(path, PRIVATE_FILE, { ...entry, type })
        break
      default:
        return type satisfies never
    }
    await this.#setMetadata(entry, place)
  }

  /** Removes what is in the place, if anything. @throws INVALID_ARGUMENT for the target itself */
  async remove({ directory, name, path, stats }: Place): Promise<void> {
    if (stats === undefined) return
    if (name === '.') throw badEntry('the root is not a directory')
    // The same path may lead elsewhere from now on.
    if (stats.isDirectory() || stats.isSymbolicLink()) this.#parentPath = undefined
    await directory.remove(name)
    if (!stats.isDirectory()) return
    for (const each of this.#directories.keys()) {
      if (isWithin(each, path)) this.#directories.delete(each)
    }
  }

  /** Appends to the current file. Content of an entry that was not created is dropped. */
  async write(bytes: Uint8Array): Promise<void> {
    const file = this.#file
    if (file === undefined) return
    const { descriptor, position } = file
    const all = this.#rules.makesHoles ? nonzero(bytes, position) : [[0, bytes.length] as const]
    for (const [start, end] of all) {
      for (let done = start; done < end;) {
        done += await this.#root.calls.write(descriptor, bytes.subarray(done, end), position + done)
      }
      file.sizeBytes = position + end
    }
    file.position += bytes.length
  }

  /** Appends a hole to the current file. */
  skip(sizeBytes: number): void {
    if (this.#file !== undefined) this.#file.position += sizeBytes
  }

  /** The entry's content is complete. */
  async end(): Promise<void> {
    if (this.#file === undefined) return
    const { calls } = this.#root
    const { descriptor, entry, place, position, sizeBytes } = this.#file
    this.#file = undefined
    try {
      if (sizeBytes < position) await calls.ftruncate(descriptor, position)
      if (this.#rules.setsOwners) await calls.fchown(descriptor, entry.uid, entry.gid)
      this.#setXattrs(entry, place)
      await calls.fchmod(descriptor, entry.mode)
      await calls.futimes(descriptor, entry.modifiedSeconds, entry.modifiedSeconds)
    } finally {
      await calls.close(descriptor)
    }
  }

  /** The tree is complete. */
  async finish(): Promise<void> {
    for (const [path, { mode, modifiedSeconds }] of [...this.#directories].toReversed()) {
      await using place = await this.#root.find(path, { followsLast: false }).catch(nowhere)
      // A running container may have removed or replaced it.
      if (place?.stats?.isDirectory() !== true) continue
      const { directory, name } = place
      await directory.calls.lutimes(directory.at(name), modifiedSeconds, modifiedSeconds)
      await directory.chmod(name, mode)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const file = this.#file
    this.#file = undefined
    await this.#closeParent()
    if (file !== undefined) await this.#root.calls.close(file.descriptor)
  }

  async #closeParent(): Promise<void> {
    const parent = this.#parent
    this.#parent = undefined
    await parent?.[Symbol.asyncDispose]()
  }

  /** The target is checked before anything is removed. */
  async #link({ path, linkPath }: TreeEntry, place: Place): Promise<void> {
    await using target = await findEntry(this.#root, linkPath, this.#rules.target)
    const subject = `hard link target ${textOf(linkPath)}`
    if (target?.stats === undefined) throw badEntry(`${subject} does not exist`)
    if (target.stats.isDirectory()) throw badEntry(`${subject} is a directory`)
    if (target.path === place.path) throw badEntry(`hard link ${textOf(path)} points to itself`)
    await this.remove(place)
    await this.#root.calls.link(target.directory.at(target.name), place.directory.at(place.name))
  }

  /** For everything but regular files, which are still open at that point. */
  async #setMetadata(entry: TreeEntry, place: Place): Promise<void> {
    const { directory, name } = place
    const path = directory.at(name)
    if (this.#rules.setsOwners) await directory.calls.lchown(path, entry.uid, entry.gid)
    this.#setXattrs(entry, place)
    if (entry.type === 'directory') return
    if (entry.type !== 'symlink') await directory.chmod(name, entry.mode)
    await directory.calls.lutimes(path, entry.modifiedSeconds, entry.modifiedSeconds)
  }

  #setXattrs({ xattrs }: TreeEntry, { directory, name }: Place): void {
    for (const [key, value] of xattrs ?? []) this.#rules.setXattr?.(directory.at(name), key, value)
  }
}

/** Looks up an entry's path without creating anything; undefined if its parent is missing. */
export function findEntry(
  root: Directory,
  path: string,
  target = '',
): Promise<OpenPlace | undefined> {
  return root.find([target, ...entryNames(path)].join('/'), { followsLast: false }).catch(nowhere)
}

/** Whether a resolved path is `directory` or a path inside it. */
export function isWithin(path: string, directory: string): boolean {
  return path === directory || path.startsWith(`${directory}/`)
}

/** The names in an entry's path, without `.` and `..`. @throws INVALID_ARGUMENT */
function entryNames(path: string): string[] {
  if (path.includes('\0')) throw badEntry('a path contains a NUL byte')
  const names: string[] = []
  for (const name of path.split('/')) {
    if (name.length > NAME_BYTES_MAX) {
      throw badEntry(`a path component is longer than ${NAME_BYTES_MAX} bytes`)
    }
    if (name === '..') names.pop()
    else if (name !== '' && name !== '.') names.push(name)
  }
  return names
}

function badEntry(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `tar: ${reason}`)
}

/**
 * The stretches of `bytes`, which go to `position` in a file, that are not pages of zeros.
 * @yields their starts and ends
 */
function* nonzero(bytes: Uint8Array, position: number): Generator<readonly [number, number]> {
  let start = 0
  for (let page = 0; page < bytes.length;) {
    const end = Math.min(bytes.length, page + PAGE_BYTES - ((position + page) % PAGE_BYTES))
    if (bytes[page] === 0 && ZERO_PAGE.subarray(page - end).equals(bytes.subarray(page, end))) {
      if (start < page) yield [start, page]
      start = end
    }
    page = end
  }
  if (start < bytes.length) yield [start, bytes.length]
}
