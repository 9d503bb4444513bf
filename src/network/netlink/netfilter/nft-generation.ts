/**
 * Reads the generation of a namespace's nftables ruleset, which every committed transaction
 * increases. Source: `net/netfilter/nf_tables_api.c`, `nf_tables_fill_gen_info`.
 */
import { required } from '../attributes.ts'
import type { NetlinkRequest } from '../message-writer.ts'
import type { NetlinkMessage } from '../message.ts'
import {
  NFNL_SUBSYS_NFTABLES,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import { GENERATION_ATTR, NFT_MSG } from './nft-layout.ts'

export function getGeneration(): NetlinkRequest {
  return {
    operation: 'read the nft generation',
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, NFT_MSG.getGeneration),
    flags: 0,
    body: (writer) => nfnetlinkHeader(writer, 0),
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeGeneration([reply]: readonly NetlinkMessage[]): number {
  return required(reply && nfnetlinkAttributes(reply).u32be(GENERATION_ATTR.id), 'nft generation')
}
