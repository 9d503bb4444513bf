/**
 * Assembles a scan from the packs of unchanged sections, and from a walk of the other sections. It
 * divides what was walked into new sections, and packs them where that is possible.
 */
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { SMALL_FILE_BYTES, type FileInfo } from '../../host/files/file-inspection.ts'
import { EntryListBuilder, type EntryList } from './entry-list.ts'
import type { Entry } from './entry.ts'
import { pack, unpack, type Pack, type ScannedFile } from './packs.ts'
import { noteChange, type StoredScan } from './scan-file.ts'
import { ScannedFiles, isSameScan, type FileScan } from './scanned-files.ts'
import type { TreeChecksum } from './tree-checksum.ts'
import { rangesOf, type Section } from './tree-sections.ts'
import { assertFileCount, type FileBatch } from './tree-walk.ts'
import type { PathRanges } from './walk-order.ts'

const FILES_PER_SLICE = 2_000

interface OpenSection {
  readonly start: string
  readonly checksum: TreeChecksum
  readonly scans: ScannedFile[]
  files: number
  dataBytes: number
  isProven: boolean
  canBePacked: boolean
}

interface SectionRules {
  /** A section ends with the batch that gives it this many files. */
  readonly sectionFiles: number
  readonly newChecksum: () => TreeChecksum
  readonly mayPack: boolean
}

export interface BuiltListing {
  readonly entries: EntryList
  readonly sections: readonly Section[]
  readonly stored: StoredScan
}

export class ListingBuilder {
  /** The parts of the tree that have to be walked, unless that is all of it. */
  readonly ranges: PathRanges | undefined
  /** Whether the result differs from the stored scan. */
  hasChanges = false
  readonly #before: StoredScan
  readonly #oldSections: readonly Section[]
  readonly #oldRanges: PathRanges | undefined
  readonly #rules: SectionRules
  /** The pack of each old section that is not walked. */
  readonly #reused: (Pack | undefined)[] = []
  /** The files in the other packs. */
  readonly #unpacked = new ScannedFiles()
  readonly #entries = new EntryListBuilder()
  readonly #sections: Section[] = []
  readonly #files = new ScannedFiles()
  readonly #packs = new Map<string, Pack>()
  /** The first old section that the walk has not reached. */
  #nextRange = 0
  #open: OpenSection | undefined

  private constructor(before: StoredScan, sections: readonly Section[], rules: SectionRules) {
    this.#before = before
    this.#oldSections = sections
    this.#rules = rules
    for (const { proof, packId = '' } of sections) {
      const found = proof && before.packs.get(packId)
      const length = found?.blocks.reduce((sum, block) => sum + block.length, 0) ?? 0
      // A short section joins one that is walked, or else each new file could leave one behind.
      const mayJoin = this.#reused.length > 0 && this.#reused.at(-1) === undefined
      this.#reused.push(mayJoin && length < rules.sectionFiles / 2 ? undefined : found)
    }
    const reusesAny = this.#reused.some((found) => found !== undefined)
    const isWalked = (_: Section, range: number): boolean => this.#reused[range] === undefined
    this.#oldRanges = rangesOf(sections, isWalked)
    this.ranges = reusesAny ? this.#oldRanges : undefined
  }

  /** The checksums of the sections must have just been checked. */
  static async create(
    before: StoredScan,
    sections: readonly Section[],
    rules: SectionRules,
  ): Promise<ListingBuilder> {
    const builder = new ListingBuilder(before, sections, rules)
    const slices = new StepSlices(FILES_PER_SLICE)
    for (const [range, { packId = '' }] of sections.entries()) {
      const walked = builder.#reused[range] === undefined ? before.packs.get(packId) : undefined
      const files = walked === undefined ? [] : unpack(walked)
      for (const [inode, scan] of files) builder.#unpacked.set(inode, scan)
      await slices.maybeYield(files.length)
    }
    return builder
  }

  /** The number of the next entry. */
  get length(): number {
    return this.#entries.length
  }

  oldScanOf(inode: string): FileScan | undefined {
    return this.#unpacked.get(inode) ?? this.#before.files.get(inode)
  }

