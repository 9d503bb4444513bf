/**
 * Root key rotation. The old root key signs the new public key, so a node that only knows an
 * earlier root key, for example because it was offline, can follow the chain to the current one.
 *
 * An attacker who steals a former root key can sign a different successor. Only nodes that have
 * been offline since before the rotation would accept it, because they cannot know which successor
 * the swarm chose.
 */
import { verifySignature, type SigningKey } from './ed25519.ts'
import { isRecord } from '../base/json.ts'
import { lengthPrefixed } from './fields.ts'

const PURPOSE = 'skein root succession 1'

/** Number of rotations that a swarm remembers. A node that missed more must rejoin. */
const SUCCESSIONS_MAX = 64

/** One rotation of the root key. */
export interface RootSuccession {
  /** The new root's public key, 32 bytes. */
  readonly publicKey: Uint8Array
  /** The signature made by the previous root key. */
  readonly signature: Uint8Array
}

/** Appends the rotation from `root` to `next`. The list is ordered oldest first. */
export function withSuccessor(
  successions: readonly RootSuccession[],
  root: SigningKey,
  next: Uint8Array,
): readonly RootSuccession[] {
  const signature = root.sign(lengthPrefixed([PURPOSE, root.publicKey, next]))
  return [...successions, { publicKey: next, signature }].slice(-SUCCESSIONS_MAX)
}

/** Follows the chain from `trustedRoot` to the newest root, which may be `trustedRoot` itself. */
export function newestRoot(
  trustedRoot: Uint8Array,
  successions: readonly RootSuccession[],
): Uint8Array {
  let root = trustedRoot
  for (const { publicKey, signature } of successions) {
    const signed = lengthPrefixed([PURPOSE, root, publicKey])
    if (verifySignature(root, signed, signature)) root = publicKey
  }
  return root
}

/** Decodes the successions that a peer sent, skipping malformed ones. */
export function decodeSuccessions(value: unknown): readonly RootSuccession[] {
  if (!Array.isArray(value)) return []
  return value.slice(-SUCCESSIONS_MAX).flatMap((item: unknown) => {
    if (!isRecord(item)) return []
    const { publicKey, signature } = item
    const isValid = publicKey instanceof Uint8Array && signature instanceof Uint8Array
    return isValid ? [{ publicKey, signature }] : []
  })
}
