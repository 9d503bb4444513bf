/**
 * Netlink framing: messages with a 16-byte header, padded to 4 bytes, and the kernel's completion
 * and error messages. This module is pure. Decoded messages are views into the reply. Malformed
 * input always raises a `NetlinkError` with errno `EBADMSG`. Source:
 * `include/uapi/linux/netlink.h`.
 */
import { Attributes } from './attributes.ts'
import { IS_LITTLE_ENDIAN as IS_LITTLE } from './byte-order.ts'
import { malformed } from './netlink-error.ts'

export const NLMSG_ERROR = 2
export const NLMSG_DONE = 3
/** Lower types are reserved for netlink's control messages. */
export const NLMSG_MIN_TYPE = 16

export const NLM_F_REQUEST = 0x1
export const NLM_F_ACK = 0x4
/** Set in a reply if the table changed during the dump. */
export const NLM_F_DUMP_INTR = 0x10
export const NLM_F_DUMP = 0x300
/** Flags for NEW requests: replace an existing object, fail if one exists, create a missing one. */
export const NLM_F_REPLACE = 0x100
export const NLM_F_EXCL = 0x200
export const NLM_F_CREATE = 0x400
/**
 * Flags in an error message. `CAPPED`: the request's payload is omitted. `ACK_TLVS`: extended ACK
 * attributes follow.
 */
const NLM_F_CAPPED = 0x100
const NLM_F_ACK_TLVS = 0x200

const NLMSGERR_ATTR_MSG = 1

export const HEADER_BYTES = 16

/** A received message. The payload is everything after the 16-byte header. */
export interface NetlinkMessage {
  readonly type: number
  readonly flags: number
  readonly sequence: number
  /** The socket that a reply is for, or whose request caused an event. 0 stands for the kernel. */
  readonly portId: number
  readonly payload: DataView
}

/** Splits a reply into messages. @throws NetlinkError EBADMSG */
export function readMessages(bytes: Uint8Array): NetlinkMessage[] {
  return [...eachMessage(bytes)]
}

/**
 * Iterates over the messages of a reply.
 *
 * @yields each message in order
 * @throws NetlinkError EBADMSG
 */
export function* eachMessage(bytes: Uint8Array): Generator<NetlinkMessage, undefined> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  let offset = 0
  while (offset < bytes.length) {
    if (offset + HEADER_BYTES > bytes.length) throw malformed(`${bytes.length - offset} bytes left`)
    const length = view.getUint32(offset, IS_LITTLE)
    if (length < HEADER_BYTES || length > bytes.length - offset) {
      throw malformed(`message of ${length} bytes`)
    }
    yield {
      type: view.getUint16(offset + 4, IS_LITTLE),
      flags: view.getUint16(offset + 6, IS_LITTLE),
      sequence: view.getUint32(offset + 8, IS_LITTLE),
      portId: view.getUint32(offset + 12, IS_LITTLE),
      payload: new DataView(
        bytes.buffer,
        bytes.byteOffset + offset + HEADER_BYTES,
        length - HEADER_BYTES,
      ),
    }
    offset += (length + 3) & ~3
  }
}

/** The result of a request: errno 0, or a positive errno with the kernel's explanation. */
export interface Outcome {
  readonly errno: number
  readonly detail: string | undefined
}

/** Decodes NLMSG_ERROR and NLMSG_DONE. @throws NetlinkError EBADMSG */
export function readOutcome(message: NetlinkMessage): Outcome {
  const { payload, flags, type } = message
  if (payload.byteLength < 4) {
    if (type === NLMSG_DONE) return { errno: 0, detail: undefined }
    throw malformed(`error of ${payload.byteLength} bytes`)
  }
  // A finished dump carries a count or 0. Only a negative value is an error.
  const errno = Math.max(0, -payload.getInt32(0, IS_LITTLE))
  if ((flags & NLM_F_ACK_TLVS) === 0) return { errno, detail: undefined }
  const attributes = new Attributes(payload, type === NLMSG_DONE ? 4 : 4 + echoBytes(message))
  return { errno, detail: attributes.text(NLMSGERR_ATTR_MSG) }
}

/**
 * Returns the length of the request echoed in an error. With `NLM_F_CAPPED`, only the request's
 * header is echoed.
 */
function echoBytes(message: NetlinkMessage): number {
  if (message.payload.byteLength < 4 + HEADER_BYTES) throw malformed('error without its request')
  if ((message.flags & NLM_F_CAPPED) !== 0) return HEADER_BYTES
  // Bit operations would turn a length of 2^31 or more into a negative number.
  return 4 * Math.ceil(message.payload.getUint32(4, IS_LITTLE) / 4)
}

/** Returns the payload for reading a family's header. Throws `EBADMSG` if it is too short. */
export function headerView(message: NetlinkMessage, bytes: number): DataView {
  if (message.payload.byteLength < bytes) {
    throw malformed(`message ${message.type} of ${message.payload.byteLength} bytes`)
  }
  return message.payload
}
