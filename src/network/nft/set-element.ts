/** Elements of nftables' sets and maps, as text for `nft` and as bytes for netlink. Pure. */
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
  /** That of the table's family. */
  address: addressField,
  ipv4_addr: addressField,
  ipv6_addr: addressField,
  ifname: interfaceField,
  ether_addr: macField,
  mark: (text: string) => numberField(Number(text)),
  inet_proto: (text: string) => protocolField(text as keyof typeof PROTOCOL_NUMBER),
  inet_service: (text: string) => portField(Number(text)),
} as const satisfies Readonly<Record<string, (text: string) => Uint8Array>>

/** Type of a field. */
type FieldName = keyof typeof ENCODERS

/** Shape of a set, or with `data` a map. */
export interface SetType {
  readonly key: readonly FieldName[]
  readonly data?: FieldName
  /** Keys are ranges of addresses, `first-last`. */
  readonly isInterval?: true
}

/** An element: the fields as text; of an interval `first-last`. */
export interface SetElement {
  readonly key: readonly string[]
  readonly data?: string
}

/** The element as nft writes it. */
export function elementText(element: SetElement): string {
  const key = element.key.join(' . ')
  return element.data === undefined ? key : `${key} : ${element.data}`
}

/** The element as netlink has it: two of a range, its first address and the one after its last. */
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

/** The next number of as many bytes; undefined after the last. */
function successor(bytes: Uint8Array): Uint8Array | undefined {
  const next = Uint8Array.from(bytes)
  for (let index = next.length - 1; index >= 0; index -= 1) {
    const byte = ((next[index] ?? 0) + 1) & 0xff
    next[index] = byte
    if (byte !== 0) return next
  }
  return undefined
}
