/**
 * How both ends prove that they know a join secret without sending it. The proof is an HMAC under
 * the secret over the direction, both peer ids and both nonces. Noise has proven that each side
 * holds the private key of its peer id, so a proof is good for one exchange between these two keys
 * and cannot be relayed to anyone else, nor sent back in the other direction.
 *
 * A joiner says first which token it has, by a name that only the secret gives, and the manager
 * proves that one. To a joiner of the first release, which does not, it sends a proof for each of
 * its secrets. Neither reveals a token's role.
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { lengthPrefixed } from './fields.ts'
import type { JoinRole } from './join-token.ts'
import type { OnceSecret } from './one-time-secrets.ts'

/** Bytes of each side's nonce. */
export const JOIN_NONCE_BYTES = 32

/** The side that proves. */
type JoinDirection = 'manager' | 'joiner'

/** The exchange that a proof is bound to, the same for both directions. */
export interface JoinExchange {
  readonly managerPeerId: string
  readonly joinerPeerId: string
  readonly managerNonce: Uint8Array
  readonly joinerNonce: Uint8Array
}

/** What the manager's secrets are: one a role, and those of one-time tokens. */
export interface JoinSecrets {
  readonly worker: string
  readonly manager: string
  /** Includes used ones, so that a node that comes with one gets a clear refusal. */
  readonly once: readonly OnceSecret[]
}

/** What a joiner's proof shows. */
export interface ProvenSecret {
  readonly role: JoinRole
  /** The one-time secret that was proven; absent for a role's own. Never logged. */
  readonly once?: string
}

/** A secret that a joiner may have, and what it stands for. */
export type JoinCandidate = ProvenSecret & { readonly secret: string }

const PURPOSE = 'skein join 1'
const NAME_PURPOSE = 'skein join token name 1'

/** The name of a secret's token: 32 bytes that do not reveal it. */
export function tokenName(secret: string): Uint8Array {
  return new Uint8Array(createHmac('sha256', secret).update(NAME_PURPOSE).digest())
}

/** All that a joiner may have. */
export function candidatesOf(secrets: JoinSecrets): readonly JoinCandidate[] {
  return [
    { role: 'worker', secret: secrets.worker },
    { role: 'manager', secret: secrets.manager },
    ...secrets.once.map(({ role, secret }) => ({ role, secret, once: secret })),
  ]
}

/** The proof of `direction`'s side that it knows `secret`; 32 bytes. */
export function joinProof(
  secret: string,
  direction: JoinDirection,
  exchange: JoinExchange,
): Uint8Array {
  const { managerPeerId, joinerPeerId, managerNonce, joinerNonce } = exchange
  const fields = [PURPOSE, direction, managerPeerId, joinerPeerId, managerNonce, joinerNonce]
  return new Uint8Array(createHmac('sha256', secret).update(lengthPrefixed(fields)).digest())
}

/** Whether `proof` is that of `direction`'s side under `secret`; compared in constant time. */
export function isJoinProof(
  proof: Uint8Array,
  secret: string,
  direction: JoinDirection,
  exchange: JoinExchange,
): boolean {
  const expected = joinProof(secret, direction, exchange)
  return proof.length === expected.length && timingSafeEqual(proof, expected)
}

/** What the joiner's `proof` proves; undefined when no candidate made it. Always tries all. */
export function provenSecret(
  proof: Uint8Array,
  candidates: readonly JoinCandidate[],
  exchange: JoinExchange,
): ProvenSecret | undefined {
  const [proven] = candidates.filter(({ secret }) => {
    return isJoinProof(proof, secret, 'joiner', exchange)
  })
  if (proven === undefined) return undefined
  const { role, once } = proven
  return once === undefined ? { role } : { role, once }
}
