/**
 * The 64-byte datagram that nodes broadcast on their local networks to discover each other. A
 * receiver treats the source address only as a hint. It trusts only the key that the node at that
 * address authenticates with.
 *
 * |   0  4  `skb1`
 *    4  1  type: 1 `here`, 2 `seek`, 3 `answer`
 *    5  2  TCP port of the sender's mesh, big-endian; 0 in `seek`
 *    7 16  nonce; an `answer` echoes that of the `seek`
 *   23 25  ID of the sender
 *   48 16  first half of the HMAC-SHA256 of all preceding bytes
 *
 * The last field is an authentication tag, which filters out messages from outsiders. Its key is
 * derived from a shared secret: the swarm ID for members, and the root key's digest for holders of
 * a join token.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'
import { lengthPrefixed } from '../../identity/fields.ts'

/** Size of every message. */
export const BEACON_BYTES = 64
/** Size of the nonce that matches an `answer` to its `seek`. */
export const BEACON_NONCE_BYTES = 16

const MAGIC = 'skb1'
const TYPES = ['here', 'seek', 'answer'] as const
const PORT_OFFSET = 5
const NONCE_OFFSET = 7
const ID_OFFSET = NONCE_OFFSET + BEACON_NONCE_BYTES
const TAG_OFFSET = ID_OFFSET + IDENTIFIER_DIGITS

interface BeaconMessage {
  /**
   * A member that has lost contact with others sends `here`. A machine that wants to join sends
   * `seek`, and a manager that can admit it replies with `answer`.
   */
  readonly type: (typeof TYPES)[number]
  readonly port: number
  readonly nonce: Uint8Array
  readonly nodeId: string
}

/**
 * Derives a tag key. `secret` is the swarm ID for `members`, and the root key's digest for
 * `joiners` (joining nodes).
 */
export function beaconKey(audience: 'members' | 'joiners', secret: string): Uint8Array {
  return createHmac('sha256', secret)
    .update(lengthPrefixed(['skein beacon', audience]))
    .digest()
}

/** Encodes and authenticates a message. */
export function encodeBeacon(message: BeaconMessage, key: Uint8Array): Uint8Array {
  const bytes = Buffer.alloc(BEACON_BYTES)
  bytes.write(MAGIC, 'latin1')
  bytes[MAGIC.length] = TYPES.indexOf(message.type) + 1
  bytes.writeUInt16BE(message.port, PORT_OFFSET)
  bytes.set(message.nonce, NONCE_OFFSET)
  bytes.write(message.nodeId, ID_OFFSET, IDENTIFIER_DIGITS, 'latin1')
  bytes.set(computeTag(bytes, key), TAG_OFFSET)
  return bytes
}

/**
 * Decodes a datagram. Returns undefined if it is malformed or was not tagged with the key for its
 * type.
 */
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
  if (!timingSafeEqual(bytes.subarray(TAG_OFFSET), computeTag(bytes, key))) return undefined
  return {
    type,
    port: bytes.readUInt16BE(PORT_OFFSET),
    nonce: Uint8Array.from(bytes.subarray(NONCE_OFFSET, ID_OFFSET)),
    nodeId: bytes.toString('latin1', ID_OFFSET, TAG_OFFSET),
  }
}

function computeTag(bytes: Uint8Array, key: Uint8Array): Uint8Array {
  const digest = createHmac('sha256', key).update(bytes.subarray(0, TAG_OFFSET)).digest()
  return digest.subarray(0, BEACON_BYTES - TAG_OFFSET)
}
