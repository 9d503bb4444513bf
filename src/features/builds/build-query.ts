/** Decodes the query and credentials of `POST /build`. Source: Docker Engine API, ImageBuild. */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { BuildOptions, RunSettings } from './interfaces.ts'
import type { RegistryCredentials } from '../../image/interfaces.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { decodeCredentials } from '../../api/images/registry-auth.ts'
import { RESERVED_KEY_RULE, findReservedKey } from '../../base/reserved-key.ts'
import { tryParseJson } from '../../base/json.ts'

/** A string that can be passed to a program. */
const argument = z.string().refine((text) => !text.includes('\0'))
const buildArgsSchema = z.record(z.string().regex(/^[^=\0]+$/), argument.nullable())
const ulimitsSchema = z.array(
  z.object({ Name: z.string().regex(/^[a-z]+$/), Soft: z.int(), Hard: z.int() }),
)

/** Parameters that cannot be obeyed, and without which the result would be wrong. */
const REFUSED: Readonly<Record<string, string>> = {
  remote: 'a remote context is not supported; download or clone it, and build the directory',
  outputs: '--output needs BuildKit; build with buildx instead',
  squash: '--squash is not supported; use a multi-stage build instead',
  securityopt: '--security-opt is not supported',
}

/** Parameters that cannot be obeyed, but do not affect the image. */
const IGNORED: Readonly<Record<string, string>> = {
  cachefrom: "--cache-from is ignored: only this node's build cache is used",
  cgroupparent: '--cgroup-parent is ignored: RUN steps have a cgroup of their own',
}

/** The values that clients send for an option that the user did not set. */
const UNSET = /^(?:|0|false|null|\[\]|\{\})$/i

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function decodeBuildOptions(request: ApiRequest): BuildOptions {
  const { query } = request
  assertSupported(query)
  const buildArgs = Object.entries(jsonParameter(query, 'buildargs', buildArgsSchema) ?? {})
  return {
    dockerfile: query.get('dockerfile') || undefined,
    tags: query.getAll('t').filter((tag) => tag !== ''),
    platforms: listParameter(query, 'platform'),
    target: query.get('target') || undefined,
    // The value is null if the user named an environment variable that is not set.
    buildArgs: new Map(
      buildArgs.flatMap(([name, value]) => (value === null ? [] : [[name, value]])),
    ),
    labels: jsonParameter(query, 'labels', z.record(z.string(), z.string())) ?? {},
    usesCache: !flag(request, 'nocache'),
    pulls: flag(request, 'pull'),
    run: decodeRunSettings(query),
  }
}

/** Returns a warning for each parameter that has no effect. */
export function buildWarnings({ query }: ApiRequest): readonly string[] {
  const warnings = Object.entries(IGNORED).flatMap(([name, text]) =>
    isSet(query, name) ? [text] : [],
  )
  // docker-py sends `rm=False` by default, and only the docker CLI writes a zero.
  if (query.get('rm') === '0') {
    warnings.push('--rm=false is ignored: intermediate containers are always removed')
  }
  if (query.get('networkmode') === 'none' && isSet(query, 'extrahosts')) {
    warnings.push('--add-host is ignored: RUN steps have no network')
  }
  if (query.get('networkmode') === 'bridge') {
    warnings.push("--network=bridge is ignored: RUN steps use the node's network")
  }
  return warnings
}

/** Decodes `X-Registry-Config`. @throws INVALID_ARGUMENT */
export function decodeRegistryConfig(header: string): ReadonlyMap<string, RegistryCredentials> {
  const message = 'X-Registry-Config: must be a JSON object in base64url'
  const text = Buffer.from(header, 'base64url').toString()
  const entries = Object.entries(parseJson(text, z.record(z.string(), z.unknown()), message) ?? {})
  return new Map(
    entries.flatMap(([address, json]) => {
      const credentials = decodeCredentials(json, message)
      return credentials === undefined ? [] : [[address, credentials]]
    }),
  )
}

