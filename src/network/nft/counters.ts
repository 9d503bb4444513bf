/** Reads a table's named counters. Source: `include/uapi/linux/netfilter/nf_tables.h`. */
import { required } from '../netlink/attributes.ts'
import { NLM_F_DUMP } from '../netlink/message.ts'
import {
  NFNL_SUBSYS_NFTABLES,
  NFPROTO,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from '../netlink/netfilter/nfnetlink.ts'
import { COUNTER_ATTR, NFT_MSG, OBJECT_ATTR } from '../netlink/netfilter/nft-layout.ts'
import type { NftTable } from '../netlink/netfilter/nftables.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'

/**
 * Returns the packet count of each counter, or nothing if the table does not exist. With
 * `resets`, the kernel also sets them to zero, without missing a packet.
 * @throws NetlinkError
 */
export async function readCounters(
  socket: Pick<NetlinkSocket, 'dump'>,
  table: NftTable,
  { resets = false } = {},
): Promise<ReadonlyMap<string, number>> {
  const messages = await socket.dump({
    operation: `list counters of ${table.family} ${table.name}`,
    type: nfnetlinkType(NFNL_SUBSYS_NFTABLES, resets ? NFT_MSG.resetObject : NFT_MSG.getObject),
    flags: NLM_F_DUMP,
    body: (writer) => {
      nfnetlinkHeader(writer, NFPROTO[table.family])
      writer.text(OBJECT_ATTR.table, table.name)
    },
  })
  return new Map(
    messages.map((message) => {
      const attributes = nfnetlinkAttributes(message)
      const packets = attributes.nested(OBJECT_ATTR.data)?.u64be(COUNTER_ATTR.packets) ?? 0n
      return [required(attributes.text(OBJECT_ATTR.name), 'counter name'), Number(packets)]
    }),
  )
}
