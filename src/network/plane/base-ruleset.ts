/**
 * The text of the data plane's nftables rules, one table per address family. The rules are static:
 * only the elements of their sets and maps change with the store (`plane-elements.ts`).
 *
 * Policy is enforced where a packet enters the node, before its destination is rewritten, so it
 * applies to every balancer. A task may reach the members of its networks, the resolver and
 * external addresses. The latter include its gateway's IPv4 address, which `host-gateway` stands
 * for. Apart from that, only replies may enter the cluster's ranges. One more rule
 * runs after the balancers and rejects any packet for a virtual address that no balancer claimed.
 * Virtual addresses are local, so without that rule every port of the host would be open on each
 * virtual address. The node itself answers pings that network members send to a virtual address, so
 * that a user who tests a service name with `ping` does not conclude that the service is down.
 *
 * A task's set of networks is represented by one number, its profile, which is held in the packet
 * mark during the lookup. Every packet in the original direction of a connection is looked up, so a
 * reused address does not inherit its previous owner's connections. Replies are accepted with their
 * connection.
 *
 * Return paths are symmetric. An external connection that arrives through the tunnel is marked with
 * its ingress node, identified by that node's MAC address. Replies get the same mark and are routed
 * back to that node. Traffic whose source is another node's address, whether that node or one of
 * its containers sent it, is masqueraded. Otherwise that node would treat its own address as
 * spoofed on incoming packets and as local on replies.
 *
 * With symmetric return paths, a replica sees the client's real address, whichever node the client
 * connected to. A client picks source ports per destination, so it may use the same port for two
 * nodes, and both nodes may pick the same replica. That gives two connections with the same
 * 4-tuple. To keep them apart, the original direction is tracked in a conntrack zone for the
 * ingress node. If the replies would be ambiguous, the kernel gives the later connection a
 * different source port, as it does when masquerading. IPVS is unaware of the new port and would
 * match the replies to its own connection with that 4-tuple. External connections therefore enter
 * the tunnel with a different source port, from a range that clients rarely use. Datagrams are
 * exempt, because a reply that is in flight when their flow moves could not be mapped back to the
 * client's port.
 *
 * Traffic between a task on an encrypted network and other nodes may only use an encrypting device.
 * This holds even before a route has been installed, and also for packets that an attacker injects
 * on the wire. Devices whose names start with `sk` lead either to tasks or to an encrypted path.
 * There is one exception, because IPVS routes by destination only: a task that is also on an
 * unencrypted network may reach members of that network in clear text, provided that those members
 * are known not to be on an encrypted network.
 *
 * Containers may not send to any node's tunnel port, because the encapsulated frame would appear to
 * come from a peer.
 *
 * Other programs' rules never see our packet marks, whose bits they would misinterpret (kube-proxy
 * masquerades 0x4000 and drops 0x8000). A reply carries the mark only while it is being routed.
 *
 * The mark is cleared when a packet enters the tunnel. Otherwise the outer packet would inherit it,
 * and IPVS, which intercepts marked packets as they leave the node, would balance the outer packet
 * into the tunnel again.
 *
 * A packet for another node passes the base chains twice on each node, the second time inside
 * VXLAN. There are therefore as few of them as possible, and each rule starts with its cheapest
 * test. A test such as `mark != 0` only serves to skip the lookups that follow it. VXLAN packets
 * are still tracked, because a host firewall that admits them with `ct state new` would drop
 * untracked ones.
 */
import { LOCAL_BRIDGE_PREFIX, type KernelNames } from '../../host/kernel-names.ts'
import {
  DNS_PORT,
  redirectChain,
  strayAnswerRule,
  type ResolverMatch,
} from '../dns/port-redirect.ts'
import { CLAMP_MSS, buildTypedRules, type TypedRules } from '../nft/table-rules.ts'
import { DATA_PLANE_SETS, type IpFamily, type SetName } from './plane-elements.ts'

