/**
 * Keeps images from taking the disk's last bytes. They belong to the swarm's log: a node whose log
 * cannot grow takes no part any more, and when one large image fills the disks of most managers, so
 * does the swarm.
 */
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { SwarmError } from '../../base/errors.ts'

/** Bytes that may be written between two looks at the disk: less than is reserved. */
const LOOK_BYTES = 8 * 1024 ** 2

/** Small disks are looked at more often. */
const LOOKS_MIN = 4

/** The disk that a directory is on. */
export class DiskRoom {
  readonly #directory: string
  /** Bytes that may be written before the next look. */
  #credit = 0

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Before `bytes` are written that are known to come. @throws STORAGE_FULL */
  async assertFor(bytes: number): Promise<void> {
    const free = await bytesAboveReserve(this.#directory)
    if (free < bytes) throw full(`${mebibytes(bytes)} more are needed, ${mebibytes(free)} are free`)
  }

  /** Before `bytes` are written, in small pieces. @throws STORAGE_FULL */
  async take(bytes: number): Promise<void> {
    this.#credit -= bytes
    if (this.#credit >= 0) return
    const free = await bytesAboveReserve(this.#directory)
    if (free < bytes) throw full('no space is left for images')
    this.#credit = Math.min(LOOK_BYTES, Math.floor(free / LOOKS_MIN))
  }

  /**
   * What is written piece by piece.
   * @yields the chunks of `source` while there is room. @throws STORAGE_FULL
   */
  async *guarded(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of source) {
      await this.take(chunk.length)
      yield chunk
    }
  }
}

function full(figures: string): SwarmError {
  const rest = "the rest is kept for the swarm's log"
  return new SwarmError('STORAGE_FULL', `images: the disk is full: ${figures}; ${rest}`)
}

function mebibytes(bytes: number): string {
  return `${Math.max(0, Math.ceil(bytes / 1024 ** 2))} MiB`
}
