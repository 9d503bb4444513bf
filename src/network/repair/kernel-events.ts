/** Decodes the netlink events that may mean that another program has changed our kernel state. */
import { ROUTE_PROTOCOL } from '../../host/kernel-names.ts'
import { Attributes } from '../netlink/attributes.ts'
import { headerView, type NetlinkMessage } from '../netlink/message.ts'
import { nfnetlinkAttributes } from '../netlink/netfilter/nfnetlink.ts'
import { NFT_MSG, TABLE_ATTR } from '../netlink/netfilter/nft-layout.ts'
import { decodeLink, type Link } from '../netlink/rtnetlink/link-reply.ts'
import { RTM, RTNLGRP } from '../netlink/rtnetlink/route-layout.ts'
import { routeProtocolOf } from '../netlink/rtnetlink/route.ts'

export type KernelEvent =
  /** An nftables table, or anything in it, has changed. */
  | { readonly type: 'table'; readonly name: string; readonly isElement: boolean }
  /** A routing rule, an address or one of Skein's routes was deleted. */
  | { readonly type: 'deletion' }
  /** A device has changed. `isUnattached` means that it is up, but not a port of any bridge. */
  | ({ readonly type: 'device'; readonly isUnattached: boolean } & Link)
  /** A setting such as `forwarding` or `rp_filter` has changed, for one device or for all. */
  | { readonly type: 'setting'; readonly link: number | 'all' }

/** The multicast groups of each protocol. 7 is `NFNLGRP_NFTABLES`. */
export const EVENT_GROUPS = {
  netfilter: [7],
  route: Object.values(RTNLGRP).filter((group) => group !== RTNLGRP.neighbour),
} as const

/** From `include/uapi/linux/netconf.h`. */
const SETTINGS = { headerBytes: 4, linkAttribute: 1, allLinks: 2 ** 32 - 1 } as const

/** Returns undefined for an event that cannot concern us. @throws NetlinkError EBADMSG */
export function decodeEvent(
  protocol: keyof typeof EVENT_GROUPS,
  message: NetlinkMessage,
): KernelEvent | undefined {
  return protocol === 'route' ? decodeRouting(message) : decodeNftables(message)
}

function decodeNftables(message: NetlinkMessage): KernelEvent | undefined {
  const command = message.type & 0xff
  if (command === NFT_MSG.newGeneration) return undefined
  // The messages of all kinds of objects have the table's name in the same attribute.
  const name = nfnetlinkAttributes(message).text(TABLE_ATTR.name) ?? ''
  const isElement = command === NFT_MSG.newElement || command === NFT_MSG.deleteElement
  return { type: 'table', name, isElement }
}

function decodeRouting(message: NetlinkMessage): KernelEvent | undefined {
  switch (message.type) {
    case RTM.deleteRule:
    case RTM.deleteAddress:
      return { type: 'deletion' }
    case RTM.deleteRoute:
      return routeProtocolOf(message) === ROUTE_PROTOCOL ? { type: 'deletion' } : undefined
    case RTM.newLink:
    case RTM.deleteLink:
      return decodeDevice(message)
    case RTM.newSettings: {
      const { headerBytes, linkAttribute, allLinks } = SETTINGS
      const link = new Attributes(headerView(message, headerBytes), headerBytes).u32(linkAttribute)
      return { type: 'setting', link: link === undefined || link === allLinks ? 'all' : link }
    }
    default:
      return undefined
  }
}

/** Only the unspecified family describes the device itself. The bridge family describes ports. */
function decodeDevice(message: NetlinkMessage): KernelEvent | undefined {
  const family = headerView(message, 1).getUint8(0)
  if (family !== 0) return undefined
  const link = decodeLink(message)
  return { type: 'device', isUnattached: link.isUp && link.master === undefined, ...link }
}
