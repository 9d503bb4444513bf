/**
 * Finds the chunks of a volume's files, and reads as little as it can when it is asked again.
 *
 * A section of the tree is skipped if its checksum is unchanged (`tree-sections.ts`). In the other
 * sections, a file is skipped if its stamp (ctime, mtime and size) is unchanged, and had settled
 * when it was last read (`settling.ts`). Other files are read again (`file-reading.ts`).
 */
import { randomBytes } from 'node:crypto'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { SMALL_FILE_BYTES, type FileInfo } from '../../host/files/file-inspection.ts'
import type { EntryList } from './entry-list.ts'
import { readLargeFile, readSegments, readSmallFile } from './file-reading.ts'
import type { ClonedFile, ReadingOptions, ReadingPass } from './file-reading.ts'
import { ListingBuilder } from './listing-builder.ts'
import { pack, unpack, type Pack } from './packs.ts'
import { loadScan, loadSummary, noteChange, saveScan, saveSummary } from './scan-file.ts'
import type { StoredScan, StoredSummary, VolumeSummary } from './scan-file.ts'
import type { FileScan, ScannedSegment } from './scanned-files.ts'
import { SEGMENT_BYTES, byIndex, chunksOf, type Segment } from './segments.ts'
import { NO_CUTOFF_NS, Settling, aheadOf, markedStamp } from './settling.ts'
import { toNanoseconds, tracksWrites, type IsAhead } from './settling.ts'
import { CHECKSUM_KEY_BYTES, TreeChecksum } from './tree-checksum.ts'
import { inodeKey, listTree } from './tree-listing.ts'
import type { ListOptions, Segments, TreeCounts } from './tree-listing.ts'
import { checkSections, type Section } from './tree-sections.ts'
import type { FileBatch } from './tree-walk.ts'

const FILES_PER_SLICE = 2_000
/** Longer sections cost more to scan and store again, and shorter ones lengthen the summary. */
const SECTION_FILES = 256

export interface Listing extends Readonly<TreeCounts> {
  readonly entries: EntryList
}

export interface CheckOptions {
  readonly signal?: AbortSignal | undefined
  /** Set while containers are paused. The scan then does not wait for the disk to be flushed. */
  readonly isUrgent?: boolean
}

export interface ScanOptions extends ReadingOptions, Pick<CheckOptions, 'isUrgent'> {
  /** Receives every entry, so no section is skipped or packed. */
  readonly onEntry?: ListOptions['onEntry']
  /** Set if the last call of `isUnchanged` is recent enough to tell which sections have changed. */
  readonly followsCheck?: boolean
}

interface ScannerOptions {
  readonly root: string
  readonly scanFile: string
  readonly sectionFiles?: number
}

/** The ways in which a scan and the listing of installed files differ. */
interface Update extends Pick<ListOptions, 'signal' | 'onEntry'> {
  readonly cutoffNs: bigint
  readonly isAhead: IsAhead
  /** Set if the files may be read. */
  readonly pass?: ReadingPass
  /** Describes a file whose stamp has changed. Returns undefined if it has vanished. */
  readonly scanFile: (
    found: { file: FileInfo; old: FileScan | undefined; batch: FileBatch },
    number: number,
  ) => FileScan | Promise<FileScan | undefined> | undefined
}

export class VolumeScanner {
  readonly #clock: Clock
  readonly #options: ScannerOptions
  /** The key of the sections' checksums. */
  readonly #key: Buffer
  /** The result of the last scan. It is not loaded unless the volume has to be scanned. */
  #stored: StoredScan | undefined
  #sections: readonly Section[]
  /** Whether the last call of `isUnchanged` has checked the sections, and no scan has followed. */
  #isChecked = false
  /** The latest ctime that an earlier walk could trust. */
  #cutoffNs: bigint
  #summary: VolumeSummary | undefined
  #isScanSaved = true
  #isSummarySaved = true

  private constructor(clock: Clock, options: ScannerOptions, stored: StoredSummary | undefined) {
    this.#clock = clock
    this.#options = options
    this.#key = stored ? Buffer.from(stored.key, 'base64') : randomBytes(CHECKSUM_KEY_BYTES)
    this.#sections = stored?.sections ?? []
    this.#cutoffNs = BigInt(stored?.cutoffNs ?? NO_CUTOFF_NS)
    this.#summary = stored?.summary
  }

