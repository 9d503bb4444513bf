/**
 * Yamux sends a window update after every chunk that it receives. Each of these twelve-byte frames
 * is encrypted, written and read separately, and they make up half of all frames when requests are
 * small. This module holds them until the next frame in the same direction, summing the updates of
 * each stream.
 *
 * Invariant: less than a quarter of a stream's window is ever held back, so every sender keeps
 * three quarters of its window, less what it has used, and no timer is needed. Source: Yamux
 * specification, window updates.
 */

/** Yamux frame header: version 0, type, flags (2 bytes), stream ID (4), length (4). */
const FRAME_HEADER_BYTES = 12
const WINDOW_UPDATE = 1
const FLAGS_OFFSET = 2
const STREAM_OFFSET = 4
const LENGTH_OFFSET = 8

/** A list of buffers as libp2p passes it. `subarray` joins them into one. */
interface Bytes {
  readonly byteLength: number
  subarray(): Uint8Array
}

/** Holds window updates back until something else is sent. */
export class DelayedWindowUpdates {
  readonly #limitBytes: number
  readonly #send: (bytes: Uint8Array) => boolean
  /** Held credit by stream ID. The total is always below the limit. */
  readonly #credit = new Map<number, number>()
  #heldBytes = 0

  constructor(windowBytes: number, send: (bytes: Uint8Array) => boolean) {
    this.#limitBytes = windowBytes / 4
    this.#send = send
  }

  /** Sends a Yamux frame, or holds it back and returns undefined. */
  send(data: Uint8Array | Bytes): boolean | undefined {
    const bytes = data instanceof Uint8Array ? data : data.subarray()
    if (!isPlainUpdate(bytes)) {
      return this.#send(this.#credit.size === 0 ? bytes : Buffer.concat([...this.#take(), bytes]))
    }
    const view = new DataView(bytes.buffer, bytes.byteOffset, FRAME_HEADER_BYTES)
    const stream = view.getUint32(STREAM_OFFSET)
    const length = view.getUint32(LENGTH_OFFSET)
    this.#credit.set(stream, (this.#credit.get(stream) ?? 0) + length)
    this.#heldBytes += length
    return this.#heldBytes < this.#limitBytes ? undefined : this.#send(Buffer.concat(this.#take()))
  }

  #take(): Uint8Array[] {
    const frames = Array.from(this.#credit, ([stream, length]) => updateFrame(stream, length))
    this.#credit.clear()
    this.#heldBytes = 0
    return frames
  }
}

/** Whether the frame is a window update without flags. The flags open and close streams. */
function isPlainUpdate(bytes: Uint8Array): boolean {
  const [version, type] = bytes
  if (bytes.length !== FRAME_HEADER_BYTES || version !== 0 || type !== WINDOW_UPDATE) return false
  return bytes[FLAGS_OFFSET] === 0 && bytes[FLAGS_OFFSET + 1] === 0
}

function updateFrame(stream: number, length: number): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES)
  const view = new DataView(frame.buffer)
  frame[1] = WINDOW_UPDATE
  view.setUint32(STREAM_OFFSET, stream)
  view.setUint32(LENGTH_OFFSET, length)
  return frame
}
