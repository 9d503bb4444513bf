/** Neighbours and forwarding entries of the plane's devices, which learn nothing themselves. */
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
import { addressOf, familiesOf } from './families.ts'
import type { PlanePeer, WantedPlane } from './desired-plane.ts'

/** Requests that give a device these permanent neighbours and no others. */
export async function neighbourRequests(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  place: {
    readonly link: number
    readonly neighbours: readonly Omit<Neighbour, 'link'>[]
    /** How their addresses are written in a family. */
    readonly textIn?: typeof addressOf
  },
): Promise<NetlinkRequest[]> {
  const { link, neighbours, textIn = addressOf } = place
  const have = (await socket.dump(dumpNeighbours(link)))
    .map(decodeNeighbour)
    .filter((one) => one !== undefined)
    .filter((one) => one.link === link && one.isPermanent)
  const want = familiesOf(wanted).flatMap((family) =>
    neighbours.map(({ address, macAddress }): Neighbour => {
      return { link, address: textIn(wanted, family, address), macAddress }
    }),
  )
  const { missing, surplus } = difference(have, want, { have: neighbourText, want: neighbourText })
  return [...surplus.map(deleteNeighbour), ...missing.map(setNeighbour)]
}

/** Requests that tell a VXLAN device where each peer's tunnel ends. */
export async function forwardingRequests(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  link: number,
  endAt: (peer: PlanePeer) => string | undefined,
): Promise<NetlinkRequest[]> {
  const have = (await socket.dump(dumpForwardingEntries(link)))
    .map(decodeForwardingEntry)
    .filter((one) => one.link === link)
    .flatMap(({ macAddress, destination }): ForwardingEntry[] =>
      destination === undefined ? [] : [{ link, macAddress, destination }],
    )
  const want = wanted.peers.flatMap((peer): ForwardingEntry[] => {
    const destination = endAt(peer)
    return destination === undefined ? [] : [{ link, macAddress: peer.macAddress, destination }]
  })
  const { missing, surplus } = difference(have, want, {
    have: forwardingText,
    want: forwardingText,
  })
  return [...surplus.map(deleteForwardingEntry), ...missing.map(setForwardingEntry)]
}

function neighbourText(one: Neighbour): string {
  return `${one.address} ${one.macAddress}`
}

function forwardingText(one: ForwardingEntry): string {
  return `${one.macAddress} ${one.destination}`
}