  static async open(clock: Clock, options: ScannerOptions): Promise<VolumeScanner> {
    return new VolumeScanner(clock, options, await loadSummary(options.scanFile))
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
  async isUnchanged(options: CheckOptions): Promise<boolean> {
    this.#isChecked = false
    if (!this.#isProven) return false
    await this.#check(options, () => true)
    this.#isChecked = true
    return this.#isProven
  }

  /** @throws RESOURCE_EXHAUSTED, or ABORTED if files were cloned and a directory changed */
  async scan(options: ScanOptions): Promise<Listing> {
    if (options.onEntry !== undefined) this.#dropProofs()
    else if (options.followsCheck !== true || !this.#isChecked) await this.#checkPacked(options)
    const pass = await this.#beginPass(options)
    const { cutoffNs, isAhead } = pass.settling
    return await this.#update({
      ...options,
      pass,
      cutoffNs: cutoffNs > this.#cutoffNs ? cutoffNs : this.#cutoffNs,
      isAhead,
      scanFile(found) {
        const { content } = found.file
        return content ? readSmallFile({ ...found, content }, pass) : readLargeFile(found, pass)
      },
    })
  }

  /** Completes the listing of an urgent scan with the files that were cloned during it. */
  async readClones(
    listing: Listing,
    clones: readonly ClonedFile[],
    options: ScanOptions,
  ): Promise<Listing> {
    if (clones.length === 0) return listing
    const pass = await this.#beginPass({ ...options, isUrgent: true })
    const stored = await this.#load()
    const byPath = new Map<string, readonly Segment[]>()
    for (const clone of clones) {
      const inode = inodeKey(clone.file)
      const segments = await readSegments(clone, stored.files.get(inode), pass)
      noteChange(stored, inode, stored.files.get(inode))
      stored.files.set(inode, { segments })
      this.#isScanSaved = false
      byPath.set(clone.path, segments)
    }
    return { ...listing, entries: await listing.entries.withSegments(byPath) }
  }

  /** Remembers the content of files that were just written, and that nothing else has open. */
  async assume(entries: EntryList): Promise<Listing> {
    await this.#checkPacked({ isUrgent: true })
    const isTracked = await tracksWrites(this.#options.root)
    const isAhead = aheadOf(this.#clock)
    return await this.#update({
      cutoffNs: isTracked ? toNanoseconds(this.#clock.wallMs()) : NO_CUTOFF_NS,
      isAhead,
      scanFile({ file, old, batch }, number) {
        const path = batch.prefix + file.name
        const isExpected = entries.at(number)?.path === path
        const entry = entries.at(isExpected ? number : (entries.indexOf(path) ?? Infinity))
        if (entry?.type !== 'file') return undefined
        const segments = withChecksums(entry.segments, old)
        return isTracked ? { stamp: markedStamp(file, isAhead(file)), segments } : { segments }
      },
    })
  }

  /** Makes the next scan report the segments that contain these chunks as changed. */
  async invalidate(keys: Pick<ReadonlySet<string>, 'size' | 'has'>): Promise<void> {
    const stored = this.#stored
    if (keys.size === 0 || stored === undefined) return
    const slices = new StepSlices(FILES_PER_SLICE)
    const strip = (scan: FileScan): FileScan => {
      const kept = scan.segments.filter((each) => !chunksOf(each).some(({ key }) => keys.has(key)))
      return kept.length === scan.segments.length ? scan : { segments: kept }
    }
    for (const [inode, scan] of stored.files) {
      await slices.maybeYield()
      const stripped = strip(scan)
      if (stripped === scan) continue
      noteChange(stored, inode, scan)
      stored.files.set(inode, stripped)
    }
    const [sections, packs]: [Section[], Map<string, Pack>] = [[], new Map()]
    for (const { start, proof, packId = '' } of this.#sections) {
      const old = stored.packs.get(packId)
      const files = old === undefined ? [] : unpack(old)
      const stripped = files.map(([inode, scan]) => [inode, strip(scan)] as const)
      const isSame = stripped.every(([, scan], index) => scan === files[index]?.[1])
      const packed = old && !isSame ? pack(old.blocks, stripped, old) : old
      if (packed !== undefined) packs.set(packed.id, packed)
      sections.push({ start, proof: old && isSame ? proof : undefined, packId: packed?.id })
      await slices.maybeYield(files.length)
    }
    this.#sections = sections
    this.#stored = { ...stored, packs }
    this.#isScanSaved = false
  }

  /** Stores the result for the next copy, unless nothing has changed. */
  async save(): Promise<void> {
    const { scanFile } = this.#options
    const [stored, sections, summary] = [this.#stored, this.#sections, this.#summary]
    if (!this.#isScanSaved && stored !== undefined) await saveScan(scanFile, stored)
    const isUseful = this.#isProven || sections.some(({ packId }) => packId !== undefined)
    if (isUseful && !(this.#isScanSaved && this.#isSummarySaved)) {
      const [key, cutoffNs] = [this.#key.toString('base64'), String(this.#cutoffNs)]
      await saveSummary(scanFile, { key, cutoffNs, sections, summary })
    }
    this.#isScanSaved = this.#isSummarySaved = true
  }

  get #isProven(): boolean {
    return this.#sections.length > 0 && this.#sections.every(({ proof }) => proof !== undefined)
  }

  async #load(): Promise<StoredScan> {
    return (this.#stored ??= await loadScan(this.#options.scanFile, this.#sections))
  }

  async #check(options: CheckOptions, isWanted: (section: Section) => boolean): Promise<void> {
    const [{ root }, before] = [this.#options, this.#sections]
    const settling = await Settling.begin(this.#clock, root, options)
    const checking = { key: this.#key, settling, signal: options.signal, isWanted }
    this.#sections = await checkSections(root, before, checking)
    if (this.#sections.some((section, range) => section !== before[range]))
      this.#isSummarySaved = false
  }

  /** The other sections have to be walked anyway. */
  #checkPacked(options: CheckOptions): Promise<void> {
    return this.#check(options, ({ packId }) => packId !== undefined)
  }

  #dropProofs(): void {
    this.#sections = this.#sections.map(({ start, packId }) => ({ start, packId }))
  }

  async #beginPass(options: ScanOptions): Promise<ReadingPass> {
    const { key } = await this.#load()
    const settling = await Settling.begin(this.#clock, this.#options.root, options)
    const buffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)
    return { ...options, key, settling, buffer, cloned: new Set() }
  }

  async #update(update: Update): Promise<Listing> {
    const sections = this.#sections
    this.#isChecked = false
    this.#summary = undefined
    this.#dropProofs()
    try {
      return await this.#walk(sections, update)
    } catch (error) {
      // The clones of the first attempt could belong to other files by now.
      const mayRepeat = update.signal?.aborted !== true && (update.pass?.cloned.size ?? 0) === 0
      if (!isSwarmError(error, 'ABORTED') || !mayRepeat) throw error
      return await this.#walk(this.#sections, update)
    }
  }

  async #walk(sections: readonly Section[], update: Update): Promise<Listing> {
    const { cutoffNs, isAhead, pass, signal } = update
    const newChecksum = (): TreeChecksum => new TreeChecksum(cutoffNs, isAhead, this.#key)
    const { sectionFiles = SECTION_FILES } = this.#options
    const rules = { newChecksum, sectionFiles, mayPack: update.onEntry === undefined }
    const builder = await ListingBuilder.create(await this.#load(), sections, rules)
    const checksum = newChecksum()
    const stampOf = (file: FileInfo): string => markedStamp(file, isAhead(file))
    /** The files that `needsReading` has found to be unchanged, until they are listed. */
    const unchanged = new Map<FileInfo, FileScan>()
    const needsReading = (file: FileInfo): boolean => {
      if (checksum.isRecent(file)) return true
      if (file.type !== 'file' || file.sizeBytes > SMALL_FILE_BYTES) return false
      const old = builder.oldScanOf(inodeKey(file))
      if (old?.stamp !== stampOf(file)) return true
      // Only the first name of a file is looked up again, so the others would stay in the map.
      if (file.nlink === 1) unchanged.set(file, old)
      return false
    }
    const segmentsOf = (file: FileInfo, batch: FileBatch): Segments | Promise<Segments> => {
      const inode = inodeKey(file)
      const record = (scan: FileScan | undefined): Segments => {
        builder.addScan(file, inode, scan)
        return scan !== undefined && pass?.cloned.has(scan) === true ? [] : scan?.segments
      }
      const same = unchanged.get(file)
      if (unchanged.delete(file)) return record(same)
      const old = builder.oldScanOf(inode)
      if (old?.stamp === stampOf(file)) return record(old)
      const scan = update.scanFile({ file, old, batch }, builder.length)
      return scan instanceof Promise ? scan.then(record) : record(scan)
    }
    const counts = await listTree(this.#options.root, {
      signal,
      ranges: builder.ranges,
      readsXattrs: true,
      select: pass && (({ files }) => pass.settling.beforeRead(files.filter(needsReading))),
      visit: (batch) => builder.addBatch(batch),
      segmentsOf,
      onEntry(entry, file) {
        builder.addEntry(entry)
        update.onEntry?.(entry, file)
      },
    })
    const built = builder.finish()
    this.#stored = built.stored
    this.#sections = built.sections
    this.#cutoffNs = cutoffNs
    this.#isScanSaved &&= !builder.hasChanges
    this.#isSummarySaved = false
    return { ...counts, entries: built.entries }
  }
}

function withChecksums(segments: readonly Segment[], old: FileScan | undefined): ScannedSegment[] {
  const earlier = byIndex(old?.segments)
  return segments.map((segment) => {
    const before = earlier.get(segment.index)
    return before?.keys === segment.keys ? before : segment
  })
}
