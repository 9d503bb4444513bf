/**
 * Neighbour and forwarding entries for the data plane's devices, which do not learn entries from
 * traffic.
 */
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import {
  decodeForwardingEntry,
  decodeNeighbour,
  deleteForwardingEntry,
  deleteNeighbour,
  dumpForwardingEntries,
  dumpNeighbours,
  setForwardingEntry,
  setNeighbour,
} from '../netlink/rtnetlink/neighbour.ts'
import type { ForwardingEntry, Neighbour } from '../netlink/rtnetlink/neighbour.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { difference } from './difference.ts'
import { addressInFamily, enabledFamilies } from './families.ts'
import type { DataPlanePeer } from './desired-peers.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** Returns the requests that leave a device with exactly these permanent neighbours. */
export async function neighbourRequests(
  socket: Pick<NetlinkSocket, 'dump'>,
  desired: DesiredDataPlane,
  options: {
    readonly link: number
    readonly neighbours: readonly Omit<Neighbour, 'link'>[]
    /** Converts a neighbour's address to the given family. */
    readonly formatAddress?: typeof addressInFamily
  },
): Promise<NetlinkRequest[]> {
  const { link, neighbours, formatAddress = addressInFamily } = options
  const current = (await socket.dump(dumpNeighbours(link)))
    .map(decodeNeighbour)
    .filter((entry) => entry !== undefined)
    .filter((entry) => entry.link === link && entry.isPermanent)
  const expected = enabledFamilies(desired).flatMap((family) =>
    neighbours.map(({ address, macAddress }): Neighbour => {
      return { link, address: formatAddress(desired, family, address), macAddress }
    }),
  )
  const { missing, surplus } = difference(current, expected, {
    current: neighbourKey,
    expected: neighbourKey,
  })
  return [...surplus.map(deleteNeighbour), ...missing.map(setNeighbour)]
}

/** Returns the requests that set each peer's tunnel endpoint on a VXLAN device. */
export async function forwardingRequests(
  socket: Pick<NetlinkSocket, 'dump'>,
  desired: DesiredDataPlane,
  link: number,
  endpointOf: (peer: DataPlanePeer) => string | undefined,
): Promise<NetlinkRequest[]> {
  const current = (await socket.dump(dumpForwardingEntries(link)))
    .map(decodeForwardingEntry)
    .filter((entry) => entry.link === link)
    .flatMap(({ macAddress, destination }): ForwardingEntry[] =>
      destination === undefined ? [] : [{ link, macAddress, destination }],
    )
  const expected = desired.peers.flatMap((peer): ForwardingEntry[] => {
    const destination = endpointOf(peer)
    return destination === undefined ? [] : [{ link, macAddress: peer.macAddress, destination }]
  })
  const { missing, surplus } = difference(current, expected, {
    current: forwardingKey,
    expected: forwardingKey,
  })
  return [...surplus.map(deleteForwardingEntry), ...missing.map(setForwardingEntry)]
}

function neighbourKey(entry: Neighbour): string {
  return `${entry.address} ${entry.macAddress}`
}

function forwardingKey(entry: ForwardingEntry): string {
  return `${entry.macAddress} ${entry.destination}`
}
