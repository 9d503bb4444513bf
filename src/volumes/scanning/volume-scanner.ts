/**
 * Finds the chunks of a volume's files, and reads as little as it can when it is asked again.
 *
 * A file is skipped if its stamp (ctime, mtime and size) is unchanged. That alone would miss two
 * kinds of write: one in the same clock tick as the stamp, and one through a memory mapping to a
 * page that is already dirty. A stamp is therefore kept only if the file had last changed well
 * before the scan, and its pages were written back before it was read. The next write to such a
 * file faults and changes its ctime.
 *
 * Other files are read again. A keyed checksum, which is much faster than chunking and SHA-256,
 * then picks the segments that changed. The key and the checksums never leave the node.
 */
import { createCipheriv } from 'node:crypto'
import type { BigIntStats } from 'node:fs'
import { statfs, type FileHandle } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import { openFile } from '../../host/files/rooted-files.ts'
import { nextDataOffset } from '../../host/system-calls.ts'
import type { Entry } from './manifest.ts'
import { loadScan, saveScan, type FileScan, type ScannedSegment } from './scan-file.ts'
import { SEGMENT_BYTES, byIndex, chunksOf, readAt, segmentLength } from './segments.ts'
import { splitIntoChunks } from './segments.ts'
import type { Segment } from './segments.ts'
import { inodeKey, listTree, stampOf, type FoundFile, type Listing } from './tree-listing.ts'

/** Longer than the coarsest timestamps, and than a write(2) takes after it has set the ctime. */
const SETTLE_MS = 5_000
/** ext4, XFS, Btrfs and F2FS. Others, such as tmpfs, do not notice every write to a mapping. */
const TRACKING_FILE_SYSTEMS = new Set([0xef53, 0x58_46_53_42, 0x91_23_68_3e, 0xf2_f5_20_10])
const NONCE = Buffer.alloc(12)
const BLOCK_BYTES = 512n

export interface ScanOptions {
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
}

interface Pass extends ScanOptions {
  readonly buffer: Buffer
  /** Returns whether the file's stamp can be trusted once the file has been read. */
  readonly settle: (stats: BigIntStats) => Promise<boolean>
}

export class VolumeScanner {
  readonly #clock: Clock
  readonly #root: string
  readonly #scanFile: string
  readonly #key: Buffer
  /** The result of the last scan, by inode. */
  #files: Map<string, FileScan>
  #isSaved = true

  private constructor(
    clock: Clock,
    paths: { readonly root: string; readonly scanFile: string },
    { key, files }: Awaited<ReturnType<typeof loadScan>>,
  ) {
    this.#clock = clock
    this.#root = paths.root
    this.#scanFile = paths.scanFile
    this.#key = key
    this.#files = files
  }

  static async open(
    clock: Clock,
    paths: { readonly root: string; readonly scanFile: string },
  ): Promise<VolumeScanner> {
    return new VolumeScanner(clock, paths, await loadScan(paths.scanFile))
  }

  async scan(options: ScanOptions): Promise<Listing> {
    const settle = await this.#settler(options)
    const pass = { ...options, settle, buffer: Buffer.allocUnsafeSlow(SEGMENT_BYTES) }
    return await this.#update((file) => this.#scanFileContent(file, pass), options.signal)
  }

