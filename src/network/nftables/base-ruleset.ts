/**
 * The static rules of the balancer's nft table. Only the elements of its maps change. This module
 * is pure and generates text for `nft -f -`.
 *
 *     prerouting, output (nat, dstnat) → balance
 *     balance:  vip_servers    virtual address            → goto chain
 *               bound_servers  address, protocol, port    → goto chain
 *               port_servers   protocol, port, on any of this node's non-loopback addresses
 *     vip_spread_10:  DNAT to vip_slots  { virtual address . random number below 10 }
 *     vip_hash_251:   DNAT to vip_slots  { virtual address . hash of the client below 251 }
 *     refuse:         TCP reset, or port unreachable
 *
 * IPv6 has its own table with equivalent rules. Both families use the same set of replicas, but a
 * client may get a different replica in each, because different addresses are hashed.
 *
 * A slot is a numbered map element that points at a backend. A rule's modulus is fixed, so there is
 * one chain for each number of slots. A server switches from the ten-slot chain to the eleven-slot
 * chain in the same transaction that writes the eleventh slot. A packet that is in flight during
 * the commit and finds no slot falls back to slot 0. The hash seed is the same everywhere, so nodes
 * with the same byte order choose the same replica. A set named after a digest of this text
 * identifies the table's version.
 */
import { HASH_SEED, HASH_SLOTS } from '../servers/affinity.ts'
import { countRules, rulesDigest, tableScript, type TableRules } from '../nft/table-rules.ts'
import type { AddressFamily } from '../interfaces.ts'
import { EXACT_SLOTS_MAX, LARGE_TABLE_SIZES } from './slots.ts'

/**
 * The traffic that a server matches: every port of a virtual address (`vip`), one port on all of
 * this node's addresses (`port`), or one port on one address (`bound`).
 */
export type FrontendKind = 'vip' | 'port' | 'bound'

export type MapName = `${FrontendKind}_${'servers' | 'slots'}`

/** The chain for servers that have no backends. */
export const REFUSE_CHAIN = 'refuse'

const TRANSPORT = 'meta l4proto { tcp, udp, sctp }'

interface FamilySyntax {
  readonly ip: string
  readonly unreachable: string
  readonly loopback: string
}

const FAMILY_SYNTAX: Readonly<Record<AddressFamily, FamilySyntax>> = {
  ipv4: {
    ip: 'ip',
    unreachable: 'icmp port-unreachable',
    loopback: '127.0.0.0/8',
  },
  ipv6: {
    ip: 'ip6',
    unreachable: 'icmpv6 type port-unreachable',
    loopback: '::1',
  },
}

export const FRONTEND_KINDS: readonly FrontendKind[] = ['vip', 'port', 'bound']

/** Returns the fields of the map keys and values for a kind of frontend. */
function mapFields(
  kind: FrontendKind,
  ip: string,
): { readonly key: string; readonly target: string } {
  const port = 'meta l4proto . th dport'
  switch (kind) {
    case 'vip':
      return { key: `${ip} daddr`, target: `${ip} daddr` }
    case 'port':
      return { key: port, target: `${ip} daddr . th dport` }
    case 'bound':
      return { key: `${ip} daddr . ${port}`, target: `${ip} daddr . th dport` }
    default:
      return kind satisfies never
  }
}

/** Returns the name of the chain that picks one of `slots` slots. */
export function pickChainName(
  kind: FrontendKind,
  method: 'spread' | 'hash',
  slots: number,
): string {
  return `${kind}_${method}_${slots}`
}

/** Returns the rules for the named table, and the script that creates it without elements. */
export function balancerRules(
  name: string,
  family: AddressFamily,
): TableRules & { readonly script: string } {
  const text = RULES[family]
  const rules = {
    table: { family, name },
    versionSet: `revision_${rulesDigest(text)}`,
    ruleCount: countRules(text),
  }
  return { ...rules, script: tableScript(rules, text) }
}

function buildRulesForKind(kind: FrontendKind, ip: string): string {
  const { key, target } = mapFields(kind, ip)
  const pick = (number: string): string =>
    `${TRANSPORT} dnat ${ip} to ${key} . ${number} map @${kind}_slots`
  const chain = (name: string, number: string, last: string): string =>
    `  chain ${name} { ${pick(number)}; goto ${last}; }\n`
  const first = `${kind}_first`
  const exact = Array.from({ length: EXACT_SLOTS_MAX }, (_, index) => index + 1)
  return [
    `  map ${kind}_slots { typeof ${key} . numgen random mod 4096 : ${target}; }\n`,
    `  map ${kind}_servers { typeof ${key} : verdict; }\n`,
    chain(first, 'numgen random mod 1', REFUSE_CHAIN),
    ...[...exact, ...LARGE_TABLE_SIZES].map((slots) =>
      chain(pickChainName(kind, 'spread', slots), `numgen random mod ${slots}`, first),
    ),
    ...HASH_SLOTS.map((slots) =>
      chain(
        pickChainName(kind, 'hash', slots),
        `jhash ${ip} saddr mod ${slots} seed ${HASH_SEED}`,
        first,
      ),
    ),
  ].join('')
}

function buildRules({ ip, unreachable, loopback }: FamilySyntax): string {
  return `  chain ${REFUSE_CHAIN} {
    meta l4proto tcp reject with tcp reset
    reject with ${unreachable}
  }
${FRONTEND_KINDS.map((kind) => buildRulesForKind(kind, ip)).join('')}  chain balance {
    meta l4proto != { tcp, udp, sctp } return
    ${ip} daddr vmap @vip_servers
    ${ip} daddr ${loopback} return
    ${ip} daddr . meta l4proto . th dport vmap @bound_servers
    fib daddr type local meta l4proto . th dport vmap @port_servers
  }
  chain prerouting { type nat hook prerouting priority -100; jump balance; }
  chain output { type nat hook output priority -100; jump balance; }
`
}

const RULES = {
  ipv4: buildRules(FAMILY_SYNTAX.ipv4),
  ipv6: buildRules(FAMILY_SYNTAX.ipv6),
} as const
