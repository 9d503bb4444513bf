/**
 * The nftables rules of a node's own networks, as text. They change with the networks alone, never
 * with their containers. Pure.
 *
 * - A container reaches its networks, this host, and the outside under the host's address; those of
 *   internal networks reach their network and this host. Nobody reaches a container from elsewhere
 *   but by a published port: that packet was given its destination by us (`ct status dnat`).
 * - Who asks for a published port from the same network as the container that has it is given the
 *   host's address there: the answer would else pass by the host, which alone can undo what it did.
 * - Packets within a bridge come here where the host filters those, too (`br_netfilter`).
 */
import type { LocalNetwork } from './local-network.ts'
import { countRules, digestOf, tableScript } from '../nft/table-rules.ts'
import type { TableRules } from '../nft/table-rules.ts'

/** A network and its device. */
interface BridgedNetwork extends Pick<LocalNetwork, 'subnet' | 'isInternal'> {
  readonly bridge: string
}

/** The rules for these networks, at least one, and the script that makes them. */
export function localRules(
  table: string,
  networks: readonly BridgedNetwork[],
): TableRules & { readonly script: string } {
  const ours = `{ ${networks.map(({ bridge }) => `"${bridge}"`).join(', ')} }`
  const internal = networks.filter(({ isInternal }) => isInternal === true)
  const open = networks.filter(({ isInternal }) => isInternal !== true)
  const lines = [
    '  chain refuse {',
    '    meta l4proto tcp reject with tcp reset',
    '    reject with icmp type admin-prohibited',
    '  }',
    '  chain forward {',
    '    type filter hook forward priority filter; policy accept;',
    `    iifname != ${ours} oifname != ${ours} accept`,
    '    ct state established,related accept',
    ...networks.map(({ bridge }) => `    iifname "${bridge}" oifname "${bridge}" accept`),
    ...internal.flatMap(({ bridge }) => [
      `    iifname "${bridge}" goto refuse`,
      `    oifname "${bridge}" goto refuse`,
    ]),
    '    ct status dnat accept',
    `    oifname ${ours} goto refuse`,
    '  }',
    '  chain redirects {',
    '    type filter hook output priority filter; policy accept;',
    `    oifname ${ours} icmp type redirect drop`,
    '  }',
    '  chain leave {',
    '    type nat hook postrouting priority srcnat; policy accept;',
    ...open.flatMap(({ subnet, bridge }) => [
      `    ip saddr ${subnet} oifname "${bridge}" ct status dnat masquerade`,
      `    ip saddr ${subnet} oifname != ${ours} masquerade`,
    ]),
    '  }',
  ]
  const text = `${lines.join('\n')}\n`
  const rules = {
    table: { family: 'ipv4', name: table },
    versionSet: `version_${digestOf(text)}`,
    ruleCount: countRules(text),
  } as const
  return { ...rules, script: tableScript(rules, text) }
}
