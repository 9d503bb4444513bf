/**
 * What nodes say on their link to be found: 64 bytes in one datagram. Who hears it takes the
 * address that it came from as a hint where a node may be, and believes only the key that answers
 * there.
 *
 *    0  4  `skb1`
 *    4  1  type: 1 `here`, 2 `seek`, 3 `answer`
 *    5  2  TCP port of the sender's mesh, big-endian; 0 in `seek`
 *    7 16  nonce; an answer repeats that of the question
 *   23 25  id of the sender
 *   48 16  HMAC-SHA256 of all before it, its first half
 *
 * The tag keeps strangers from being heard. Its key follows from what only some know: the id of the
 * swarm, for members; the digest of the root key, for whoever has a join token.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'
import { lengthPrefixed } from '../../identity/fields.ts'

/** Bytes of each message. */
export const BEACON_BYTES = 64
/** Bytes that tell questions apart. */
export const BEACON_NONCE_BYTES = 16

const MAGIC = 'skb1'
const TYPES = ['here', 'seek', 'answer'] as const
const PORT_AT = 5
const NONCE_AT = 7
const ID_AT = NONCE_AT + BEACON_NONCE_BYTES
const TAG_AT = ID_AT + IDENTIFIER_DIGITS

/** One message. */
interface BeaconMessage {
  /** A member that misses others; a machine that wants to join; a manager that it may ask. */
  readonly type: (typeof TYPES)[number]
  readonly port: number
  readonly nonce: Uint8Array
  readonly nodeId: string
}

/** The key of `members`, who know the swarm's id, or of `joiners`, who know its root's digest. */
export function beaconKey(whose: 'members' | 'joiners', secret: string): Uint8Array {
  return createHmac('sha256', secret)
    .update(lengthPrefixed(['skein beacon', whose]))
    .digest()
}

/** The datagram. */
export function encodeBeacon(message: BeaconMessage, key: Uint8Array): Uint8Array {
  const bytes = Buffer.alloc(BEACON_BYTES)
  bytes.write(MAGIC, 'latin1')
  bytes[MAGIC.length] = TYPES.indexOf(message.type) + 1
  bytes.writeUInt16BE(message.port, PORT_AT)
  bytes.set(message.nonce, NONCE_AT)
  bytes.write(message.nodeId, ID_AT, IDENTIFIER_DIGITS, 'latin1')
  bytes.set(tagOf(bytes, key), TAG_AT)
  return bytes
}

/** The message in a datagram; undefined when it is none, or made without the key of its type. */
export function decodeBeacon(
  datagram: Uint8Array,
  keys: Readonly<Record<BeaconMessage['type'], Uint8Array | undefined>>,
): BeaconMessage | undefined {
  const bytes = Buffer.from(datagram.buffer, datagram.byteOffset, datagram.byteLength)
  if (bytes.length !== BEACON_BYTES) return undefined
  if (bytes.toString('latin1', 0, MAGIC.length) !== MAGIC) return undefined
  const type = TYPES[(bytes[MAGIC.length] ?? 0) - 1]
  const key = type === undefined ? undefined : keys[type]
  if (type === undefined || key === undefined) return undefined
  if (!timingSafeEqual(bytes.subarray(TAG_AT), tagOf(bytes, key))) return undefined
  return {
    type,
    port: bytes.readUInt16BE(PORT_AT),
    nonce: Uint8Array.from(bytes.subarray(NONCE_AT, ID_AT)),
    nodeId: bytes.toString('latin1', ID_AT, TAG_AT),
  }
}

function tagOf(bytes: Uint8Array, key: Uint8Array): Uint8Array {
  const digest = createHmac('sha256', key).update(bytes.subarray(0, TAG_AT)).digest()
  return digest.subarray(0, BEACON_BYTES - TAG_AT)
}
