/**
 * Pure function that builds the nftables rules for node-local networks. The rules depend only on
 * the networks, never on their containers. IPv4 and IPv6 each have a table with equivalent rules.
 *
 * - A container can reach its own networks and this host, and external hosts through masquerading.
 *   A container on an internal network can reach only that network and this host. From anywhere
 *   else, a container is reachable only through a published port, whose packets we have redirected
 *   (`ct status dnat`).
 * - A client that connects to a published port from the target container's own network is
 *   masqueraded. Otherwise the reply would bypass the host, which has to reverse the translation.
 * - Traffic within a bridge also passes these rules if the host filters it (`br_netfilter`).
 * - Containers that may not reach each other have isolated bridge ports. These rules keep them from
 *   using the host as a router instead. Published ports are open to everyone, but an isolated
 *   bridge port may drop redirected packets, so these containers use the userspace proxy, as in
 *   Docker. A translation that changes nothing makes the kernel skip the balancer's own.
 */
import type { IpFamily } from '../../base/ip-block.ts'
import type { LocalNetwork } from './local-network.ts'
import { redirectChain, strayAnswerRule } from '../dns/port-redirect.ts'
import {
  CLAMP_MSS,
  countRules,
  rulesDigest,
  tableScript,
  type TableRules,
} from '../nft/table-rules.ts'
import { subnetsOf } from './addresses.ts'
import { bridgeSettings } from './bridge-options.ts'

/** A network and the name of its bridge. */
interface BridgedNetwork extends Pick<
  LocalNetwork,
  'subnets' | 'gateway' | 'isInternal' | 'options'
> {
  readonly bridge: string
}

const FAMILY_SYNTAX = {
  ipv4: { ip: 'ip', icmp: 'icmp', redirect: 'redirect' },
  ipv6: { ip: 'ip6', icmp: 'icmpv6', redirect: 'nd-redirect' },
} as const

/** The set of our bridges. Lookups in sets keep the cost per packet independent of their number. */
const BRIDGES = '@bridges'

const BETWEEN_RESOLVER_AND_BALANCERS = -105

/** Returns the rules for the networks of one family, and the script that installs them. */
export function localRules(
  table: { readonly name: string; readonly family: IpFamily },
  networks: readonly BridgedNetwork[],
): TableRules & { readonly script: string } {
  const gateways = `{ ${networks.map(({ gateway }) => gateway).join(', ')} }`
  const resolvers = { bridges: BRIDGES, gateways }
  const { family } = table
  const { icmp, redirect } = FAMILY_SYNTAX[family]
  const elements = networks.map(({ bridge }) => `"${bridge}"`).join(', ')
  const chains = [
    '  chain refuse {',
    '    meta l4proto tcp reject with tcp reset',
    `    reject with ${icmp} type admin-prohibited`,
    '  }',
    '  chain forward {',
    '    type filter hook forward priority filter; policy accept;',
    ...forwardRules(family, networks).map((rule) => `    ${rule}`),
    '  }',
    '  chain redirects {',
    '    type filter hook output priority filter; policy accept;',
    `    oifname ${BRIDGES} ${icmp} type ${redirect} drop`,
    ...(family === 'ipv4' ? [`    ${strayAnswerRule(resolvers)}`] : []),
    '  }',
    ...(family === 'ipv4' ? [redirectChain(resolvers)] : []),
    ...proxyChain(family, networks),
    '  chain leave {',
    '    type nat hook postrouting priority srcnat; policy accept;',
    ...networks.flatMap((network) => natRules(family, network)).map((rule) => `    ${rule}`),
    '  }',
  ].join('\n')
  const text = `  set bridges { type ifname; elements = { ${elements} } }\n${chains}\n`
  const rules = { table, versionSet: `version_${rulesDigest(text)}`, ruleCount: countRules(chains) }
  return { ...rules, script: tableScript(rules, text) }
}

function proxyChain(family: IpFamily, networks: readonly BridgedNetwork[]): string[] {
  const bridges = networks
    .filter((network) => network.isInternal !== true && !bridgeSettings(network).allowsPeers)
    .map(({ bridge }) => `"${bridge}"`)
  if (bridges.length === 0) return []
  const toHost = 'fib daddr type local meta l4proto { tcp, udp }'
  return [
    '  chain proxied {',
    `    type nat hook prerouting priority ${BETWEEN_RESOLVER_AND_BALANCERS}; policy accept;`,
    `    iifname { ${bridges.join(', ')} } ${toHost} dnat to ${FAMILY_SYNTAX[family].ip} daddr`,
    '  }',
  ]
}

function forwardRules(family: IpFamily, networks: readonly BridgedNetwork[]): string[] {
  const internal = networks.filter(({ isInternal }) => isInternal === true)
  const unprotected = networks.filter((network) => bridgeSettings(network).isUnprotected[family])
  return [
    `iifname != ${BRIDGES} oifname != ${BRIDGES} accept`,
    `oifname != ${BRIDGES} ${CLAMP_MSS}`,
    'ct state established,related accept',
    ...networks.map((network) => {
      const verdict = bridgeSettings(network).allowsPeers ? 'accept' : 'goto refuse'
      return `iifname "${network.bridge}" oifname "${network.bridge}" ${verdict}`
    }),
    ...internal.flatMap(({ bridge }) => [
      `iifname "${bridge}" goto refuse`,
      `oifname "${bridge}" goto refuse`,
    ]),
    'ct status dnat accept',
    ...unprotected.map(({ bridge }) => `oifname "${bridge}" accept`),
    `oifname ${BRIDGES} goto refuse`,
  ]
}

function natRules(family: IpFamily, network: BridgedNetwork): string[] {
  if (network.isInternal === true) return []
  const { masquerades, sourceAddress } = bridgeSettings(network)
  const source = sourceAddress[family]
  const translation = source === undefined ? 'masquerade' : `snat to ${source}`
  return subnetsOf(network, family).flatMap(({ subnet }) => {
    const from = `${FAMILY_SYNTAX[family].ip} saddr ${subnet}`
    return [
      `${from} oifname "${network.bridge}" ct status dnat masquerade`,
      ...(masquerades ? [`${from} oifname != ${BRIDGES} ${translation}`] : []),
    ]
  })
}
