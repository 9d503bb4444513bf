/** The plane's addresses in IPv4 and IPv6. Pure. */
import { ipv6Of, ipv6RangeOf } from '../../store/ipv6.ts'
import type { PlaneFamily } from './plane-elements.ts'
import type { WantedPlane } from './desired-plane.ts'

/** The families that the plane speaks. */
export function familiesOf(wanted: WantedPlane): readonly PlaneFamily[] {
  return wanted.ipv6Prefix === undefined ? ['ipv4'] : ['ipv4', 'ipv6']
}

/** An address of the plane in a family. */
export function addressOf(wanted: WantedPlane, family: PlaneFamily, address: string): string {
  const { ipv6Prefix } = wanted
  return family === 'ipv4' || ipv6Prefix === undefined ? address : ipv6Of(ipv6Prefix, address)
}

/**
 * A node as the next hop of the encrypted way. IPv6 refuses one that another device leads to, as
 * the tunnel does, unless it is local to the link.
 */
export function encryptedHop(wanted: WantedPlane, family: PlaneFamily, address: string): string {
  return family === 'ipv6' ? ipv6Of('fe80::', address) : addressOf(wanted, family, address)
}

/** A range of the plane in a family. */
export function rangeOf(wanted: WantedPlane, family: PlaneFamily, range: string): string {
  const { ipv6Prefix } = wanted
  return family === 'ipv4' || ipv6Prefix === undefined ? range : ipv6RangeOf(ipv6Prefix, range)
}
