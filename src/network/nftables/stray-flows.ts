/**
 * Deletes the UDP flows that bypass a kernel balancer. The kernel balances only a flow's first
 * packet, and a flow lasts for as long as its client keeps sending. There are two kinds:
 *
 * - The client began before the port was balanced, so its datagrams go to the userspace proxy,
 *   which hides its address.
 * - The proxy or a former replica sent the first datagram from the published port, so the client's
 *   datagrams count as replies and go back there.
 */
import type { Native } from '../../host/addon.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import { ANY_ADDRESS, addressFamily, type VirtualServer } from '../interfaces.ts'
import { PROTOCOL_NUMBER } from '../netlink/generic/ipvs-layout.ts'
import { deleteConnections, type Connection } from '../netlink/netfilter/conntrack.ts'
import { canonicalAddress } from '../netlink/rtnetlink/address.ts'
import { decodeAddress, dumpAddresses } from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'

interface StrayFlowsComponents {
  readonly native: Native
  /** A netfilter socket in the namespace `netns`. */
  readonly socket: NetlinkSocket
  readonly netns: string | undefined
}

/** Remembers the ports that may have stray flows until those have been deleted. */
export class StrayFlows {
  readonly #components: StrayFlowsComponents
  readonly #dirtyIds = new Set<string>()

  constructor(components: StrayFlowsComponents) {
    this.#components = components
  }

  markDirty(servers: Iterable<VirtualServer>): void {
    for (const { id, protocol } of servers) if (protocol === 'udp') this.#dirtyIds.add(id)
  }

  /** Call this once the kernel balances the `desired` servers. @throws NetlinkError */
  async flush(desired: ReadonlyMap<string, VirtualServer>): Promise<void> {
    if (this.#dirtyIds.size === 0) return
    const own = await this.#ownAddresses()
    const dirty = [...this.#dirtyIds].flatMap((id) => desired.get(id) ?? [])
    for (const [family, servers] of Map.groupBy(dirty, ({ address }) => addressFamily(address))) {
      const byPort = Map.groupBy(servers, ({ port }) => port)
      const findServer: ServerLookup = ({ destination, destinationPort }) =>
        byPort
          .get(destinationPort)
          ?.find(({ address }) =>
            address === ANY_ADDRESS[family]
              ? own.has(destination)
              : canonicalAddress(address) === destination,
          )
      await deleteConnections(this.#components.socket, { family }, (flow) =>
        isStray(flow, findServer),
      )
    }
    this.#dirtyIds.clear()
  }

  async #ownAddresses(): Promise<ReadonlySet<string>> {
    const { native, netns } = this.#components
    await using socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
    const cidrs = (await socket.dump(dumpAddresses())).map((entry) => decodeAddress(entry).prefix)
    const addresses = cidrs.map((cidr) => cidr.replace(/\/.*/, ''))
    return new Set(addresses.filter((address) => !isLoopbackAddress(address)))
  }
}

/** Finds the server that one direction of a flow is addressed to. */
type ServerLookup = (tuple: Connection['original']) => VirtualServer | undefined

function isStray({ protocol, original, reply }: Connection, findServer: ServerLookup): boolean {
  if (protocol !== PROTOCOL_NUMBER.udp) return false
  if (findServer(original) !== undefined) {
    return reply.source === original.destination && reply.sourcePort === original.destinationPort
  }
  const backends = findServer(reply)?.backends
  return backends?.every(({ address }) => canonicalAddress(address) !== original.source) ?? false
}
