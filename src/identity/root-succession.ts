/**
 * How a swarm's root key is replaced: the old one signs the new one's public key. Whoever knows any
 * former root, a node that was away say, gets from there to the one in force.
 *
 * Who has stolen a former root key can sign another successor, which only nodes believe that have
 * been away since before the replacement: nothing tells them which one the swarm went on with.
 */
import type { SigningKey } from './ed25519.ts'
import { verifySignature } from './ed25519.ts'
import { isRecord, lengthPrefixed } from './fields.ts'

const PURPOSE = 'skein root succession 1'

/** Replacements that a swarm remembers: a node that missed more has to join anew. */
const SUCCESSIONS_MAX = 64

/** One replacement. */
export interface RootSuccession {
  /** The new root's public key, 32 bytes. */
  readonly publicKey: Uint8Array
  /** By the root before it. */
  readonly signature: Uint8Array
}

/** `successions`, oldest first, with `next` in the place of `root`. */
export function withSuccessor(
  successions: readonly RootSuccession[],
  root: SigningKey,
  next: Uint8Array,
): readonly RootSuccession[] {
  const signature = root.sign(lengthPrefixed([PURPOSE, root.publicKey, next]))
  return [...successions, { publicKey: next, signature }].slice(-SUCCESSIONS_MAX)
}

/** The root that follows from `known`; `known` itself where nothing does. */
export function newestRoot(known: Uint8Array, successions: readonly RootSuccession[]): Uint8Array {
  let root = known
  for (const { publicKey, signature } of successions) {
    const signed = lengthPrefixed([PURPOSE, root, publicKey])
    if (verifySignature(root, signed, signature)) root = publicKey
  }
  return root
}

/** What another node sent as successions; malformed ones are left out. */
export function decodeSuccessions(value: unknown): readonly RootSuccession[] {
  if (!Array.isArray(value)) return []
  return value.slice(-SUCCESSIONS_MAX).flatMap((item: unknown) => {
    if (!isRecord(item)) return []
    const { publicKey, signature } = item
    const isWhole = publicKey instanceof Uint8Array && signature instanceof Uint8Array
    return isWhole ? [{ publicKey, signature }] : []
  })
}
