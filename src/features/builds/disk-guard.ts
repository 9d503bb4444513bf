/**
 * Stops a build before it reaches the disk space that is reserved for the Raft log.
 *
 * Skein cannot meter what Buildah and RUN steps write. Instead, it limits the size of each file,
 * which stops even an instant fallocate(2), and polls the free space, more often as it shrinks. A
 * margin above the reserve absorbs what is written between two polls.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'

const MIB = 1024 ** 2
const MARGIN_BYTES_MIN = 4 * MIB
const MARGIN_BYTES_MAX = 512 * MIB
/** The share of the available space that the margin takes on a small disk. */
const MARGIN_FRACTION = 1 / 3
/** The write rate of a fast disk, which determines the interval between polls. */
const WRITTEN_BYTES_PER_MS = 2 * MIB
const POLL_MS_MIN = 5
const POLL_MS_MAX = 500

export function diskFull(): SwarmError {
  const advice = 'free some space, for example with `skein image prune --all`'
  return new SwarmError(
    'STORAGE_FULL',
    `build: the disk is too full, and the rest is reserved for the swarm's log; ${advice}`,
  )
}

export class DiskGuard implements AsyncDisposable {
  /** Aborts with STORAGE_FULL when the build must stop. */
  readonly signal: AbortSignal
  readonly #full = new AbortController()
  readonly #stopped = new AbortController()
  readonly #directory: string
  readonly #marginBytes: number
  readonly #polling: Promise<void>

  private constructor(clock: Clock, directory: string, marginBytes: number) {
    this.signal = this.#full.signal
    this.#directory = directory
    this.#marginBytes = marginBytes
    this.#polling = this.#poll(clock)
  }

  static async start(clock: Clock, directory: string): Promise<DiskGuard> {
    const share = (await bytesAboveReserve(directory)) * MARGIN_FRACTION
    const marginBytes = Math.min(MARGIN_BYTES_MAX, Math.max(MARGIN_BYTES_MIN, share))
    return new DiskGuard(clock, directory, marginBytes)
  }

  /** Returns how much the build may still write. @throws STORAGE_FULL */
  async availableBytes(): Promise<number> {
    const bytes = (await bytesAboveReserve(this.#directory)) - this.#marginBytes
    if (bytes <= 0) this.#full.abort(diskFull())
    this.signal.throwIfAborted()
    return bytes
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort()
    await this.#polling
  }

  async #poll(clock: Clock): Promise<void> {
    try {
      for (;;) {
        const delayMs = (await this.availableBytes()) / WRITTEN_BYTES_PER_MS
        const bounded = Math.min(POLL_MS_MAX, Math.max(POLL_MS_MIN, delayMs))
        await delay(clock, bounded, this.#stopped.signal)
      }
    } catch (error) {
      if (!this.#stopped.signal.aborted) this.#full.abort(error)
    }
  }
}
