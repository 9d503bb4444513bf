/**
 * Lists the base chains of all families in a namespace. This module is pure; send the request with
 * `dump` on a socket of protocol `netfilter`. Source: `net/netfilter/nf_tables_api.c`,
 * `nf_tables_fill_chain_info`.
 */
import { required } from '../attributes.ts'
import type { NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP, headerView, type NetlinkMessage } from '../message.ts'
import {
  NFGENMSG_BYTES,
  NFNL_SUBSYS_NFTABLES,
  NFPROTO,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import { CHAIN_ATTR, HOOK_ATTR, HOOKS, NFT_MSG, POLICY } from './nft-layout.ts'
import type { NftTable } from './nftables.ts'

/** A chain that is attached to a hook. */
export interface BaseChain {
  readonly table: NftTable
  readonly name: string
  readonly hook: keyof typeof HOOKS
  /** The verdict for packets that no rule accepts or drops. */
  readonly policy: keyof typeof POLICY
}

/** A `dump` request for all chains. */
export function dumpChains(): NetlinkRequest {
  return {
    operation: 'list nft chains',
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getChain),
    flags: NLM_F_DUMP,
    body: (writer) => nfnetlinkHeader(writer, 0),
  }
}

/**
 * Decodes a base chain. Returns undefined for a regular chain, or if the hook is a device hook or
 * unknown.
 * @throws NetlinkError EBADMSG
 */
export function decodeBaseChain(message: NetlinkMessage): BaseChain | undefined {
  const number = headerView(message, NFGENMSG_BYTES).getUint8(0)
  const family = nameOf(NFPROTO, number)
  const attributes = nfnetlinkAttributes(message)
  const hook = nameOf(HOOKS, attributes.nested(CHAIN_ATTR.hook)?.u32be(HOOK_ATTR.number))
  const policy = nameOf(POLICY, attributes.u32be(CHAIN_ATTR.policy))
  if (family === undefined || hook === undefined || policy === undefined) return undefined
  const table = required(attributes.text(CHAIN_ATTR.table), "chain's table")
  const name = required(attributes.text(CHAIN_ATTR.name), 'chain name')
  return { table: { family, name: table }, name, hook, policy }
}

function nameOf<Name extends string>(
  numbers: Readonly<Record<Name, number>>,
  number: number | undefined,
): Name | undefined {
  return (Object.keys(numbers) as Name[]).find((name) => numbers[name] === number)
}
