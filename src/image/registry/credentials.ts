/**
 * What a registry asks of those who come: nothing, a password, or a token that another server gives
 * out. Sources: RFC 7235; distribution `docs/spec/auth/token.md`, `oauth.md`.
 */
import { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { RegistryCredentials } from '../ports.ts'

/** What a registry wants, from `WWW-Authenticate`. */
type Challenge =
  | { readonly type: 'basic' }
  | { readonly type: 'bearer'; readonly realm: string; readonly service: string; scope: string }

const text = z.string().nullish()
const tokenSchema = z.object({ token: text, access_token: text })

/** What `WWW-Authenticate` asks for; a token before a password. Undefined: nothing that we know. */
export function challengeOf(header: string): Challenge | undefined {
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

/** `Authorization` for a password. */
export function basicAuthorization({ username, password }: RegistryCredentials): string {
  return `Basic ${Buffer.from(`${username}:${password}`).toString('base64')}`
}

/** The request that gets a token. */
export function tokenRequest(
  { realm, service, scope }: Challenge & { readonly type: 'bearer' },
  credentials: RegistryCredentials | undefined,
): { readonly url: URL; readonly init: RequestInit } {
  const url = new URL(realm)
  const asked = { ...(service !== '' && { service }), ...(scope !== '' && { scope }) }
  if (credentials !== undefined && credentials.identityToken !== '') {
    const refresh = { grant_type: 'refresh_token', refresh_token: credentials.identityToken }
    const body = new URLSearchParams({ ...refresh, ...asked, client_id: 'skein' })
    return { url, init: { method: 'POST', body } }
  }
  for (const [name, value] of Object.entries(asked)) url.searchParams.set(name, value)
  if (credentials === undefined || credentials.username === '') return { url, init: {} }
  return { url, init: { headers: { Authorization: basicAuthorization(credentials) } } }
}

/** The token in the answer of a token server. @throws UNAVAILABLE */
export function tokenOf(answer: string, subject: string): string {
  const found = tokenSchema.safeParse(maybeJson(answer))
  const token = found.data?.token || found.data?.access_token
  if (token) return token
  throw new SwarmError('UNAVAILABLE', `${subject}: its token server answers without a token`)
}

function maybeJson(given: string): unknown {
  try {
    return JSON.parse(given)
  } catch {
    return undefined
  }
}
