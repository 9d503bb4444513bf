/**
 * Pure function that builds the nftables rules for node-local networks. The rules depend only on
 * the networks, never on their containers.
 *
 * - A container can reach its own networks and this host, and external hosts through masquerading.
 *   A container on an internal network can reach only that network and this host. From anywhere
 *   else, a container is reachable only through a published port, whose packets we have redirected
 *   (`ct status dnat`).
 * - A client that connects to a published port from the target container's own network is
 *   masqueraded. Otherwise the reply would bypass the host, which has to reverse the translation.
 * - Traffic within a bridge also passes these rules if the host filters it (`br_netfilter`).
 */
import type { LocalNetwork } from './local-network.ts'
import { redirectChain } from '../dns/port-redirect.ts'
import { countRules, rulesDigest, tableScript } from '../nft/table-rules.ts'
import type { TableRules } from '../nft/table-rules.ts'

/** A network and the name of its bridge. */
interface BridgedNetwork extends Pick<LocalNetwork, 'subnet' | 'gateway' | 'isInternal'> {
  readonly bridge: string
}

/** Returns the rules for one or more networks, and the script that installs them. */
export function localRules(
  table: string,
  networks: readonly BridgedNetwork[],
): TableRules & { readonly script: string } {
  const ourBridges = `{ ${networks.map(({ bridge }) => `"${bridge}"`).join(', ')} }`
  const gateways = `{ ${networks.map(({ gateway }) => gateway).join(', ')} }`
  const internal = networks.filter(({ isInternal }) => isInternal === true)
  const nonInternal = networks.filter(({ isInternal }) => isInternal !== true)
  const lines = [
    '  chain refuse {',
    '    meta l4proto tcp reject with tcp reset',
    '    reject with icmp type admin-prohibited',
    '  }',
    '  chain forward {',
    '    type filter hook forward priority filter; policy accept;',
    `    iifname != ${ourBridges} oifname != ${ourBridges} accept`,
    '    ct state established,related accept',
    ...networks.map(({ bridge }) => `    iifname "${bridge}" oifname "${bridge}" accept`),
    ...internal.flatMap(({ bridge }) => [
      `    iifname "${bridge}" goto refuse`,
      `    oifname "${bridge}" goto refuse`,
    ]),
    '    ct status dnat accept',
    `    oifname ${ourBridges} goto refuse`,
    '  }',
    '  chain redirects {',
    '    type filter hook output priority filter; policy accept;',
    `    oifname ${ourBridges} icmp type redirect drop`,
    '  }',
    redirectChain({ bridges: ourBridges, gateways }),
    '  chain leave {',
    '    type nat hook postrouting priority srcnat; policy accept;',
    ...nonInternal.flatMap(({ subnet, bridge }) => [
      `    ip saddr ${subnet} oifname "${bridge}" ct status dnat masquerade`,
      `    ip saddr ${subnet} oifname != ${ourBridges} masquerade`,
    ]),
    '  }',
  ]
  const text = `${lines.join('\n')}\n`
  const rules = {
    table: { family: 'ipv4', name: table },
    versionSet: `version_${rulesDigest(text)}`,
    ruleCount: countRules(text),
  } as const
  return { ...rules, script: tableScript(rules, text) }
}
