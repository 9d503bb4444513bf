/** The roles of dashboard users, and the random strings with which they prove who they are. */
import { createHash } from 'node:crypto'
import type { Random } from '../../base/random.ts'

export const ROLES = ['read-only', 'full'] as const

export type Role = (typeof ROLES)[number]

/** Attempts are not rate-limited, so a credential must be too long to guess. */
const CREDENTIAL_BYTES = 20

/** The result is safe in a URL and as a WebSocket subprotocol, and a double click selects it. */
export function newCredential(random: Random): string {
  return Buffer.from(random.bytes(CREDENTIAL_BYTES)).toString('hex')
}

/** Credentials are kept and compared as hashes, so that timing reveals nothing about them. */
export function hashCredential(credential: string): string {
  return createHash('sha256').update(credential).digest('hex')
}