  /** Remembers the content of files that were just written, and that nothing else has open. */
  async assume(entries: readonly Entry[]): Promise<void> {
    const byPath = new Map(entries.map(({ path, segments }) => [path, segments]))
    await this.#update(({ location, stats }) => {
      const segments = byPath.get(location.path)
      return Promise.resolve(segments && { stamp: stampOf(stats), segments })
    })
  }

  /** Makes the next scan report the segments that contain these chunks as changed. */
  invalidate(keys: ReadonlySet<string>): void {
    if (keys.size === 0) return
    for (const [inode, { segments }] of this.#files) {
      const kept = segments.filter((segment) => !chunksOf(segment).some(({ key }) => keys.has(key)))
      if (kept.length === segments.length) continue
      this.#files.set(inode, { segments: kept })
      this.#isSaved = false
    }
  }

  /** Stores the result for the next copy, unless nothing has changed. */
  async save(): Promise<void> {
    if (!this.#isSaved) await saveScan(this.#scanFile, { key: this.#key, files: this.#files })
    this.#isSaved = true
  }

  async #update(
    scanFile: (file: FoundFile) => Promise<FileScan | undefined>,
    signal?: AbortSignal,
  ): Promise<Listing> {
    const files = new Map<string, FileScan>()
    const segmentsOf = async (file: FoundFile): Promise<readonly Segment[] | undefined> => {
      const scan = await scanFile(file)
      if (scan === undefined) return undefined
      const inode = inodeKey(file.stats)
      if (!isSameScan(scan, this.#files.get(inode))) this.#isSaved = false
      files.set(inode, scan)
      return scan.segments
    }
    const listing = await listTree(this.#root, { segmentsOf, ...(signal && { signal }) })
    this.#files = files
    return listing
  }

  async #settler({ isUrgent = false }: ScanOptions): Promise<Pass['settle']> {
    const { type } = await statfs(this.#root)
    if (isUrgent || !TRACKING_FILE_SYSTEMS.has(type >>> 0)) return () => Promise.resolve(false)
    const clock = this.#clock
    const [startWallMs, startMs] = [clock.wallMs(), clock.monotonicMs()]
    const flush = new Lazy(() => syncFileSystems([this.#root]))
    return async ({ ctimeMs }) => {
      // If the wall clock has been set since the start, the earlier reading is the safe one.
      const startNowMs = clock.wallMs() - (clock.monotonicMs() - startMs)
      if (Number(ctimeMs) > Math.min(startWallMs, startNowMs) - SETTLE_MS) return false
      await flush.get()
      return true
    }
  }

  async #scanFileContent(
    { location, stats }: FoundFile,
    pass: Pass,
  ): Promise<FileScan | undefined> {
    const before = this.#files.get(inodeKey(stats))
    const stamp = stampOf(stats)
    if (before?.stamp === stamp) return before
    const isSettled = await pass.settle(stats)
    await using file = await openFile(location)
    if (file === undefined || (await file.stat({ bigint: true })).ino !== stats.ino)
      return undefined
    const earlier = byIndex(before?.segments)
    const segments: ScannedSegment[] = []
    for (const index of segmentsWithData(file, stats)) {
      pass.signal.throwIfAborted()
      const bytes = pass.buffer.subarray(0, segmentLength(index, Number(stats.size)))
      await readAt(file, bytes, index * SEGMENT_BYTES)
      pass.onRead?.(bytes.length)
      if (isZero(bytes)) continue
      const checksum = this.#checksum(bytes)
      const old = earlier.get(index)
      const segment =
        old?.checksum === checksum ? old : { index, keys: await splitIntoChunks(bytes), checksum }
      if (segment !== old) await pass.onChange?.(bytes, segment, old, inodeKey(stats))
      segments.push(segment)
    }
    return isSettled ? { stamp, segments } : { segments }
  }

  /** Computes Poly1305, which is a universal hash as long as its results stay secret. */
  #checksum(bytes: Buffer): string {
    const cipher = createCipheriv('chacha20-poly1305', this.#key, NONCE, { authTagLength: 16 })
    cipher.setAAD(bytes, { plaintextLength: 0 }).final()
    return cipher.getAuthTag().toString('base64')
  }
}

/** @yields the index of each segment that is not a hole */
function* segmentsWithData(file: FileHandle, { size, blocks }: BigIntStats): Generator<number> {
  const isSparse = blocks * BLOCK_BYTES < size
  for (let offset = 0; offset < size;) {
    if (isSparse) offset = nextDataOffset(file.fd, offset) ?? Infinity
    if (offset >= size) return
    const index = Math.floor(offset / SEGMENT_BYTES)
    yield index
    offset = (index + 1) * SEGMENT_BYTES
  }
}

function isZero(bytes: Buffer): boolean {
  return bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1))
}

function isSameScan({ stamp, segments }: FileScan, other: FileScan | undefined): boolean {
  if (other === undefined || other.stamp !== stamp) return false
  return segments.every((segment, position) => segment === other.segments[position])
}
