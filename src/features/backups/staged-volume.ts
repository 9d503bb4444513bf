/**
 * Copies a volume on its own node, so that restic can read one moment of it without a long pause.
 * Each pass of the copies' scanner writes the segments that have changed to a pool, which has one
 * file for each inode. With reflinks, a large file is cloned into the pool instead, and not read.
 * After the final pass, the pool's files are moved into a tree.
 */
import { constants } from 'node:fs'
import { chmod, lchown, mkdir, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { Directory, type FileLocation } from '../../host/files/rooted-files.ts'
import { TreeWriter, nonZeroRanges } from '../../host/files/tree-writer.ts'
import { makeNode, setModifiedTime, setXattr } from '../../host/system-calls.ts'
import { writeAt } from '../../image/storage/write-at.ts'
import { NO_ENTRIES } from '../../volumes/scanning/entry-list.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import type { ClonedFile } from '../../volumes/scanning/file-reading.ts'
import { SEGMENT_BYTES, byIndex, segmentLength } from '../../volumes/scanning/segments.ts'
import { inodeKey } from '../../volumes/scanning/tree-listing.ts'
import { VolumeScanner, type ScanOptions } from '../../volumes/scanning/volume-scanner.ts'
import { descriptorPath, maybeClone } from '../../volumes/shared-extents.ts'

/** The space that is assumed for a file's inode and name. */
const ENTRY_BYTES = 4_096
const CLONE_SUFFIX = '.clone'

interface StagingOptions {
  /** The volume's directory. */
  readonly source: string
  /** A directory that does not exist yet, on the file system of the tree. */
  readonly pool: string
  readonly usesClones: boolean
  /** Called before bytes are written. @throws STORAGE_FULL */
  readonly claimSpace: (bytes: number) => Promise<void>
}

/** The segments of the pool's files that have been written. The rest of each file is a hole. */
class WrittenSegments {
  /** Most files have no other segment, and this takes less memory for them. */
  readonly #first = new PackedMap<true>()
  readonly #others = new Map<string, Set<number>>()

  has(inode: string, index: number): boolean {
    return index === 0 ? this.#first.has(inode) : this.#others.get(inode)?.has(index) === true
  }

  add(inode: string, index: number): void {
    if (index === 0) this.#first.set(inode, true)
    else this.#others.set(inode, (this.#others.get(inode) ?? new Set<number>()).add(index))
  }

  of(inode: string): number[] {
    return [...(this.#first.has(inode) ? [0] : []), ...(this.#others.get(inode) ?? [])]
  }
}

export class StagedVolume {
  /** The files as of the last pass. */
  entries = NO_ENTRIES
  readonly #options: StagingOptions
  readonly #scanner: VolumeScanner
  readonly #written = new WrittenSegments()
  /** The size of each inode's clone, or -1 if the last attempt to clone it has failed. */
  readonly #cloneBytes = new PackedMap<number>()
  /** The name in the pool of each file of the last pass that has data, by path. */
  #names = new PackedMap<string>()

  private constructor(options: StagingOptions, scanner: VolumeScanner) {
    this.#options = options
    this.#scanner = scanner
  }

  static async open(clock: Clock, options: StagingOptions): Promise<StagedVolume> {
    await mkdir(options.pool, { recursive: true, mode: 0o700 })
    // There is no stored scan, so the first pass reports every segment.
    const paths = { root: options.source, scanFile: join(options.pool, 'scan') }
    return new StagedVolume(options, await VolumeScanner.open(clock, paths))
  }

  get hasClones(): boolean {
    return this.#cloneBytes.size > 0
  }

  /** Brings the pool up to date, and returns the number of bytes that it has written. */
  async pass(options: Pick<ScanOptions, 'signal' | 'isUrgent'>): Promise<number> {
    let changedBytes = 0
    const names = new PackedMap<string>()
    const listing = await this.#scanner.scan({
      ...options,
      onChange: async (bytes, segment, _before, inode) => {
        changedBytes += bytes.length
        await this.#write(inode, segment.index, bytes)
      },
      maybeClone: this.#options.usesClones ? this.#maybeClone.bind(this) : undefined,
      onEntry: ({ path, segments }, file) => {
        const inode = inodeKey(file)
        // A file that has become small is read again, and its clone is outdated.
        if (this.#cloneBytes.get(inode) === file.sizeBytes) names.set(path, inode + CLONE_SUFFIX)
        else if (segments.length > 0) names.set(path, inode)
      },
    })
    this.entries = listing.entries
    this.#names = names
    return changedBytes
  }

  /** Creates the directory `tree` with the files of the last pass. Call it only once. */
  async buildTree(tree: string, signal: AbortSignal): Promise<void> {
    await mkdir(tree, { mode: 0o700 })
    await using root = await Directory.openRoot(tree)
    await using writer = new TreeWriter(root, { setsOwners: true, isSparse: true, makeNode })
    for (const entry of this.entries) {
      signal.throwIfAborted()
      await this.#options.claimSpace(ENTRY_BYTES)
      const location = await writer.locate(entry.path)
      if (entry.type === 'file') await this.#moveFile(entry, location)
      else {
        const type = entry.type === 'whiteout' ? 'characterDevice' : entry.type
        const header = { type, xattrs: new Map(), modifiedSeconds: 0, major: 0, minor: 0 } as const
        await writer.create({ ...entry, ...header }, location)
      }
      if (entry.type !== 'directory' && entry.type !== 'hardlink') setAttributes(entry, location)
    }
    await writer.finish()
    // Directories come last, because new files would change their times and inherit their ACLs.
    for (const entry of this.entries)
      if (entry.type === 'directory') setAttributes(entry, await writer.locate(entry.path))
  }

  async #maybeClone({ file, handle }: ClonedFile): Promise<boolean> {
    const inode = inodeKey(file)
    const path = join(this.#options.pool, inode + CLONE_SUFFIX)
    await rm(path, { force: true })
    const isCloned = await maybeClone(descriptorPath(handle), path)
    if (isCloned || this.#cloneBytes.has(inode))
      this.#cloneBytes.set(inode, isCloned ? file.sizeBytes : -1)
    // The clone has the original's mode, which may forbid writing.
    if (isCloned) await chmod(path, 0o600)
    return isCloned
  }

  async #write(inode: string, index: number, bytes: Buffer): Promise<void> {
    const path = join(this.#options.pool, inode)
    const position = index * SEGMENT_BYTES
    const ranges = this.#written.has(inode, index)
      ? [[0, bytes.length] as const]
      : nonZeroRanges(bytes, position)
    this.#written.add(inode, index)
    await using file = await open(path, constants.O_WRONLY | constants.O_CREAT, 0o600)
    for (const [start, end] of ranges) {
      await this.#options.claimSpace(end - start)
      await writeAt(file, bytes.subarray(start, end), position + start)
    }
  }

  async #moveFile(entry: Entry, { directory, name }: FileLocation): Promise<void> {
    const target = Buffer.from(directory.at(name))
    const pooled = this.#names.get(entry.path)
    if (pooled !== undefined) {
      const segments = byIndex(entry.segments)
      // The scanner leaves out a segment that has become zeros.
      for (const index of this.#written.of(pooled)) {
        const length = segmentLength(index, entry.sizeBytes)
        if (length > 0 && !segments.has(index))
          await this.#write(pooled, index, Buffer.alloc(length))
      }
      await rename(join(this.#options.pool, pooled), target)
    }
    await using file = await open(target, constants.O_WRONLY | constants.O_CREAT, 0o600)
    await file.truncate(entry.sizeBytes)
    await lchown(target, entry.uid, entry.gid)
    await chmod(target, entry.mode)
  }
}

function setAttributes({ xattrs, modifiedNs }: Entry, { directory, name }: FileLocation): void {
  for (const [key, value] of xattrs) setXattr(directory.at(name), key, Buffer.from(value, 'base64'))
  setModifiedTime(directory.at(name), BigInt(modifiedNs))
}
