/**
 * A TCP socket that passes the data it reads straight to a callback (the sink). This bypasses
 * stream buffers and events, which cost the proxy more than copying the data does. End of stream,
 * errors, writes and closing work as for any stream.
 *
 * Invariant: all sockets of a driver share one read buffer, which is valid only until the next
 * read, so the sink receives a copy. Small copies come from Node's buffer pool. Without the shared
 * buffer, each read would allocate 64 KiB, slice it, and leave it to the garbage collector. Source:
 * the `onread` option of `net.Socket`.
 */
import { Socket, type SocketConstructorOpts } from 'node:net'
import { assert } from '../../base/assert.ts'

/** Receives data. Returning false pauses reading until `resume`. */
type Sink = (bytes: Uint8Array) => boolean

/** Maximum size of one read. */
export const READ_BYTES_MAX = 65_536

/** The caller must connect the socket and set a sink as soon as it is connected. */
export class DirectSocket extends Socket {
  #sink: Sink | undefined

  constructor(readBuffer: Uint8Array, options: SocketConstructorOpts) {
    const callback = (sizeBytes: number): boolean => this.#onRead(readBuffer, sizeBytes)
    super({ ...options, onread: { buffer: readBuffer, callback } })
  }

  /** Sets the sink. No data may be read before this is called. */
  readInto(sink: Sink): void {
    this.#sink = sink
  }

  #onRead(readBuffer: Uint8Array, sizeBytes: number): boolean {
    assert(this.#sink !== undefined, 'a direct socket was read before it had a sink')
    const copy = Buffer.allocUnsafe(sizeBytes)
    copy.set(sizeBytes === readBuffer.length ? readBuffer : readBuffer.subarray(0, sizeBytes))
    return this.#sink(copy)
  }
}
