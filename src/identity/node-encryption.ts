/**
 * Encrypts data in the replicated store so that only one node can read it. The recipient's Ed25519
 * public key is part of its peer ID, so no prior key exchange is needed.
 *
 * Ciphertext layout: an ephemeral X25519 public key (32 bytes) ‖ the output of `sealing.ts` under
 * the derived shared key. The Ed25519 key is converted to its X25519 equivalent. Thormarker, *On
 * using the same key pair for Ed25519 and an X25519 based KEM* (2021), shows that this dual use is
 * safe.
 */
import { createPrivateKey, createPublicKey, diffieHellman, hkdfSync } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { ed25519 } from '@noble/curves/ed25519.js'
import { bytesToNumberLE } from '@noble/curves/utils.js'
import { SwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { signingKey } from './ed25519.ts'
import { publicKeyOf } from './peer-id.ts'
import { unseal, seal } from './sealing.ts'

const KEY_BYTES = 32
const PRIVATE_KEY_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex')
const PUBLIC_KEY_PREFIX = Buffer.from('302a300506032b656e032100', 'hex')

/** Maximum number of cached shared keys. A full cache is cleared and refilled on demand. */
const SHARED_KEYS_MAX = 10_000

/**
 * Encrypts for any number of nodes with one ephemeral key pair, so that each node costs only one
 * key agreement. The derived key depends on both public keys, and each message has a random nonce.
 */
export class NodeSealer {
  readonly #components: { readonly random: Random }
  readonly #privateKey: KeyObject
  readonly #sender: Uint8Array
  /** Peer ID → the key that is shared with that node. */
  readonly #sharedKeys = new Map<string, Uint8Array>()

  constructor(components: { readonly random: Random }) {
    this.#components = components
    this.#privateKey = privateKeyObject(components.random.bytes(KEY_BYTES))
    const der = createPublicKey(this.#privateKey).export({ format: 'der', type: 'spki' })
    this.#sender = der.subarray(PUBLIC_KEY_PREFIX.length)
  }

  /** Encrypts `plaintext` for the node `peerId`. */
  seal(peerId: string, purpose: string, plaintext: Uint8Array): Uint8Array {
    const sealed = seal(this.#components, this.#keyFor(peerId), purpose, plaintext)
    return new Uint8Array(Buffer.concat([this.#sender, sealed]))
  }

  #keyFor(peerId: string): Uint8Array {
    const cached = this.#sharedKeys.get(peerId)
    if (cached !== undefined) return cached
    const receiver = toX25519(publicKeyOf(peerId))
    const key = sharedKey(this.#privateKey, { other: receiver, sender: this.#sender, receiver })
    if (this.#sharedKeys.size >= SHARED_KEYS_MAX) this.#sharedKeys.clear()
    this.#sharedKeys.set(peerId, key)
    return key
  }
}

/** Encrypts `plaintext` for the node `peerId`, with a new ephemeral key pair. */
export function sealForNode(
  components: { readonly random: Random },
  peerId: string,
  purpose: string,
  plaintext: Uint8Array,
): Uint8Array {
  return new NodeSealer(components).seal(peerId, purpose, plaintext)
}

/**
 * Decrypts the output of a {@link NodeSealer} with the node's private key, `seed`.
 * @throws STORAGE_CORRUPT if it was sealed for another node or purpose, or was modified
 */
export function unsealForNode(
  seed: Uint8Array,
  purpose: string,
  ciphertext: Uint8Array,
): Uint8Array {
  if (ciphertext.length <= KEY_BYTES) {
    throw new SwarmError('STORAGE_CORRUPT', `sealed ${purpose}: too short`)
  }
  const sender = ciphertext.subarray(0, KEY_BYTES)
  const privateKey = privateKeyObject(ed25519.utils.toMontgomerySecret(seed))
  const receiver = ed25519.utils.toMontgomery(signingKey(seed).publicKey)
  const key = sharedKey(privateKey, { other: sender, sender, receiver })
  return unseal(key, purpose, ciphertext.subarray(KEY_BYTES))
}

/**
 * Converts an Ed25519 public key with u = (1 + y) / (1 - y) (RFC 7748, 4.1). The library's
 * conversion takes four times as long, because it also recovers x to validate the point. A member's
 * key needs no validation: the member signed with it to join, and X25519 is safe for any input.
 */
function toX25519(publicKey: Uint8Array): Uint8Array {
  const { Fp: field } = ed25519.Point
  // The top bit holds the sign of x.
  const y = BigInt.asUintN(255, bytesToNumberLE(publicKey))
  return field.toBytes(field.div(field.add(1n, y), field.sub(1n, y)))
}

function sharedKey(
  privateKey: KeyObject,
  keys: { readonly [K in 'other' | 'sender' | 'receiver']: Uint8Array },
): Uint8Array {
  // Importing the key as DER would take longer than the key agreement.
  const x = Buffer.from(keys.other).toString('base64url')
  const publicKey = createPublicKey({ key: { kty: 'OKP', crv: 'X25519', x }, format: 'jwk' })
  const secret = diffieHellman({ privateKey, publicKey })
  const salt = Buffer.concat([keys.sender, keys.receiver])
  return new Uint8Array(hkdfSync('sha256', secret, salt, 'skein node box', KEY_BYTES))
}

function privateKeyObject(scalar: Uint8Array): KeyObject {
  const key = Buffer.concat([PRIVATE_KEY_PREFIX, scalar])
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}
