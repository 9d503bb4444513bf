/**
 * Pure functions that find the flows to flush: flows to a removed backend, and unanswered
 * connections to a lost backend (one whose node is unreachable).
 *
 * IPVS reschedules a packet whose destination has been removed, but only if connection tracking has
 * no entry for the flow. Otherwise the packet is dropped, so the conntrack entry must be flushed.
 * TCP does not need this when a backend is removed, because its clients get a reset.
 *
 * When a client retransmits its first packet, IPVS reschedules the connection if its destination
 * has weight 0 (`expire_nodest_conn` with `conn_reuse_mode`, Linux 5.9). While the conntrack entry
 * exists, however, that packet is dropped and only the next retransmission is served, two or four
 * seconds later. Connections that were answered are left alone. UDP flows to a virtual address stay
 * with a lost destination until its node is marked down, because they have no packet that starts a
 * new connection. Source: `net/netfilter/ipvs/ip_vs_core.c`, `ip_vs_in_hook`,
 * `ip_vs_conn_uses_old_conntrack`.
 */
import { canonicalAddress } from '../netlink/rtnetlink/address.ts'
import { carriesUdp, type FlushTarget } from '../nftables/difference.ts'
import type { Frontend } from '../nftables/placement.ts'
import { addressFamily, type VirtualServer } from '../interfaces.ts'
import type { IpvsConfig } from './placement.ts'
import { destinationId, type TableDestination } from './table.ts'

/** Returns the flows to flush when a virtual server's IPVS configuration changes. */
export function flowsToFlush(before: IpvsConfig, after: IpvsConfig | undefined): FlushTarget[] {
  const frontend = toFrontend(before.server)
  const targets: FlushTarget[] = []
  const lostBefore = lostTargets(before)
  const lost = lostTargets(after)
  for (const [id, { key }] of before.service.destinations) {
    // Use the same address format as conntrack.
    const target = { ...key, address: canonicalAddress(key.address) }
    const isKept = after?.service.destinations.has(id) === true
    // For a removed backend, only UDP flows need flushing; see above.
    if (!isKept && carriesUdp(frontend)) targets.push({ frontend, target, reason: 'draining' })
    if (lost.has(id) && !lostBefore.has(id)) targets.push({ frontend, target, reason: 'lost' })
  }
  return targets
}

/** Returns the destinations that get no new connections because their nodes are unreachable. */
function lostTargets(config: IpvsConfig | undefined): ReadonlySet<string> {
  const backends = config?.server.backends.filter(({ lost }) => lost === true) ?? []
  const lost = new Set(backends.map(({ address, port }) => destinationId({ address, port })))
  const draining = [...(config?.service.destinations ?? [])].filter(isDraining)
  return new Set(draining.flatMap(([id]) => (lost.has(id) ? [id] : [])))
}

function isDraining([, { options }]: readonly [string, TableDestination]): boolean {
  return options.weight === 0
}

/** Returns the address or port that the server's clients send to. */
function toFrontend({ protocol, address, port }: VirtualServer): Frontend {
  if (protocol === 'any') return { kind: 'vip', address: canonicalAddress(address) }
  return { kind: 'port', family: addressFamily(address), protocol, port }
}
