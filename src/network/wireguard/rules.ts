/**
 * Generates the nftables rules for WireGuard, which change with the nodes and networks. This module
 * is pure.
 *
 * - The inner VXLAN network only accepts packets from WireGuard, and no container can send into it.
 * - WireGuard authenticates the sender's address, and the inner frame must have that node's MAC.
 * - As on the mesh, a node may only send for its own tasks and for clients outside the cluster.
 * - Tasks use the MTU of the unencrypted overlay, so the TCP MSS is clamped to the smaller MTU.
 */
import { kernelNames } from '../../host/kernel-names.ts'
import { toIpv6Range } from '../../store/ipv6.ts'
import { CLAMP_MSS, countRules, rulesDigest, tableScript } from '../nft/table-rules.ts'
import type { ManagedTable, TableRules } from '../nft/table-rules.ts'
import type { DataPlanePeer } from '../plane/desired-peers.ts'
import type { DesiredDataPlane } from '../plane/desired-plane.ts'
import { wireguardAddress, innerVxlanId } from './layout.ts'

/** Fields of a VXLAN packet, in bits from the start of its UDP header (RFC 7348). */
const NETWORK_ID = '@th,96,24'
const SENDER_MAC = '@th,176,48'

/** Returns a node's WireGuard table. */
export function wireguardTable(nodeId: string): ManagedTable {
  return { family: 'inet', name: `${kernelNames(nodeId).table}_wg` }
}

/** Returns the rules for a data plane with at least one peer, and the script that loads them. */
export function wireguardRules(
  desired: DesiredDataPlane,
): TableRules & { readonly script: string } {
  const { wireguard, inWireguard } = kernelNames(desired.nodeId)
  const inner = `udp dport ${desired.vxlan.port} ${NETWORK_ID} ${innerVxlanId(desired)}`
  const byPeer = (chain: string, keyOf: (peer: DataPlanePeer) => string): string =>
    `vmap { ${desired.peers.map((peer) => `${keyOf(peer)} : jump ${chain}_${peer.mark}`).join(', ')} }`
  const text = `${desired.peers.map((peer) => peerChains(desired, peer)).join('')}  chain ends {
    type filter hook input priority raw; policy accept;
    iifname "${wireguard}" ${inner} ip saddr ${byPeer('mac', wireguardAddress)}
    iifname "${wireguard}" icmp type { echo-request, echo-reply } accept
    iifname "${wireguard}" drop
    ip daddr ${wireguardAddress(desired)} drop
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
    ${sourceRules(desired, desired.insideRanges, 'drop')}
  }
  chain segments {
    type filter hook postrouting priority mangle; policy accept;
    oifname "${inWireguard}" ${CLAMP_MSS}
  }
`
  const rules = {
    table: wireguardTable(desired.nodeId),
    versionSet: `version_${rulesDigest(text)}`,
    ruleCount: countRules(text),
  }
  return { ...rules, script: tableScript(rules, text) }
}

function peerChains(
  desired: DesiredDataPlane,
  { mark, macAddress, subnet }: DataPlanePeer,
): string {
  return `  chain mac_${mark} { ${SENDER_MAC} 0x${macAddress.replaceAll(':', '')} accept; }
  chain tasks_${mark} { ${sourceRules(desired, [subnet], 'accept')}; }
`
}

function sourceRules(
  { ipv6Prefix }: DesiredDataPlane,
  ranges: readonly string[],
  verdict: 'accept' | 'drop',
): string {
  const ipv4 = `ip saddr { ${ranges.join(', ')} } ${verdict}`
  if (ipv6Prefix === undefined) return ipv4
  const ipv6Ranges = ranges.map((range) => toIpv6Range(ipv6Prefix, range))
  return `${ipv4}; ip6 saddr { ${ipv6Ranges.join(', ')} } ${verdict}`
}
