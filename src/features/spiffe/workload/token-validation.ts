/** Validates a JWT-SVID with the trust bundle. Source: SPIFFE `standards/JWT-SVID.md`. */
import { createLocalJWKSet } from 'jose/jwks/local'
import { jwtVerify } from 'jose/jwt/verify'
import type { JSONWebKeySet, JWTPayload } from 'jose'
import { SwarmError, errorText } from '../../../base/errors.ts'
import type { TrustBundle } from '../trust-bundle.ts'

/** How long a token is accepted after it has expired, in case this node's clock is ahead. */
const CLOCK_TOLERANCE_SECONDS = 60

/** Tokens live for minutes, so one with more time left shows that this node's clock is behind. */
const REMAINING_SECONDS_MAX = 3_600

interface Validation {
  readonly token: string
  readonly audience: string
  readonly wallMs: number
}

/** Returns the token's claims. @throws INVALID_ARGUMENT */
export async function validateToken(
  bundle: TrustBundle,
  { token, audience, wallMs }: Validation,
): Promise<JWTPayload> {
  // jose only accepts keys whose use is "sig", and SPIFFE's is "jwt-svid".
  const { keys } = JSON.parse(bundle.jwks) as JSONWebKeySet
  const keySet = createLocalJWKSet({ keys: keys.map((key) => ({ ...key, use: 'sig' })) })
  const { payload } = await jwtVerify(token, keySet, {
    algorithms: ['ES256'],
    audience,
    requiredClaims: ['sub', 'exp'],
    currentDate: new Date(wallMs),
    clockTolerance: CLOCK_TOLERANCE_SECONDS,
  }).catch((error: unknown) => {
    throw invalidToken(error instanceof Error ? error.message : errorText(error))
  })
  const { sub = '', exp = 0 } = payload
  if (!sub.startsWith(`spiffe://${bundle.trustDomain}/`)) {
    throw invalidToken(`its subject is not in the trust domain ${bundle.trustDomain}`)
  }
  // Without this check, a node whose clock says 1970 would accept every expired token.
  if (exp > wallMs / 1_000 + REMAINING_SECONDS_MAX) {
    throw invalidToken("it expires too far in the future; check this node's clock")
  }
  return payload
}

function invalidToken(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `the token is invalid: ${reason}`)
}
