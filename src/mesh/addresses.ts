/**
 * `host:port` as people write it, multiaddrs as libp2p wants them. An address never contains the
 * peer id: it is a hint where somebody might be found, the key says who it is.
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

/** A place to listen at or to dial. IPv6 addresses without brackets. */
export interface HostPort {
  readonly host: string
  readonly port: number
}

/**
 * Reads `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address; one of a single link needs
 * its interface, as in `fe80::1%eth0`. @throws INVALID_ARGUMENT
 */
export function parseHostPort(text: string, defaultPort: number = DEFAULT_MESH_PORT): HostPort {
  if (isIP(text) === 6) return { host: specific(text), port: defaultPort }
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+))(?::(\d{1,5}))?$/.exec(text)
  const host = match?.[1] ?? match?.[2] ?? ''
  if (match?.[1] !== undefined ? isIP(host) !== 6 : !isHost(host)) {
    throw new SwarmError('INVALID_ARGUMENT', `address "${text}": is not host:port`)
  }
  const port = match?.[3] === undefined ? defaultPort : Number(match[3])
  if (port > 65_535) {
    throw new SwarmError('INVALID_ARGUMENT', `address "${text}": port is above 65535`)
  }
  return { host: specific(host), port }
}

/** @throws INVALID_ARGUMENT for an address that several links may have, without its interface */
function specific(host: string): string {
  if (isIP(host) !== 6 || host.includes('%') || !isLinkLocal(host)) return host
  const reason = `is valid on one link only; name the interface, as in ${host}%eth0`
  throw new SwarmError('INVALID_ARGUMENT', `address "${host}": ${reason}`)
}

/** `host:port` with IPv6 in brackets. */
export function hostPortText({ host, port }: HostPort): string {
  return isIP(host) === 6 ? `[${host}]:${port}` : `${host}:${port}`
}

/**
 * `/ip4/…/tcp/…`, `/ip6/…/tcp/…` or `/dns/…/tcp/…`. An address with its interface stands as a name:
 * libp2p would drop the interface, and leaves names to the system, which understands it.
 */
export function multiaddrOf({ host, port }: HostPort): string {
  if (host.includes('%')) return `/dns6/${host}/tcp/${port}`
  const version = isIP(host)
  return `/${version === 0 ? 'dns' : `ip${version}`}/${host}/tcp/${port}`
}

/**
 * The host and port of a TCP multiaddr; a trailing `/p2p/…` is ignored. @throws INVALID_ARGUMENT
 */
export function hostPortOf(text: string): HostPort {
  const match = MULTIADDR.exec(withoutPeerId(text))
  if (match?.[2] === undefined || match[3] === undefined || Number(match[3]) > 65_535) {
    throw new SwarmError('INVALID_ARGUMENT', `address "${text}": is not a TCP multiaddr`)
  }
  return { host: match[2], port: Number(match[3]) }
}

/** Where to listen: all addresses are those of both families. */
export function listenMultiaddrs({ host, port }: HostPort): readonly string[] {
  const hosts = isWildcard(host) ? ['0.0.0.0', '::'] : [host]
  return hosts.map((one) => multiaddrOf({ host: one, port }))
}

/** Whether `host` stands for all addresses. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

/** The IP address in a multiaddr that begins with one. */
export function ipOf(address: string): string | undefined {
  return /^\/(?:ip[46]|dns6(?=\/[^/]*%))\/([^/%]+)/.exec(address)?.[1]
}

/**
 * Where a connection comes from, for limits: an IPv4 address, or the first 64 bits of an IPv6 one,
 * since who has one of those has them all. Empty for connections through other members.
 */
export function sourceOf(remoteAddress: string): string {
  const host = ipOf(remoteAddress) ?? ''
  const isLocal = host.startsWith('fe80:') || host.startsWith('::ffff:')
  if (isIP(host) !== 6 || isLocal) return host
  const groups = ipaddr.IPv6.parse(host).toNormalizedString().split(':')
  return `${groups.slice(0, 4).join(':')}::/64`
}

/** `text` without its `/p2p/…` part. */
export function withoutPeerId(text: string): string {
  return text.replace(/\/p2p\/[^/]+$/, '')
}

function isHost(text: string): boolean {
  return isIP(text) === 4 || HOST_NAME.test(text)
}
