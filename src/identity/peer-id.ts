/**
 * Derives the libp2p peer ID and the Docker-style node ID from a node's public key. The peer ID of
 * an Ed25519 key is the base58btc encoding of an identity multihash over the key's protobuf. It
 * therefore contains the whole key, and anyone who knows it can verify the node's signatures.
 * Source: libp2p specs, `peer-ids/peer-ids.md`.
 */
import { createHash } from 'node:crypto'
import { base58btc } from 'multiformats/bases/base58'
import { SwarmError } from '../base/errors.ts'
import { base36, IDENTIFIER_BYTES, IDENTIFIER_DIGITS } from '../base/identifiers.ts'

/** The length is checked before decoding, which takes quadratic time. */
const PEER_ID_PATTERN = /^[1-9A-HJ-NP-Za-km-z]{52}$/

/** Identity multihash (code 0, 36 bytes) of protobuf { type: Ed25519 (1), data: 32 bytes }. */
const PEER_ID_PREFIX = Uint8Array.of(0x00, 0x24, 0x08, 0x01, 0x12, 0x20)

const PEER_ID_BYTES = PEER_ID_PREFIX.length + 32

/** Returns the peer ID (`12D3Koo…`) of a 32-byte public key. */
export function peerIdOf(publicKey: Uint8Array): string {
  return base58btc.baseEncode(Buffer.concat([PEER_ID_PREFIX, publicKey]))
}

/** Extracts the 32-byte public key from a peer ID. @throws INVALID_ARGUMENT */
export function publicKeyOf(peerId: string): Uint8Array {
  const bytes = PEER_ID_PATTERN.test(peerId) ? Buffer.from(base58btc.baseDecode(peerId)) : undefined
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
