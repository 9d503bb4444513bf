/**
 * Sends and receives frames on a long-lived stream. The reader is never paused, because the peer's
 * writer and the frame size are both bounded, and every frame is handled immediately.
 */
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import { FrameReader } from './frames.ts'
import { FrameWriter, type FrameWriterOptions } from './frame-writer.ts'
import type { MuxedStream, StreamBytes } from '../transport/muxed-stream.ts'

interface FrameChannelOptions extends FrameWriterOptions {
  readonly frameBytesMax: number
}

/**
 * The events that a channel reports to its owner. A SwarmError thrown by `onFrame` aborts the
 * stream.
 */
interface FrameChannelEvents {
  /** Bytes arrived, though perhaps not a whole frame, which shows that the peer is alive. */
  onBytes(): void
  onFrame(body: Uint8Array): void
  /** Called once, when the stream is closed or reset. No other event follows. */
  onClose(reason: string): void
}

/** Frames over one libp2p stream. */
export class FrameChannel {
  readonly #stream: MuxedStream
  readonly #reader: FrameReader
  readonly #writer: FrameWriter
  readonly #events: FrameChannelEvents
  #closed = false

  constructor(stream: MuxedStream, options: FrameChannelOptions, events: FrameChannelEvents) {
    this.#stream = stream
    this.#events = events
    this.#reader = new FrameReader(options.frameBytesMax)
    this.#writer = new FrameWriter(stream, options)
    stream.addEventListener('message', (event) => this.#onMessage(event.data))
    stream.addEventListener('remoteCloseWrite', () => this.#onClose('ended by the peer'))
    stream.addEventListener('close', (event) => {
      this.#onClose(event.error === undefined ? 'closed' : errorText(event.error))
    })
    if (stream.status !== 'open') queueMicrotask(() => this.#onClose('closed'))
  }

  /** Number of sends so far. */
  get sends(): number {
    return this.#writer.sends
  }

  /**
   * Queues a frame. Returns false if it is dropped because the queue is full or the stream is
   * closed.
   */
  write(body: Uint8Array): boolean {
    return this.#writer.write(body)
  }

  /** Queues a frame, replacing any queued one with the same key. */
  writeLatest(key: string, body: Uint8Array): boolean {
    return this.#writer.writeLatest(key, body)
  }

  #onMessage(data: StreamBytes): void {
    if (this.#closed) return
    this.#events.onBytes()
    try {
      for (const frame of this.#reader.push(data.subarray())) this.#events.onFrame(frame)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#stream.abort(error)
      this.#onClose(errorText(error))
    }
  }

  #onClose(reason: string): void {
    if (this.#closed) return
    this.#closed = true
    if (this.#stream.status === 'open') this.#stream.abort(closedError(reason))
    this.#events.onClose(reason)
  }
}

function closedError(reason: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `stream: ${reason}`)
}
