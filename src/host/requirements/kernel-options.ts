/**
 * The kernel options that Skein uses, without their `CONFIG_` prefix. This table drives
 * `skein doctor` and `docs/reference/host-requirements.md`.
 */

export interface KernelFeature {
  /** Completes "needed for …". */
  readonly purpose: string
  readonly isRequired: boolean
  /** Options that can only be built in, or that have no module of their own. */
  readonly flags: readonly string[]
  /** Options that can be modules. See {@link moduleName}. */
  readonly modules: readonly string[]
}

function words(text: string): string[] {
  return text.match(/\w+/g) ?? []
}

function feature(need: 'required' | 'optional') {
  return (purpose: string, { flags = '', modules = '' }): KernelFeature => {
    return {
      purpose,
      isRequired: need === 'required',
      flags: words(flags),
      modules: words(modules),
    }
  }
}

const [required, optional] = [feature('required'), feature('optional')]

export const KERNEL_FEATURES: readonly KernelFeature[] = [
  required('containers', {
    flags: 'PID_NS NET_NS IPC_NS UTS_NS CGROUPS SECCOMP_FILTER',
    modules: 'OVERLAY_FS',
  }),
  required('container networks and outside access', {
    flags: 'NF_TABLES_IPV4',
    modules: 'VETH BRIDGE NF_CONNTRACK NF_NAT NF_TABLES NFT_CT NFT_NAT NFT_MASQ',
  }),
  required('overlay networks and load balancing', {
    flags: 'IP_MULTIPLE_TABLES NF_CONNTRACK_MARK NF_CONNTRACK_ZONES',
    modules: 'VXLAN NF_CT_NETLINK NFT_REJECT NFT_FIB_IPV4',
  }),
  optional('the IPVS balancer', {
    flags: 'IP_VS_NFCT IP_VS_PROTO_TCP IP_VS_PROTO_UDP NF_TABLES_INET',
    modules: 'IP_VS IP_VS_WRR NFT_FIB_INET',
  }),
  optional('the nftables balancer', { modules: 'NFT_NUMGEN NFT_HASH' }),
  optional('Maglev hashing with IPVS', { modules: 'IP_VS_MH' }),
  optional('half-closed connections with IPVS', { flags: 'NF_CONNTRACK_LABELS' }),
  optional('published ports on a second uplink', { flags: 'NF_CONNTRACK_LABELS' }),
  optional('IPv6', { flags: 'NF_TABLES_IPV6 IPV6_MULTIPLE_TABLES', modules: 'NFT_FIB_IPV6' }),
  optional('IPv6 with IPVS', { flags: 'IP_VS_IPV6' }),
  optional('network rules and anti-spoofing', { flags: 'NF_TABLES_BRIDGE' }),
  optional('encrypted networks', { modules: 'TUN' }),
  optional('encryption in the kernel', { modules: 'WIREGUARD' }),
  optional('macvlan networks', { modules: 'MACVLAN' }),
  optional('ipvlan networks', { modules: 'IPVLAN' }),
  optional('memory, CPU and process limits', { flags: 'MEMCG CFS_BANDWIDTH CGROUP_PIDS' }),
  optional('user namespaces', { flags: 'USER_NS' }),
  optional('skein trace', { flags: 'BPF_SYSCALL DEBUG_INFO_BTF' }),
]

const IRREGULAR_MODULES: Readonly<Record<string, string>> = {
  OVERLAY_FS: 'overlay',
  NF_CT_NETLINK: 'nf_conntrack_netlink',
}

export function moduleName(option: string): string {
  return IRREGULAR_MODULES[option] ?? option.toLowerCase()
}
