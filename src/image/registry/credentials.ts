/**
 * Authentication with one host: anonymous, by password, or with a token from a token server.
 * Sources: distribution `docs/spec/auth/token.md`, `oauth.md`.
 */
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { RegistryCredentials } from '../interfaces.ts'
import type { BearerChallenge, Challenge } from './challenges.ts'
import { tryParseJson } from '../../base/json.ts'

/** The lifetime of a token whose server does not state one. */
const DEFAULT_LIFETIME_SECONDS = 60
/** The part of its lifetime after which a token is renewed. */
const RENEWAL_FRACTION = 0.8
const CLIENT_ID = 'skein'

const text = z.string().nullish()
const tokenSchema = z.object({
  token: text,
  access_token: text,
  refresh_token: text,
  expires_in: z.number().positive().catch(DEFAULT_LIFETIME_SECONDS),
})

/** A request to a token server. */
export interface TokenRequest {
  readonly url: URL
  readonly authorization?: string
  /** A URL-encoded form with a refresh token, to be sent by POST. */
  readonly form?: string
}

/** Sends a request to a token server and returns the body of its response. */
type TokenClient = (request: TokenRequest) => Promise<string>

interface AuthenticatorOptions {
  /** Prefix for error messages. */
  readonly subject: string
  readonly credentials: RegistryCredentials | undefined
  /** The scopes to ask for if a challenge names none. */
  readonly defaultScopes: readonly string[]
  /** Whether to ask for an identity token, which a client can store instead of the password. */
  readonly wantsIdentityToken: boolean
}

/** Answers the challenges of one host, and remembers the result for later requests. */
export class Authenticator {
  readonly #clock: Clock
  readonly #options: AuthenticatorOptions
  /** The last Bearer challenge that yielded a token, with the scopes of the earlier ones. */
  #bearer: BearerChallenge | undefined
  #current: { readonly header: string; readonly renewAtMs: number } | undefined
  #identityToken = ''

  constructor(clock: Clock, options: AuthenticatorOptions) {
    this.#clock = clock
    this.#options = options
  }

  /** Empty unless the token server has issued one. */
  get identityToken(): string {
    return this.#identityToken
  }

  /** Returns the `Authorization` header for a new request, renewing the token if it is due. */
  async authorization(client: TokenClient): Promise<string | undefined> {
    const isDue = this.#clock.monotonicMs() >= (this.#current?.renewAtMs ?? Infinity)
    return isDue ? await this.#fetchToken(this.#bearer, client) : this.#current?.header
  }

  /** Returns the header with which to repeat a request, or undefined if there is none. */
  async answer(challenge: Challenge, client: TokenClient): Promise<string | undefined> {
    const { credentials, defaultScopes } = this.#options
    if (credentials?.registryToken) return this.#keep(`Bearer ${credentials.registryToken}`)
    if (challenge.type === 'bearer') {
      // Concurrent requests share the token, so it must cover all of their scopes.
      const named = challenge.scopes.length > 0 ? challenge.scopes : defaultScopes
      const scopes = new Set([...(this.#bearer?.scopes ?? []), ...named])
      return await this.#fetchToken({ ...challenge, scopes: [...scopes] }, client)
    }
    if (credentials !== undefined && hasPassword(credentials)) {
      return this.#keep(basicAuthorization(credentials))
    }
    // Harbor rejects an expired token with a Basic challenge, which calls for a new token too.
    return await this.#fetchToken(this.#bearer, client)
  }

  async #fetchToken(
    bearer: BearerChallenge | undefined,
    client: TokenClient,
  ): Promise<string | undefined> {
    if (bearer === undefined) return undefined
    const requestedMs = this.#clock.monotonicMs()
    const body = await client(tokenRequest(bearer, this.#options))
    const { data } = tokenSchema.safeParse(tryParseJson(body))
    const token = data?.token || data?.access_token
    if (!data || !token) {
      const problem = "the token server's response contains no token"
      throw new SwarmError('UNAVAILABLE', `${this.#options.subject}: ${problem}`)
    }
    this.#bearer = bearer
    this.#identityToken = data.refresh_token ?? ''
    return this.#keep(`Bearer ${token}`, requestedMs + data.expires_in * 1_000 * RENEWAL_FRACTION)
  }

  #keep(header: string, renewAtMs = Infinity): string {
    this.#current = { header, renewAtMs }
    return header
  }
}

function hasPassword({ username, password }: RegistryCredentials): boolean {
  return username !== '' || password !== ''
}

function basicAuthorization({ username, password }: RegistryCredentials): string {
  return `Basic ${Buffer.from(`${username}:${password}`).toString('base64')}`
}

function tokenRequest(
  { realm, service, scopes }: BearerChallenge,
  { credentials, wantsIdentityToken }: AuthenticatorOptions,
): TokenRequest {
  const url = new URL(realm)
  if (credentials?.identityToken) {
    const form = new URLSearchParams({
      grant_type: 'refresh_token',
      refresh_token: credentials.identityToken,
      client_id: CLIENT_ID,
      ...(service !== '' && { service }),
      ...(scopes.length > 0 && { scope: scopes.join(' ') }),
    })
    return { url, form: form.toString() }
  }
  if (service !== '') url.searchParams.set('service', service)
  for (const scope of scopes) url.searchParams.append('scope', scope)
  if (credentials === undefined || credentials.username === '') return { url }
  if (wantsIdentityToken) {
    url.searchParams.set('offline_token', 'true')
    url.searchParams.set('client_id', CLIENT_ID)
  }
  return { url, authorization: basicAuthorization(credentials) }
}
