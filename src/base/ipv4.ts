/**
 * IPv4 addresses and ranges, as plain numbers. They are checked for every packet and converted for
 * every task that is placed, which would take several times as long with ipaddr.js.
 */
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

const DOT = 46
const DIGIT_ZERO = 48

/**
 * Parses `a.b.c.d` into a number, or returns undefined if the text is not an IPv4 address. Octets
 * are always decimal, even with leading zeros.
 */
export function parseIpv4(text: string): number | undefined {
  let number = 0
  let dots = 0
  let octet = 0
  let digits = 0
  for (let index = 0; index < text.length; index += 1) {
    const code = text.charCodeAt(index)
    if (code === DOT && digits > 0) {
      number = number * 256 + octet
      dots += 1
      octet = 0
      digits = 0
    } else {
      const digit = code - DIGIT_ZERO
      octet = octet * 10 + digit
      digits += 1
      if (digit < 0 || digit > 9 || digits > 3 || octet > 255) return undefined
    }
  }
  return dots === 3 && digits > 0 ? number * 256 + octet : undefined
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
  return `${number >>> 24}.${(number >>> 16) & 0xff}.${(number >>> 8) & 0xff}.${number & 0xff}`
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
