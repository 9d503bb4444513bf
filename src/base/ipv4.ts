/**
 * IPv4 addresses and ranges. ipaddr.js parses and formats them. Ranges are kept as plain numbers,
 * because they are checked for every packet and the library cannot count or merge them.
 */
import { isIPv4 } from 'node:net'
import ipaddr from 'ipaddr.js'
import { SwarmError } from './errors.ts'

/** A CIDR block. */
export interface Ipv4Range {
  /** The first address. */
  readonly base: number
  /** The prefix length in bits. */
  readonly prefix: number
  /** Number of addresses. */
  readonly size: number
}

const DOTTED_QUAD = /^\d{1,3}(?:\.\d{1,3}){3}$/
const LEADING_ZEROS = /\b0+(?=\d)/g

/**
 * Parses `a.b.c.d` into a number, or returns undefined if the text is not an IPv4 address. Octets
 * are always decimal. On its own, ipaddr.js would read `010` as octal and accept hex and short
 * forms.
 */
export function parseIpv4(text: string): number | undefined {
  if (!DOTTED_QUAD.test(text)) return undefined
  const decimal = text.replace(LEADING_ZEROS, '')
  if (!isIPv4(decimal)) return undefined
  return ipaddr.IPv4.parse(decimal).octets.reduce((sum, octet) => sum * 256 + octet, 0)
}

/** Parses `a.b.c.d/n`, dropping the host bits. Returns undefined if the text is invalid. */
export function parseIpv4Range(text: string): Ipv4Range | undefined {
  const [address = '', length = '', ...rest] = text.split('/')
  const number = parseIpv4(address)
  const prefix = Number(length)
  if (number === undefined || !/^\d{1,2}$/.test(length) || prefix > 32 || rest.length > 0) {
    return undefined
  }
  const size = 2 ** (32 - prefix)
  return { base: Math.floor(number / size) * size, prefix, size }
}

/** Converts `a.b.c.d` to a number. @throws INVALID_ARGUMENT */
export function ipv4Number(address: string): number {
  const number = parseIpv4(address)
  if (number !== undefined) return number
  throw new SwarmError('INVALID_ARGUMENT', `address "${address}": not a valid IPv4 address`)
}

/** Parses the range `a.b.c.d/n` or the single address `a.b.c.d`. @throws INVALID_ARGUMENT */
export function ipv4Range(text: string): Ipv4Range {
  const range = parseIpv4Range(text.includes('/') ? text : `${text}/32`)
  if (range !== undefined) return range
  throw new SwarmError('INVALID_ARGUMENT', `range "${text}": not a valid IPv4 CIDR range`)
}

/** Formats a number as `a.b.c.d`. */
export function formatIpv4(number: number): string {
  return new ipaddr.IPv4([24, 16, 8, 0].map((shift) => (number >>> shift) & 0xff)).toString()
}

/** Formats a range as `a.b.c.d/n`. */
export function formatCidr({ base, prefix }: Ipv4Range): string {
  return `${formatIpv4(base)}/${prefix}`
}

/** Whether the address `number` is in `range`. */
export function isInRange(
  number: number | undefined,
  { base, size }: Pick<Ipv4Range, 'base' | 'size'>,
): boolean {
  return number !== undefined && number >= base && number < base + size
}

/** Whether two ranges share an address. */
export function rangesOverlap(
  a: Pick<Ipv4Range, 'base' | 'size'>,
  b: Pick<Ipv4Range, 'base' | 'size'>,
): boolean {
  return a.base < b.base + b.size && b.base < a.base + a.size
}

/** Returns the subnet of an address: `10.1.2.0/24` for `10.1.2.3/24`. @throws INVALID_ARGUMENT */
export function subnetOf(cidr: string): string {
  return formatCidr(ipv4Range(cidr))
}

/**
 * Returns a node subnet's first address, which is the node's tunnel endpoint.
 * @throws INVALID_ARGUMENT
 */
export function baseAddressOf(subnet: string): string {
  return formatIpv4(ipv4Range(subnet).base)
}

/**
 * Returns a node subnet's second address, which is its gateway and DNS server.
 * @throws INVALID_ARGUMENT
 */
export function gatewayOf(subnet: string): string {
  return formatIpv4(ipv4Range(subnet).base + 1)
}

/** An inclusive range of addresses, as numbers. */
export interface AddressSpan {
  readonly first: number
  readonly last: number
}

/** Merges ranges into sorted spans that neither overlap nor touch. */
export function mergedRanges(ranges: readonly string[]): AddressSpan[] {
  const merged: { first: number; last: number }[] = []
  const sorted = ranges.map(ipv4Range).toSorted((a, b) => a.base - b.base)
  for (const { base, size } of sorted) {
    const last = base + size - 1
    const previous = merged.at(-1)
    if (previous !== undefined && base <= previous.last + 1)
      previous.last = Math.max(previous.last, last)
    else merged.push({ first: base, last })
  }
  return merged
}

/** The size of the largest real network, 10.0.0.0/8. */
const NETWORK_SIZE_MAX = 2 ** 24

/**
 * Whether a route to this range is a default route, or one of the `/1` routes with which VPNs
 * override the default route. Such a route does not indicate which ranges are in use.
 */
export function isDefaultRoute({ size }: Pick<Ipv4Range, 'size'>): boolean {
  return size > NETWORK_SIZE_MAX
}
