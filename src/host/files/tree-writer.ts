/**
 * The only archive extractor. It writes entries below an untrusted root, through descriptors
 * (`rooted-files.ts`). Layers, `cp`, volume restores and volume seeding differ only in their
 * {@link WriteRules}.
 *
 * - `..` in an entry's name cannot climb above the target directory. A parent may be a symbolic
 *   link (merged /usr), which is followed inside the root. Missing parents are created.
 * - An existing file is removed first, unless both it and the new entry are directories.
 * - The owner is set first, because chown(2) clears setuid bits and capabilities. Modes and times
 *   of directories are set last.
 */
import { constants } from 'node:fs'
import { assert } from '../../base/assert.ts'
import { createFiles, encodedBytes, type NamedFile, type SmallFile } from './file-creation.ts'
import { ignoreUnresolved, fromByteString } from './rooted-files.ts'
import type { Directory, OpenLocation, FileLocation } from './rooted-files.ts'
import type { SpecialFile } from '../system-calls.ts'
import { badTar } from '../../formats/tar/tar-error.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import { removeEntry } from './tree-removal.ts'

/** Linux's `NAME_MAX`. */
const NAME_BYTES_MAX = 255
const CREATE_FLAGS =
  constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL | constants.O_NOFOLLOW
const PRIVATE_FILE_MODE = 0o600
const OWNER_DIRECTORY_MODE = 0o700
const PERMISSIONS = 0o777
const PAGE_BYTES = 4_096
const ZERO_PAGE = Buffer.alloc(PAGE_BYTES)
/** Queued files are created once there are this many files or bytes. */
const BATCH_FILES = 64
const BATCH_BYTES = 512 * 1024

/** One file of a tree, as in a tar header. Paths are byte strings. */
export type TreeEntry = Omit<TarEntry, 'sparse' | 'xattrs'> & Partial<Pick<TarEntry, 'xattrs'>>

export interface WriteRules {
  /** The directory that entries are relative to, as a path from the root. Defaults to the root. */
  readonly target?: string
  /** Whether to set the owner of each entry, which requires root. */
  readonly setsOwners: boolean
  /** Whether pages of zeros become holes, so that a small archive of zeros cannot fill a disk. */
  readonly isSparse: boolean
  /** mknod(2), which Node lacks. */
  readonly makeNode: (path: Uint8Array, mode: number, node: SpecialFile) => void | Promise<void>
  /** If omitted, extended attributes are ignored. */
  readonly setXattr?: (path: Uint8Array, name: string, value: Uint8Array) => void
  /** The owner of parents that have to be created. Defaults to this process's user. */
  readonly parentOwner?: Pick<TreeEntry, 'uid' | 'gid'> | undefined
  /** Called with the resolved path of each parent that had to be created. */
  readonly onParentCreated?: (path: string) => void
}

interface OpenFile {
  readonly descriptor: number
  readonly entry: TreeEntry
  readonly location: FileLocation
  /** Offset of the next byte. */
  position: number
  /** The end of the written data, which is less than `position` after a hole. */
  sizeBytes: number
}

interface QueuedFile extends NamedFile {
  readonly fallback: () => Promise<void>
}

/**
 * Writes one tree. For each entry, call `locate` and `create`, then `write` or `skip` for its
 * content, and finally `end`. For a small file, `addFile` does all of that much faster.
 */
export class TreeWriter implements AsyncDisposable {
  readonly #root: Directory
  readonly #rules: WriteRules
  /** Directories whose mode and time are set at the end, by resolved path. */
  readonly #directories = new Map<string, Pick<TreeEntry, 'mode' | 'modifiedSeconds'>>()
  /** Caches the previous entry's parent, which most entries share, and its unresolved path. */
  #parent: Directory | undefined
  #parentPath: string | undefined
  #file: OpenFile | undefined
  /** Small files that have yet to be created in `#parent`. */
  readonly #queue: QueuedFile[] = []
  #queuedBytes = 0
  /** The batch that is being created while the queue fills. It returns the files that failed. */
  #batch: Promise<readonly QueuedFile[]> | undefined

  /** The caller remains responsible for closing `root`. */
  constructor(root: Directory, rules: WriteRules) {
    this.#root = root
    this.#rules = rules
  }

