/**
 * Decides whether an unchanged stamp will prove that a file has not been written. A stamp alone
 * would miss two kinds of write: one in the same clock tick as the stamp, and one through a memory
 * mapping to a page that is already dirty. A stamp is therefore kept only if the file had last
 * changed well before the scan, and its pages were written back before it was read. The next write
 * to such a file faults and changes its ctime.
 *
 * After the clock has jumped back, older files have a ctime in the future. No write can get that
 * ctime either, so their stamps count as well, but only until the clock comes close to it.
 */
import { statfs } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import type { FileInfo } from '../../host/files/file-inspection.ts'
import type { FileScan } from './scanned-files.ts'
import { stampOf } from './tree-listing.ts'

/** Longer than the coarsest timestamps, and than a write(2) takes after it has set the ctime. */
const SETTLE_MS = 5_000
/** ext4, XFS, Btrfs and F2FS. Others, such as tmpfs, do not notice every write to a mapping. */
const TRACKING_FILE_SYSTEMS = new Set([0xef53, 0x58_46_53_42, 0x91_23_68_3e, 0xf2_f5_20_10])
/** Allows for the two clocks not being read at the same moment. */
const CLOCK_JITTER_MS = 50

/** Earlier than any ctime. */
export const NO_CUTOFF_NS = -(2n ** 100n)

export class Settling {
  /** The latest ctime that can be trusted. */
  readonly cutoffNs: bigint
  readonly isAhead: IsAhead
  readonly #clock: Clock
  readonly #flush: Lazy<void>
  readonly #wallOffsetMs: number
  #hasFlushed = false
  #wasClockSetBack = false

  private constructor(clock: Clock, root: string, canSettle: boolean) {
    this.#clock = clock
    this.isAhead = aheadOf(clock)
    this.#flush = new Lazy(() => syncFileSystems([root]))
    this.#wallOffsetMs = clock.wallMs() - clock.monotonicMs()
    this.cutoffNs = canSettle ? toNanoseconds(clock.wallMs() - SETTLE_MS) : NO_CUTOFF_NS
  }

  /** An urgent scan cannot wait for the disk, so nothing settles during it. */
  static async begin(
    clock: Clock,
    root: string,
    { isUrgent = false }: { readonly isUrgent?: boolean },
  ): Promise<Settling> {
    return new Settling(clock, root, !isUrgent && (await tracksWrites(root)))
  }

  /** Whether the files passed to `beforeRead` have settled, if they are old enough or ahead. */
  get hasSettled(): boolean {
    return this.#hasFlushed && !this.#checkSetBack()
  }

  /** Call before reading files. Returns the same list. */
  async beforeRead(files: readonly FileInfo[]): Promise<readonly FileInfo[]> {
    this.#checkSetBack()
    const maySettle = (file: FileInfo): boolean =>
      file.ctimeNs <= this.cutoffNs || (this.cutoffNs !== NO_CUTOFF_NS && this.isAhead(file))
    if (files.some((file) => file.type === 'file' && maySettle(file))) {
      await this.#flush.get()
      this.#hasFlushed = true
    }
    return files
  }

  /** Describes a file that has been read. */
  toScan(file: FileInfo, segments: FileScan['segments']): FileScan {
    const isAhead = this.isAhead(file)
    const isSettled = this.hasSettled && (isAhead || file.ctimeNs <= this.cutoffNs)
    return isSettled ? { stamp: markedStamp(file, isAhead), segments } : { segments }
  }

  /** Once the clock has jumped back, new writes can seem old, and recent ones in the future. */
  #checkSetBack(): boolean {
    const offsetMs = this.#clock.wallMs() - this.#clock.monotonicMs()
    return (this.#wasClockSetBack ||= offsetMs < this.#wallOffsetMs - CLOCK_JITTER_MS)
  }
}

/** Whether a file's ctime is well ahead of the clock. */
export type IsAhead = (file: FileInfo) => boolean

/** The clock is read each time, because a file may be written during a long scan. */
export function aheadOf(clock: Clock): IsAhead {
  return ({ ctimeNs }) => ctimeNs > toNanoseconds(clock.wallMs() + SETTLE_MS)
}

/** The mark keeps a stamp from matching once the clock has reached the ctime. */
export function markedStamp(file: FileInfo, isAhead: boolean): string {
  return isAhead ? `${stampOf(file)} ahead` : stampOf(file)
}

/** Whether the file system sets the ctime at the first write to a clean page of a mapping. */
export async function tracksWrites(root: string): Promise<boolean> {
  const { type } = await statfs(root)
  return TRACKING_FILE_SYSTEMS.has(type >>> 0)
}

export function toNanoseconds(ms: number): bigint {
  return BigInt(Math.floor(ms)) * 1_000_000n
}
