/**
 * Sends frames to one node over a stream that is opened on first use. Frames that cannot be sent
 * yet are queued and then sent in batches. A full queue drops its oldest frames, like a congested
 * link, so that delivered frames are recent and senders slow down.
 */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { RemoteConnection } from '../ports.ts'

/** Queue limit: eight maximum-size TCP packets, or 0.2 s at 20 Mbit/s. */
export const WAITING_BYTES_MAX = 512 * 1024

/** Maximum size of one write. */
const BATCH_BYTES = 64 * 1024

/** Delay before reconnecting after a stream breaks or fails to open. */
export const RETRY_MS = 250

/** Opens the stream to the lane's node. */
type OpenLane = (signal: AbortSignal) => Promise<RemoteConnection>

/** The outgoing queue and stream for one node. */
export class PacketLane {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #open: OpenLane
  readonly #closing = new AbortController()
  #waiting: Uint8Array[] = []
  #waitingBytes = 0
  #connection: RemoteConnection | undefined
  #status: 'idle' | 'sending' | 'closed' = 'idle'
  /** Frames sent before this time are dropped. */
  #retryAtMs = 0

  constructor(clock: Pick<Clock, 'monotonicMs'>, open: OpenLane) {
    this.#clock = clock
    this.#open = open
  }

  /** Queues a frame. Delivery is not guaranteed. */
  send(frame: Uint8Array): void {
    if (this.#status === 'closed' || this.#clock.monotonicMs() < this.#retryAtMs) return
    this.#waiting.push(frame)
    this.#waitingBytes += frame.length
    while (this.#waitingBytes > WAITING_BYTES_MAX) {
      this.#waitingBytes -= this.#waiting.shift()?.length ?? 0
    }
    if (this.#status === 'idle') void this.#run()
  }

  /** Closes the lane and drops any queued frames. */
  close(): void {
    this.#status = 'closed'
    this.#drop()
    this.#closing.abort(new Error('packets: the lane is closed'))
  }

  /** Sends until the queue is empty. It rejects only on a programming error. */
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
    this.#connection?.abort(new Error('packets: the stream was abandoned'))
    this.#connection = undefined
  }
}
