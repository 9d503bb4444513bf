/**
 * Generic netlink, whose families are resolved by name through the controller. Resolving `IPVS`
 * loads its module if the kernel can. ENOENT means that the kernel has no such family. Source:
 * `include/uapi/linux/genetlink.h`, `net/netlink/genetlink.c`.
 */
import { Attributes, required } from '../attributes.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { headerView, type NetlinkMessage } from '../message.ts'
import type { NetlinkSocket } from '../socket.ts'
import { NetlinkError } from '../netlink-error.ts'

const GENL_ID_CTRL = 16
const CTRL_CMD_GETFAMILY = 3
const CTRL_ATTR_FAMILY_ID = 1
const CTRL_ATTR_FAMILY_NAME = 2
const CTRL_ATTR_VERSION = 3
const CTRL_ATTR_MCAST_GROUPS = 7
const CTRL_ATTR_MCAST_GRP_NAME = 1
const CTRL_ATTR_MCAST_GRP_ID = 2

/** Size of the header at the start of every generic message. */
const GENL_HEADER_BYTES = 4

interface GenericFamily {
  /** The message type for the family's requests. */
  readonly id: number
  readonly name: string
  readonly version: number
  /** Multicast groups by name. */
  readonly groups: ReadonlyMap<string, number>
}

/** Writes `struct genlmsghdr`. */
export function genericHeader(writer: MessageWriter, command: number, version: number): void {
  writer.rawU8(command)
  writer.rawU8(version)
  writer.rawU16(0)
}

/** Returns the attributes after the generic header. @throws NetlinkError EBADMSG */
export function genericAttributes(message: NetlinkMessage): Attributes {
  return new Attributes(headerView(message, GENL_HEADER_BYTES), GENL_HEADER_BYTES)
}

/** A request to look up a family by name. */
export function getFamily(name: string): NetlinkRequest {
  return {
    operation: `find generic family "${name}"`,
    type: GENL_ID_CTRL,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, CTRL_CMD_GETFAMILY, 1)
      writer.text(CTRL_ATTR_FAMILY_NAME, name)
    },
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeFamily(message: NetlinkMessage): GenericFamily {
  const attributes = genericAttributes(message)
  const groups = attributes
    .list(CTRL_ATTR_MCAST_GROUPS)
    .map((group): [string, number] => [
      required(group.text(CTRL_ATTR_MCAST_GRP_NAME), 'group name'),
      required(group.u32(CTRL_ATTR_MCAST_GRP_ID), 'group id'),
    ])
  return {
    id: required(attributes.u16(CTRL_ATTR_FAMILY_ID), 'family id'),
    name: required(attributes.text(CTRL_ATTR_FAMILY_NAME), 'family name'),
    version: attributes.u32(CTRL_ATTR_VERSION) ?? 0,
    groups: new Map(groups),
  }
}

/** Resolves a family by name. @throws NetlinkError ENOENT if the kernel has no such family */
export async function resolveFamily(socket: NetlinkSocket, name: string): Promise<GenericFamily> {
  const request = getFamily(name)
  const [reply] = await socket.request(request)
  if (reply === undefined) throw new NetlinkError('ENOENT', request.operation)
  return decodeFamily(reply)
}
