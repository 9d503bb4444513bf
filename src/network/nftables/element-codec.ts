/**
 * Converts the elements of the table's maps to and from the kernel's byte format. This module is
 * pure.
 *
 *     vip_servers   address                         → goto chain
 *     port_servers  protocol, port                  → goto chain
 *     bound_servers address, protocol, port         → goto chain
 *     …_slots       the same key and a slot number  → address (vip), or address and port
 *
 * A slot number has 32 bits. Fields are padded to 4 bytes, and an IPv6 address takes 16 bytes. The
 * decoder accepts only elements that the encoder could write; any other bytes raise `EBADMSG`.
 */
import { NFT_PREFIX, nftName } from '../../host/kernel-names.ts'
import { AF_INET, AF_INET6, addressText } from '../netlink/rtnetlink/address.ts'
import { hostOrder } from '../netlink/byte-order.ts'
import { PROTOCOL_NUMBER } from '../netlink/generic/ipvs-layout.ts'
import { malformed } from '../netlink/netlink-error.ts'
import type { KernelElement, NftElement } from '../netlink/netfilter/nft-element.ts'
import {
  addressField,
  numberField,
  portField,
  protocolField,
} from '../netlink/netfilter/nft-field.ts'
import type { Element } from './difference.ts'
import type { Frontend, Target, Transport } from './placement.ts'
import type { AddressFamily } from '../interfaces.ts'
import type { FrontendKind, MapName } from './base-ruleset.ts'

const TRANSPORTS: readonly Transport[] = ['tcp', 'udp', 'sctp']
/** Sizes of a padded field and of an address. */
const FIELD_BYTES = 4
const ADDRESS_BYTES: Readonly<Record<AddressFamily, number>> = { ipv4: 4, ipv6: 16 }
/** Size of the protocol and port in each kind of key. */
const PORT_BYTES: Readonly<Record<FrontendKind, number>> = { vip: 0, port: 8, bound: 8 }

/** Identifies a map and its table's family. */
interface MapRef {
  readonly map: MapName
  readonly family: AddressFamily
}

/** Returns the map that holds an element. */
export function mapOf(element: Element): MapName {
  const { kind } = element.frontend
  return element.type === 'server' ? `${kind}_servers` : `${kind}_slots`
}

/** Encodes an element for insertion. */
export function encodeElement(element: Element): NftElement {
  const key = keyFields(element.frontend)
  if (element.type === 'server') {
    return { key, data: { verdict: 'goto', chain: nftName(element.chain) } }
  }
  key.push(numberField(element.slot))
  const { address, port } = element.target
  const isVip = element.frontend.kind === 'vip'
  return { key, data: isVip ? [addressField(address)] : [addressField(address), portField(port)] }
}

/** Formats an element in nft syntax. */
export function formatMapElement(element: Element): string {
  const { frontend } = element
  const key = [
    ...(frontend.kind === 'port' ? [] : [frontend.address]),
    ...(frontend.kind === 'vip' ? [] : [PROTOCOL_NUMBER[frontend.protocol], frontend.port]),
  ].join(' . ')
  if (element.type === 'server') return `${key} : goto ${nftName(element.chain)}`
  const { address, port } = element.target
  return `${key} . ${element.slot} : ${frontend.kind === 'vip' ? address : `${address} . ${port}`}`
}

/** Encodes an element for deletion, which only needs the key. */
export function encodeKey(element: Element): NftElement {
  const key = keyFields(element.frontend)
  return { key: element.type === 'slot' ? [...key, numberField(element.slot)] : key }
}

/** @throws NetlinkError EBADMSG */
export function decodeElement(ref: MapRef, { key, data, verdict }: KernelElement): Element {
  const { map, family } = ref
  const kind = map.slice(0, map.indexOf('_')) as FrontendKind
  const isServer = map.endsWith('_servers')
  const addressBytes = kind === 'port' ? 0 : ADDRESS_BYTES[family]
  const bytes = addressBytes + PORT_BYTES[kind] + (isServer ? 0 : FIELD_BYTES)
  if (key.length !== bytes) throw malformed(`key of ${key.length} bytes in ${map}`)
  const frontend = decodeFrontend(kind, family, key)
  if (isServer) {
    // A verdict without a chain was written by another program. The empty name matches none of our
    // chains.
    return { type: 'server', frontend, chain: verdict?.chain?.slice(NFT_PREFIX.length) ?? '' }
  }
  const slot = hostOrder.u32(viewOf(key), key.length - FIELD_BYTES)
  const target = decodeTarget(kind, family, data ?? new Uint8Array())
  return { type: 'slot', frontend, slot, target }
}

function keyFields(frontend: Frontend): Uint8Array[] {
  switch (frontend.kind) {
    case 'vip':
      return [addressField(frontend.address)]
    case 'port':
      return [padded(protocolField(frontend.protocol)), padded(portField(frontend.port))]
    case 'bound':
      return [
        addressField(frontend.address),
        padded(protocolField(frontend.protocol)),
        padded(portField(frontend.port)),
      ]
    default:
      return frontend satisfies never
  }
}

function padded(field: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(FIELD_BYTES)
  bytes.set(field)
  return bytes
}

function decodeFrontend(kind: FrontendKind, family: AddressFamily, key: Uint8Array): Frontend {
  if (kind === 'vip') return { kind, address: decodeAddress(family, key) }
  const start = kind === 'bound' ? ADDRESS_BYTES[family] : 0
  const number = key[start]
  const protocol = TRANSPORTS.find((name) => PROTOCOL_NUMBER[name] === number)
  if (protocol === undefined) throw malformed(`transport protocol ${number}`)
  const port = viewOf(key).getUint16(start + FIELD_BYTES)
  if (kind === 'port') return { kind, family, protocol, port }
  return { kind, address: decodeAddress(family, key), protocol, port }
}

function decodeTarget(kind: FrontendKind, family: AddressFamily, data: Uint8Array): Target {
  const portOffset = ADDRESS_BYTES[family]
  const bytes = portOffset + (kind === 'vip' ? 0 : FIELD_BYTES)
  if (data.length < bytes) throw malformed(`target of ${data.length} bytes`)
  const address = decodeAddress(family, data)
  return { address, port: kind === 'vip' ? 0 : viewOf(data).getUint16(portOffset) }
}

/** Decodes the address at the start of `bytes`. */
function decodeAddress(family: AddressFamily, bytes: Uint8Array): string {
  const address = bytes.subarray(0, ADDRESS_BYTES[family])
  return addressText(family === 'ipv4' ? AF_INET : AF_INET6, address)
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
