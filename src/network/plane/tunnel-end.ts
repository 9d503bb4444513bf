/**
 * Makes this node answer on its tunnel address, which is the target of other nodes' echo requests.
 * The tunnel address is the lowest address of the node's subnet. Kernels before 5.14 treat it as a
 * broadcast address and would not reply.
 */
import { deleteRoute } from '../netlink/rtnetlink/route.ts'
import { TABLE_LOCAL } from '../netlink/rtnetlink/route-layout.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { ADDRESS_BITS } from '../../base/ip-block.ts'
import { listRoutes, sendBatch, type RouteChanges } from './routes.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** The protocol number of routes that the kernel creates itself. */
const KERNEL_PROTOCOL = 2

/** Deletes the broadcast route for the tunnel address, so that the node replies on it. */
export async function ensureTunnelEnd(
  socket: NetlinkSocket,
  { tunnelAddress }: Pick<DesiredDataPlane, 'tunnelAddress'>,
): Promise<RouteChanges> {
  const filter = { family: 'ipv4', protocol: KERNEL_PROTOCOL, table: TABLE_LOCAL } as const
  const hostPrefix = `${tunnelAddress}/${ADDRESS_BITS.ipv4}`
  const broadcasts = (await listRoutes(socket, filter)).filter(
    ({ type, destination }) => type === 'broadcast' && destination === hostPrefix,
  )
  return sendBatch(socket, broadcasts.map(deleteRoute))
}
