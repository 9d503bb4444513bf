/**
 * The plane's nftables rules as text: static, the same for every state of the store. What changes
 * are elements of its sets and maps (`plane-elements.ts`). One table a family.
 *
 * Everything is decided where a packet enters the node, before anyone rewrites its destination, so
 * it holds for every balancer: a packet from a task goes to members of the task's networks, to the
 * resolver, or outside; nothing else enters the cluster's ranges but answers. Behind the balancers
 * stands one more rule: a packet for a virtual address that none of them took is refused, or every
 * port of this host would be open at every virtual address (each is local here). Pings of members
 * the node answers itself: a user who tries a name with `ping` must not think that it is dead.
 *
 * A task's networks are one number, its profile; it is in the packet's mark while it is looked up.
 * Packets of a connection's first direction are looked up each time: an address that is used again
 * inherits no one's connections. Answers follow their connection.
 *
 * Symmetric return: a connection from outside that came over the tunnel carries the mark of the
 * node it came through, by that node's MAC; its answers get the mark and are routed back there.
 * What comes from another node itself, or from its containers in its name, is masqueraded: there,
 * its own address would be taken for a forgery on the way in, and for local on the way back.
 *
 * So a replica sees the client's own address, whichever node it asked. A client may ask two nodes
 * from one port (it chooses ports for each node apart), and both may choose the same replica: two
 * connections with the same four numbers. Connections are therefore told apart by the node that
 * they came through, a zone of tracking for their first direction, and where their answers would
 * be mixed up the kernel gives the later one another source port, as masquerading does. IPVS does
 * not see that: it takes the answers for those of its own connection with these four numbers. So
 * what comes from outside enters the tunnel with another port, one that clients seldom choose. Not
 * datagrams: an answer that is on its way when their flow moves could not find the client's port.
 *
 * What a task on an encrypted network sends to other nodes, or is sent from there, passes the
 * device that encrypts, and no other: neither in the moment before a route is there, nor when
 * somebody on the wire puts in a packet of theirs. Devices whose names begin with `sk` lead to
 * tasks or to what encrypts. One exception: IPVS chooses a route by the destination alone, so a
 * task that is on a plain network, too, may reach members of that in clear text, if they are known
 * to be on no encrypted one.
 *
 * No container sends to the tunnel's port of a node: the frame inside would pass for a peer's.
 *
 * No rule of another program meets a packet with our mark, whose bits it would read as its own
 * (kube-proxy masquerades 0x4000 and drops 0x8000): an answer has it only while it is routed.
 *
 * What enters the tunnel loses its mark: the outer packet inherits it, and IPVS, which takes marked
 * packets on their way out of the node, would balance that one, too, into the tunnel again.
 */
import { LOCAL_BRIDGE_PREFIX } from '../../host/kernel-names.ts'
import type { KernelNames } from '../../host/kernel-names.ts'
import { setRules } from '../nft/table-rules.ts'
import type { SetRules } from '../nft/table-rules.ts'
import { PLANE_SETS } from './plane-elements.ts'
import type { PlaneFamily, SetName } from './plane-elements.ts'

/**
 * The last two bytes of the sender's MAC, which is a hash of the node's id: where two nodes share
 * them, their connections are as if they had come through one.
 */
const PEER_MAC_END = '@ll,80,16'

/** The rules of a node's table in a family. */
export function skeletonOf(names: KernelNames, family: PlaneFamily): SetRules<SetName> {
  const { addressType } = WORDS[family]
  const chains = chainsOf(names, WORDS[family])
  return setRules({ family, name: names.table }, { sets: PLANE_SETS, chains, addressType })
}

/** Priorities: around all chains of others, and between connection tracking and their marking. */
const FIRST = -1000
const LAST = 1000
const BEFORE_MANGLE = -160

const TO_TUNNEL = 'meta l4proto udp th dport @tunnel_port'
const STREAMS = 'meta l4proto { tcp, sctp }'
/** Below those that Linux, Windows and macOS give to clients. */
const LENT_PORTS = '1024-32767'

interface Words {
  readonly ip: string
  readonly addressType: string
  readonly icmp: string
  readonly refusal: string
  readonly redirect: string
  readonly ping: string
  /** Rules for what keeps neighbours known. */
  readonly neighbours: string
  /** Rules against this node's own address on the wire. */
  readonly wire: string
}

