/**
 * Limits a byte rate. Callers reserve a time slot for each small piece, and slots are granted in
 * order, so all users of a limit get an equal share. No timer runs while the limit is idle. Source:
 * ITU-T I.371, generic cell rate algorithm.
 */
import { delay, type Clock } from './clock.ts'

/**
 * The burst allowed after a pause, expressed as time at the full rate. It also limits the size of
 * the pieces into which a stream is split.
 */
const BURST_MS = 100
const PIECE_BYTES_MAX = 64 << 10

/** A rate limit that several streams can share. */
export class RateLimit {
  readonly bytesPerSecond: number
  readonly #clock: Clock
  /** The monotonic time at which all reserved bytes will have been sent at the configured rate. */
  #reservedUntilMs = 0

  constructor(clock: Clock, bytesPerSecond: number) {
    this.#clock = clock
    this.bytesPerSecond = bytesPerSecond
  }

  /** Resolves when `bytes` may be sent. */
  async take(bytes: number, signal?: AbortSignal): Promise<void> {
    const nowMs = this.#clock.monotonicMs()
    const startMs = Math.max(this.#reservedUntilMs, nowMs - BURST_MS)
    this.#reservedUntilMs = startMs + (bytes * 1_000) / this.bytesPerSecond
    if (startMs > nowMs) await delay(this.#clock, startMs - nowMs, signal)
  }

  /** @yields the bytes of `source` in small pieces, at the allowed rate */
  async *throttle(
    source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    signal?: AbortSignal,
  ): AsyncGenerator<Uint8Array, void> {
    const burst = Math.ceil((this.bytesPerSecond * BURST_MS) / 1_000)
    const pieceBytes = Math.min(PIECE_BYTES_MAX, burst)
    for await (const chunk of source) {
      for (let start = 0; start < chunk.length; start += pieceBytes) {
        const piece = chunk.subarray(start, start + pieceBytes)
        await this.take(piece.length, signal)
        yield piece
      }
    }
  }
}
