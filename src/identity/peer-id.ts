/**
 * Derives the libp2p peer ID and the Docker-style node ID from a node's public key. The peer ID of
 * an Ed25519 key is the base58btc encoding of an identity multihash over the key's protobuf. It
 * therefore contains the whole key, and anyone who knows it can verify the node's signatures.
 * Source: libp2p specs, `peer-ids/peer-ids.md`.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../base/errors.ts'
import { base36, IDENTIFIER_BYTES, IDENTIFIER_DIGITS } from '../base/identifiers.ts'

const BASE58 = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz'

/** Identity multihash (code 0, 36 bytes) of protobuf { type: Ed25519 (1), data: 32 bytes }. */
const PEER_ID_PREFIX = Uint8Array.of(0x00, 0x24, 0x08, 0x01, 0x12, 0x20)

const PEER_ID_BYTES = PEER_ID_PREFIX.length + 32

/** Returns the peer ID (`12D3Koo…`) of a 32-byte public key. */
export function peerIdOf(publicKey: Uint8Array): string {
  return base58(Buffer.concat([PEER_ID_PREFIX, publicKey]))
}

/** Extracts the 32-byte public key from a peer ID. @throws INVALID_ARGUMENT */
export function publicKeyOf(peerId: string): Uint8Array {
  const bytes = fromBase58(peerId)
  if (bytes?.length === PEER_ID_BYTES && bytes.subarray(0, 6).equals(PEER_ID_PREFIX)) {
    return Uint8Array.from(bytes.subarray(PEER_ID_PREFIX.length))
  }
  throw new SwarmError('INVALID_ARGUMENT', `peer ID ${peerId} does not contain an Ed25519 key`)
}

/** Returns the node ID: the first 16 bytes of the key's SHA-256 as 25 base-36 digits. */
export function nodeIdOf(publicKey: Uint8Array): string {
  const hash = createHash('sha256').update(publicKey).digest()
  return base36(hash.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

function base58(bytes: Uint8Array): string {
  let value = 0n
  for (const byte of bytes) value = (value << 8n) | BigInt(byte)
  let text = ''
  while (value > 0n) {
    text = BASE58.charAt(Number(value % 58n)) + text
    value /= 58n
  }
  const zeros = bytes.findIndex((byte) => byte !== 0)
  return '1'.repeat(zeros === -1 ? bytes.length : zeros) + text
}

/** Decodes base58. Returns undefined if `text` contains an invalid digit. */
function fromBase58(text: string): Buffer | undefined {
  let value = 0n
  for (const digit of text) {
    const position = BASE58.indexOf(digit)
    if (position === -1) return undefined
    value = value * 58n + BigInt(position)
  }
  const hex = value.toString(16)
  const leadingZeros = /^1*/.exec(text)?.[0].length ?? 0
  return Buffer.concat([
    Buffer.alloc(leadingZeros),
    Buffer.from(hex.padStart(hex.length + (hex.length % 2), '0'), 'hex'),
  ])
}
