/**
 * The nftables rules around WireGuard, as text. They change with the nodes and networks. Pure.
 *
 * - The inner VXLAN network takes packets from WireGuard alone, and no container sends into that.
 * - WireGuard proves the sender's end; the frame inside must have that node's MAC.
 * - As over the mesh, a node speaks for its own tasks and for clients outside the cluster.
 * - Tasks have the MTU of the plain overlay, so TCP is told the smaller one in its handshake.
 */
import { kernelNames } from '../../host/kernel-names.ts'
import { ipv6RangeOf } from '../../store/ipv6.ts'
import { countRules, digestOf, tableScript } from '../nft/table-rules.ts'
import type { RuledTable, TableRules } from '../nft/table-rules.ts'
import type { PlanePeer, DesiredPlane } from '../plane/desired-plane.ts'
import { endOf, innerIdOf } from './layout.ts'

/** Fields of a VXLAN packet, in bits from the start of its UDP header (RFC 7348). */
const NETWORK_ID = '@th,96,24'
const SENDER_MAC = '@th,176,48'

/** The table of a node. */
export function wireguardTable(nodeId: string): RuledTable {
  return { family: 'inet', name: `${kernelNames(nodeId).table}_wg` }
}

/** The rules of a plane with at least one peer, and the script that makes them. */
export function wireguardRules(wanted: DesiredPlane): TableRules & { readonly script: string } {
  const { wireguard, inWireguard } = kernelNames(wanted.nodeId)
  const inner = `udp dport ${wanted.vxlan.port} ${NETWORK_ID} ${innerIdOf(wanted)}`
  const byPeer = (chain: string, keyOf: (peer: PlanePeer) => string): string =>
    `vmap { ${wanted.peers.map((peer) => `${keyOf(peer)} : jump ${chain}_${peer.mark}`).join(', ')} }`
  const text = `${wanted.peers.map((peer) => peerChains(wanted, peer)).join('')}  chain ends {
    type filter hook input priority raw; policy accept;
    iifname "${wireguard}" ${inner} ip saddr ${byPeer('mac', endOf)}
    iifname "${wireguard}" icmp type { echo-request, echo-reply } accept
    iifname "${wireguard}" drop
    ip daddr ${endOf(wanted)} drop
    ${inner} drop
  }
  chain through {
    type filter hook forward priority raw; policy accept;
    iifname "${wireguard}" drop
    oifname "${wireguard}" drop
  }
  chain senders {
    type filter hook prerouting priority raw; policy accept;
    iifname != "${inWireguard}" accept
    ether saddr ${byPeer('tasks', ({ macAddress }) => macAddress)}
    ${sourceRules(wanted, wanted.insideRanges, 'drop')}
  }
  chain segments {
    type filter hook postrouting priority mangle; policy accept;
    oifname "${inWireguard}" tcp flags syn tcp option maxseg size set rt mtu
  }
`
  const rules = {
    table: wireguardTable(wanted.nodeId),
    versionSet: `version_${digestOf(text)}`,
    ruleCount: countRules(text),
  }
  return { ...rules, script: tableScript(rules, text) }
}

function peerChains(wanted: DesiredPlane, { mark, macAddress, subnet }: PlanePeer): string {
  return `  chain mac_${mark} { ${SENDER_MAC} 0x${macAddress.replaceAll(':', '')} accept; }
  chain tasks_${mark} { ${sourceRules(wanted, [subnet], 'accept')}; }
`
}

function sourceRules(
  { ipv6Prefix }: DesiredPlane,
  ranges: readonly string[],
  verdict: 'accept' | 'drop',
): string {
  const ipv4 = `ip saddr { ${ranges.join(', ')} } ${verdict}`
  if (ipv6Prefix === undefined) return ipv4
  const twins = ranges.map((range) => ipv6RangeOf(ipv6Prefix, range))
  return `${ipv4}; ip6 saddr { ${twins.join(', ')} } ${verdict}`
}
