/**
 * Keeps images from using the last free space on the disk, which is reserved for the Raft log. A
 * node whose log cannot grow stops participating in Raft, and if one large image fills the disks of
 * most managers, the whole swarm stops.
 */
import { bytesAboveReserve, exceedsDisk } from '../../host/disk-space.ts'
import { TooLargeError, type DiskSpace } from '../../host/reclaimer.ts'
import { SwarmError } from '../../base/errors.ts'

/** Maximum bytes written between free-space checks. This is smaller than the reserve. */
const CHECK_INTERVAL_BYTES = 8 * 1024 ** 2

/**
 * Minimum number of checks before the remaining free space is used up. This matters on small disks.
 */
const CHECKS_MIN = 4

/** Enforces the reserve on the filesystem that contains a directory. */
export class DiskReserve {
  readonly #directory: string
  readonly #available: (neededBytes: number) => Promise<number>
  /** Bytes that may be written before the next check. */
  #credit = 0

  /** With `diskSpace`, replaceable data makes way before a write is refused. */
  constructor(directory: string, diskSpace?: DiskSpace) {
    this.#directory = directory
    this.#available = (bytes) => diskSpace?.reclaim(bytes) ?? bytesAboveReserve(directory)
  }

  /**
   * Checks up front that `bytes` will fit.
   * @throws STORAGE_FULL
   */
  async assertFits(bytes: number): Promise<void> {
    const free = await this.#available(bytes)
    if (free >= bytes) return
    const error = diskFull(`${mebibytes(bytes)} more are needed, ${mebibytes(free)} are free`)
    throw exceedsDisk(this.#directory, bytes) ? new TooLargeError(error.code, error.message) : error
  }

  /**
   * Accounts for a small write. Call it before writing.
   * @throws STORAGE_FULL
   */
  async consume(bytes: number): Promise<void> {
    this.#credit -= bytes
    if (this.#credit >= 0) return
    const free = await this.#available(bytes)
    if (free < bytes) throw diskFull('no space is left for images')
    this.#credit = Math.min(CHECK_INTERVAL_BYTES, Math.floor(free / CHECKS_MIN))
  }

  /**
   * Passes a stream through, accounting for each chunk.
   * @yields the chunks of `source` while there is space
   * @throws STORAGE_FULL
   */
  async *meter(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of source) {
      await this.consume(chunk.length)
      yield chunk
    }
  }
}

function diskFull(detail: string): SwarmError {
  const explanation = "the rest is reserved for the swarm's log"
  return new SwarmError('STORAGE_FULL', `images: the disk is full: ${detail}; ${explanation}`)
}

function mebibytes(bytes: number): string {
  return `${Math.max(0, Math.ceil(bytes / 1024 ** 2))} MiB`
}
