/**
 * Frames to one node, over a stream that is opened when the first one comes. What cannot leave yet
 * waits, and leaves together; beyond a bound the oldest are dropped, as a link does, so that what
 * arrives is new and senders slow down.
 */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { RemoteConnection } from '../ports.ts'

/** Bytes that wait for a stream: eight of TCP's largest packets, 0.2 s on 20 Mbit/s. */
export const WAITING_BYTES_MAX = 512 * 1024

/** Bytes that are written at once. */
const BATCH_BYTES = 64 * 1024

/** Milliseconds without an attempt after a stream broke or could not be opened. */
export const RETRY_MS = 250

/** Opens the stream to the lane's node. */
type OpenLane = (signal: AbortSignal) => Promise<RemoteConnection>

/** The way to one node. */
export class PacketLane {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #open: OpenLane
  readonly #closing = new AbortController()
  #waiting: Uint8Array[] = []
  #waitingBytes = 0
  #connection: RemoteConnection | undefined
  #status: 'idle' | 'sending' | 'closed' = 'idle'
  /** What comes before then is dropped. */
  #retryAtMs = 0

  constructor(clock: Pick<Clock, 'monotonicMs'>, open: OpenLane) {
    this.#clock = clock
    this.#open = open
  }

  /** Sends a frame soon, or never. */
  send(frame: Uint8Array): void {
    if (this.#status === 'closed' || this.#clock.monotonicMs() < this.#retryAtMs) return
    this.#waiting.push(frame)
    this.#waitingBytes += frame.length
    while (this.#waitingBytes > WAITING_BYTES_MAX) {
      this.#waitingBytes -= this.#waiting.shift()?.length ?? 0
    }
    if (this.#status === 'idle') void this.#run()
  }

  /** Drops what waits. */
  close(): void {
    this.#status = 'closed'
    this.#drop()
    this.#closing.abort(new Error('packets: the lane is closed'))
  }

  /** Owned: ends when nothing waits, and rejects only on a failed assertion. */
  async #run(): Promise<void> {
    this.#status = 'sending'
    try {
      this.#connection ??= await this.#open(this.#closing.signal)
      while (this.#waiting.length > 0) await this.#connection.write(this.#takeBatch())
    } catch (error) {
      if (!isSwarmError(error) && !this.#closing.signal.aborted) throw error
      this.#retryAtMs = this.#clock.monotonicMs() + RETRY_MS
      this.#drop()
    }
    if (this.#closing.signal.aborted) this.#drop()
    else this.#status = 'idle'
  }

  #takeBatch(): Uint8Array {
    let count = 0
    let bytes = 0
    for (const { length } of this.#waiting) {
      if (count > 0 && bytes + length > BATCH_BYTES) break
      count += 1
      bytes += length
    }
    this.#waitingBytes -= bytes
    const batch = this.#waiting.splice(0, count)
    return batch.length === 1 && batch[0] !== undefined ? batch[0] : Buffer.concat(batch, bytes)
  }

  #drop(): void {
    this.#waiting = []
    this.#waitingBytes = 0
    this.#connection?.abort(new Error('packets: the stream is given up'))
    this.#connection = undefined
  }
}
