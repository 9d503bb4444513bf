/**
 * The cluster's root key signs manager certificates. `swarm init` generates the key, which is
 * stored encrypted in the Raft log so that only managers can read it. Every join token contains a
 * digest of the public key, so a joining node can authenticate a manager before sending anything to
 * it. The digest in the token follows swarmkit's `ca/certificates.go`.
 */
import { createHash } from 'node:crypto'
import { base36 } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { ED25519_KEY_BYTES, signingKey, type SigningKey } from './ed25519.ts'

/** A SHA-256 hash needs 49.5 base-36 digits. */
export const ROOT_DIGEST_DIGITS = 50

export function newClusterRoot(random: Random): SigningKey {
  return signingKey(random.bytes(ED25519_KEY_BYTES))
}

/** SHA-256 of the root public key as 50 base-36 digits, left-padded with zeros. */
export function rootDigest(rootPublicKey: Uint8Array): string {
  return base36(createHash('sha256').update(rootPublicKey).digest(), ROOT_DIGEST_DIGITS)
}
