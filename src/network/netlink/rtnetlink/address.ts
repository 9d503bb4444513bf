/** Converts IP and MAC addresses between text and bytes. IPv6 is formatted as in RFC 5952. */
import { isIPv4, isIPv6 } from 'node:net'
import ipaddr from 'ipaddr.js'
import { SwarmError } from '../../../base/errors.ts'
import { malformed } from '../netlink-error.ts'

/** The kernel's address family numbers. */
export const AF_UNSPEC = 0
export const AF_INET = 2
export const AF_BRIDGE = 7
export const AF_INET6 = 10

const IPV6_BYTES = 16
const DOT = '.'.charCodeAt(0)
const ZERO = '0'.charCodeAt(0)

/** Returns the kernel's family number for an address. @throws INVALID_ARGUMENT */
export function familyOf(address: string): number {
  if (isIPv4(address)) return AF_INET
  if (isIPv6(address)) return AF_INET6
  throw new SwarmError('INVALID_ARGUMENT', `"${address}" is not an IPv4 or IPv6 address`)
}

/** Converts an address to 4 or 16 bytes. @throws INVALID_ARGUMENT */
export function addressBytes(address: string): Uint8Array {
  if (familyOf(address) === AF_INET) return ipv4Bytes(address)
  // ipaddr.js rejects some valid zone names, and reads `::a.b.c.d` as `::ffff:a.b.c.d`.
  const text = address.replace(/%.*/, '').replace(/^::(?=\d+\.)/, '0::')
  return new Uint8Array(ipaddr.IPv6.parse(text).toByteArray())
}

/**
 * Parses a valid IPv4 address. This is three times as fast as ipaddr.js, which matters for tables
 * with tens of thousands of addresses.
 */
function ipv4Bytes(address: string): Uint8Array {
  const bytes = new Uint8Array(4)
  let index = 0
  for (let offset = 0; offset < address.length; offset += 1) {
    const code = address.charCodeAt(offset)
    if (code === DOT) index += 1
    else bytes[index] = (bytes[index] ?? 0) * 10 + (code - ZERO)
  }
  return bytes
}

/** Formats the first 4 bytes (`AF_INET`) or 16 bytes (`AF_INET6`). @throws EBADMSG if too short */
export function addressText(family: number, bytes: Uint8Array): string {
  if (family === AF_INET && bytes.length >= 4) return bytes.subarray(0, 4).join('.')
  if (family !== AF_INET6 || bytes.length < IPV6_BYTES) {
    throw malformed(`address of family ${family} in ${bytes.length} bytes`)
  }
  return new ipaddr.IPv6([...bytes.subarray(0, IPV6_BYTES)]).toRFC5952String()
}

/**
 * Normalises an address, so that equal addresses compare equal as text. @throws INVALID_ARGUMENT
 */
export function canonicalAddress(address: string): string {
  return isIPv4(address) ? address : addressText(AF_INET6, addressBytes(address))
}

/** Converts a MAC address such as `02:aa:00:00:00:01` to 6 bytes. @throws INVALID_ARGUMENT */
export function macBytes(mac: string): Uint8Array {
  if (!/^[0-9a-f]{2}(?::[0-9a-f]{2}){5}$/i.test(mac)) {
    throw new SwarmError('INVALID_ARGUMENT', `MAC address "${mac}" must be six hexadecimal bytes`)
  }
  return Uint8Array.from(mac.split(':'), (byte) => Number.parseInt(byte, 16))
}

/** Formats a link-layer address of any length. */
export function macText(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(':')
}

/** An address with a prefix length. */
export interface Prefix {
  readonly address: string
  readonly bits: number
}

/**
 * Parses `10.32.1.0/24`. Without a length, the prefix is a single address. @throws INVALID_ARGUMENT
 */
export function parsePrefix(text: string): Prefix {
  const [address = '', bitsText, ...rest] = text.split('/')
  const maxBits = familyOf(address) === AF_INET ? 32 : 128
  const bits = bitsText === undefined ? maxBits : Number(bitsText)
  const isDigits = bitsText === undefined || /^\d{1,3}$/.test(bitsText)
  if (!isDigits || bits > maxBits || rest.length > 0) {
    throw new SwarmError('INVALID_ARGUMENT', `prefix "${text}" must have the form address/length`)
  }
  return { address, bits }
}
