/**
 * Secrets of one-time join tokens, each of which admits exactly one node. A used secret stays in
 * the list with the peer ID of the node that used it. That node can then retry if the response was
 * lost, and any other node learns that the token has been used. The functions never modify a list;
 * they return a new one, ordered oldest first.
 *
 *   created ──► unused ──► used by a peer ──► evicted (when the list is full)
 *                 └──► revoked (its role's token was rotated)
 */
import { withoutUndefined } from '../base/without-undefined.ts'
import { SwarmError } from '../base/errors.ts'
import { isRecord } from '../base/json.ts'
import type { JoinRole } from './join-token.ts'

/**
 * Maximum number of one-time secrets in a cluster. A join challenge may carry a 34-byte proof for
 * each of them. When the list is full, the oldest used secret is evicted; if all secrets are
 * unused, creating another one fails.
 * @limit nodes Unused one-time join tokens.
 */
export const ONE_TIME_TOKENS_MAX = 256

export interface OneTimeSecret {
  readonly role: JoinRole
  /** 25 base-36 digits, as in `join-token.ts`. */
  readonly secret: string
  /** Peer ID of the node that joined with this secret, once it has been used. */
  readonly usedBy?: string
}

/**
 * Adds a secret.
 * @throws RESOURCE_EXHAUSTED if the list already has {@link ONE_TIME_TOKENS_MAX} unused secrets
 */
export function withOneTimeSecret(
  list: readonly OneTimeSecret[],
  added: Pick<OneTimeSecret, 'role' | 'secret'>,
): readonly OneTimeSecret[] {
  const kept = list.length < ONE_TIME_TOKENS_MAX ? list : withoutOldestUsed(list)
  return [...kept, { role: added.role, secret: added.secret }]
}

/** Marks `secret` as used by `peerId`. @throws UNAUTHENTICATED if it is used or revoked */
export function withUsedOneTimeSecret(
  list: readonly OneTimeSecret[],
  secret: string,
  peerId: string,
): readonly OneTimeSecret[] {
  const found = list.find((entry) => entry.secret === secret)
  if (found === undefined) {
    throw new SwarmError('UNAUTHENTICATED', 'join token: invalid or rotated secret')
  }
  if (found.usedBy !== undefined) throw alreadyUsedError()
  return list.map((entry) => (entry === found ? { ...entry, usedBy: peerId } : entry))
}

/** Removes the unused secrets of the roles whose tokens are being rotated. */
export function withoutUnusedSecrets(
  list: readonly OneTimeSecret[],
  roles: { readonly [R in JoinRole]: boolean },
): readonly OneTimeSecret[] {
  return list.filter((entry) => entry.usedBy !== undefined || !roles[entry.role])
}

/** Whether the node `peerId` was admitted with `secret`. */
export function isUsedBy(list: readonly OneTimeSecret[], secret: string, peerId: string): boolean {
  return list.some((entry) => entry.secret === secret && entry.usedBy === peerId)
}

/** Decodes the list from the decrypted cluster secrets. Returns undefined if it is malformed. */
export function decodeOneTimeSecrets(value: unknown): readonly OneTimeSecret[] | undefined {
  // Cluster secrets that predate one-time tokens do not have the list.
  if (value === undefined) return []
  if (!Array.isArray(value)) return undefined
  const list: OneTimeSecret[] = []
  for (const item of value as readonly unknown[]) {
    if (!isRecord(item)) return undefined
    const { role, secret, usedBy } = item
    if ((role !== 'worker' && role !== 'manager') || typeof secret !== 'string') return undefined
    if (usedBy !== undefined && typeof usedBy !== 'string') return undefined
    list.push({ role, secret, ...withoutUndefined({ usedBy }) })
  }
  return list
}

function alreadyUsedError(): SwarmError {
  return new SwarmError(
    'UNAUTHENTICATED',
    'the join token has already been used; ask a manager for a new one',
  )
}

function withoutOldestUsed(list: readonly OneTimeSecret[]): readonly OneTimeSecret[] {
  const oldest = list.findIndex((entry) => entry.usedBy !== undefined)
  if (oldest < 0) {
    throw new SwarmError(
      'RESOURCE_EXHAUSTED',
      `join token: the limit of ${ONE_TIME_TOKENS_MAX} unused one-time tokens is reached; ` +
        'use them, or rotate the join token of their role to revoke them',
    )
  }
  return list.toSpliced(oldest, 1)
}
