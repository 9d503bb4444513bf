/**
 * Requests that create a table with one destination NAT chain for outgoing IPv4 packets. Unlike our
 * other rules, these are encoded here, because every container gets them and starting `nft` would
 * delay it. This module is pure. Source: `include/uapi/linux/netfilter/nf_tables.h`.
 */
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE } from '../message.ts'
import { addressBytes } from '../rtnetlink/address.ts'
import { NFNL_SUBSYS_NFTABLES, NFPROTO, nfnetlinkHeader, nfnetlinkType } from './nfnetlink.ts'
import {
  CHAIN_ATTR,
  DATA_ATTR,
  HOOKS,
  HOOK_ATTR,
  LIST_ELEMENT,
  NFT_MSG,
  RULE_ATTR,
  TABLE_ATTR,
} from './nft-layout.ts'

const EXPRESSION_ATTR = { name: 1, data: 2 } as const
const PAYLOAD_ATTR = { register: 1, base: 2, offset: 3, length: 4 } as const
const COMPARE_ATTR = { register: 1, operator: 2, data: 3 } as const
const IMMEDIATE_ATTR = { register: 1, data: 2 } as const
const NAT_ATTR = { type: 1, family: 2, addressRegister: 3 } as const
const REGISTER = 1
const EQUAL = 0
const DESTINATION_NAT = 1
const PROTOCOLS = { tcp: 6, udp: 17 } as const

/** Header fields. Base 1 is the network header, and base 2 is the transport header. */
const FIELDS = {
  protocol: { base: 1, offset: 9 },
  address: { base: 1, offset: 16 },
  port: { base: 2, offset: 2 },
} as const

/** The `dstnat` priority (-100), as an unsigned number. */
const PRIORITY = 2 ** 32 - 100

/** Sends the TCP and UDP packets for one port of the address `from` to the address `to`. */
interface Redirect {
  readonly table: string
  readonly chain: string
  readonly from: string
  readonly port: number
  readonly to: string
}

/** Returns the requests for one transaction. The chain must not exist yet. */
export function newRedirect(redirect: Redirect): NetlinkRequest[] {
  const { table, chain } = redirect
  return [
    create(`table ${table}`, NFT_MSG.newTable, (writer) => writer.text(TABLE_ATTR.name, table)),
    create(`chain ${chain}`, NFT_MSG.newChain, (writer) => {
      writer.text(CHAIN_ATTR.table, table)
      writer.text(CHAIN_ATTR.name, chain)
      writer.text(CHAIN_ATTR.type, 'nat')
      writer.nested(CHAIN_ATTR.hook, () => {
        writer.u32be(HOOK_ATTR.number, HOOKS.output)
        writer.u32be(HOOK_ATTR.priority, PRIORITY)
      })
    }),
    ...Object.values(PROTOCOLS).map((protocol) => newRule(redirect, protocol)),
  ]
}

function newRule({ table, chain, from, port, to }: Redirect, protocol: number): NetlinkRequest {
  return create(`rule in ${chain}`, NFT_MSG.newRule, (writer) => {
    writer.text(RULE_ATTR.table, table)
    writer.text(RULE_ATTR.chain, chain)
    writer.nested(RULE_ATTR.expressions, () => {
      writeMatch(writer, FIELDS.address, addressBytes(from))
      writeMatch(writer, FIELDS.protocol, Uint8Array.of(protocol))
      writeMatch(writer, FIELDS.port, Uint8Array.of(port >> 8, port & 0xff))
      writeExpression(writer, 'immediate', () => {
        writer.u32be(IMMEDIATE_ATTR.register, REGISTER)
        writer.nested(IMMEDIATE_ATTR.data, () => writer.bytesOf(DATA_ATTR.value, addressBytes(to)))
      })
      writeExpression(writer, 'nat', () => {
        writer.u32be(NAT_ATTR.type, DESTINATION_NAT)
        writer.u32be(NAT_ATTR.family, NFPROTO.ipv4)
        writer.u32be(NAT_ATTR.addressRegister, REGISTER)
      })
    })
  })
}

function writeMatch(
  writer: MessageWriter,
  field: (typeof FIELDS)[keyof typeof FIELDS],
  value: Uint8Array,
): void {
  writeExpression(writer, 'payload', () => {
    writer.u32be(PAYLOAD_ATTR.register, REGISTER)
    writer.u32be(PAYLOAD_ATTR.base, field.base)
    writer.u32be(PAYLOAD_ATTR.offset, field.offset)
    writer.u32be(PAYLOAD_ATTR.length, value.length)
  })
  writeExpression(writer, 'cmp', () => {
    writer.u32be(COMPARE_ATTR.register, REGISTER)
    writer.u32be(COMPARE_ATTR.operator, EQUAL)
    writer.nested(COMPARE_ATTR.data, () => writer.bytesOf(DATA_ATTR.value, value))
  })
}

function writeExpression(writer: MessageWriter, name: string, writeData: () => void): void {
  writer.nested(LIST_ELEMENT, () => {
    writer.text(EXPRESSION_ATTR.name, name)
    writer.nested(EXPRESSION_ATTR.data, writeData)
  })
}

function create(
  subject: string,
  message: number,
  writeAttributes: (writer: MessageWriter) => void,
): NetlinkRequest {
  return {
    operation: `create nft ${subject}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, message),
    flags: NLM_F_CREATE,
    body: (writer) => {
      nfnetlinkHeader(writer, NFPROTO.ipv4)
      writeAttributes(writer)
    },
  }
}
