/**
 * Encodes the fields of nf_tables keys and values. In a tuple, each field is padded to 4 bytes.
 * Addresses and ports are in network byte order. Marks and the results of `numgen` and `jhash` are
 * in host byte order.
 */
import { SwarmError } from '../../../base/errors.ts'
import { addressBytes, macBytes } from '../rtnetlink/address.ts'
import { IS_LITTLE_ENDIAN } from '../byte-order.ts'
import { PROTOCOL_NUMBER } from '../generic/ipvs-layout.ts'

const INTERFACE_NAME_BYTES = 16

/** Encodes an address, as matched by `ip daddr` or `ip6 saddr`. @throws INVALID_ARGUMENT */
export function addressField(address: string): Uint8Array {
  return addressBytes(address)
}

/** Encodes a protocol, as matched by `meta l4proto`. */
export function protocolField(protocol: keyof typeof PROTOCOL_NUMBER): Uint8Array {
  return Uint8Array.of(PROTOCOL_NUMBER[protocol])
}

/** Encodes a port, as matched by `th dport`. @throws INVALID_ARGUMENT */
export function portField(port: number): Uint8Array {
  if (!Number.isInteger(port) || port < 0 || port > 65_535) {
    throw new SwarmError('INVALID_ARGUMENT', `port ${port} is not between 0 and 65535`)
  }
  return Uint8Array.of(port >> 8, port & 0xff)
}

/** Encodes a number for `meta mark`, `numgen` or `jhash`: 32 bits in host byte order. */
export function numberField(value: number): Uint8Array {
  const bytes = new Uint8Array(4)
  new DataView(bytes.buffer).setUint32(0, value, IS_LITTLE_ENDIAN)
  return bytes
}

/** Encodes a MAC address, as matched by `ether saddr`. @throws INVALID_ARGUMENT */
export function macField(mac: string): Uint8Array {
  return macBytes(mac)
}

/** Encodes a device name for `iifname`, padded with zeros. @throws INVALID_ARGUMENT */
export function interfaceField(name: string): Uint8Array {
  const encoded = new TextEncoder().encode(name)
  if (encoded.length >= INTERFACE_NAME_BYTES) {
    throw new SwarmError('INVALID_ARGUMENT', `device name "${name}" is too long`)
  }
  const bytes = new Uint8Array(INTERFACE_NAME_BYTES)
  bytes.set(encoded)
  return bytes
}

function paddedLength(length: number): number {
  return (length + 3) & ~3
}

/** Concatenates the fields of a key or value, padding each one unless it is the only field. */
export function concatFields(fields: readonly Uint8Array[]): Uint8Array {
  const [only] = fields
  if (only !== undefined && fields.length === 1) return only
  const bytes = new Uint8Array(fields.reduce((sum, field) => sum + paddedLength(field.length), 0))
  let offset = 0
  for (const field of fields) {
    bytes.set(field, offset)
    offset += paddedLength(field.length)
  }
  return bytes
}
