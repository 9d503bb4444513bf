/**
 * Sends frames to one node over a stream that is open only while in use. Frames that cannot be sent
 * yet are queued and then sent in batches. A full queue drops its oldest frames, like a congested
 * link, so that delivered frames are recent and senders slow down.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { RemoteConnection } from '../interfaces.ts'

/** Queue limit: eight maximum-size TCP packets, or 0.2 s at 20 Mbit/s. */
export const QUEUED_BYTES_MAX = 512 * 1024

/** Maximum size of one write. */
const BATCH_BYTES = 64 * 1024

/** Delay before reconnecting after a stream breaks or fails to open. */
export const RETRY_MS = 250

/** A stream is closed after one to two such periods without a frame, so its link can close too. */
export const IDLE_CHECK_MS = 30_000

/** Opens the stream to the destination node. */
type OpenStream = (signal: AbortSignal) => Promise<RemoteConnection>

/** The outgoing queue and stream for one node. */
export class PacketQueue {
  readonly #clock: Pick<Clock, 'after' | 'monotonicMs'>
  readonly #open: OpenStream
  readonly #closing = new AbortController()
  #frames: Uint8Array[] = []
  #queuedBytes = 0
  #connection: RemoteConnection | undefined
  #status: 'idle' | 'sending' | 'closed' = 'idle'
  /** Frames sent before this time are dropped. */
  #retryAtMs = 0
  #idleTimer: Timer | undefined
  /** Whether a frame has been queued since `#idleTimer` was started. */
  #wasUsed = false

  constructor(clock: Pick<Clock, 'after' | 'monotonicMs'>, open: OpenStream) {
    this.#clock = clock
    this.#open = open
  }

  /** Queues a frame. Delivery is not guaranteed. */
  send(frame: Uint8Array): void {
    if (this.#status === 'closed' || this.#clock.monotonicMs() < this.#retryAtMs) return
    this.#wasUsed = true
    this.#frames.push(frame)
    this.#queuedBytes += frame.length
    while (this.#queuedBytes > QUEUED_BYTES_MAX) {
      this.#queuedBytes -= this.#frames.shift()?.length ?? 0
    }
    if (this.#status === 'idle') void this.#run()
  }

  /** Closes the stream and drops any queued frames. */
  close(): void {
    this.#status = 'closed'
    this.#drop()
    this.#closing.abort(new Error('packets: the send queue is closed'))
  }

  /** Sends until the queue is empty. It rejects only on a programming error. */
  async #run(): Promise<void> {
    this.#status = 'sending'
    try {
      if (this.#connection === undefined) {
        this.#connection = await this.#open(this.#closing.signal)
        this.#closeWhenIdle()
      }
      while (this.#frames.length > 0) await this.#connection.write(this.#takeBatch())
    } catch (error) {
      if (!isSwarmError(error) && !this.#closing.signal.aborted) throw error
      this.#retryAtMs = this.#clock.monotonicMs() + RETRY_MS
      this.#drop()
    }
    if (this.#closing.signal.aborted) this.#drop()
    else this.#status = 'idle'
  }

  #closeWhenIdle(): void {
    this.#wasUsed = false
    this.#idleTimer = this.#clock.after(IDLE_CHECK_MS, () => {
      if (this.#wasUsed || this.#status === 'sending') this.#closeWhenIdle()
      else this.#drop()
    })
  }

  #takeBatch(): Uint8Array {
    let count = 0
    let bytes = 0
    for (const { length } of this.#frames) {
      if (count > 0 && bytes + length > BATCH_BYTES) break
      count += 1
      bytes += length
    }
    this.#queuedBytes -= bytes
    const batch = this.#frames.splice(0, count)
    return batch.length === 1 && batch[0] !== undefined ? batch[0] : Buffer.concat(batch, bytes)
  }

  #drop(): void {
    this.#idleTimer?.cancel()
    this.#frames = []
    this.#queuedBytes = 0
    this.#connection?.abort(new Error('packets: the stream was abandoned'))
    this.#connection = undefined
  }
}
