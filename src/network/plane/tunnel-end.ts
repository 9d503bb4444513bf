/**
 * This node's end of the tunnels, which other nodes' echo requests go to: the lowest address of its
 * subnet. Kernels before 5.14 take that for an address of all the subnet's hosts, and would not
 * answer.
 */
import { deleteRoute } from '../netlink/rtnetlink/route.ts'
import { TABLE_LOCAL } from '../netlink/rtnetlink/route-layout.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { ADDRESS_BITS, routesOf, send } from './routes.ts'
import type { RouteChanges } from './routes.ts'
import type { WantedPlane } from './desired-plane.ts'

/** What the kernel puts there for a route that it makes itself. */
const KERNEL_PROTOCOL = 2

/** Makes the address one that answers. */
export async function ensureTunnelEnd(
  socket: NetlinkSocket,
  { tunnelAddress }: Pick<WantedPlane, 'tunnelAddress'>,
): Promise<RouteChanges> {
  const filter = { family: 'ipv4', protocol: KERNEL_PROTOCOL, table: TABLE_LOCAL } as const
  const end = `${tunnelAddress}/${ADDRESS_BITS.ipv4}`
  const toAll = (await routesOf(socket, filter)).filter(
    ({ type, destination }) => type === 'broadcast' && destination === end,
  )
  return send(socket, toAll.map(deleteRoute))
}
