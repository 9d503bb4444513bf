/**
 * Encodes nftables set and map elements as text for `nft` and as bytes for netlink. This module is
 * pure.
 */
import { at } from '../../base/assert.ts'
import type { NftElement } from '../netlink/netfilter/nft-element.ts'
import {
  addressField,
  interfaceField,
  macField,
  numberField,
  portField,
  protocolField,
} from '../netlink/netfilter/nft-field.ts'
import type { PROTOCOL_NUMBER } from '../netlink/generic/ipvs-layout.ts'

const ENCODERS = {
  /** An address in the table's own family. */
  address: addressField,
  ipv4_addr: addressField,
  ipv6_addr: addressField,
  ifname: interfaceField,
  ether_addr: macField,
  mark: (text: string) => numberField(Number(text)),
  inet_proto: (text: string) => protocolField(text as keyof typeof PROTOCOL_NUMBER),
  inet_service: (text: string) => portField(Number(text)),
} as const satisfies Readonly<Record<string, (text: string) => Uint8Array>>

type FieldName = keyof typeof ENCODERS

/** The type of a set or, with `data`, of a map. */
export interface SetType {
  readonly key: readonly FieldName[]
  readonly data?: FieldName
  /** Keys are address ranges of the form `first-last`. */
  readonly isInterval?: true
}

/** An element with its fields as text. An interval is written as `first-last`. */
export interface SetElement {
  readonly key: readonly string[]
  readonly data?: string
}

/** Formats an element in nft syntax. */
export function formatElement(element: SetElement): string {
  const key = element.key.join(' . ')
  return element.data === undefined ? key : `${key} : ${element.data}`
}

/**
 * Encodes an element for netlink. A range becomes two elements: its first address and the address
 * after its last.
 */
export function encodeElement(type: SetType, element: SetElement): NftElement[] {
  if (type.isInterval === true) return encodeRange(at(element.key, 0))
  const key = type.key.map((field, index) => ENCODERS[field](at(element.key, index)))
  if (type.data === undefined || element.data === undefined) return [{ key }]
  return [{ key, data: [ENCODERS[type.data](element.data)] }]
}

function encodeRange(text: string): NftElement[] {
  const [first = '', last = ''] = text.split('-')
  const end = successor(addressField(last))
  const start = { key: [addressField(first)] }
  return end === undefined ? [start] : [start, { key: [end], isIntervalEnd: true }]
}

/** Increments a big-endian number. Returns undefined on overflow. */
function successor(bytes: Uint8Array): Uint8Array | undefined {
  const next = Uint8Array.from(bytes)
  for (let index = next.length - 1; index >= 0; index -= 1) {
    const byte = ((next[index] ?? 0) + 1) & 0xff
    next[index] = byte
    if (byte !== 0) return next
  }
  return undefined
}
