/**
 * Frames of the TCP transport: length of the body (u32, big-endian), kind (u8), body.
 */
import { RaftError } from '../base/errors.ts'

/** Frame kinds. */
export const FRAME = {
  hello: 1,
  messages: 2,
  /** An empty keepalive. */
  ping: 3,
  snapshotHeader: 4,
  snapshotChunk: 5,
  snapshotEnd: 6,
  /** The result of a snapshot transfer: success, or failure with the reason as text. */
  snapshotStored: 7,
  snapshotFailed: 8,
  /** Sent by the receiver before any content: the offset to start from (u64, big-endian). */
  snapshotOffset: 9,
  /** Command forwarding: the leader's readiness, a numbered command, and its result. */
  ready: 10,
  command: 11,
  response: 12,
} as const

/** A value of `FRAME`. */
export type FrameKind = number

const LENGTH_BYTES = 4
const HEADER_BYTES = LENGTH_BYTES + 1

/** Encodes the frame header for a body of `length` bytes. */
export function encodeFrameHeader(kind: FrameKind, length: number): Uint8Array {
  const header = Buffer.allocUnsafe(HEADER_BYTES)
  header.writeUInt32BE(length)
  header[LENGTH_BYTES] = kind
  return header
}

/** Splits a byte stream into frames. Buffers at most one incomplete frame, up to the size limit. */
export class FrameReader {
  readonly #limitBytes: number
  readonly #onFrame: (kind: FrameKind, body: Uint8Array) => void
  /** Chunks of the incomplete frame. `#size` is their total length. */
  #chunks: Buffer[] = []
  #size = 0
  /** Bytes needed to complete the current frame, or its header if the length is not yet known. */
  #neededBytes = HEADER_BYTES

  constructor(limitBytes: number, onFrame: (kind: FrameKind, body: Uint8Array) => void) {
    this.#limitBytes = limitBytes
    this.#onFrame = onFrame
  }

  /**
   * Consumes a chunk and calls `onFrame` for each frame it completes. Bodies share memory with the
   * chunks.
   * @throws RESOURCE_EXHAUSTED if a frame exceeds the limit, before its body is buffered
   */
  push(chunk: Buffer): void {
    this.#chunks.push(chunk)
    this.#size += chunk.length
    if (this.#size < this.#neededBytes) return
    let unparsed = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks, this.#size)
    this.#chunks = []
    this.#neededBytes = this.#frameBytes(unparsed)
    while (unparsed.length >= this.#neededBytes) {
      const frame = unparsed.subarray(0, this.#neededBytes)
      unparsed = unparsed.subarray(this.#neededBytes)
      this.#neededBytes = HEADER_BYTES
      this.#onFrame(frame[LENGTH_BYTES] ?? 0, frame.subarray(HEADER_BYTES))
      this.#neededBytes = this.#frameBytes(unparsed)
    }
    if (unparsed.length > 0) this.#chunks.push(unparsed)
    this.#size = unparsed.length
  }

  /** Returns the size of the first frame in `bytes`, or of a header if that is incomplete. */
  #frameBytes(bytes: Buffer): number {
    if (bytes.length < HEADER_BYTES) return HEADER_BYTES
    const length = bytes.readUInt32BE(0)
    if (length > this.#limitBytes) {
      const message = `raft frame: size of ${length} bytes exceeds the limit of ${this.#limitBytes}`
      throw new RaftError('RESOURCE_EXHAUSTED', message)
    }
    return HEADER_BYTES + length
  }
}
