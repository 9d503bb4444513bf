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
import { SwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { signingKey } from './ed25519.ts'
import { publicKeyOf } from './peer-id.ts'
import { unseal, seal } from './sealing.ts'

const KEY_BYTES = 32
const PRIVATE_KEY_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex')
const PUBLIC_KEY_PREFIX = Buffer.from('302a300506032b656e032100', 'hex')

/** Encrypts `plaintext` for the node `peerId`. */
export function sealForNode(
  components: { readonly random: Random },
  peerId: string,
  purpose: string,
  plaintext: Uint8Array,
): Uint8Array {
  const receiver = ed25519.utils.toMontgomery(publicKeyOf(peerId))
  const privateKey = privateKeyObject(components.random.bytes(KEY_BYTES))
  const der = createPublicKey(privateKey).export({ format: 'der', type: 'spki' })
  const sender = der.subarray(PUBLIC_KEY_PREFIX.length)
  const key = sharedKey(privateKey, { other: receiver, sender, receiver })
  return new Uint8Array(Buffer.concat([sender, seal(components, key, purpose, plaintext)]))
}

/**
 * Decrypts the output of {@link sealForNode} with the node's private key, `seed`.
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

function sharedKey(
  privateKey: KeyObject,
  keys: { readonly [K in 'other' | 'sender' | 'receiver']: Uint8Array },
): Uint8Array {
  const publicKey = createPublicKey({
    key: Buffer.concat([PUBLIC_KEY_PREFIX, keys.other]),
    format: 'der',
    type: 'spki',
  })
  const secret = diffieHellman({ privateKey, publicKey })
  const salt = Buffer.concat([keys.sender, keys.receiver])
  return new Uint8Array(hkdfSync('sha256', secret, salt, 'skein node box', KEY_BYTES))
}

function privateKeyObject(scalar: Uint8Array): KeyObject {
  const key = Buffer.concat([PRIVATE_KEY_PREFIX, scalar])
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}