  /**
   * Resolves an entry's path and creates missing parents. The result is valid until the next call.
   * @throws INVALID_ARGUMENT
   */
  async locate(path: string): Promise<FileLocation> {
    const { parentPath, name } = this.#split(path)
    return (await this.#enter(parentPath)).entry(name)
  }

  /**
   * Queues a small file, to be created together with its neighbours. Its content must not change.
   * If that fails, for example because the name exists, this or a later method calls `fallback`,
   * which must write the file step by step.
   */
  async addFile(file: SmallFile, fallback: () => Promise<void>): Promise<void> {
    const { entry, content } = file
    const { parentPath, name } = this.#split(entry.path)
    // A batch cannot make holes, and a NUL byte in the name of an attribute would corrupt it.
    const hasBadName = [...(entry.xattrs?.keys() ?? [])].some((key) => key.includes('\0'))
    if (hasBadName || (this.#rules.isSparse && hasZeroPage(content))) return fallback()
    if (parentPath !== this.#parentPath) await this.#enter(parentPath)
    const queued = { name, file, fallback }
    this.#queuedBytes += encodedBytes(queued)
    if (this.#queue.push(queued) >= BATCH_FILES || this.#queuedBytes >= BATCH_BYTES)
      await this.#startBatch()
  }

  /** Creates the queued files. */
  async flush(): Promise<void> {
    await this.#startBatch()
    await this.#endBatch()
  }

  /** Creates the entry, replacing any existing file. @throws INVALID_ARGUMENT, system errors */
  async create(entry: TreeEntry, location: FileLocation): Promise<void> {
    const { calls } = this.#root
    const { type, mode, modifiedSeconds } = entry
    if (type === 'hardlink') return this.#link(entry, location)
    const isExistingDirectory = type === 'directory' && location.stats?.isDirectory() === true
    if (location.stats !== undefined && !isExistingDirectory) await this.remove(location)
    const path = location.directory.at(location.name)
    switch (type) {
      case 'file': {
        const descriptor = await calls.open(path, CREATE_FLAGS, PRIVATE_FILE_MODE)
        this.#file = { descriptor, entry, location, position: 0, sizeBytes: 0 }
        return
      }
      case 'directory':
        if (!isExistingDirectory)
          await calls.mkdir(path, (mode & PERMISSIONS) | OWNER_DIRECTORY_MODE)
        this.#directories.delete(location.path)
        this.#directories.set(location.path, { mode, modifiedSeconds })
        break
      case 'symlink':
        await calls.symlink(Buffer.from(entry.linkPath, 'latin1'), path)
        break
      case 'fifo':
      case 'characterDevice':
      case 'blockDevice':
        await this.#rules.makeNode(path, PRIVATE_FILE_MODE, { ...entry, type })
        break
      default:
        return type satisfies never
    }
    await this.#setMetadata(entry, location)
  }

  /** Removes the file at a location, if any. @throws INVALID_ARGUMENT for the target itself */
  async remove({ directory, name, path, stats }: FileLocation): Promise<void> {
    if (stats === undefined) return
    if (name === '.') throw badTar('the root is not a directory')
    // The cached parent path may now resolve to a different directory.
    if (stats.isDirectory() || stats.isSymbolicLink()) this.#parentPath = undefined
    await removeEntry(directory, name)
    if (!stats.isDirectory()) return
    for (const child of this.#directories.keys()) {
      if (isWithin(child, path)) this.#directories.delete(child)
    }
  }

  /** Appends to the current file. The content of an entry that was not created is discarded. */
  async write(bytes: Uint8Array): Promise<void> {
    const file = this.#file
    if (file === undefined) return
    const { descriptor, position } = file
    const ranges = this.#rules.isSparse
      ? nonZeroRanges(bytes, position)
      : [[0, bytes.length] as const]
    for (const [start, end] of ranges) {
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

  /** Finishes the current file by setting its metadata and closing it. */
  async end(): Promise<void> {
    if (this.#file === undefined) return
    const { calls } = this.#root
    const { descriptor, entry, location, position, sizeBytes } = this.#file
    this.#file = undefined
    try {
      if (sizeBytes < position) await calls.ftruncate(descriptor, position)
      if (this.#rules.setsOwners) await calls.fchown(descriptor, entry.uid, entry.gid)
      this.#setXattrs(entry, location)
      await calls.fchmod(descriptor, entry.mode)
      await calls.futimes(descriptor, entry.modifiedSeconds, entry.modifiedSeconds)
    } finally {
      await calls.close(descriptor)
    }
  }

  /** Finishes the tree by setting the modes and times of its directories. */
  async finish(): Promise<void> {
    await this.flush()
    for (const [path, { mode, modifiedSeconds }] of [...this.#directories].toReversed()) {
      await using location = await this.#root
        .find(path, { followsLast: false })
        .catch(ignoreUnresolved)
      // A running container may have removed or replaced the directory.
      if (location?.stats?.isDirectory() !== true) continue
      const { directory, name } = location
      await directory.calls.lutimes(directory.at(name), modifiedSeconds, modifiedSeconds)
      await directory.chmod(name, mode)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const file = this.#file
    this.#file = undefined
    // The batch uses the parent's descriptor.
    await Promise.allSettled([this.#batch])
    await this.#closeParent()
    if (file !== undefined) await this.#root.calls.close(file.descriptor)
  }

  #split(path: string): { readonly parentPath: string; readonly name: string } {
    assert(this.#file === undefined, 'the previous entry must be ended first')
    const names = splitEntryPath(path)
    const name = names.pop() ?? '.'
    return { parentPath: [this.#rules.target ?? '', ...names].join('/'), name }
  }

  async #startBatch(): Promise<void> {
    // The queue is emptied first, or a fallback would create later files before its own.
    const files = this.#queue.splice(0)
    this.#queuedBytes = 0
    await this.#endBatch()
    if (files.length === 0) return
    assert(this.#parent !== undefined, 'the parent of queued files must be open')
    const { setsOwners, setXattr } = this.#rules
    this.#batch = createFiles(this.#parent, files, {
      setsOwners,
      setsXattrs: setXattr !== undefined,
    })
    // `#endBatch` reports the error. This only prevents an unhandled rejection.
    this.#batch.catch(() => undefined)
  }

  async #endBatch(): Promise<void> {
    const batch = this.#batch
    this.#batch = undefined
    for (const { fallback } of (await batch) ?? []) await fallback()
  }

  /** Creates the queued files, and then opens the parent of the next entry. */
  async #enter(parentPath: string): Promise<Directory> {
    await this.flush()
    if (this.#parent === undefined || parentPath !== this.#parentPath) {
      await this.#closeParent()
      this.#parent = await this.#root.findDirectory(parentPath, (parent) =>
        this.#onParentCreated(parent),
      )
      this.#parentPath = parentPath
    }
    return this.#parent
  }

  async #closeParent(): Promise<void> {
    const parent = this.#parent
    this.#parent = undefined
    this.#parentPath = undefined
    await parent?.[Symbol.asyncDispose]()
  }

  /** Creates a hard link. The target is checked before anything is removed. */
  async #link({ path, linkPath }: TreeEntry, location: FileLocation): Promise<void> {
    await using target = await findEntry(this.#root, linkPath, this.#rules.target)
    const subject = `hard link target ${fromByteString(linkPath)}`
    if (target?.stats === undefined) throw badTar(`${subject} does not exist`)
    if (target.stats.isDirectory()) throw badTar(`${subject} is a directory`)
    if (target.path === location.path)
      throw badTar(`hard link ${fromByteString(path)} points to itself`)
    await this.remove(location)
    await this.#root.calls.link(
      target.directory.at(target.name),
      location.directory.at(location.name),
    )
  }

  async #onParentCreated({ directory, name, path }: FileLocation): Promise<void> {
    const { parentOwner: owner, onParentCreated } = this.#rules
    if (owner !== undefined) await directory.calls.lchown(directory.at(name), owner.uid, owner.gid)
    onParentCreated?.(path)
  }

  /** Sets the metadata of an entry that is not a regular file. `end` handles regular files. */
  async #setMetadata(entry: TreeEntry, location: FileLocation): Promise<void> {
    const { directory, name } = location
    const path = directory.at(name)
    if (this.#rules.setsOwners) await directory.calls.lchown(path, entry.uid, entry.gid)
    this.#setXattrs(entry, location)
    if (entry.type === 'directory') return
    if (entry.type !== 'symlink') await directory.chmod(name, entry.mode)
    await directory.calls.lutimes(path, entry.modifiedSeconds, entry.modifiedSeconds)
  }

  #setXattrs({ xattrs }: TreeEntry, { directory, name }: FileLocation): void {
    for (const [key, value] of xattrs ?? []) this.#rules.setXattr?.(directory.at(name), key, value)
  }
}

/** Looks up an entry's path without creating anything. Returns undefined if a parent is missing. */
export function findEntry(
  root: Directory,
  path: string,
  target = '',
): Promise<OpenLocation | undefined> {
  return root
    .find([target, ...splitEntryPath(path)].join('/'), { followsLast: false })
    .catch(ignoreUnresolved)
}

/** Whether a resolved path is `directory` or a path inside it. */
export function isWithin(path: string, directory: string): boolean {
  return path === directory || path.startsWith(`${directory}/`)
}

/** Splits an entry's path into components, resolving `.` and `..`. @throws INVALID_ARGUMENT */
function splitEntryPath(path: string): string[] {
  if (path.includes('\0')) throw badTar('a path contains a NUL byte')
  const names: string[] = []
  for (const name of path.split('/')) {
    if (name.length > NAME_BYTES_MAX) {
      throw badTar(`a path component is longer than ${NAME_BYTES_MAX} bytes`)
    }
    if (name === '..') names.pop()
    else if (name !== '' && name !== '.') names.push(name)
  }
  return names
}

function hasZeroPage(bytes: Uint8Array): boolean {
  const [first] = nonZeroRanges(bytes, 0)
  return (first === undefined ? 0 : first[1] - first[0]) < bytes.length
}

/**
 * Finds the parts of `bytes`, to be written at `position`, that are not pages of zeros.
 * @yields the start and end of each part
 */
export function* nonZeroRanges(
  bytes: Uint8Array,
  position: number,
): Generator<readonly [number, number]> {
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