/**
 * The zone is the last two bytes of the sender's MAC address, which is a hash of the node ID. If
 * two nodes share these bytes, their connections are tracked as if they came through the same node.
 */
const SET_ZONE = 'ct original zone set @ll,80,16'

/** Builds the base ruleset of a node's table for one address family. */
export function buildBaseRuleset(names: KernelNames, family: IpFamily): TypedRules<SetName> {
  const { addressType } = FAMILY_SYNTAX[family]
  const chains = [
    buildChains(names, FAMILY_SYNTAX[family]),
    ...(family === 'ipv4' ? [redirectChain(resolverMatch(names))] : []),
  ].join('\n')
  return buildTypedRules(
    { family, name: names.table },
    { sets: DATA_PLANE_SETS, chains, addressType },
  )
}

/**
 * Hook priorities: before and after all other programs' chains, and between connection tracking and
 * the chains that set marks.
 */
const FIRST_PRIORITY = -1000
const LAST_PRIORITY = 1000
const BEFORE_MANGLE = -160

const TO_TUNNEL = 'meta l4proto udp th dport @tunnel_port'
const TCP_SCTP = 'meta l4proto { tcp, sctp }'
/** Source ports for SNAT, below the ephemeral port ranges of Linux, Windows and macOS. */
const SNAT_PORTS = '1024-32767'

interface FamilySyntax {
  readonly ip: string
  readonly addressType: string
  readonly icmp: string
  readonly rejectWith: string
  readonly redirect: string
  readonly ping: string
  /** Rules that allow neighbour discovery. */
  readonly neighbours: string
  /** Rules that block access to this node's link-local address. */
  readonly linkLocal: string
  /** Rules that allow access to the resolver and the host at the gateway address. */
  readonly hostGateway: string
}

export const FAMILY_SYNTAX: Readonly<Record<IpFamily, FamilySyntax>> = {
  ipv4: {
    ip: 'ip',
    addressType: 'ipv4_addr',
    icmp: 'icmp',
    rejectWith: 'icmp type admin-prohibited',
    redirect: 'redirect',
    ping: 'echo-request',
    neighbours: '',
    linkLocal: '',
    hostGateway: `ip daddr @gateways meta l4proto { tcp, udp } th dport ${DNS_PORT} accept
    ip daddr @gateways ip saddr != @insiders accept`,
  },
  ipv6: {
    ip: 'ip6',
    addressType: 'ipv6_addr',
    icmp: 'icmpv6',
    rejectWith: 'icmpv6 type admin-prohibited',
    redirect: 'nd-redirect',
    ping: 'echo-request',
    neighbours: 'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept',
    linkLocal: 'ip6 daddr fe80::/10 goto refuse',
    hostGateway: '',
  },
}

function resolverMatch({ bridge }: KernelNames): ResolverMatch {
  return { bridges: `"${bridge}"`, gateways: '@gateways' }
}

/** Returns the encrypting devices, formatted as set members. */
function encryptingDevices({ encrypted, inWireguard }: KernelNames): string {
  return `"${encrypted}", "${inWireguard}"`
}

/** Returns the chains for packets that enter the node from a task or from another node. */
function ingressChains(names: KernelNames, syntax: FamilySyntax): string {
  const { ip, icmp, ping } = syntax
  return `  chain refuse {
    ct state invalid drop
    meta l4proto tcp reject with tcp reset
    reject with ${syntax.rejectWith}
  }
  chain from_task {
    ${ip} daddr @gateways ${icmp} type ${ping} accept
    meta mark set 0
    meta mark set ${ip} saddr map @profiles
    meta mark . ${ip} daddr @members meta mark set 0 accept
    meta mark set 0
    ${syntax.linkLocal}
    ${syntax.hostGateway}
    ${ip} daddr @inside goto refuse
    ${ip} saddr @insiders goto refuse
  }
  chain to_tunnel {
    iifname "${names.bridge}" drop
    iifname "${LOCAL_BRIDGE_PREFIX}*" drop
  }
  chain from_peer {
    ${ip} daddr @virtual goto refuse
    ${ip} saddr @inside accept
    ct mark set ether saddr map @peers
    iifname != "${names.vxlan}" ct mark != 0 ct mark set ct mark | 0x1
  }`
}

