/** Validates the requests that a manager receives from other nodes. */
import { createPublicKey } from 'node:crypto'
import * as z from 'zod'
import { SwarmError } from '../../../base/errors.ts'

/** Tokens cannot be revoked individually, so they are short-lived. */
export const TOKEN_LIFETIME_MS = 5 * 60_000

const AUDIENCES_MAX = 16
const AUDIENCE_LENGTH_MAX = 1_024

/** The length of a P-256 SubjectPublicKeyInfo with an uncompressed point. */
const PUBLIC_KEY_BYTES = 91

const common = {
  taskId: z.string().min(1).max(64),
  /** The version of the authority in the sender's replica. The manager needs at least that one. */
  version: z.int().min(0).default(0),
}

export const x509Request = z.object({
  ...common,
  publicKey: z.instanceof(Uint8Array).refine(isP256Key, 'must be an ECDSA P-256 public key'),
})

export const jwtRequest = z.object({
  ...common,
  audience: z.array(z.string().min(1).max(AUDIENCE_LENGTH_MAX)).min(1).max(AUDIENCES_MAX),
})

/** @throws INVALID_ARGUMENT */
export function parseMessage<T>(schema: z.ZodType<T>, message: unknown): T {
  const result = schema.safeParse(message)
  if (result.success) return result.data
  const [issue] = result.error.issues
  const field = issue?.path.join('.') || 'message'
  throw new SwarmError('INVALID_ARGUMENT', `identity: invalid ${field}: ${issue?.message}`)
}

function isP256Key(bytes: Uint8Array): boolean {
  if (bytes.length !== PUBLIC_KEY_BYTES) return false
  try {
    const key = createPublicKey({ key: Buffer.from(bytes), format: 'der', type: 'spki' })
    return key.asymmetricKeyDetails?.namedCurve === 'prime256v1'
  } catch {
    return false
  }
}
