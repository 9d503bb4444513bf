/**
 * Converts between the `host:port` form that users type and the multiaddrs that libp2p needs. An
 * address never contains the peer ID, because an address is only a hint at where a node might be.
 * Nodes are identified by their keys.
 */
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import { SwarmError } from '../base/errors.ts'
import { isLinkLocal } from '../host/host-addresses.ts'

/** Docker's port for cluster traffic. */
export const DEFAULT_MESH_PORT = 2377

const HOST_NAME =
  /^(?=.{1,253}$)[0-9a-z_]([0-9a-z_-]*[0-9a-z_])?(\.[0-9a-z_]([0-9a-z_-]*[0-9a-z_])?)*$/i
const MULTIADDR = /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/(\d{1,5})$/

/** An address to listen on or dial. IPv6 hosts have no brackets. */
export interface HostPort {
  readonly host: string
  readonly port: number
}

/**
 * Parses `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address. A link-local address must
 * name its interface, as in `fe80::1%eth0`.
 * @throws INVALID_ARGUMENT
 */
export function parseHostPort(text: string, defaultPort: number = DEFAULT_MESH_PORT): HostPort {
  if (isIP(text) === 6) return { host: requireInterface(text), port: defaultPort }
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+))(?::(\d{1,5}))?$/.exec(text)
  const host = match?.[1] ?? match?.[2] ?? ''
  if (match?.[1] !== undefined ? isIP(host) !== 6 : !isHost(host)) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid address "${text}": expected HOST[:PORT]`)
  }
  const port = match?.[3] === undefined ? defaultPort : Number(match[3])
  if (port > 65_535) {
    throw new SwarmError('INVALID_ARGUMENT', `address "${text}": port is greater than 65535`)
  }
  return { host: requireInterface(host), port }
}

/**
 * Returns `host` unchanged.
 * @throws INVALID_ARGUMENT for a link-local address without an interface
 */
function requireInterface(host: string): string {
  if (isIP(host) !== 6 || host.includes('%') || !isLinkLocal(host)) return host
  const reason = `a link-local address must specify its interface, as in ${host}%eth0`
  throw new SwarmError('INVALID_ARGUMENT', `address "${host}": ${reason}`)
}

/** Formats `host:port`, with an IPv6 host in brackets. */
export function formatHostPort({ host, port }: HostPort): string {
  return isIP(host) === 6 ? `[${host}]:${port}` : `${host}:${port}`
}

/**
 * Builds `/ip4/…/tcp/…`, `/ip6/…/tcp/…` or `/dns/…/tcp/…`. An address with an interface
 * (`fe80::1%eth0`) is written as a DNS name. libp2p would drop the interface from an IP address,
 * but it passes names to the system resolver, which understands that syntax.
 */
export function buildMultiaddr({ host, port }: HostPort): string {
  if (host.includes('%')) return `/dns6/${host}/tcp/${port}`
  const version = isIP(host)
  return `/${version === 0 ? 'dns' : `ip${version}`}/${host}/tcp/${port}`
}

/** Formats a TCP multiaddr as `host:port` for a message. Other text is returned unchanged. */
export function describeMultiaddr(text: string): string {
  const [, , host, port] = MULTIADDR.exec(withoutPeerId(text)) ?? []
  return host === undefined ? text : formatHostPort({ host, port: Number(port) })
}

/**
 * Parses the host and port of a TCP multiaddr, ignoring a trailing `/p2p/…`.
 * @throws INVALID_ARGUMENT
 */
export function parseMultiaddr(text: string): HostPort {
  const match = MULTIADDR.exec(withoutPeerId(text))
  if (match?.[2] === undefined || match[3] === undefined || Number(match[3]) > 65_535) {
    throw new SwarmError('INVALID_ARGUMENT', `address "${text}" is not a TCP multiaddr`)
  }
  return { host: match[2], port: Number(match[3]) }
}

/** Returns the multiaddrs to listen on. A wildcard covers both IPv4 and IPv6. */
export function listenMultiaddrs({ host, port }: HostPort): readonly string[] {
  const hosts = isWildcard(host) ? ['0.0.0.0', '::'] : [host]
  return hosts.map((listenHost) => buildMultiaddr({ host: listenHost, port }))
}

/** Whether `host` is a wildcard address. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

/** Returns the IP address at the start of a multiaddr, if it has one. */
export function ipOf(address: string): string | undefined {
  return /^\/(?:ip[46]|dns6(?=\/[^/]*%))\/([^/%]+)/.exec(address)?.[1]
}

/**
 * Returns the source of a connection for rate limiting: the IPv4 address, or the /64 prefix of an
 * IPv6 address, since one host typically controls the whole prefix. Empty for relayed connections.
 */
export function rateLimitKey(remoteAddress: string): string {
  const host = ipOf(remoteAddress) ?? ''
  const isLocal = host.startsWith('fe80:') || host.startsWith('::ffff:')
  if (isIP(host) !== 6 || isLocal) return host
  const groups = ipaddr.IPv6.parse(host).toNormalizedString().split(':')
  return `${groups.slice(0, 4).join(':')}::/64`
}

/** Returns `text` without its `/p2p/…` part. */
export function withoutPeerId(text: string): string {
  return text.replace(/\/p2p\/[^/]+$/, '')
}

function isHost(text: string): boolean {
  return isIP(text) === 4 || HOST_NAME.test(text)
}
