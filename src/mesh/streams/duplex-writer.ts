/**
 * The sending half of a byte stream. A chunk waits first for credit from the remote reader, then
 * for space in the connection's congestion window, and then for libp2p's stream. This order ensures
 * that a stream with a slow reader holds nothing that other streams could use.
 */
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import type { CongestionWindow } from './congestion-window.ts'
import {
  type Acknowledgement,
  DATA_BYTES_MAX,
  encodeDuplexFrame,
  FRAME_KIND,
} from './duplex-frame.ts'
import { type MuxedStream, writable } from '../transport/muxed-stream.ts'

/** Maximum bytes sent but not yet consumed, which is the most that the peer buffers per stream. */
export const STREAM_CREDIT_BYTES = 256 * 1024
/** The state that a stream shares with the others on its connection. */
export interface DuplexComponents {
  readonly clock: Clock
  readonly window: CongestionWindow
}

/** Sends the frames of one stream. */
export class DuplexWriter {
  readonly #stream: MuxedStream
  readonly #clock: Clock
  readonly #window: CongestionWindow
  #sentBytes = 0
  #receivedBytes = 0
  #consumedBytes = 0
  /** Chunks in flight, oldest first, with their end offset in the stream and their send time. */
  readonly #chunks: { readonly endBytes: number; readonly sentMs: number }[] = []
  #ended = false
  /** Set once the stream is gone and nothing more can be written. */
  #error: SwarmError | undefined
  /** Writes that are waiting for credit. */
  readonly #creditWaiters: (() => void)[] = []

  constructor(stream: MuxedStream, components: DuplexComponents) {
    this.#stream = stream
    this.#clock = components.clock
    this.#window = components.window
  }

  /** Whether the end or a failure has been sent. */
  get ended(): boolean {
    return this.#ended
  }

  /** @throws UNAVAILABLE */
  async write(chunk: Uint8Array): Promise<void> {
    assert(!this.#ended, 'write after end of a mesh stream')
    let offset = 0
    while (offset < chunk.length) {
      const sliceBytes = Math.min(DATA_BYTES_MAX, this.#window.chunkBytes)
      const slice = chunk.subarray(offset, offset + sliceBytes)
      await this.#sendChunk(slice)
      offset += slice.length
    }
    if (this.#error !== undefined) throw this.#error
  }

  /** Sends the last frame of this direction. @throws UNAVAILABLE */
  async finish(kind: number, body: Uint8Array): Promise<void> {
    this.send(encodeDuplexFrame(kind, body))
    this.#ended = true
    await writable(this.#stream)
  }

  /** Sends a frame that needs no credit. @throws UNAVAILABLE */
  send(frame: Uint8Array): void {
    if (this.#error !== undefined) throw this.#error
    try {
      this.#stream.send(frame)
    } catch (error) {
      throw new SwarmError('UNAVAILABLE', 'stream: closed', { cause: error })
    }
  }

  /** @throws INVALID_ARGUMENT if the peer acknowledges bytes that were never sent */
  onAcknowledgement({ receivedBytes, consumedBytes }: Acknowledgement): void {
    this.#receivedBytes += receivedBytes
    this.#consumedBytes += consumedBytes
    if (this.#receivedBytes > this.#sentBytes || this.#consumedBytes > this.#receivedBytes) {
      throw invalidArgument('stream: the peer acknowledged bytes that were not sent')
    }
    if (receivedBytes > 0) this.#window.onAcknowledged(receivedBytes, this.#acknowledgedDelayMs())
    this.#wakeWriter()
  }

  /** Marks the stream as gone, so that every further write fails. */
  destroy(error: SwarmError): void {
    if (this.#error !== undefined) return
    this.#error = error
    this.#window.release(this.#sentBytes - this.#receivedBytes)
    this.#wakeWriter()
  }

  async #sendChunk(slice: Uint8Array): Promise<void> {
    while (this.#error === undefined && this.#creditBytes() < slice.length) {
      await new Promise<void>((resolve) => this.#creditWaiters.push(resolve))
    }
    await this.#window.acquire(slice.length)
    if (this.#error !== undefined) {
      this.#window.release(slice.length)
      throw this.#error
    }
    this.#sentBytes += slice.length
    this.#chunks.push({ endBytes: this.#sentBytes, sentMs: this.#clock.monotonicMs() })
    this.send(encodeDuplexFrame(FRAME_KIND.data, slice))
    await writable(this.#stream)
  }

  #creditBytes(): number {
    return STREAM_CREDIT_BYTES - (this.#sentBytes - this.#consumedBytes)
  }

  #acknowledgedDelayMs(): number {
    const now = this.#clock.monotonicMs()
    let delayMs = 0
    let [oldest] = this.#chunks
    while (oldest !== undefined && oldest.endBytes <= this.#receivedBytes) {
      delayMs = now - oldest.sentMs
      this.#chunks.shift()
      oldest = this.#chunks[0]
    }
    return delayMs
  }

  #wakeWriter(): void {
    for (const wake of this.#creditWaiters.splice(0)) wake()
  }
}