function buildChains(names: KernelNames, syntax: FamilySyntax): string {
  const { bridge, vxlan } = names
  const { ip, icmp, ping } = syntax
  const returning = `iifname { "${bridge}", "${vxlan}" }`
  return `${ingressChains(names, syntax)}
  chain from_inside {
    iifname { ${encryptingDevices(names)} } ${SET_ZONE}
    iifname != "${bridge}" accept
    ${syntax.neighbours}
    ${ip} saddr . ether saddr != @sources drop
  }
  chain apart {
    type filter hook prerouting priority raw; policy accept;
    iifname "sk*" goto from_inside
    iifname "${vxlan}" ${SET_ZONE}
    ${ip} daddr @encrypted iifname != "lo" drop
    ${ip} saddr @encrypted iifname != "lo" ${ip} daddr != @inside drop
  }
  chain isolate {
    type filter hook prerouting priority ${BEFORE_MANGLE}; policy accept;
    ct direction reply accept
    ct state related accept
    ${syntax.neighbours}
    iifname "${vxlan}" goto from_peer
    iifname "${bridge}" goto from_task
    iifname "sk*" iifname { ${encryptingDevices(names)} } goto from_peer
    ${ip} daddr @inside iifname != "lo" goto refuse
  }
  chain answer {
    type filter hook prerouting priority ${LAST_PRIORITY}; policy accept;
    ct mark != 0 ct direction reply ${returning} ct mark @returns meta mark set ct mark
  }
  chain forwarded {
    type filter hook forward priority ${FIRST_PRIORITY}; policy accept;
    meta mark != 0 ${returning} meta mark @returns meta mark set 0
    iifname "${bridge}" oifname != "${bridge}" ${CLAMP_MSS}
    ${TO_TUNNEL} ${ip} daddr @nodes goto to_tunnel
  }
  chain unserved {
    type filter hook input priority 200; policy accept;
    ${icmp} type ${ping} iifname "${bridge}" accept
    ${ip} daddr @virtual goto refuse
    iifname "sk*" ${TO_TUNNEL} goto to_tunnel
  }
${egressChains(names, syntax)}`
}

/** Returns the chains that run after the last routing decision. */
function egressChains(names: KernelNames, syntax: FamilySyntax): string {
  const { bridge, vxlan } = names
  const { ip, icmp, redirect } = syntax
  const tunnels = `{ "${vxlan}", ${encryptingDevices(names)} }`
  return `  chain to_inside {
    ${icmp} type ${redirect} oifname "${bridge}" drop
    ${ip === 'ip' ? strayAnswerRule(resolverMatch(names)) : ''}
  }
  chain tunnel {
    type filter hook postrouting priority mangle; policy accept;
    meta mark != 0 oifname ${tunnels} meta mark set 0
    oifname "sk*" goto to_inside
    ${ip} daddr @encrypted oifname != "lo" drop
    ${ip} saddr @encrypted oifname != "lo" goto in_clear
  }
  chain in_clear {
    meta mark set ${ip} saddr map @profiles
    meta mark . ${ip} daddr @members meta mark set 0 accept
    meta mark set 0
    ${ip} daddr @inside drop
    ct original ${ip} daddr @virtual drop
  }
  chain leave {
    type nat hook postrouting priority srcnat; policy accept;
    ${ip} saddr . ${ip} daddr @selves masquerade
    oifname ${tunnels} ${ip} saddr @nodes masquerade
    oifname ${tunnels} ${ip} saddr != @inside ${TCP_SCTP} snat to ${ip} saddr:${SNAT_PORTS} random
    oifname { "${bridge}", "${vxlan}", ${encryptingDevices(names)}, "lo" } accept
    ${ip} saddr @subnet ${ip} daddr != @inside masquerade
  }`
}
