/**
 * Finds the chunks of a volume's files, and reads as little as it can when it is asked again.
 *
 * A file is skipped if its stamp (ctime, mtime and size) is unchanged, and had settled when it was
 * last read (`settling.ts`).
 *
 * Other files are read again. A keyed checksum, which is much faster than chunking and SHA-256,
 * then picks the segments that changed. The key and the checksums never leave the node.
 *
 * A scan also yields one checksum of the whole tree, by the same rules (`tree-checksum.ts`).
 * Checking it is much faster than another scan.
 */
import type { FileHandle } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { CHUNK_BYTES } from '../../image/chunks/chunker.ts'
import { SMALL_FILE_BYTES, type FileInfo } from '../../host/files/file-inspection.ts'
import { openFile } from '../../host/files/rooted-files.ts'
import { nextDataOffset } from '../../host/system-calls.ts'
import { EntryListBuilder, type EntryList } from './entry-list.ts'
import type { Entry } from './entry.ts'
import { emptyScan, loadScan, loadSummary, noteChange, saveScan, saveSummary } from './scan-file.ts'
import type { StoredScan, VolumeSummary } from './scan-file.ts'
import { ScannedFiles, type FileScan, type ScannedSegment } from './scanned-files.ts'
import { SEGMENT_BYTES, byIndex, chunksOf, keyOf, readAt, segmentLength } from './segments.ts'
import { splitIntoChunks, type Segment } from './segments.ts'
import { NO_CUTOFF_NS, Settling, aheadOf, markedStamp } from './settling.ts'
import { toNanoseconds, tracksWrites } from './settling.ts'
import { KeyedChecksum, TreeChecksum, type TreeProof } from './tree-checksum.ts'
import { inodeKey, listTree } from './tree-listing.ts'
import type { ListOptions, Segments, TreeCounts } from './tree-listing.ts'
import { walkTree, type FileBatch } from './tree-walk.ts'

const FILES_PER_SLICE = 2_000
const BLOCK_BYTES = 512

export interface Listing extends Readonly<TreeCounts> {
  readonly entries: EntryList
}

/** An open file of the volume, or its clone. */
export interface ClonedFile {
  readonly path: string
  readonly file: FileInfo
  readonly handle: FileHandle
}

export interface ScanOptions extends Pick<ListOptions, 'onEntry'> {
  readonly signal: AbortSignal
  /** Set while containers are paused. The scan then does not wait for the disk to be flushed. */
  readonly isUrgent?: boolean
  readonly onRead?: (bytes: number) => void
  /** Receives each segment that changed. The bytes are valid until the result settles. */
  readonly onChange?: (
    bytes: Buffer,
    segment: Segment,
    before: Segment | undefined,
    inode: string,
  ) => Promise<void>
  /**
   * Is offered each large file that may have changed. If it returns true, the file is not read, and
   * its entry has no segments until it is passed to `readClones`.
   */
  readonly maybeClone?: ((original: ClonedFile) => Promise<boolean>) | undefined
}

interface ScanPaths {
  readonly root: string
  readonly scanFile: string
}

interface Pass extends ScanOptions {
  readonly before: StoredScan
  readonly settling: Settling
  readonly buffer: Buffer
  /** The scans of cloned files. They keep their old segments, for the comparison. */
  readonly cloned: Set<FileScan>
}

interface UpdateOptions extends ListOptions, Partial<Pick<Pass, 'cloned'>> {
  readonly checksum: TreeChecksum
  /** The files that `select` has found to be unchanged, until they are listed. */
  readonly unchanged?: Map<FileInfo, FileScan>
}

/** Returns undefined if the file has vanished. */
type ScanFile = (
  file: FileInfo,
  before: FileScan | undefined,
  batch: FileBatch,
) => FileScan | Promise<FileScan | undefined> | undefined

export class VolumeScanner {
  readonly #clock: Clock
  readonly #paths: ScanPaths
  /** The result of the last scan. It is not loaded unless the volume has to be scanned. */
  #stored: StoredScan | undefined
  #proof: TreeProof | undefined
  /** The latest ctime that an earlier walk could trust. */
  #cutoffNs = NO_CUTOFF_NS
  #summary: VolumeSummary | undefined
  #isScanSaved = true
  #isSummarySaved = true

  private constructor(clock: Clock, paths: ScanPaths) {
    this.#clock = clock
    this.#paths = paths
  }