  /** Call before the batch's scans and entries are added. @throws ABORTED */
  addBatch(batch: FileBatch): void {
    this.#reuseBefore(batch.range)
    if ((this.#open?.files ?? 0) >= this.#rules.sectionFiles) this.#endSection()
    const section = (this.#open ??= this.#beginSection(batch.prefix + at(batch.files, 0).name))
    section.checksum.add(batch)
    section.files += batch.files.length
    section.canBePacked &&= batch.files.every((file) => isSelfContained(file))
  }

  /** `scan` is undefined if the file has vanished. */
  addScan(file: FileInfo, inode: string, scan: FileScan | undefined): void {
    const section = this.#open
    if (section === undefined) return
    if (scan === undefined || (scan.stamp === undefined && !section.checksum.isRecent(file)))
      section.isProven = false
    if (scan !== undefined) section.scans.push([inode, scan])
    section.dataBytes += file.sizeBytes
  }

  addEntry(entry: Entry): void {
    this.#entries.add(entry)
  }

  /** @throws ABORTED, RESOURCE_EXHAUSTED */
  finish(): BuiltListing {
    this.#reuseBefore(this.#oldSections.length)
    this.#endSection()
    assertFileCount(this.#entries.length)
    const stored = { ...this.#before, files: this.#files, packs: this.#packs }
    return { entries: this.#entries.finish(), sections: this.#sections, stored }
  }

  #reuseBefore(end: number): void {
    for (; this.#nextRange < end; this.#nextRange++) {
      const reused = this.#reused[this.#nextRange]
      if (reused === undefined) continue
      const section = at(this.#oldSections, this.#nextRange)
      this.#endSection()
      this.#assertContinues(section.start)
      for (const block of reused.blocks) this.#entries.addBlock(block)
      this.#entries.cut()
      this.#sections.push(section)
      this.#packs.set(reused.id, reused)
    }
  }

  #beginSection(start: string): OpenSection {
    if (this.ranges !== undefined) this.#assertContinues(start)
    const checksum = this.#rules.newChecksum()
    const flags = { isProven: true, canBePacked: this.#rules.mayPack }
    return { start, checksum, scans: [], files: 0, dataBytes: 0, ...flags }
  }

  #endSection(): void {
    if (this.#open === undefined) return
    const { start, checksum, scans, files, dataBytes, isProven, canBePacked } = this.#open
    this.#open = undefined
    const blocks = this.#entries.cut()
    const proof = isProven ? checksum.finish() : undefined
    // A large file is cheaper to store on its own, because only its changed segments are written.
    if (proof !== undefined && canBePacked && dataBytes <= files * SMALL_FILE_BYTES) {
      const { packId = '' } = this.#oldSections[this.#oldRanges?.indexOf(start) ?? 0] ?? {}
      const packed = pack(blocks, scans, this.#before.packs.get(packId))
      this.#packs.set(packed.id, packed)
      this.#sections.push({ start, proof, packId: packed.id })
      this.hasChanges = true
      return
    }
    this.#sections.push({ start, proof })
    for (const [inode, found] of scans) {
      const [old, earlier] = [this.#before.files.get(inode), this.#files.get(inode)]
      // If a file was moved and seen twice, it is unknown which content the caller has kept.
      const scan = earlier === undefined || isSameScan(found, earlier) ? found : { segments: [] }
      this.#files.set(inode, scan)
      if (isSameScan(scan, old)) continue
      noteChange(this.#before, inode, old)
      this.hasChanges = true
    }
  }

  /** A directory may have been moved or replaced between the check and the walk. */
  #assertContinues(path: string): void {
    if (!this.#entries.canContinueWith(path))
      throw new SwarmError('ABORTED', 'a directory of the volume changed while it was listed')
  }
}

/** Devices are counted, and only the first name of a file lists its content. */
function isSelfContained({ type, nlink }: FileInfo): boolean {
  if (type === 'blockDevice' || type === 'characterDevice') return false
  return type === 'directory' || nlink === 1
}
