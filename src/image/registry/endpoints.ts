/**
 * Which registries are asked for a name, and whether they may be asked without encryption.
 *
 * Plain HTTP is for this machine's own registries and for those that the operator named
 * (`--insecure-registry`, or a mirror with `http://`). Who reads or changes the traffic could
 * otherwise learn passwords, and say what a tag means.
 */
import { registryHost } from '../../formats/image-registry.ts'
import type { RegistryCredentials } from '../ports.ts'
import { parseReference } from '../oci/reference.ts'

/** The daemon's options, as dockerd has them. */
export interface RegistrySettings {
  /** Base URLs that are asked before Docker Hub. */
  readonly mirrors: readonly string[]
  /** `host` (any port) or `host:port` that may be asked by plain HTTP. */
  readonly insecure: readonly string[]
}

/** A place to ask. */
export interface Endpoint {
  /** `host` or `host:port`, for URLs and messages. */
  readonly host: string
  /** Where it is known; else HTTPS is tried first. */
  readonly protocol?: 'http:' | 'https:'
  /** It has the user's account: mirrors have not. */
  readonly takesCredentials: boolean
}

/** Docker Hub, as names spell it. */
const HUB_NAME = 'docker.io'
/** The registry behind it. */
export const HUB_HOST = 'registry-1.docker.io'
const HUB: Endpoint = { host: HUB_HOST, protocol: 'https:', takesCredentials: true }

/** Other names under which clients store the credentials for Docker Hub. */
const HUB_ALIASES = new Set([HUB_NAME, 'index.docker.io', 'registry.hub.docker.com'])

const SERVER_ADDRESS = /^(?:https?:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\])(?::\d+)?)(?:\/.*)?$/i

/**
 * The registry that a client means by a server address (`nas`, `https://nas:5000/v2/`; empty for
 * Docker Hub). Unlike in an image name, a word without a dot is a host.
 * Returns undefined if the address is malformed.
 */
export function endpointAt(address: string): Endpoint | undefined {
  const host = address === '' ? HUB_NAME : SERVER_ADDRESS.exec(address)?.[1]?.toLowerCase()
  if (host === undefined || !URL.canParse(`https://${host}`)) return undefined
  return HUB_ALIASES.has(host) ? HUB : { host, takesCredentials: true }
}

/** Whether `credentials` may be sent to `endpoint`: not to a mirror, nor if they name another. */
export function mayReceive(endpoint: Endpoint, { serverAddress }: RegistryCredentials): boolean {
  if (!endpoint.takesCredentials) return false
  if (serverAddress === undefined) return true
  const [named, asked] = [serverAddress, endpoint.host].map((address) =>
    endpointAt(address)?.host.replace(/:443$/, ''),
  )
  return named !== undefined && named === asked
}

/** A repository's registry and its path there: `docker.io`, `library/web`. */
export function splitName(name: string): { readonly host: string; readonly path: string } {
  const slash = name.indexOf('/')
  return { host: name.slice(0, slash), path: name.slice(slash + 1) }
}

/** The places for a repository, best first. */
export function endpointsOf(host: string, { mirrors }: RegistrySettings): readonly Endpoint[] {
  if (host !== HUB_NAME) return [{ host, takesCredentials: true }]
  return [...mirrors.map(mirrorOf), HUB]
}

/**
 * The places that a node asks by itself, for a service. `web:1` may be the name of an image that
 * somebody is about to load, so a stranger's image of that name on Docker Hub is not run for it:
 * only a name with a host (`docker.io/library/web:1`), or an operator's mirror, leads out of the
 * swarm.
 */
export function endpointsForService(
  reference: string,
  options: RegistrySettings,
): readonly Endpoint[] {
  if (registryHost(reference) === undefined) return options.mirrors.map(mirrorOf)
  return endpointsOf(splitName(parseReference(reference).name).host, options)
}

/** Whether `host` (`name`, `name:port`) may be asked by plain HTTP. */
export function mayBePlain(
  host: string,
  { insecure }: Pick<RegistrySettings, 'insecure'>,
): boolean {
  const name = host.replace(/:\d+$/, '')
  const isLoopback = name === 'localhost' || name === '[::1]' || /^127(\.\d{1,3}){3}$/.test(name)
  return isLoopback || insecure.includes(host) || insecure.includes(name)
}

function mirrorOf(url: string): Endpoint {
  const { host, protocol } = new URL(url)
  return {
    host,
    protocol: protocol === 'http:' ? 'http:' : 'https:',
    takesCredentials: false,
  }
}
