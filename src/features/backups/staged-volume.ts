/**
 * Copies a volume on its own node, so that restic can read one moment of it without a long pause.
 * Each pass of the copies' scanner writes the segments that have changed to a pool, which has one
 * file for each inode. After the final pass, the pool's files are moved into a tree.
 */
import { constants } from 'node:fs'
import { chmod, lchown, mkdir, open, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import { Directory, type FileLocation } from '../../host/files/rooted-files.ts'
import { TreeWriter, nonZeroRanges } from '../../host/files/tree-writer.ts'
import { makeNode, setModifiedTime, setXattr } from '../../host/system-calls.ts'
import { writeAt } from '../../image/storage/write-at.ts'
import type { Entry } from '../../volumes/scanning/manifest.ts'
import {
  SEGMENT_BYTES,
  byIndex,
  segmentLength,
  type Segment,
} from '../../volumes/scanning/segments.ts'
import { VolumeScanner, type ScanOptions } from '../../volumes/scanning/volume-scanner.ts'

/** The space that is assumed for a file's inode and name. */
const ENTRY_BYTES = 4_096

interface StagingOptions {
  /** The volume's directory. */
  readonly source: string
  /** A directory that does not exist yet, on the file system of the tree. */
  readonly pool: string
  /** Called before bytes are written. @throws STORAGE_FULL */
  readonly claimSpace: (bytes: number) => Promise<void>
}

interface PoolFile {
  readonly path: string
  /** The indexes of the segments that have been written. The rest of the file is a hole. */
  readonly written: Set<number>
}

export class StagedVolume {
  /** The files as of the last pass. */
  entries: readonly Entry[] = []
  readonly #options: StagingOptions
  readonly #scanner: VolumeScanner
  readonly #byInode = new Map<string, PoolFile>()
  readonly #bySegment = new WeakMap<Segment, PoolFile>()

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

  /** Brings the pool up to date, and returns the number of bytes that had changed. */
  async pass(options: Pick<ScanOptions, 'signal' | 'isUrgent'>): Promise<number> {
    let changedBytes = 0
    const listing = await this.#scanner.scan({
      ...options,
      onChange: async (bytes, segment, _before, inode) => {
        const path = join(this.#options.pool, inode)
        const file = this.#byInode.get(inode) ?? { path, written: new Set() }
        this.#byInode.set(inode, file)
        this.#bySegment.set(segment, file)
        changedBytes += bytes.length
        await this.#write(file, segment.index, bytes)
      },
    })
    this.entries = listing.entries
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

  async #write({ path, written }: PoolFile, index: number, bytes: Buffer): Promise<void> {
    const position = index * SEGMENT_BYTES
    const ranges = written.has(index)
      ? [[0, bytes.length] as const]
      : nonZeroRanges(bytes, position)
    written.add(index)
    await using file = await open(path, constants.O_WRONLY | constants.O_CREAT, 0o600)
    for (const [start, end] of ranges) {
      await this.#options.claimSpace(end - start)
      await writeAt(file, bytes.subarray(start, end), position + start)
    }
  }

  async #moveFile(entry: Entry, { directory, name }: FileLocation): Promise<void> {
    const target = Buffer.from(directory.at(name))
    const [first] = entry.segments
    if (first !== undefined) {
      const pooled = this.#bySegment.get(first)
      assert(pooled !== undefined, 'the scanner has reported every segment that it lists')
      const segments = byIndex(entry.segments)
      // The scanner leaves out a segment that has become zeros.
      for (const index of pooled.written) {
        const length = segmentLength(index, entry.sizeBytes)
        if (length > 0 && !segments.has(index))
          await this.#write(pooled, index, Buffer.alloc(length))
      }
      await rename(pooled.path, target)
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
