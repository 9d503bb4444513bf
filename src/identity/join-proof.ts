/**
 * Lets both sides prove that they know a join secret without sending it. A proof is an HMAC, keyed
 * with the secret, over the direction, both peer IDs and both nonces. The Noise handshake has
 * already shown that each side owns its peer ID, so a proof is valid for one exchange between these
 * two keys. It cannot be relayed to a third party or reflected back.
 *
 * A joining node first sends a token ID derived from its secret, and the manager proves that it
 * knows the matching secret. If the node sends no token ID, as in release 0.1.0, the manager sends
 * a proof for each of its secrets. Neither method reveals a token's role.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { lengthPrefixed } from './fields.ts'
import type { JoinRole } from './join-token.ts'
import type { OneTimeSecret } from './one-time-secrets.ts'

export const JOIN_NONCE_BYTES = 32

/** The side that sends the proof. */
type JoinDirection = 'manager' | 'joiner'

/** The exchange that a proof is bound to. It is the same in both directions. */
export interface JoinExchange {
  readonly managerPeerId: string
  readonly joinerPeerId: string
  readonly managerNonce: Uint8Array
  readonly joinerNonce: Uint8Array
}

/** A manager's join secrets: one per role, plus those of one-time and labelled tokens. */
export interface JoinSecrets {
  readonly worker: string
  readonly manager: string
  /**
   * The one-time secrets. Used secrets are included, so that a node that presents a used token gets
   * a clear error.
   */
  readonly once: readonly OneTimeSecret[]
  readonly labelled?: readonly LabelledSecret[]
}

/** The ID of a labelled token's row in the store, and the secret that is derived from it. */
export interface LabelledSecret {
  readonly id: string
  readonly secret: string
}

/** The result of verifying a joining node's proof. */
export interface MatchedSecret {
  readonly role: JoinRole
  /** The matched secret, if it is a one-time secret. It is never logged. */
  readonly oneTimeSecret?: string
  readonly labelled?: LabelledSecret
}

/** A secret that a joining node may present, with the role that it grants. */
export type JoinCandidate = MatchedSecret & { readonly secret: string }

const PURPOSE = 'skein join 1'
const TOKEN_ID_PURPOSE = 'skein join token name 1'

/** Derives a 32-byte ID that identifies a token without revealing its secret. */
export function tokenId(secret: string): Uint8Array {
  return new Uint8Array(createHmac('sha256', secret).update(TOKEN_ID_PURPOSE).digest())
}

/** Lists every secret that a joining node may present. */
export function joinCandidates(secrets: JoinSecrets): readonly JoinCandidate[] {
  return [
    { role: 'worker', secret: secrets.worker },
    { role: 'manager', secret: secrets.manager },
    ...secrets.once.map(({ role, secret }) => ({ role, secret, oneTimeSecret: secret })),
    ...(secrets.labelled ?? []).map(
      (labelled) => ({ role: 'worker', secret: labelled.secret, labelled }) as const,
    ),
  ]
}

/** Computes the 32-byte proof that the side named by `direction` knows `secret`. */
export function joinProof(
  secret: string,
  direction: JoinDirection,
  exchange: JoinExchange,
): Uint8Array {
  const { managerPeerId, joinerPeerId, managerNonce, joinerNonce } = exchange
  const fields = [PURPOSE, direction, managerPeerId, joinerPeerId, managerNonce, joinerNonce]
  return new Uint8Array(createHmac('sha256', secret).update(lengthPrefixed(fields)).digest())
}

/** Verifies a proof in constant time. */
export function isJoinProof(
  proof: Uint8Array,
  secret: string,
  direction: JoinDirection,
  exchange: JoinExchange,
): boolean {
  const expected = joinProof(secret, direction, exchange)
  return proof.length === expected.length && timingSafeEqual(proof, expected)
}

/**
 * Returns the candidate whose secret produced the joining node's `proof`, if any. Every candidate
 * is checked, even after a match.
 */
export function findMatchingSecret(
  proof: Uint8Array,
  candidates: readonly JoinCandidate[],
  exchange: JoinExchange,
): MatchedSecret | undefined {
  const [matched] = candidates.filter(({ secret }) => {
    return isJoinProof(proof, secret, 'joiner', exchange)
  })
  if (matched === undefined) return undefined
  const { secret: _secret, ...granted } = matched
  return granted
}
