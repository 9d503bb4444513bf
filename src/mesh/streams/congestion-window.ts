/**
 * Limits the bytes that the byte streams of one connection may have in flight. Everything on a
 * connection shares one queue in the kernel and on the network, and a long queue delays heartbeats.
 * The total in flight across all streams is therefore kept close to what the link carries in
 * `TARGET_DELAY_MS`.
 *
 * Each acknowledgement gives a delay sample. The smallest sample is the link's base delay, and the
 * rest is queueing. The window grows or shrinks in proportion to how far the queueing delay is
 * below or above the target. Source: RFC 6817 (LEDBAT), without its handling of packet loss.
 *
 * A busy CPU at either end looks like queueing, and shrinking the window would only make matters
 * worse. The window therefore also consults the kernel, whose measurements do not include process
 * delays. Because the kernel may have no measurement, a small window also tolerates a longer queue.
 * Such a window still carries 2.5 MB/s with both ends busy for 0.1 s at a time, while a heartbeat
 * on a slow link waits less than 0.7 s, which is below every timeout.
 */
import type { Clock } from '../../base/clock.ts'
import { SEND_BYTES_MAX } from './frames.ts'

/** Target queueing delay when the window is larger than `SMALL_WINDOW_BYTES`. */
export const TARGET_DELAY_MS = 100
/** Target queueing delay when the window is small. */
const SMALL_TARGET_DELAY_MS = 300
/**
 * Bounds of the window, and the size up to which it counts as small. The window starts at the
 * minimum.
 */
export const WINDOW_BYTES_MIN = 16 * 1024
export const SMALL_WINDOW_BYTES = 256 * 1024
export const WINDOW_BYTES_MAX = 2 * 1024 * 1024

/** The window shrinks by at most half per round trip. */
const MIN_GAIN = -0.5
/** Rate at which the base delay drifts upwards, because a route change can increase it. */
const BASE_DRIFT = 0.000_01
/**
 * The window restarts after being idle for this long plus a few round trips (RFC 5681 §4.1). If the
 * link has become slow in the meantime, a large window would bury the heartbeats under lost
 * packets.
 */
export const IDLE_RESET_MS = 250
const IDLE_RESET_ROUND_TRIPS = 4

interface Waiter {
  readonly bytes: number
  readonly grant: () => void
}

/** Shared by all byte streams sent on one connection. Waiters are served in order. */
export class CongestionWindow {
  #limitBytes = WINDOW_BYTES_MIN
  #inFlightBytes = 0
  /** The smallest delay seen, which slowly drifts upwards. */
  #baseDelayMs = Number.POSITIVE_INFINITY
  /** When bytes were last released. */
  #releasedMs = 0
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #waiters: Waiter[] = []
  readonly #networkQueueMs: () => number | undefined

  /** `networkQueueMs` returns the queueing delay of the network alone, if it is known. */
  constructor(
    clock: Pick<Clock, 'monotonicMs'>,
    networkQueueMs: () => number | undefined = () => undefined,
  ) {
    this.#clock = clock
    this.#networkQueueMs = networkQueueMs
  }

  /** The current size of the window. */
  get limitBytes(): number {
    const idleMs = this.#inFlightBytes > 0 ? 0 : this.#clock.monotonicMs() - this.#releasedMs
    return idleMs > IDLE_RESET_MS + IDLE_RESET_ROUND_TRIPS * this.#baseDelayMs
      ? WINDOW_BYTES_MIN
      : this.#limitBytes
  }

  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /** The best size for one send: half the window, so that the link is never idle. */
  get chunkBytes(): number {
    return Math.min(SEND_BYTES_MAX, this.limitBytes / 2)
  }

  /**
   * Reserves `bytes` of the window. Returns a promise if the caller must wait for its turn or for
   * space.
   */
  acquire(bytes: number): Promise<void> | undefined {
    this.#limitBytes = this.limitBytes
    if (this.#waiters.length === 0 && this.#fits(bytes)) {
      this.#inFlightBytes += bytes
      return undefined
    }
    return new Promise((grant) => this.#waiters.push({ bytes, grant }))
  }

  /** Records that `bytes` were acknowledged after `delayMs`. */
  onAcknowledged(bytes: number, delayMs: number): void {
    this.#baseDelayMs =
      delayMs < this.#baseDelayMs
        ? delayMs
        : this.#baseDelayMs + (delayMs - this.#baseDelayMs) * BASE_DRIFT
    const waitedMs = delayMs - this.#baseDelayMs
    const isSmall = this.#limitBytes <= SMALL_WINDOW_BYTES
    const targetMs = isSmall ? SMALL_TARGET_DELAY_MS : TARGET_DELAY_MS
    const queueMs =
      waitedMs > targetMs ? Math.min(waitedMs, this.#networkQueueMs() ?? waitedMs) : waitedMs
    const gain = Math.max(MIN_GAIN, (targetMs - queueMs) / targetMs)
    const isUtilised = this.#waiters.length > 0 || this.#inFlightBytes >= this.#limitBytes / 2
    if (gain < 0 || isUtilised) this.#resize(this.#limitBytes + gain * bytes)
    this.release(bytes)
  }

  /** Releases `bytes` without a delay sample, because their stream is gone. */
  release(bytes: number): void {
    this.#inFlightBytes -= bytes
    this.#releasedMs = this.#clock.monotonicMs()
    let [next] = this.#waiters
    while (next !== undefined && this.#fits(next.bytes)) {
      this.#waiters.shift()
      this.#inFlightBytes += next.bytes
      next.grant()
      next = this.#waiters[0]
    }
  }

  /** A send that is larger than the window is allowed when nothing else is in flight. */
  #fits(bytes: number): boolean {
    return this.#inFlightBytes === 0 || this.#inFlightBytes + bytes <= this.#limitBytes
  }

  #resize(bytes: number): void {
    this.#limitBytes = Math.min(WINDOW_BYTES_MAX, Math.max(WINDOW_BYTES_MIN, Math.round(bytes)))
  }
}
