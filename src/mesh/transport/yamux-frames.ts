/**
 * Encodes and decodes the frames of libp2p's Yamux without its buffer lists (`direct-paths.ts`).
 * Streams, their states and their windows remain libp2p's.
 *
 * Yamux sends a window update after every chunk that it receives. Each of these twelve-byte frames
 * would be encrypted, written and read separately, and they make up half of all frames when
 * requests are small. They are therefore held until the next frame in the same direction, and
 * summed per stream.
 *
 * Invariant: less than a quarter of a stream's window is ever held back, so every sender keeps
 * three quarters of its window, less what it has used, and no timer is needed. Source: Yamux
 * specification.
 */
import { StreamMessageEvent } from '@libp2p/interface'
import type { MessageStream, Stream, StreamMuxer, StreamMuxerFactory } from '@libp2p/interface'
import { joined, receiveDirectly, sendDirectly } from './direct-paths.ts'
import type { StreamBytes } from './muxed-stream.ts'

/** Yamux frame header: version 0, type, flags (2 bytes), stream ID (4), length (4). */
const HEADER_BYTES = 12
const FLAGS_OFFSET = 2
const STREAM_OFFSET = 4
const LENGTH_OFFSET = 8
const DATA = 0
const WINDOW_UPDATE = 1

interface Header {
  readonly type: number
  /** The flags open and close streams. */
  readonly flag: number
  readonly streamID: number
  readonly length: number
}

/** The private members of libp2p's `YamuxMuxer`. */
interface Muxer extends StreamMuxer {
  readonly decoder: { readonly buffer: { readonly byteLength: number } }
  onData(bytes: Uint8Array): void
  handleStreamMessage(frame: { header: Header; data: Uint8Array }): void
  send(bytes: Uint8Array): boolean
  sendFrame(header: Header, data?: StreamBytes): boolean
  _newStream(...parameters: unknown[]): YamuxStream
}

/** The private members of libp2p's `YamuxStream`. */
interface YamuxStream extends Stream {
  readonly streamId: number
  sendWindowCapacity: number
  getSendFlags(): number
}

/** Wraps libp2p's Yamux. `windowBytes` is the smallest stream window. */
export function withDirectFrames(
  create: () => StreamMuxerFactory,
  windowBytes: number,
): () => StreamMuxerFactory {
  return () => {
    const factory = create()
    const createMuxer = factory.createStreamMuxer.bind(factory)
    factory.createStreamMuxer = (connection) => {
      const muxer = createMuxer(connection) as Muxer
      takeOverFrames(muxer, connection, new FrameEncoder(windowBytes))
      return muxer
    }
    return factory
  }
}

function takeOverFrames(muxer: Muxer, connection: MessageStream, encoder: FrameEncoder): void {
  muxer.sendFrame = (header, data) => {
    const bytes = encoder.encode(header, data && joined(data))
    return bytes === undefined || muxer.send(bytes)
  }
  receiveDirectly(connection, (bytes) => {
    try {
      readFrames(muxer, bytes)
    } catch (error) {
      muxer.abort(error as Error)
      connection.abort(error as Error)
    }
  })
  const newStream = muxer['_newStream'].bind(muxer)
  muxer['_newStream'] = (...parameters) => {
    const stream = newStream(...parameters)
    const write = (bytes: Uint8Array): boolean => {
      const { length } = bytes
      stream.sendWindowCapacity -= length
      const header = { type: DATA, flag: stream.getSendFlags(), streamID: stream.streamId, length }
      return muxer.sendFrame(header, bytes)
    }
    sendDirectly(stream, write, (length) => length <= stream.sendWindowCapacity)
    receiveDirectly(stream, (bytes) => stream.dispatchEvent(new StreamMessageEvent(bytes)))
    return stream
  }
}

/** Handles the complete stream frames at the start, and leaves the rest to libp2p's decoder. */
function readFrames(muxer: Muxer, input: Uint8Array): void {
  const bytes = Buffer.isBuffer(input)
    ? input
    : Buffer.from(input.buffer, input.byteOffset, input.length)
  let offset = 0
  while (muxer.decoder.buffer.byteLength === 0 && offset + HEADER_BYTES <= bytes.length) {
    const header = {
      // The version is included, so that any but 0 makes the type unknown.
      type: bytes.readUInt16BE(offset),
      flag: bytes.readUInt16BE(offset + FLAGS_OFFSET),
      streamID: bytes.readUInt32BE(offset + STREAM_OFFSET),
      length: bytes.readUInt32BE(offset + LENGTH_OFFSET),
    }
    const end = offset + HEADER_BYTES + (header.type === DATA ? header.length : 0)
    if (header.type > WINDOW_UPDATE || header.streamID === 0 || end > bytes.length) break
    muxer.handleStreamMessage({ header, data: bytes.subarray(offset + HEADER_BYTES, end) })
    offset = end
  }
  if (offset < bytes.length) muxer.onData(bytes.subarray(offset))
}

/** Encodes frames, and holds window updates back until something else is sent. */
export class FrameEncoder {
  readonly #limitBytes: number
  /** Held credit by stream ID. The total is always below the limit. */
  readonly #credit = new Map<number, number>()
  #heldBytes = 0

  constructor(windowBytes: number) {
    this.#limitBytes = windowBytes / 4
  }

  /** Returns the held updates followed by this frame, or undefined if it is held too. */
  encode(header: Header, data?: Uint8Array): Uint8Array | undefined {
    if (header.type === WINDOW_UPDATE && header.flag === 0) {
      const { streamID, length } = header
      this.#credit.set(streamID, (this.#credit.get(streamID) ?? 0) + length)
      this.#heldBytes += length
      return this.#heldBytes < this.#limitBytes ? undefined : this.#takeUpdates(0)
    }
    const frameBytes = HEADER_BYTES + (data?.length ?? 0)
    const bytes = this.#takeUpdates(frameBytes)
    const offset = writeHeader(bytes, bytes.length - frameBytes, header)
    if (data !== undefined) bytes.set(data, offset)
    return bytes
  }

  /** Returns the held updates, followed by `extraBytes` that the caller must fill. */
  #takeUpdates(extraBytes: number): Buffer {
    const bytes = Buffer.allocUnsafe(this.#credit.size * HEADER_BYTES + extraBytes)
    if (this.#credit.size === 0) return bytes
    let offset = 0
    for (const [streamID, length] of this.#credit) {
      offset = writeHeader(bytes, offset, { type: WINDOW_UPDATE, flag: 0, streamID, length })
    }
    this.#credit.clear()
    this.#heldBytes = 0
    return bytes
  }
}

/** Returns the offset after the header. */
function writeHeader(bytes: Buffer, offset: number, header: Header): number {
  bytes.writeUInt16BE(header.type, offset)
  bytes.writeUInt16BE(header.flag, offset + FLAGS_OFFSET)
  bytes.writeUInt32BE(header.streamID, offset + STREAM_OFFSET)
  return bytes.writeUInt32BE(header.length, offset + LENGTH_OFFSET)
}
