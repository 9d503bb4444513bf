/**
 * Builds keepalived's configuration for one address; see keepalived.conf(5) and RFC 9568. Nodes of
 * different releases take part in one election, so groups, router IDs and priorities never change.
 */
import { formatIp, formatIpBlock, ipBlock } from '../../base/ip-block.ts'

const ROUTER_IDS = 255n

/** Unassigned groups in 224.0.0.0/24, which switches forward even without an IGMP querier. */
const FIRST_GROUP = 152n
const GROUPS = 99n

/**
 * The standard group is avoided, because a router with the same ID could yield to us there. The
 * group and the router ID together differ for any two addresses in an IPv4 /18.
 */
export function multicastGroup(address: string): string {
  const { family, first } = ipBlock(address)
  if (family === 'ipv4') return `224.0.0.${FIRST_GROUP + ((first / ROUTER_IDS) % GROUPS)}`
  // RFC 3307 leaves the group IDs from 2^31 upwards to hosts.
  return formatIp(family, (0xff12n << 112n) + 2n ** 31n + (first % (2n ** 31n - 1n)))
}

/** A full-length prefix keeps the kernel from choosing the address as a source address. */
export function hostPrefix(address: string): string {
  return formatIpBlock(ipBlock(address))
}

/** These give the priorities 200, 100 and 1. Even priority 1 wins an address that is free. */
export const PREFERENCES = { normal: 1, reluctant: 0, yielding: -1 } as const

export type Preference = keyof typeof PREFERENCES

interface Settings {
  readonly address: string
  readonly device: string
  /** Holds one of the {@link PREFERENCES}. The supervisor writes the lowest without a daemon. */
  readonly preferenceFile: string
}

/** Only a lower priority is preempted, so an address leaves a drained node but never returns. */
export function configuration({ address, device, preferenceFile }: Settings): string {
  const { family, first } = ipBlock(address)
  return `global_defs {
  vrrp_version 3
  vrrp_mcast_group${family === 'ipv4' ? 4 : 6} ${multicastGroup(address)}
  vrrp_priority -20
  vrrp_higher_prio_send_advert true
  max_auto_priority -1
}
track_file preferred {
  file "${preferenceFile}"
  weight 100
}
vrrp_instance skein_${address} {
  state BACKUP
  interface ${device}
  virtual_router_id ${(first % ROUTER_IDS) + 1n}
  priority 100
  advert_int 0.25
  garp_master_delay 2
  garp_lower_prio_delay 2
  garp_master_refresh 30
  virtual_ipaddress {
    ${hostPrefix(address)}
  }
  track_file {
    preferred
  }
}
`
}
