/**
 * Requests for nf_tables tables; `nft-element.ts` covers elements. This module is pure. Use a
 * socket of protocol `netfilter`: send changes atomically with
 * `NetlinkSocket.transaction(NFNL_SUBSYS_NFTABLES, …)` and reads with `dump`.
 *
 * Rules, chains and sets are not encoded here, because they are static and loaded once with `nft`.
 * Only elements change at run time. Changing an element over netlink takes a tenth of a
 * millisecond, whereas an `nft` process would read the whole ruleset first. Source:
 * `include/uapi/linux/netfilter/nf_tables.h`, `net/netfilter/nf_tables_api.c`.
 */
import { required } from '../attributes.ts'
import type { NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP, type NetlinkMessage } from '../message.ts'
import {
  NFNL_SUBSYS_NFTABLES,
  NFPROTO,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import { NFT_MSG, RULE_ATTR, TABLE_ATTR } from './nft-layout.ts'

/** A table, which is the namespace for all other objects. */
export interface NftTable {
  readonly family: keyof typeof NFPROTO
  readonly name: string
}

/** A set or map within its table. */
export interface NftSetRef {
  readonly table: NftTable
  readonly set: string
}

/** Removes a table and its contents. Fails with ENOENT if it does not exist. */
export function deleteTable(table: NftTable): NetlinkRequest {
  return {
    operation: `delete nft table ${table.family} ${table.name}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.deleteTable),
    flags: 0,
    body: (writer) => {
      nfnetlinkHeader(writer, NFPROTO[table.family])
      writer.text(TABLE_ATTR.name, table.name)
    },
  }
}

/** A `dump` request for the tables of a family. */
export function dumpTables(family: NftTable['family']): NetlinkRequest {
  return {
    operation: `list ${family} tables`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getTable),
    flags: NLM_F_DUMP,
    body: (writer) => nfnetlinkHeader(writer, NFPROTO[family]),
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeTableName(message: NetlinkMessage): string {
  return required(nfnetlinkAttributes(message).text(TABLE_ATTR.name), 'table name')
}

/** A `dump` request for a table's rules, which returns one message per rule. */
export function dumpRules(table: NftTable): NetlinkRequest {
  return {
    operation: `list rules of ${table.family} ${table.name}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getRule),
    flags: NLM_F_DUMP,
    body: (writer) => {
      nfnetlinkHeader(writer, NFPROTO[table.family])
      writer.text(RULE_ATTR.table, table.name)
    },
  }
}

/** Formats a set for messages, as in `ipv4 skein slots`. */
export function formatSetRef({ table, set }: NftSetRef): string {
  return `${table.family} ${table.name} ${set}`
}
