/** Decodes `X-Registry-Auth`, the header in which the docker CLI sends registry credentials. */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { RegistryCredentials } from '../../image/interfaces.ts'
import { isRecord } from '../../store/plain-value.ts'
import { tryParseJson } from '../../base/json.ts'

const text = z.string().nullish()
const headerSchema = z.object({
  username: text,
  password: text,
  auth: text,
  identitytoken: text,
  registrytoken: text,
  serveraddress: text,
})

/** Returns undefined if the client has no credentials for the registry. @throws INVALID_ARGUMENT */
export function decodeRegistryAuth(header: string): RegistryCredentials | undefined {
  if (header === '') return undefined
  const json = tryParseJson(Buffer.from(header, 'base64url').toString())
  return decodeCredentials(json, 'X-Registry-Auth: must be JSON in base64url')
}

/** Decodes credentials from a client's JSON. @throws INVALID_ARGUMENT with `errorMessage` */
export function decodeCredentials(
  json: unknown,
  errorMessage: string,
): RegistryCredentials | undefined {
  const parsed = headerSchema.safeParse(withLowerCaseKeys(json))
  if (!parsed.success) throw new SwarmError('INVALID_ARGUMENT', errorMessage)
  const { username, password, auth, identitytoken, registrytoken, serveraddress } = parsed.data
  const [name = '', ...rest] = Buffer.from(auth ?? '', 'base64')
    .toString()
    .split(':')
  const credentials = {
    username: username || name,
    password: password || rest.join(':'),
    identityToken: identitytoken ?? '',
    registryToken: registrytoken ?? '',
  }
  if (Object.values(credentials).every((field) => field === '')) return undefined
  return serveraddress ? { ...credentials, serverAddress: serveraddress } : credentials
}

/** The `serveraddress` of a login request; empty for Docker Hub. */
export function decodeServerAddress(json: unknown): string {
  return headerSchema.safeParse(withLowerCaseKeys(json)).data?.serveraddress ?? ''
}

/**
 * Lower-cases the keys, because dockerd ignores their case and some clients send `serverAddress`.
 */
function withLowerCaseKeys(json: unknown): unknown {
  if (!isRecord(json)) return json
  return Object.fromEntries(Object.entries(json).map(([key, value]) => [key.toLowerCase(), value]))
}
