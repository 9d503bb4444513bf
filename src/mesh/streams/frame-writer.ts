/**
 * Writes frames to one stream. Frames written in one iteration of the event loop are coalesced into
 * sends of at most 64 KiB. Whatever the stream cannot take stays in a bounded queue until its
 * `drain` event. Coalescing matters because each send is encrypted separately and costs a system
 * call.
 *
 * Invariants:
 * - The stream's own buffer holds at most one send beyond what the stream accepts.
 * - The queue never exceeds `queueBytesMax`.
 * - A queued keyed frame is replaced by a newer one with the same key, since only the latest
 *   heartbeat matters, and is sent before other queued frames.
 */
import { encodeFrame, encodeParts, SEND_BYTES_MAX } from './frames.ts'
import { isCongested, type MuxedStream } from '../transport/muxed-stream.ts'

export interface FrameWriterOptions {
  /** Maximum size of the queue. A frame that would exceed it is rejected. */
  readonly queueBytesMax: number
  /** Sends frames without a key immediately, for a caller that batches its own messages. */
  readonly sendsAtOnce?: boolean
}

/** A bounded, coalescing writer of frames. */
export class FrameWriter {
  readonly #stream: MuxedStream
  readonly #queueBytesMax: number
  readonly #sendsAtOnce: boolean
  /** Queued frames in order, including their headers. */
  #queue: Uint8Array[] = []
  #queuedBytes = 0
  /** Queued keyed frames, which are sent before `#queue`. */
  readonly #latest = new Map<string, Uint8Array>()
  #flushScheduled = false
  #closed = false
  #sends = 0

  constructor(stream: MuxedStream, options: FrameWriterOptions) {
    this.#stream = stream
    this.#queueBytesMax = options.queueBytesMax
    this.#sendsAtOnce = options.sendsAtOnce ?? false
    stream.addEventListener('drain', this.#onDrain)
    stream.addEventListener('idle', this.#onDrain)
    stream.addEventListener('close', this.#onClose)
  }

  /** Number of bytes queued in this writer. */
  get queuedBytes(): number {
    return this.#queuedBytes
  }

  /** Number of sends so far. If it has not changed, nothing was sent. */
  get sends(): number {
    return this.#sends
  }

  /**
   * Queues a frame. Returns false, and drops the frame, if the queue is full or the stream is
   * closed.
   */
  write(body: Uint8Array): boolean {
    if (this.#closed || this.#queuedBytes + body.length > this.#queueBytesMax) return false
    for (const frame of encodeParts(body)) {
      this.#queue.push(frame)
      this.#queuedBytes += frame.length
    }
    if (this.#sendsAtOnce) this.#flush()
    else this.#schedule()
    return true
  }

  /**
   * Queues a frame, replacing any queued one with the same `key`. Returns false if the stream is
   * closed.
   */
  writeLatest(key: string, body: Uint8Array): boolean {
    if (this.#closed) return false
    this.#latest.set(key, encodeFrame(body))
    this.#schedule()
    return true
  }

  #schedule(): void {
    if (this.#flushScheduled) return
    this.#flushScheduled = true
    // `queueMicrotask` would also create an asynchronous resource.
    void Promise.resolve().then(() => this.#flush())
  }

  readonly #onDrain = (): void => this.#schedule()

  readonly #onClose = (): void => {
    this.#closed = true
    this.#queue = []
    this.#queuedBytes = 0
    this.#latest.clear()
  }

  #flush(): void {
    this.#flushScheduled = false
    while (!this.#closed && !isCongested(this.#stream)) {
      const batch = this.#nextBatch()
      if (batch === undefined) return
      this.#send(batch)
    }
  }

  #send(batch: Uint8Array): void {
    try {
      this.#stream.send(batch)
      this.#sends += 1
    } catch (error) {
      // The stream has started closing. Its `close` event will notify the owner.
      this.#onClose()
      this.#stream.abort(error instanceof Error ? error : new Error(String(error)))
    }
  }

  /** Takes up to `SEND_BYTES_MAX` of queued frames, keyed ones first. */
  #nextBatch(): Uint8Array | undefined {
    const frames: Uint8Array[] = []
    let size = 0
    for (const frame of this.#latest.values()) {
      frames.push(frame)
      size += frame.length
    }
    if (size > 0) this.#latest.clear()
    let [head] = this.#queue
    while (head !== undefined && (frames.length === 0 || size + head.length <= SEND_BYTES_MAX)) {
      frames.push(head)
      size += head.length
      this.#queuedBytes -= head.length
      this.#queue.shift()
      head = this.#queue[0]
    }
    return frames.length <= 1 ? frames[0] : Buffer.concat(frames, size)
  }
}
