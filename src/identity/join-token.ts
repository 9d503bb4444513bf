/**
 * Join tokens use Docker's format, `SWMTKN-1-<digest>-<secret>`: 50 base-36 digits identify the
 * cluster's root key, and 25 more are the secret for a role. The token does not reveal the role;
 * only a manager, which knows both secrets, can determine it. Source: swarmkit `ca/config.go`
 * (`GenerateJoinToken`, `ParseJoinToken`).
 */
import { createHmac } from 'node:crypto'
import { SwarmError } from '../base/errors.ts'
import { IDENTIFIER_DIGITS, base36, newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { ROOT_DIGEST_DIGITS, rootDigest } from './cluster-root.ts'
import { lengthPrefixed } from './fields.ts'

const SECRET_BYTES = 16
const PREFIX = 'SWMTKN'
const VERSION = '1'
const BASE36 = /^[0-9a-z]+$/

/** The role that a token grants. */
export type JoinRole = 'worker' | 'manager'

export interface JoinToken {
  /** The `rootDigest` of the cluster to join. */
  readonly rootDigest: string
  /** The secret, as 25 base-36 digits. It is never sent or logged. */
  readonly secret: string
}

/** Generates a join secret: 128 random bits as 25 base-36 digits. */
export function newJoinSecret(random: Random): string {
  return newIdentifier(random)
}

/**
 * Derives the secret of a labelled token. It depends on the workers' secret, so that whatever
 * rotates their token also rotates this one. The key is the root key, because a worker may know
 * that secret and has the token's row.
 */
export function labelledSecret(
  cluster: { readonly rootPrivateKey: Uint8Array; readonly workerSecret: string },
  { id, meta }: { readonly id: string; readonly meta: { readonly createdVersion: number } },
): string {
  const fields = ['skein labelled token 1', cluster.workerSecret, id, String(meta.createdVersion)]
  const digest = createHmac('sha256', cluster.rootPrivateKey)
    .update(lengthPrefixed(fields))
    .digest()
  return base36(digest.subarray(0, SECRET_BYTES), IDENTIFIER_DIGITS)
}

export function formatJoinToken(rootPublicKey: Uint8Array, secret: string): string {
  return [PREFIX, VERSION, rootDigest(rootPublicKey), secret].join('-')
}

/** Parses a token. Errors never contain the secret. @throws INVALID_ARGUMENT */
export function parseJoinToken(text: string): JoinToken {
  const [prefix, version, digest, secret, ...rest] = text.trim().split('-')
  if (prefix !== PREFIX) {
    throw invalid(
      `expected the prefix ${PREFIX}; run \`skein swarm join-token\` on a manager to get one`,
    )
  }
  if (version !== VERSION) throw invalid(`version ${version ?? ''} is not supported`)
  if (digest === undefined || secret === undefined || rest.length > 0) {
    throw invalid('expected the form SWMTKN-1-<digest>-<secret>')
  }
  checkPart('digest', digest, ROOT_DIGEST_DIGITS)
  checkPart('secret', secret, IDENTIFIER_DIGITS)
  return { rootDigest: digest, secret }
}

function checkPart(name: string, digits: string, length: number): void {
  if (digits.length !== length) {
    throw invalid(`the ${name} must have ${length} characters, not ${digits.length}`)
  }
  if (!BASE36.test(digits)) throw invalid(`the ${name} may contain only 0-9 and a-z`)
}

function invalid(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `join token: ${reason}`)
}
