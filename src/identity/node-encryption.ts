/**
 * Boxes that one node can open: what the replicated store holds for it alone. Sealed to the node's
 * Ed25519 key, which its peer id carries, so that nothing has to be agreed with it before.
 *
 * A box: a new X25519 public key (32 bytes) ‖ a box of `sealing.ts` under the key that both sides
 * derive. The Ed25519 key is used as the X25519 key that belongs to it; that the two uses do not
 * weaken each other is shown in Thormarker, *On using the same key pair for Ed25519 and an X25519
 * based KEM* (2021).
 */
import { createPrivateKey, createPublicKey, diffieHellman, hkdfSync } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { ed25519 } from '@noble/curves/ed25519.js'
import { SwarmError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import { signingKey } from './ed25519.ts'
import { publicKeyOf } from './peer-id.ts'
import { openSealed, seal } from './sealing.ts'

const KEY_BYTES = 32
const PRIVATE_KEY_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex')
const PUBLIC_KEY_PREFIX = Buffer.from('302a300506032b656e032100', 'hex')

/** Encrypts `plain` for the node `peerId`. */
export function sealForNode(
  components: { readonly random: Random },
  peerId: string,
  purpose: string,
  plain: Uint8Array,
): Uint8Array {
  const receiver = ed25519.utils.toMontgomery(publicKeyOf(peerId))
  const own = privateKeyObject(components.random.bytes(KEY_BYTES))
  const der = createPublicKey(own).export({ format: 'der', type: 'spki' })
  const sender = der.subarray(PUBLIC_KEY_PREFIX.length)
  const key = sharedKey(own, { other: receiver, sender, receiver })
  return new Uint8Array(Buffer.concat([sender, seal(components, key, purpose, plain)]))
}

/**
 * Decrypts what {@link sealForNode} made for the node with the key `seed`.
 * @throws STORAGE_CORRUPT another node's, another purpose's, or changed
 */
export function openForNode(seed: Uint8Array, purpose: string, box: Uint8Array): Uint8Array {
  if (box.length <= KEY_BYTES) {
    throw new SwarmError('STORAGE_CORRUPT', `sealed ${purpose}: too short`)
  }
  const sender = box.subarray(0, KEY_BYTES)
  const own = privateKeyObject(ed25519.utils.toMontgomerySecret(seed))
  const receiver = ed25519.utils.toMontgomery(signingKey(seed).publicKey)
  const key = sharedKey(own, { other: sender, sender, receiver })
  return openSealed(key, purpose, box.subarray(KEY_BYTES))
}

function sharedKey(
  own: KeyObject,
  keys: { readonly [K in 'other' | 'sender' | 'receiver']: Uint8Array },
): Uint8Array {
  const publicKey = createPublicKey({
    key: Buffer.concat([PUBLIC_KEY_PREFIX, keys.other]),
    format: 'der',
    type: 'spki',
  })
  const secret = diffieHellman({ privateKey: own, publicKey })
  const salt = Buffer.concat([keys.sender, keys.receiver])
  return new Uint8Array(hkdfSync('sha256', secret, salt, 'skein node box', KEY_BYTES))
}

function privateKeyObject(scalar: Uint8Array): KeyObject {
  const key = Buffer.concat([PRIVATE_KEY_PREFIX, scalar])
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}
