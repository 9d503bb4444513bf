/** The frames of a byte stream: a kind byte, followed by a body that depends on the kind. */
import { SwarmError } from '../../base/errors.ts'
import { encodeTaggedFrame, SEND_BYTES_MAX } from './frames.ts'

/** First byte of each frame's body. */
export const FRAME_KIND = {
  /** Application data. */
  data: 0,
  /** The sender has no more data. */
  end: 1,
  /** The handler failed. The body is a wire error in msgpack. */
  failure: 2,
  /** The initiator's first frame. The body is a `StreamHeader` in msgpack. */
  header: 3,
  /** The acceptor's first frame, which confirms that a handler has taken the stream. */
  accepted: 4,
  /** The number of data bytes received and consumed since the previous acknowledgement. */
  acknowledgement: 5,
} as const

/** Maximum data in one frame. */
export const DATA_BYTES_MAX = SEND_BYTES_MAX - 8
/** Maximum size of a frame of any kind. */
export const DUPLEX_FRAME_BYTES_MAX = SEND_BYTES_MAX

const ACKNOWLEDGEMENT_BYTES = 8

/** Byte counts since the previous acknowledgement. */
export interface Acknowledgement {
  readonly receivedBytes: number
  readonly consumedBytes: number
}

/** Encodes a length-prefixed frame of `kind`. */
export function encodeDuplexFrame(kind: number, body: Uint8Array): Uint8Array {
  return encodeTaggedFrame(kind, body)
}

export function encodeAcknowledgement(counts: Acknowledgement): Uint8Array {
  const body = new Uint8Array(ACKNOWLEDGEMENT_BYTES)
  const view = new DataView(body.buffer)
  view.setUint32(0, counts.receivedBytes)
  view.setUint32(4, counts.consumedBytes)
  return encodeDuplexFrame(FRAME_KIND.acknowledgement, body)
}

/** @throws INVALID_ARGUMENT */
export function decodeAcknowledgement(body: Uint8Array): Acknowledgement {
  if (body.length !== ACKNOWLEDGEMENT_BYTES) {
    throw new SwarmError('INVALID_ARGUMENT', 'stream: malformed acknowledgement')
  }
  const view = new DataView(body.buffer, body.byteOffset)
  return { receivedBytes: view.getUint32(0), consumedBytes: view.getUint32(4) }
}