const WORDS: Readonly<Record<PlaneFamily, Words>> = {
  ipv4: {
    ip: 'ip',
    addressType: 'ipv4_addr',
    icmp: 'icmp',
    refusal: 'icmp type admin-prohibited',
    redirect: 'redirect',
    ping: 'echo-request',
    neighbours: '',
    wire: '',
  },
  ipv6: {
    ip: 'ip6',
    addressType: 'ipv6_addr',
    icmp: 'icmpv6',
    refusal: 'icmpv6 type admin-prohibited',
    redirect: 'nd-redirect',
    ping: 'echo-request',
    neighbours: 'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept',
    wire: 'ip6 daddr fe80::/10 goto refuse',
  },
}

/** The devices of the encrypted way, as members of a set. */
function encrypting({ encrypted, inWireguard }: KernelNames): string {
  return `"${encrypted}", "${inWireguard}"`
}

/** Chains for what enters the node, from a task or from another node. */
function wayIn(names: KernelNames, words: Words): string {
  const { ip, icmp, ping } = words
  return `  chain refuse {
    ct state invalid drop
    meta l4proto tcp reject with tcp reset
    reject with ${words.refusal}
  }
  chain from_task {
    ${ip} daddr @gateways meta l4proto { tcp, udp } th dport 53 accept
    ${ip} daddr @gateways ${icmp} type ${ping} accept
    meta mark set 0
    meta mark set ${ip} saddr map @profiles
    meta mark . ${ip} daddr @members meta mark set 0 accept
    meta mark set 0
    ${words.wire}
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
    iifname { ${encrypting(names)} } ct mark != 0 ct mark set ct mark | 0x1
  }`
}

function chainsOf(names: KernelNames, words: Words): string {
  const { bridge, vxlan } = names
  const { ip, icmp, ping } = words
  return `${wayIn(names, words)}
  chain spoofed {
    type filter hook prerouting priority raw; policy accept;
    iifname != "${bridge}" accept
    ${words.neighbours}
    ${ip} saddr . ether saddr != @sources drop
  }
  chain apart {
    type filter hook prerouting priority raw; policy accept;
    iifname { "${vxlan}", ${encrypting(names)} } ct original zone set ${PEER_MAC_END}
    iifname "sk*" accept
    iifname "lo" accept
    ${ip} daddr @encrypted drop
    ${ip} saddr @encrypted ${ip} daddr != @inside drop
  }
  chain isolate {
    type filter hook prerouting priority ${BEFORE_MANGLE}; policy accept;
    ct direction reply accept
    ct state related accept
    ${words.neighbours}
    iifname "lo" accept
    iifname "${bridge}" goto from_task
    iifname { "${vxlan}", ${encrypting(names)} } goto from_peer
    ${ip} daddr @inside goto refuse
  }
  chain answer {
    type filter hook prerouting priority ${LAST}; policy accept;
    iifname { "${bridge}", "${vxlan}" } ct direction reply ct mark @returns meta mark set ct mark
  }
  chain routed {
    type filter hook forward priority ${FIRST}; policy accept;
    iifname { "${bridge}", "${vxlan}" } meta mark @returns meta mark set 0
    ${TO_TUNNEL} ${ip} daddr @nodes goto to_tunnel
  }
  chain unserved {
    type filter hook input priority 200; policy accept;
    iifname "${bridge}" ${icmp} type ${ping} accept
    ${ip} daddr @virtual goto refuse
    ${TO_TUNNEL} goto to_tunnel
  }
  chain redirects {
    type filter hook output priority filter; policy accept;
    oifname "${bridge}" ${icmp} type ${words.redirect} drop
  }
${wayOut(names, words)}`
}

/** Chains behind the last routing decision. */
function wayOut(names: KernelNames, { ip }: Words): string {
  const { bridge, vxlan } = names
  const tunnels = `{ "${vxlan}", ${encrypting(names)} }`
  return `  chain tunnel {
    type filter hook postrouting priority mangle; policy accept;
    oifname ${tunnels} meta mark set 0
    oifname "sk*" accept
    oifname "lo" accept
    ${ip} daddr @encrypted drop
    ${ip} saddr @encrypted goto in_clear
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
    oifname ${tunnels} ${ip} saddr != @inside ${STREAMS} snat to ${ip} saddr:${LENT_PORTS} random
    oifname { "${bridge}", "${vxlan}", ${encrypting(names)}, "lo" } accept
    ${ip} saddr @subnet ${ip} daddr != @inside masquerade
  }`
}
