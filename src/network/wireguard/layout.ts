/**
 * Addresses, ports and IDs for the WireGuard tunnels, which every node derives in the same way.
 * This module is pure. See decision 0006.
 *
 * WireGuard filters packets by source address, but a replica must see a client's real address,
 * wherever the client is. WireGuard therefore only connects one address per node, and a second
 * VXLAN network runs between those addresses.
 */
import { ipv4Number, formatIpv4 } from '../../base/ipv4.ts'
import type { DesiredDataPlane } from '../plane/desired-plane.ts'

/** 240.0.0.0/4, which is reserved and never routed. */
const RESERVED_RANGE = 0xf000_0000

/** Returns a node's address inside WireGuard, such as 250.32.1.0 for the subnet 10.32.1.0/24. */
export function wireguardAddress({ tunnelAddress }: { readonly tunnelAddress: string }): string {
  return formatIpv4((ipv4Number(tunnelAddress) | RESERVED_RANGE) >>> 0)
}

/** Returns the UDP port that WireGuard uses on every node. */
export function wireguardPort({ vxlan }: Pick<DesiredDataPlane, 'vxlan'>): number {
  return vxlan.port + 1
}

/** Returns the ID of the VXLAN network inside WireGuard. */
export function innerVxlanId({ vxlan }: Pick<DesiredDataPlane, 'vxlan'>): number {
  return vxlan.id ^ 1
}
