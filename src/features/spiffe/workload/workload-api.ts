/**
 * The Workload API of one task. The socket identifies the caller, so no call needs credentials.
 * Source: SPIFFE `standards/SPIFFE_Workload_API.md` and `SPIFFE_Workload_Endpoint.md`.
 */
import { createLocalJWKSet } from 'jose/jwks/local'
import { jwtVerify } from 'jose/jwt/verify'
import type { JSONWebKeySet, JWTPayload } from 'jose'
import type { Clock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import { TokenBuckets } from '../../../base/token-buckets.ts'
import type { Credential } from './credential.ts'
import type { Svid } from './credential-files.ts'
import type { Call } from './grpc-server.ts'
import { messages, toStruct, type MessageName } from './messages.ts'
import type { JwtResponse } from '../methods.ts'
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

/** Protects against server-side request forgery, which cannot usually set a header. */
const REQUIRED_HEADER = 'workload.spiffe.io'

/** @limit access JWTs that a task can request per second. Short bursts may be faster. */
const TOKENS_PER_SECOND = 10

/** Calls beyond these rates fail with ResourceExhausted. Each token costs a manager's time. */
const CALL_RATE = { perSecond: 500, burst: 500 }
export const TOKEN_RATE = { perSecond: TOKENS_PER_SECOND, burst: 50 }

/** How long a request for a token waits for a manager that has stopped responding. */
export const TOKEN_TIMEOUT_MS = 5_000

interface Components {
  readonly clock: Clock
  readonly credential: Pick<Credential, 'svid' | 'untilChanged'>
  readonly requestToken: (audience: readonly string[], signal: AbortSignal) => Promise<JwtResponse>
}

export class WorkloadApi {
  readonly #components: Components
  readonly #calls: TokenBuckets
  readonly #tokens: TokenBuckets

  constructor(components: Components) {
    this.#components = components
    this.#calls = new TokenBuckets(components.clock, CALL_RATE)
    this.#tokens = new TokenBuckets(components.clock, TOKEN_RATE)
  }

  /** @yields the call's responses */
  async *handle(call: Call): AsyncGenerator<Uint8Array> {
    if (this.#calls.take('task') > 0) throw rateError('calls', CALL_RATE)
    if (call.headers[REQUIRED_HEADER] !== 'true') {
      throw new SwarmError('INVALID_ARGUMENT', `the header "${REQUIRED_HEADER}: true" is missing`)
    }
    switch (call.path) {
      case '/SpiffeWorkloadAPI/FetchX509SVID':
        return yield* this.#follow(encodeX509Svid, call.signal)
      case '/SpiffeWorkloadAPI/FetchX509Bundles':
        return yield* this.#follow(encodeX509Bundles, call.signal)
      case '/SpiffeWorkloadAPI/FetchJWTBundles':
        return yield* this.#follow(encodeJwtBundles, call.signal)
      case '/SpiffeWorkloadAPI/FetchJWTSVID':
        return yield await this.#fetchToken(call)
      case '/SpiffeWorkloadAPI/ValidateJWTSVID':
        return yield await this.#validate(call)
      default:
        throw new SwarmError('UNIMPLEMENTED', 'the Workload API has no such method')
    }
  }

  /** @yields the current response, and then each different one. A slow client skips some. */
  async *#follow(
    encode: (svid: Svid) => Uint8Array,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    let sent: Uint8Array = new Uint8Array()
    for (;;) {
      const response = encode(this.#svid())
      if (Buffer.compare(response, sent) === 0)
        await this.#components.credential.untilChanged(signal)
      else yield (sent = response)
    }
  }

  async #fetchToken({ request, signal }: Call): Promise<Uint8Array> {
    const { clock, requestToken } = this.#components
    const { audience = [], spiffeId = '' } = decodeRequest<{
      audience?: string[]
      spiffeId?: string
    }>('JwtRequest', request)
    if (audience.length === 0 || audience.includes('')) throw missingField('audience')
    const assertOwn = (own: string): void => {
      if (spiffeId === '' || spiffeId === own) return
      throw new SwarmError('PERMISSION_DENIED', `this task's only identity is ${own}`)
    }
    assertOwn(this.#svid().spiffeId)
    if (this.#tokens.take('task') > 0) throw rateError('requests for tokens', TOKEN_RATE)
    using timeout = deadline(clock, TOKEN_TIMEOUT_MS, 'manager', signal)
    const response = requestToken(audience, timeout.signal)
    const svid = await rejectOnAbort(timeout.signal, response).catch(rethrowForClient)
    assertOwn(svid.spiffeId)
    return messages.encode('JwtResponse', { svids: [svid] })
  }

  async #validate({ request }: Call): Promise<Uint8Array> {
    const { audience = '', token = '' } = decodeRequest<{ audience?: string; token?: string }>(
      'ValidateRequest',
      request,
    )
    if (audience === '') throw missingField('audience')
    if (token === '') throw missingField('svid')
    const wallMs = this.#components.clock.wallMs()
    const claims = await validateToken(this.#svid().bundle, { token, audience, wallMs })
    return messages.encode('ValidateResponse', { spiffeId: claims.sub, claims: toStruct(claims) })
  }

  /** Only a task whose stored certificate was lost while it ran can be without one. */
  #svid(): Svid {
    const { svid } = this.#components.credential
    if (svid !== undefined) return svid
    throw new SwarmError('UNAVAILABLE', 'this node is waiting for a manager to issue the identity')
  }
}

function encodeX509Svid({ spiffeId, certificate, privateKey, bundle }: Svid): Uint8Array {
  const svid = { spiffeId, certificate, privateKey, bundle: Buffer.concat(bundle.roots) }
  return messages.encode('X509Response', { svids: [svid] })
}

function encodeX509Bundles(svid: Svid): Uint8Array {
  return messages.encode('X509Bundles', bundleMap(svid, Buffer.concat(svid.bundle.roots)))
}

function encodeJwtBundles(svid: Svid): Uint8Array {
  return messages.encode('JwtBundles', bundleMap(svid, Buffer.from(svid.bundle.jwks)))
}

function bundleMap({ bundle }: Svid, content: Uint8Array): object {
  return { bundles: [{ trustDomainId: `spiffe://${bundle.trustDomain}`, content }] }
}

function decodeRequest<Request>(name: MessageName, bytes: Uint8Array): Request {
  try {
    return messages.decode(name, bytes)
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', 'request: malformed message', { cause: error })
  }
}

/** Passes on a manager's rejection. After any other failure, the client should try again. */
function rethrowForClient(error: unknown): never {
  const rejections = ['INVALID_ARGUMENT', 'PERMISSION_DENIED', 'RESOURCE_EXHAUSTED']
  if (isSwarmError(error) && rejections.includes(error.code)) throw error
  throw new SwarmError('UNAVAILABLE', `a token needs a manager: ${errorText(error)}`)
}

function missingField(name: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `request: the field "${name}" is empty`)
}

function rateError(subject: string, { perSecond }: { readonly perSecond: number }): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `a task can make ${perSecond} ${subject} per second`)
}

/**
 * Validates a JWT-SVID with the trust bundle. Source: SPIFFE `standards/JWT-SVID.md`.
 *
 * Returns the token's claims. @throws INVALID_ARGUMENT
 */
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