  static async open(clock: Clock, paths: ScanPaths): Promise<VolumeScanner> {
    const scanner = new VolumeScanner(clock, paths)
    const stored = await loadSummary(paths.scanFile)
    scanner.#proof = stored?.proof
    scanner.#cutoffNs = BigInt(stored?.proof.cutoffNs ?? NO_CUTOFF_NS)
    scanner.#summary = stored?.summary
    return scanner
  }

  /** Describes the last scan, if {@link summarise} was called after it. */
  get summary(): VolumeSummary | undefined {
    return this.#summary
  }

  summarise(summary: VolumeSummary): void {
    this.#summary = summary
    this.#isSummarySaved = false
  }

  /** Returns true only if a scan would find the same as the last one. */
  async isUnchanged(options: Omit<ScanOptions, 'onChange'>): Promise<boolean> {
    const proof = this.#proof
    if (proof === undefined) return false
    const settling = await Settling.begin(this.#clock, this.#paths.root, options)
    const same = TreeChecksum.like(proof, settling.isAhead)
    /** Spares the next check the files that have settled in the meantime. */
    const next =
      settling.cutoffNs > same.cutoffNs
        ? new TreeChecksum(settling.cutoffNs, settling.isAhead)
        : undefined
    await walkTree(this.#paths.root, {
      signal: options.signal,
      select: (files) => settling.beforeRead(files.filter((file) => same.isRecent(file))),
      visit(batch) {
        same.add(batch)
        next?.add(batch)
      },
    })
    if (same.finish()?.checksum !== proof.checksum) {
      this.#proof = undefined
      return false
    }
    if (next !== undefined && settling.hasSettled) {
      this.#proof = next.finish()
      this.#isSummarySaved = false
    }
    return true
  }

