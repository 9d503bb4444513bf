/**
 * Decides which registries to contact for a name, and which of them are insecure.
 *
 * Plain HTTP and unverified certificates are allowed only for loopback registries and those that
 * the operator configured (`--insecure-registry`, or a mirror with `http://`). Otherwise an
 * attacker on the network could read passwords and control which image a tag resolves to.
 */
import { lookup } from 'node:dns/promises'
import type { RegistryCredentials } from '../interfaces.ts'
import { bareHostname, isInNetwork, isLoopback, portOf } from './transport/hosts.ts'

/** The daemon's registry options, which match those of dockerd. */
export interface RegistrySettings {
  /** Base URLs that are tried before Docker Hub. */
  readonly mirrors: readonly string[]
  /** Registries that need no verified TLS, as `host` (any port), `host:port` or a CIDR block. */
  readonly insecure: readonly string[]
}

/** A registry or mirror. */
export interface Endpoint {
  /** `host` or `host:port`, for URLs and messages. */
  readonly host: string
  /** If the protocol is not known, HTTPS is tried first. */
  readonly protocol?: 'http:' | 'https:'
  /** The path before `/v2/` in a mirror's URLs, such as `/repository/hub`. */
  readonly pathPrefix?: string
  /** Whether the endpoint may receive the user's credentials. False for mirrors. */
  readonly allowsCredentials: boolean
}

/** Docker Hub's host in image names. */
const HUB_NAME = 'docker.io'
/** The host of Docker Hub's registry API. */
export const HUB_HOST = 'registry-1.docker.io'
const HUB: Endpoint = { host: HUB_HOST, protocol: 'https:', allowsCredentials: true }

/** Other names under which clients store the credentials for Docker Hub. */
const HUB_ALIASES = new Set([HUB_NAME, 'index.docker.io', 'registry.hub.docker.com'])

const SERVER_ADDRESS = /^(?:https?:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\])(?::\d+)?)(?:\/.*)?$/i

/**
 * Parses a client's server address (`nas`, `https://nas:5000/v2/`, or empty for Docker Hub). A word
 * without a dot counts as a host here, although it would not in an image name. Returns undefined if
 * the address is malformed.
 */
export function parseServerAddress(address: string): Endpoint | undefined {
  const host = address === '' ? HUB_NAME : SERVER_ADDRESS.exec(address)?.[1]?.toLowerCase()
  if (host === undefined || !URL.canParse(`https://${host}`)) return undefined
  return HUB_ALIASES.has(host) ? HUB : { host, allowsCredentials: true }
}

/**
 * Whether the credentials may be sent to `endpoint`. They are never sent to a mirror, or to a
 * registry other than the one that they belong to.
 */
export function maySendCredentials(
  endpoint: Endpoint,
  { serverAddress }: RegistryCredentials,
): boolean {
  if (!endpoint.allowsCredentials) return false
  if (serverAddress === undefined) return true
  const [named, target] = [serverAddress, endpoint.host].map((address) =>
    parseServerAddress(address)?.host.replace(/:443$/, ''),
  )
  return named !== undefined && named === target
}

/** Splits a repository name into host and path: `docker.io` and `library/web`. */
export function splitName(name: string): { readonly host: string; readonly path: string } {
  const slash = name.indexOf('/')
  return { host: name.slice(0, slash), path: name.slice(slash + 1) }
}

/** Returns the endpoints for a registry host, in order of preference. */
export function endpointsFor(host: string, { mirrors }: RegistrySettings): readonly Endpoint[] {
  if (host !== HUB_NAME) return [{ host, allowsCredentials: true }]
  return [...mirrors.map(parseMirror), HUB]
}

/**
 * Whether `host` (`name` or `name:port`) may use plain HTTP or an unverified certificate. Its name
 * is resolved only if a network is listed, and a name that does not resolve is not in any.
 */
export async function isInsecure(
  host: string,
  { insecure }: Pick<RegistrySettings, 'insecure'>,
): Promise<boolean> {
  const url = new URL(`https://${host}`)
  const hostname = bareHostname(url)
  const names = new Set([host.toLowerCase(), url.hostname, `${url.hostname}:${portOf(url)}`])
  if (isLoopback(hostname) || insecure.some((entry) => names.has(entry.toLowerCase()))) return true
  const networks = insecure.filter((entry) => entry.includes('/'))
  if (networks.length === 0 || host === HUB_HOST) return false
  const addresses = await lookup(hostname, { all: true }).catch(() => [])
  return addresses.some(({ address }) => networks.some((network) => isInNetwork(address, network)))
}

function parseMirror(url: string): Endpoint {
  const { host, protocol, pathname } = new URL(url)
  return {
    host,
    protocol: protocol === 'http:' ? 'http:' : 'https:',
    pathPrefix: pathname.replace(/\/+$/, ''),
    allowsCredentials: false,
  }
}