/** Returns 0 if the parameter is not set. @throws INVALID_ARGUMENT */
export function integerParameter(query: URLSearchParams, name: string, min = 0): number {
  const text = query.get(name) || '0'
  if (/^-?\d{1,19}$/.test(text) && Number(text) >= min) return Number(text)
  throw invalid(`${name} must be an integer of at least ${min}, not ${JSON.stringify(text)}`)
}

function assertSupported(query: URLSearchParams): void {
  for (const [name, reason] of Object.entries(REFUSED)) {
    if (isSet(query, name)) throw new SwarmError('UNIMPLEMENTED', `build: ${reason}`)
  }
  if (!['', '1'].includes(query.get('version') ?? '')) {
    const advice = 'set DOCKER_BUILDKIT=0, or build with buildx and --load'
    throw new SwarmError('UNIMPLEMENTED', `build: this node does not include BuildKit; ${advice}`)
  }
  if (!['', 'default'].includes(query.get('isolation') ?? '')) {
    throw invalid('--isolation only applies to Windows')
  }
}

function decodeRunSettings(query: URLSearchParams): RunSettings {
  const network = query.get('networkmode') || 'default'
  if (!['default', 'bridge', 'host', 'none'].includes(network)) {
    const message = `build: RUN steps cannot join the network "${network}"; use host or none`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  return {
    network: network === 'none' ? 'none' : 'host',
    extraHosts: listParameter(query, 'extrahosts').map(decodeExtraHost),
    ulimits: jsonParameter(query, 'ulimits', ulimitsSchema) ?? [],
    memoryBytes: integerParameter(query, 'memory'),
    memorySwapBytes: integerParameter(query, 'memswap', -1),
    sharedMemoryBytes: integerParameter(query, 'shmsize'),
    cpuShares: integerParameter(query, 'cpushares'),
    cpuPeriodMicroseconds: integerParameter(query, 'cpuperiod'),
    cpuQuotaMicroseconds: integerParameter(query, 'cpuquota', -1),
    cpusetCpus: cpusetParameter(query, 'cpusetcpus'),
    cpusetMems: cpusetParameter(query, 'cpusetmems'),
  }
}

function decodeExtraHost(text: string): string {
  const [, host, address = ''] = /^([\w.-]+)[:=]\[?([\w.:-]+)\]?$/.exec(text) ?? []
  if (host === undefined) throw invalid(`--add-host ${JSON.stringify(text)}: expected HOST:ADDRESS`)
  // RUN steps share the node's network, so the node is at the loopback address.
  return `${host}:${address === 'host-gateway' ? '127.0.0.1' : address}`
}

function cpusetParameter(query: URLSearchParams, name: string): string {
  const text = query.get(name) ?? ''
  if (/^[\d,-]*$/.test(text)) return text
  throw invalid(`${name} must be a list such as 0-2,5`)
}

/** Reads a parameter that may be repeated or separated by commas. */
function listParameter(query: URLSearchParams, name: string): string[] {
  const items = query.getAll(name).flatMap((text) => text.split(','))
  return items.map((item) => item.trim()).filter((item) => item !== '')
}

function jsonParameter<T>(
  query: URLSearchParams,
  name: string,
  schema: z.ZodType<T>,
): T | undefined {
  return parseJson(query.get(name) ?? '', schema, `build: the ${name} parameter is malformed`)
}

function parseJson<T>(text: string, schema: z.ZodType<T>, message: string): T | undefined {
  if (findReservedKey(tryParseJson(text)) !== undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `${message}: ${RESERVED_KEY_RULE}`)
  }
  try {
    return schema.nullable().parse(JSON.parse(text || 'null')) ?? undefined
  } catch {
    // The parser's message could quote a password or a secret build argument.
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
}

function isSet(query: URLSearchParams, name: string): boolean {
  return !UNSET.test(query.get(name) ?? '')
}

function invalid(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `build: ${reason}`)
}
