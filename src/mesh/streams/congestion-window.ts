/**
 * How many bytes of byte streams may be under way on one connection at a time. Everything on a
 * connection shares one queue in the kernel and on the line; what waits there delays heartbeats. So
 * all streams together keep little more under way than the line moves in `TARGET_DELAY_MS`.
 *
 * Each acknowledgement tells how long its bytes took. The least of these is the line's own delay,
 * the rest is queue; the window grows while the queue is shorter than the target and shrinks when
 * it is longer, in proportion. Source: RFC 6817 (LEDBAT), without its packet losses.
 *
 * A busy processor at either end looks like a queue, and a smaller window would make it worse. So
 * the kernel is asked, whose packets wait for no program. Where it cannot say, a small window bears
 * a longer queue: with both ends busy for 0.1 s at a time it still carries 2.5 MB/s, while on a
 * thin line a heartbeat waits less than 0.7 s, which is below every timeout.
 */
import type { Clock } from '../../base/clock.ts'
import { SEND_BYTES_MAX } from './frames.ts'

/** Queue that bulk may build up when the window is larger than `WINDOW_BYTES_SMALL`. */
export const TARGET_DELAY_MS = 100
/** Queue that it may build up when the window is small. */
const SMALL_TARGET_DELAY_MS = 300
/** Bounds of the window, and what counts as small. It begins at the lower one. */
export const WINDOW_BYTES_MIN = 16 * 1024
export const WINDOW_BYTES_SMALL = 256 * 1024
export const WINDOW_BYTES_MAX = 2 * 1024 * 1024

/** The window shrinks to half a round at most. */
const SHRINK_MAX = -0.5
/** The line's own delay may rise (another route): the least sample is forgotten that fast. */
const BASE_DRIFT = 0.000_01
/**
 * After a rest of this length and a few round trips the window begins anew (RFC 5681 §4.1): on a
 * line that has become thin meanwhile, a large one would bury the heartbeats under lost packets.
 */
export const REST_MS = 250
const REST_ROUND_TRIPS = 4

interface Waiter {
  readonly bytes: number
  readonly grant: () => void
}

/** Shared by all byte streams that leave on one connection. Waiters are served in order. */
export class CongestionWindow {
  #limitBytes = WINDOW_BYTES_MIN
  #underWayBytes = 0
  /** Least time that bytes took, slowly forgotten; milliseconds. */
  #baseMs = Number.POSITIVE_INFINITY
  /** When bytes were given back last. */
  #releasedMs = 0
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #waiting: Waiter[] = []
  readonly #lineQueueMs: () => number | undefined

  /** `lineQueueMs`: how long the queue on the line is by itself, if that is known. */
  constructor(
    clock: Pick<Clock, 'monotonicMs'>,
    lineQueueMs: () => number | undefined = () => undefined,
  ) {
    this.#clock = clock
    this.#lineQueueMs = lineQueueMs
  }

  /** The window's present size. */
  get limitBytes(): number {
    const restMs = this.#underWayBytes > 0 ? 0 : this.#clock.monotonicMs() - this.#releasedMs
    return restMs > REST_MS + REST_ROUND_TRIPS * this.#baseMs ? WINDOW_BYTES_MIN : this.#limitBytes
  }

  get underWayBytes(): number {
    return this.#underWayBytes
  }

  /** What is best sent at once: a half of the window, so that the line never waits. */
  get pieceBytes(): number {
    return Math.min(SEND_BYTES_MAX, this.limitBytes / 2)
  }

  /** Takes `bytes` of the window, when it is the caller's turn and there is room. */
  acquire(bytes: number): Promise<void> | undefined {
    this.#limitBytes = this.limitBytes
    if (this.#waiting.length === 0 && this.#hasRoom(bytes)) {
      this.#underWayBytes += bytes
      return undefined
    }
    return new Promise((grant) => this.#waiting.push({ bytes, grant }))
  }

  /** `bytes` arrived at the far side after `delayMs`. */
  arrived(bytes: number, delayMs: number): void {
    this.#baseMs =
      delayMs < this.#baseMs ? delayMs : this.#baseMs + (delayMs - this.#baseMs) * BASE_DRIFT
    const waitedMs = delayMs - this.#baseMs
    const isSmall = this.#limitBytes <= WINDOW_BYTES_SMALL
    const targetMs = isSmall ? SMALL_TARGET_DELAY_MS : TARGET_DELAY_MS
    const queueMs =
      waitedMs > targetMs ? Math.min(waitedMs, this.#lineQueueMs() ?? waitedMs) : waitedMs
    const gain = Math.max(SHRINK_MAX, (targetMs - queueMs) / targetMs)
    const used = this.#waiting.length > 0 || this.#underWayBytes >= this.#limitBytes / 2
    if (gain < 0 || used) this.#resize(this.#limitBytes + gain * bytes)
    this.release(bytes)
  }

  /** Gives back `bytes` of which nothing is known: their stream is gone. */
  release(bytes: number): void {
    this.#underWayBytes -= bytes
    this.#releasedMs = this.#clock.monotonicMs()
    let [next] = this.#waiting
    while (next !== undefined && this.#hasRoom(next.bytes)) {
      this.#waiting.shift()
      this.#underWayBytes += next.bytes
      next.grant()
      next = this.#waiting[0]
    }
  }

  /** What is larger than the window goes alone. */
  #hasRoom(bytes: number): boolean {
    return this.#underWayBytes === 0 || this.#underWayBytes + bytes <= this.#limitBytes
  }

  #resize(bytes: number): void {
    this.#limitBytes = Math.min(WINDOW_BYTES_MAX, Math.max(WINDOW_BYTES_MIN, Math.round(bytes)))
  }
}
