/**
 * Addresses and CIDR blocks of either IP version, as big integers. Code that handles only IPv4 uses
 * the faster `ipv4.ts`.
 */
import { isIPv6 } from 'node:net'
import ipaddr from 'ipaddr.js'
import { SwarmError } from './errors.ts'
import { formatIpv4, parseIpv4 } from './ipv4.ts'

export type IpFamily = 'ipv4' | 'ipv6'

export const ADDRESS_BITS = { ipv4: 32, ipv6: 128 } as const

/** A CIDR block. A single address is a block whose prefix has all the bits. */
export interface IpBlock {
  readonly family: IpFamily
  readonly first: bigint
  readonly last: bigint
  /** The prefix length in bits. */
  readonly prefix: number
}

/** Returns the family of a valid address or block. */
export function ipFamily(text: string): IpFamily {
  return text.includes(':') ? 'ipv6' : 'ipv4'
}

/** Parses an address, or returns undefined if the text is invalid. */
export function parseIp(text: string): IpBlock | undefined {
  const family = ipFamily(text)
  const number = family === 'ipv6' ? parseIpv6(text) : parseIpv4(text)
  return number === undefined ? undefined : blockAt(family, BigInt(number), ADDRESS_BITS[family])
}

/** Parses `address/length`, dropping the host bits. Returns undefined if the text is invalid. */
export function parseIpBlock(text: string): IpBlock | undefined {
  const [, addressText = '', length = ''] = /^(.+)\/(\d{1,3})$/.exec(text) ?? []
  const address = parseIp(addressText)
  if (address === undefined || Number(length) > address.prefix) return undefined
  return blockAt(address.family, address.first, Number(length))
}

/** Parses a block or a single address. @throws INVALID_ARGUMENT */
export function ipBlock(text: string): IpBlock {
  const block = parseIpBlock(text) ?? parseIp(text)
  if (block !== undefined) return block
  throw new SwarmError('INVALID_ARGUMENT', `"${text}" is not an IP address or subnet`)
}

/** Returns the block with this prefix length that contains the address. */
export function blockAt(family: IpFamily, address: bigint, prefix: number): IpBlock {
  const hostMask = (1n << BigInt(ADDRESS_BITS[family] - prefix)) - 1n
  return { family, first: address & ~hostMask, last: address | hostMask, prefix }
}

/** Formats an address. IPv6 is formatted as in RFC 5952. */
export function formatIp(family: IpFamily, address: bigint): string {
  if (family === 'ipv4') return formatIpv4(Number(address))
  const bytes = Buffer.from(address.toString(16).padStart(32, '0'), 'hex')
  return new ipaddr.IPv6([...bytes]).toRFC5952String()
}

export function formatIpBlock({ family, first, prefix }: IpBlock): string {
  return `${formatIp(family, first)}/${prefix}`
}

export function blocksOverlap(a: IpBlock, b: IpBlock): boolean {
  return a.family === b.family && a.first <= b.last && b.first <= a.last
}

export function blockContains(outer: IpBlock, inner: IpBlock): boolean {
  return outer.family === inner.family && outer.first <= inner.first && inner.last <= outer.last
}

function parseIpv6(text: string): bigint | undefined {
  if (!isIPv6(text) || text.includes('%')) return undefined
  return BigInt(`0x${Buffer.from(ipaddr.IPv6.parse(text).toByteArray()).toString('hex')}`)
}