  async scan(options: ScanOptions): Promise<Listing> {
    const pass = await this.#beginPass(options)
    const { before, settling } = pass
    const checksum = new TreeChecksum(
      settling.cutoffNs > this.#cutoffNs ? settling.cutoffNs : this.#cutoffNs,
      settling.isAhead,
    )
    const stampOf = (file: FileInfo): string => markedStamp(file, settling.isAhead(file))
    const unchanged = new Map<FileInfo, FileScan>()
    const needsReading = (file: FileInfo): boolean => {
      if (checksum.isRecent(file)) return true
      if (file.type !== 'file' || file.sizeBytes > SMALL_FILE_BYTES) return false
      const old = before.files.get(inodeKey(file))
      if (old?.stamp !== stampOf(file)) return true
      // Only the first name of a file is looked up again, so the others would stay in the map.
      if (file.nlink === 1) unchanged.set(file, old)
      return false
    }
    return await this.#update(
      (file, old, batch) => {
        if (old?.stamp === stampOf(file)) return old
        if (file.content === undefined) return readLargeFile({ file, old, batch }, pass)
        return readSmallFile({ file, old, content: file.content }, pass)
      },
      {
        checksum,
        unchanged,
        cloned: pass.cloned,
        signal: options.signal,
        onEntry: options.onEntry,
        select: (files) => settling.beforeRead(files.filter((file) => needsReading(file))),
      },
    )
  }

  /** Completes the listing of an urgent scan with the files that were cloned during it. */
  async readClones(
    listing: Listing,
    clones: readonly ClonedFile[],
    options: ScanOptions,
  ): Promise<Listing> {
    if (clones.length === 0) return listing
    const pass = await this.#beginPass({ ...options, isUrgent: true })
    const { files } = pass.before
    const byPath = new Map<string, readonly Segment[]>()
    for (const clone of clones) {
      const inode = inodeKey(clone.file)
      const segments = await readSegments(clone, files.get(inode), pass)
      noteChange(pass.before, inode, files.get(inode))
      files.set(inode, { segments })
      this.#isScanSaved = false
      byPath.set(clone.path, segments)
    }
    const entries = new EntryListBuilder()
    const slices = new StepSlices(FILES_PER_SLICE)
    for (const entry of listing.entries) {
      const segments = byPath.get(entry.path)
      entries.add(segments === undefined ? entry : { ...entry, segments })
      await slices.maybeYield()
    }
    return { ...listing, entries: entries.finish() }
  }

  /** Remembers the content of files that were just written, and that nothing else has open. */
  async assume(entries: EntryList): Promise<Listing> {
    this.#stored ??= await loadScan(this.#paths.scanFile)
    const isTracked = await tracksWrites(this.#paths.root)
    const cutoffNs = isTracked ? toNanoseconds(this.#clock.wallMs()) : NO_CUTOFF_NS
    const isAhead = aheadOf(this.#clock)
    const index = new Lazy(() => entries.indexFiles())
    let number = 0
    return await this.#update(
      (file, old, { prefix }) => {
        const [path, stamp] = [prefix + file.name, markedStamp(file, isAhead(file))]
        if (old?.stamp === stamp) return old
        const toScan = (entry: Entry | undefined): FileScan | undefined =>
          entry && { ...(isTracked && { stamp }), segments: withChecksums(entry.segments, old) }
        const expected = entries.at(number)
        if (expected?.path === path) return toScan(expected)
        return index.get().then((findFile) => toScan(findFile(path)))
      },
      { checksum: new TreeChecksum(cutoffNs, isAhead), onEntry: () => void (number += 1) },
    )
  }

  /** Makes the next scan report the segments that contain these chunks as changed. */
  async invalidate(keys: Pick<ReadonlySet<string>, 'size' | 'has'>): Promise<void> {
    if (keys.size === 0 || this.#stored === undefined) return
    const { files } = this.#stored
    const slices = new StepSlices(FILES_PER_SLICE)
    for (const [inode, { segments }] of files) {
      await slices.maybeYield()
      const kept = segments.filter((segment) => !chunksOf(segment).some(({ key }) => keys.has(key)))
      if (kept.length === segments.length) continue
      files.set(inode, { segments: kept })
      this.#stored.saved = undefined
      this.#proof = undefined
      this.#isScanSaved = false
    }
  }

  /** Stores the result for the next copy, unless nothing has changed. */
  async save(): Promise<void> {
    const { scanFile } = this.#paths
    const [stored, proof, summary] = [this.#stored, this.#proof, this.#summary]
    if (!this.#isScanSaved && stored !== undefined) await saveScan(scanFile, stored)
    if (!this.#isSummarySaved && proof !== undefined && summary !== undefined)
      await saveSummary(scanFile, { proof, summary })
    this.#isScanSaved = this.#isSummarySaved = true
  }

  async #beginPass(options: ScanOptions): Promise<Pass> {
    const before = (this.#stored ??= await loadScan(this.#paths.scanFile))
    const settling = await Settling.begin(this.#clock, this.#paths.root, options)
    const buffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)
    return { ...options, before, settling, buffer, cloned: new Set() }
  }

  async #update(
    scanFile: ScanFile,
    { checksum, unchanged, cloned, ...options }: UpdateOptions,
  ): Promise<Listing> {
    const before = this.#stored ?? emptyScan()
    const files = new ScannedFiles()
    const entries = new EntryListBuilder()
    let unprovenFiles = 0
    const segmentsOf = (file: FileInfo, batch: FileBatch): Segments | Promise<Segments> => {
      const inode = inodeKey(file)
      const same = unchanged?.get(file)
      if (same !== undefined) {
        unchanged?.delete(file)
        files.set(inode, same)
        return same.segments
      }
      const old = before.files.get(inode)
      const record = (scan: FileScan | undefined): Segments => {
        if (scan === undefined || (scan.stamp === undefined && !checksum.isRecent(file)))
          unprovenFiles += 1
        if (scan === undefined) return undefined
        if (!isSameScan(scan, old)) {
          noteChange(before, inode, old)
          this.#isScanSaved = false
        }
        files.set(inode, scan)
        return cloned?.has(scan) === true ? [] : scan.segments
      }
      const scan = scanFile(file, old, batch)
      return scan instanceof Promise ? scan.then(record) : record(scan)
    }
    this.#proof = this.#summary = undefined
    const visit = (batch: FileBatch): void => checksum.add(batch)
    const onEntry = (entry: Entry, file: FileInfo): void => {
      entries.add(entry)
      options.onEntry?.(entry, file)
    }
    const listOptions = { ...options, readsXattrs: true, segmentsOf, visit, onEntry }
    const counts = await listTree(this.#paths.root, listOptions)
    this.#stored = { ...before, files }
    this.#cutoffNs = checksum.cutoffNs
    if (unprovenFiles === 0) this.#proof = checksum.finish()
    return { ...counts, entries: entries.finish() }
  }
}

/** Most files need no asynchronous work, so this returns a promise only if it has to. */
function readSmallFile(
  { file, old, content }: { file: FileInfo; old: FileScan | undefined; content: Buffer },
  pass: Pass,
): FileScan | Promise<FileScan> {
  pass.onRead?.(content.length)
  const toScan = (...segments: ScannedSegment[]): FileScan => pass.settling.toScan(file, segments)
  if (content.length === 0 || isZero(content)) return toScan()
  const before = old?.segments[0]?.index === 0 ? old.segments[0] : undefined
  if (content.length > CHUNK_BYTES.min || pass.onChange !== undefined)
    return scanSegment({ file, index: 0, bytes: content, before }, pass).then(toScan)
  const keys = keyOf(content)
  return toScan(before?.keys === keys ? before : { index: 0, keys })
}

async function readLargeFile(
  { file, old, batch }: { file: FileInfo; old: FileScan | undefined; batch: FileBatch },
  pass: Pass,
): Promise<FileScan | undefined> {
  await pass.settling.beforeRead([file])
  const { directory } = batch
  await using handle = await openFile({ directory, name: file.name })
  if (handle === undefined || (await handle.stat({ bigint: true })).ino !== file.ino)
    return undefined
  const open = { path: batch.prefix + file.name, file, handle }
  const isCloned = file.sizeBytes > SMALL_FILE_BYTES && (await pass.maybeClone?.(open))
  if (isCloned !== true) return pass.settling.toScan(file, await readSegments(open, old, pass))
  const scan = pass.settling.toScan(file, old?.segments ?? [])
  pass.cloned.add(scan)
  return scan
}

async function readSegments(
  { file, handle }: ClonedFile,
  old: FileScan | undefined,
  pass: Pass,
): Promise<ScannedSegment[]> {
  const earlier = byIndex(old?.segments)
  const segments: ScannedSegment[] = []
  for (const index of segmentsWithData(handle, file)) {
    pass.signal.throwIfAborted()
    const bytes = pass.buffer.subarray(0, segmentLength(index, file.sizeBytes))
    await readAt(handle, bytes, index * SEGMENT_BYTES)
    pass.onRead?.(bytes.length)
    if (isZero(bytes)) continue
    segments.push(await scanSegment({ file, index, bytes, before: earlier.get(index) }, pass))
  }
  return segments
}

async function scanSegment(
  read: { file: FileInfo; index: number; bytes: Buffer; before: ScannedSegment | undefined },
  pass: Pass,
): Promise<ScannedSegment> {
  const { file, index, bytes, before } = read
  // For a single chunk, the checksum would cost as much as the digest.
  const checksum =
    bytes.length > CHUNK_BYTES.min
      ? new KeyedChecksum(pass.before.key).add(bytes).finish()
      : undefined
  if (checksum !== undefined && before?.checksum === checksum) return before
  const keys = await splitIntoChunks(bytes)
  if (checksum === undefined && before?.keys === keys) return before
  const segment = { index, keys, ...(checksum !== undefined && { checksum }) }
  await pass.onChange?.(bytes, segment, before, inodeKey(file))
  return segment
}

/** @yields the index of each segment that is not a hole */
function* segmentsWithData(
  file: FileHandle,
  { sizeBytes: size, blocks }: FileInfo,
): Generator<number> {
  const isSparse = blocks * BLOCK_BYTES < size
  for (let offset = 0; offset < size;) {
    if (isSparse) offset = nextDataOffset(file.fd, offset) ?? Infinity
    if (offset >= size) return
    const index = Math.floor(offset / SEGMENT_BYTES)
    yield index
    offset = (index + 1) * SEGMENT_BYTES
  }
}

function withChecksums(segments: readonly Segment[], old: FileScan | undefined): ScannedSegment[] {
  const earlier = byIndex(old?.segments)
  return segments.map((segment) => {
    const before = earlier.get(segment.index)
    return before?.keys === segment.keys ? before : segment
  })
}

function isZero(bytes: Buffer): boolean {
  return bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1))
}

function isSameScan({ stamp, segments }: FileScan, other: FileScan | undefined): boolean {
  if (other === undefined || other.stamp !== stamp) return false
  return segments.every((segment, position) => segment === other.segments[position])
}
