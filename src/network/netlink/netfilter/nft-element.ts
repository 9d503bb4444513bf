/**
 * Elements of nf_tables sets and maps. Write them with `NetlinkSocket.transaction` and read them
 * back with `dump`.
 */
import { required, type Attributes } from '../attributes.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE, NLM_F_DUMP, type NetlinkMessage } from '../message.ts'
import {
  NFNL_SUBSYS_NFTABLES,
  NFPROTO,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import { concatFields } from './nft-field.ts'
import {
  DATA_ATTR,
  ELEMENT_ATTR,
  ELEMENT_FLAG_INTERVAL_END,
  ELEMENT_LIST_ATTR,
  LIST_ELEMENT,
  NFT_MSG,
  VERDICT_ATTR,
  VERDICT_CODE,
} from './nft-layout.ts'
import { formatSetRef, type NftSetRef } from './nftables.ts'

/**
 * Maximum number of elements per message. The length field of an element list has 16 bits, and the
 * largest element is smaller than 200 bytes.
 */
const ELEMENTS_PER_MESSAGE = 300

/** The value of an element in a verdict map. */
interface Verdict {
  readonly verdict: keyof typeof VERDICT_CODE
  /** The target of `jump` or `goto`. */
  readonly chain?: string
}

/** An element to write. Build its fields with `nft-field.ts`. */
export interface NftElement {
  readonly key: readonly Uint8Array[]
  /** In a single-field interval set, marks the key as the first value after a range. */
  readonly isIntervalEnd?: boolean
  /** The value, for maps. */
  readonly data?: readonly Uint8Array[] | Verdict
}

/** An element read from the kernel. Its key and value are not split into fields. */
export interface KernelElement {
  readonly key: Uint8Array
  readonly isIntervalEnd: boolean
  readonly data: Uint8Array | undefined
  readonly verdict: Verdict | undefined
}

/**
 * Adds elements. An element that already exists is left unchanged. Fails with EEXIST if a key
 * already exists with a different value.
 */
export function addElements(set: NftSetRef, elements: readonly NftElement[]): NetlinkRequest[] {
  return elementRequests(set, elements, {
    verb: 'add elements to',
    command: NFT_MSG.newElement,
    flags: NLM_F_CREATE,
  })
}

/** Removes elements by key. Fails with ENOENT if any is missing. */
export function deleteElements(set: NftSetRef, elements: readonly NftElement[]): NetlinkRequest[] {
  return elementRequests(set, elements, {
    verb: 'delete elements from',
    command: NFT_MSG.deleteElement,
    flags: 0,
  })
}

/** Removes all elements. */
export function flushElements(set: NftSetRef): NetlinkRequest {
  return {
    operation: `flush nft set ${formatSetRef(set)}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.deleteElement),
    flags: 0,
    body: (writer) => writeSetRef(writer, set),
  }
}

/** A `dump` request for a set's elements. Fails with ENOENT if there is no such set. */
export function dumpElements(set: NftSetRef): NetlinkRequest {
  return {
    operation: `list elements of ${formatSetRef(set)}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getElement),
    flags: NLM_F_DUMP,
    body: (writer) => writeSetRef(writer, set),
  }
}

/** Decodes the elements in one message of a dump. @throws NetlinkError EBADMSG */
export function decodeElements(message: NetlinkMessage): KernelElement[] {
  return nfnetlinkAttributes(message).list(ELEMENT_LIST_ATTR.elements).map(decodeElement)
}

function decodeElement(element: Attributes): KernelElement {
  const data = element.nested(ELEMENT_ATTR.data)
  const verdict = data?.nested(DATA_ATTR.verdict)
  const flags = element.u32be(ELEMENT_ATTR.flags) ?? 0
  const key = element.nested(ELEMENT_ATTR.key)?.bytes(DATA_ATTR.value)
  return {
    key: required(key, 'key'),
    isIntervalEnd: (flags & ELEMENT_FLAG_INTERVAL_END) !== 0,
    data: data?.bytes(DATA_ATTR.value),
    verdict: verdict && decodeVerdict(verdict),
  }
}

function decodeVerdict(attributes: Attributes): Verdict {
  const code = required(attributes.u32be(VERDICT_ATTR.code), 'verdict') | 0
  const chain = attributes.text(VERDICT_ATTR.chain)
  for (const [name, value] of Object.entries(VERDICT_CODE)) {
    if (value !== code) continue
    const verdict = name as keyof typeof VERDICT_CODE
    return chain === undefined ? { verdict } : { verdict, chain }
  }
  return required<Verdict>(undefined, `name of verdict ${code}`)
}

function elementRequests(
  set: NftSetRef,
  elements: readonly NftElement[],
  options: { readonly verb: string; readonly command: number; readonly flags: number },
): NetlinkRequest[] {
  const requests: NetlinkRequest[] = []
  for (let start = 0; start < elements.length; start += ELEMENTS_PER_MESSAGE) {
    const chunk = elements.slice(start, start + ELEMENTS_PER_MESSAGE)
    requests.push({
      operation: `${options.verb} nft set ${formatSetRef(set)}`,
      type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, options.command),
      flags: options.flags,
      body: (writer) => {
        writeSetRef(writer, set)
        writer.nested(ELEMENT_LIST_ATTR.elements, () => {
          for (const element of chunk) writeElement(writer, element)
        })
      },
    })
  }
  return requests
}

function writeSetRef(writer: MessageWriter, { table, set }: NftSetRef): void {
  nfnetlinkHeader(writer, NFPROTO[table.family])
  writer.text(ELEMENT_LIST_ATTR.table, table.name)
  writer.text(ELEMENT_LIST_ATTR.set, set)
}

function writeElement(writer: MessageWriter, element: NftElement): void {
  const { data } = element
  writer.nested(LIST_ELEMENT, () => {
    writeValue(writer, ELEMENT_ATTR.key, element.key)
    if (element.isIntervalEnd === true) {
      writer.u32be(ELEMENT_ATTR.flags, ELEMENT_FLAG_INTERVAL_END)
    }
    if (data !== undefined) writeData(writer, data)
  })
}

function writeValue(writer: MessageWriter, type: number, fields: readonly Uint8Array[]): void {
  writer.nested(type, () => writer.bytesOf(DATA_ATTR.value, concatFields(fields)))
}

function writeData(writer: MessageWriter, data: readonly Uint8Array[] | Verdict): void {
  if (!('verdict' in data)) {
    writeValue(writer, ELEMENT_ATTR.data, data)
    return
  }
  writer.nested(ELEMENT_ATTR.data, () => {
    writer.nested(DATA_ATTR.verdict, () => {
      writer.u32be(VERDICT_ATTR.code, VERDICT_CODE[data.verdict])
      if (data.chain !== undefined) writer.text(VERDICT_ATTR.chain, data.chain)
    })
  })
}
