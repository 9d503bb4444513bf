/**
 * nf_tables: its tables; elements are in `nft-element.ts`. Pure; requests that change something go
 * into `NetlinkSocket.transaction(NFNL_SUBSYS_NFTABLES, …)` of a socket of protocol `netfilter`:
 * all or none. Reads go by `dump`.
 *
 * Rules, chains and sets are not encoded here: they are static, and loaded once by `nft -f -`; what
 * changes at run time are elements, at a tenth of a millisecond each instead of an `nft` process
 * that reads the whole ruleset first.
 * Source: `include/uapi/linux/netfilter/nf_tables.h`, `net/netfilter/nf_tables_api.c`.
 */
import { required } from '../attributes.ts'
import type { NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP } from '../message.ts'
import type { NetlinkMessage } from '../message.ts'
import {
  NFNL_SUBSYS_NFTABLES,
  NFPROTO,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import { NFT_MSG, RULE_ATTR, TABLE_ATTR } from './nft-layout.ts'

/** A table: everything else is named within one. */
export interface NftTable {
  readonly family: keyof typeof NFPROTO
  readonly name: string
}

/** A set or map within its table. */
export interface NftSetRef {
  readonly table: NftTable
  readonly set: string
}

/** Removes a table with all that is in it. ENOENT when there is none. */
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

/** Reads the tables of a family: for `dump`. */
export function dumpTables(family: NftTable['family']): NetlinkRequest {
  return {
    operation: `list ${family} tables`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getTable),
    flags: NLM_F_DUMP,
    body: (writer) => nfnetlinkHeader(writer, NFPROTO[family]),
  }
}

/** A table's name. @throws NetlinkError EBADMSG */
export function decodeTableName(message: NetlinkMessage): string {
  return required(nfnetlinkAttributes(message).text(TABLE_ATTR.name), 'table name')
}

/** Reads the rules of a table, one a message: for `dump`. */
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

/** `ip skein slots`, for messages. */
export function setText({ table, set }: NftSetRef): string {
  return `${table.family} ${table.name} ${set}`
}
