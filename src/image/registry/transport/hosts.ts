/** Classifies the hosts in URLs. */
import { BlockList, isIP } from 'node:net'

/** Returns the URL's host name or address, without the brackets of an IPv6 address. */
export function bareHostname({ hostname }: URL): string {
  return hostname.replace(/^\[(.*)\]$/, '$1')
}

export function portOf({ port, protocol }: URL): number {
  if (port !== '') return Number(port)
  return protocol === 'https:' ? 443 : 80
}

export function isLoopback(hostname: string): boolean {
  return (
    hostname === 'localhost' || isInNetwork(hostname, '127.0.0.0/8') || isInNetwork(hostname, '::1')
  )
}

/**
 * Whether `network`, an address or a CIDR block, contains `address`. False if either is malformed.
 */
export function isInNetwork(address: string, network: string): boolean {
  const [, base = '', bits] = /^([^/]+)(?:\/(\d+))?$/.exec(network) ?? []
  const version = isIP(base)
  const addressBits = version === 4 ? 32 : 128
  const prefix = Number(bits ?? addressBits)
  if (version === 0 || isIP(address) !== version || prefix > addressBits) return false
  const family = version === 4 ? 'ipv4' : 'ipv6'
  const list = new BlockList()
  list.addSubnet(base, prefix, family)
  return list.check(address, family)
}
