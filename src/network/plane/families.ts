/** Converts the data plane's IPv4 addresses to a given address family. This module is pure. */
import { toIpv6Address, toIpv6Range } from '../../store/ipv6.ts'
import type { IpFamily } from './plane-elements.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** Returns the address families that the data plane uses. */
export function enabledFamilies(desired: DesiredDataPlane): readonly IpFamily[] {
  return desired.ipv6Prefix === undefined ? ['ipv4'] : ['ipv4', 'ipv6']
}

/** Converts one of the data plane's IPv4 addresses to the given family. */
export function addressInFamily(
  desired: DesiredDataPlane,
  family: IpFamily,
  address: string,
): string {
  const { ipv6Prefix } = desired
  return family === 'ipv4' || ipv6Prefix === undefined
    ? address
    : toIpv6Address(ipv6Prefix, address)
}

/**
 * Returns a node's next-hop address on the encrypted path. IPv6 rejects a next hop that is routed
 * through another device, such as the tunnel, unless the address is link-local.
 */
export function encryptedHop(desired: DesiredDataPlane, family: IpFamily, address: string): string {
  return family === 'ipv6'
    ? toIpv6Address('fe80::', address)
    : addressInFamily(desired, family, address)
}

/** Converts one of the data plane's IPv4 ranges to the given family. */
export function rangeInFamily(desired: DesiredDataPlane, family: IpFamily, range: string): string {
  const { ipv6Prefix } = desired
  return family === 'ipv4' || ipv6Prefix === undefined ? range : toIpv6Range(ipv6Prefix, range)
}
