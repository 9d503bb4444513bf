/**
 * Numbers of the WireGuard tunnels, which every node derives alike. Pure. See decision 0006.
 *
 * WireGuard admits packets by their source, but clients from anywhere reach a replica with their
 * own address. So it joins the nodes' ends alone, and a second VXLAN network runs between these.
 */
import { ipv4Number, ipv4Text } from '../../base/ipv4.ts'
import type { DesiredPlane } from '../plane/desired-plane.ts'

/** 240.0.0.0/4, which is reserved and routed nowhere. */
const ENDS = 0xf000_0000

/** A node's address inside WireGuard: 250.32.1.0 for the subnet 10.32.1.0/24. */
export function endOf({ tunnelAddress }: { readonly tunnelAddress: string }): string {
  return ipv4Text((ipv4Number(tunnelAddress) | ENDS) >>> 0)
}

/** WireGuard's UDP port on every node. */
export function portOf({ vxlan }: Pick<DesiredPlane, 'vxlan'>): number {
  return vxlan.port + 1
}

/** Id of the VXLAN network inside WireGuard. */
export function innerIdOf({ vxlan }: Pick<DesiredPlane, 'vxlan'>): number {
  return vxlan.id ^ 1
}
