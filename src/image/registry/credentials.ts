/**
 * Registry authentication: anonymous, by password, or with a token from a token server. Sources:
 * RFC 7235; distribution `docs/spec/auth/token.md`, `oauth.md`.
 */
import { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { RegistryCredentials } from '../ports.ts'

/** A parsed `WWW-Authenticate` challenge. */
type Challenge =
  | { readonly type: 'basic' }
  | { readonly type: 'bearer'; readonly realm: string; readonly service: string; scope: string }

const text = z.string().nullish()
const tokenSchema = z.object({ token: text, access_token: text })

/** Parses `WWW-Authenticate`, preferring Bearer to Basic. Returns undefined for other schemes. */
export function parseChallenge(header: string): Challenge | undefined {
  const bearer = /\bbearer\s+(.*)/i.exec(header)?.[1]
  if (bearer !== undefined) {
    const parameters = new Map(
      [...bearer.matchAll(/(\w+)="([^"]*)"/g)].map(([, name = '', value = '']) => [name, value]),
    )
    const realm = parameters.get('realm')
    if (realm === undefined || !URL.canParse(realm)) return undefined
    const [service = '', scope = ''] = [parameters.get('service'), parameters.get('scope')]
    return { type: 'bearer', realm, service, scope }
  }
  return /\bbasic\b/i.test(header) ? { type: 'basic' } : undefined
}

/** Returns the `Authorization` header for a username and password. */
export function basicAuthorization({ username, password }: RegistryCredentials): string {
  return `Basic ${Buffer.from(`${username}:${password}`).toString('base64')}`
}

/** Builds the request to the token server. */
export function tokenRequest(
  { realm, service, scope }: Challenge & { readonly type: 'bearer' },
  credentials: RegistryCredentials | undefined,
): { readonly url: URL; readonly init: RequestInit } {
  const url = new URL(realm)
  const parameters = { ...(service !== '' && { service }), ...(scope !== '' && { scope }) }
  if (credentials !== undefined && credentials.identityToken !== '') {
    const refresh = { grant_type: 'refresh_token', refresh_token: credentials.identityToken }
    const body = new URLSearchParams({ ...refresh, ...parameters, client_id: 'skein' })
    return { url, init: { method: 'POST', body } }
  }
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value)
  if (credentials === undefined || credentials.username === '') return { url, init: {} }
  return { url, init: { headers: { Authorization: basicAuthorization(credentials) } } }
}

/**
 * Extracts the token from a token server's response.
 * @throws UNAVAILABLE
 */
export function parseToken(response: string, subject: string): string {
  const found = tokenSchema.safeParse(tryParseJson(response))
  const token = found.data?.token || found.data?.access_token
  if (token) return token
  throw new SwarmError('UNAVAILABLE', `${subject}: the token server's response contains no token`)
}

function tryParseJson(body: string): unknown {
  try {
    return JSON.parse(body)
  } catch {
    return undefined
  }
}
