/**
 * The text of the nftables table that enforces the policy's network rules in one address family.
 * The text depends only on the policy. Tasks come and go as set elements (`address-elements.ts`).
 *
 * `from` is checked after the balancers have chosen a task: in `forward`, and in `output` for IPVS
 * and for this node's own processes. Both ends check it. The destination does so that it does not
 * depend on the sender's node. The sender does because the destination may not know yet that an
 * address has a new owner. A packet that only the destination refuses is dropped silently, so that
 * a new task's first connection is retried if that node is merely behind. The sender also checks a
 * virtual address before it is translated, because a reset that is sent afterwards has the wrong
 * source on a host that filters bridged packets.
 *
 * A connection counts as public if it goes to the target of a published port, and either its source
 * or its original destination is not a workload. Another node cannot see the original destination,
 * so a task's connection to a published port is masqueraded when it leaves the node.
 *
 * `to` is checked before the balancers, so a published port counts as its node's address.
 *
 * Every packet in the original direction is checked, so a new rule also ends existing connections.
 */
import ipaddr from 'ipaddr.js'
import type { KernelNames } from '../../host/kernel-names.ts'
import type { Direction } from '../../policy/network/restrictions.ts'
import type { Destination, NetworkRule } from '../../store/tables/policy.ts'
import { DNS_PORT } from '../dns/port-redirect.ts'
import type { SetType } from '../nft/set-element.ts'
import { buildTypedRules, type TypedRules } from '../nft/table-rules.ts'
import { FAMILY_SYNTAX } from '../plane/base-ruleset.ts'
import type { IpFamily } from '../plane/plane-elements.ts'

const ADDRESSES: SetType = { key: ['address'] }

const SHARED_SETS = {
  /** The ranges of tasks and virtual addresses, without the nodes' own addresses in them. */
  workloads: { key: ['address'], isInterval: true },
  /** This node's subnet. */
  subnet: { key: ['address'], isInterval: true },
  gateway: ADDRESSES,
  /** The tasks on all nodes, and the virtual addresses, that a `from` applies to. */
  guarded: ADDRESSES,
  /** This node's tasks that a `to` applies to. */
  confined: ADDRESSES,
  /** Maps a guarded task to a number that stands for its service. */
  services: { key: ['address'], data: 'mark' },
  replicas: { key: ['mark', 'address'] },
  /** The targets of the published ports of guarded tasks. */
  published: { key: ['address', 'inet_proto', 'inet_service'] },
  /** Guarded tasks that this node connects to, to find out whether they are ready. */
  probed: ADDRESSES,
  /** Addresses that a restricted task shares with a task of another service. */
  contested: ADDRESSES,
} as const satisfies Readonly<Record<string, SetType>>

/**
 * A rule's own sets: the tasks that its `from` decides about, the workloads that it admits, and the
 * tasks that its `to` decides about.
 */
type RuleSet = 'guarded' | 'admitted' | 'confined'

export type PolicySet = keyof typeof SHARED_SETS | `${RuleSet}_${string}`

/** A rule with an identifier that is unique and safe to use in nft source. */
export interface KernelRule extends NetworkRule {
  readonly id: string
}

const NAME_LENGTH_MAX = 32

/** Between the data plane's isolation and the translation of destinations. */
const BEFORE_BALANCERS = -155

export function toKernelRules(rules: readonly NetworkRule[]): KernelRule[] {
  return rules.map((rule, index) => {
    const name = rule.name.replaceAll(/\W/g, '_').slice(0, NAME_LENGTH_MAX)
    return { ...rule, id: `${index}_${name}` }
  })
}

export function counterName({ id }: KernelRule, direction: Direction): string {
  return `${direction}_${id}`
}

export function buildPolicyRuleset(
  names: KernelNames,
  family: IpFamily,
  rules: readonly KernelRule[],
): TypedRules<PolicySet> {
  const incoming = rules.filter(({ from }) => from !== undefined)
  const outgoing = rules.filter(({ to }) => to !== undefined)
  const ruleSets = [
    ...incoming.flatMap(({ id }) => [`guarded_${id}`, `admitted_${id}`]),
    ...outgoing.map(({ id }) => `confined_${id}`),
  ]
  const counters = [
    ...incoming.map((rule) => counterName(rule, 'from')),
    ...outgoing.map((rule) => counterName(rule, 'to')),
  ]
  const { ip, rejectWith, addressType } = FAMILY_SYNTAX[family]
  const chains = [
    ...counters.map((name) => `  counter ${name} { }`),
    chain('refuse', [
      'ct state invalid drop',
      `${ip} saddr != @subnet drop`,
      'meta l4proto tcp reject with tcp reset',
      `reject with ${rejectWith}`,
    ]),
    ...incomingChains(family, incoming),
    ...outgoingChains(family, outgoing),
    ...baseChains(names, ip),
  ].join('\n')
  const sets = { ...SHARED_SETS, ...Object.fromEntries(ruleSets.map((set) => [set, ADDRESSES])) }
  return buildTypedRules<PolicySet>(
    { family, name: names.policyTable },
    { sets, chains, addressType },
  )
}

function baseChains({ bridge }: KernelNames, ip: string): string[] {
  const toTask = [`${ip} daddr @contested drop`, `${ip} daddr @guarded goto incoming`]
  const toRemoteTask = `${ip} saddr @subnet ${ip} daddr != @subnet ${ip} daddr @guarded`
  return [
    chain('from_task', [
      `type filter hook prerouting priority ${BEFORE_BALANCERS}; policy accept;`,
      `iifname != "${bridge}" accept`,
      `${ip} saddr @contested drop`,
      `${ip} daddr != @subnet ${ip} daddr @guarded goto incoming`,
      `${ip} saddr @confined goto outgoing`,
    ]),
    chain('forwarded', ['type filter hook forward priority filter; policy accept;', ...toTask]),
    chain('sent', ['type filter hook output priority filter; policy accept;', ...toTask]),
    chain('leave', [
      'type nat hook postrouting priority srcnat - 1; policy accept;',
      `${toRemoteTask} ct original ${ip} daddr != @workloads masquerade`,
    ]),
  ]
}

function incomingChains(family: IpFamily, rules: readonly KernelRule[]): string[] {
  const { ip } = FAMILY_SYNTAX[family]
  return [
    chain('public', [
      `${ip} saddr != @workloads accept`,
      `ct original ${ip} daddr != @workloads accept`,
    ]),
    chain('incoming', [
      ...alwaysAllowed(family),
      `${ip} saddr != @subnet ${ip} daddr != @subnet accept`,
      ...rules.map(({ id }) => `${ip} daddr @guarded_${id} ${ip} saddr @admitted_${id} accept`),
      `${ip} daddr . meta l4proto . th dport @published jump public`,
      `${ip} daddr @probed ${ip} saddr @gateway accept`,
      `meta mark set ${ip} daddr map @services`,
      `meta mark . ${ip} saddr @replicas meta mark set 0 accept`,
      'meta mark set 0',
      ...rules.map((rule) => {
        // A packet that is let through would otherwise be counted at both ends.
        const where = rule.mode === 'warn' ? `${ip} daddr @subnet ` : ''
        return `${where}${ip} daddr @guarded_${rule.id} ${verdict(rule, 'from')}`
      }),
    ]),
  ]
}

function outgoingChains(family: IpFamily, rules: readonly KernelRule[]): string[] {
  const { ip } = FAMILY_SYNTAX[family]
  return [
    ...rules.map(({ id, to = [] }) =>
      chain(
        `allow_${id}`,
        to.flatMap((destination) => destinationRule(family, destination) ?? []),
      ),
    ),
    chain('outgoing', [
      ...alwaysAllowed(family),
      `${ip} daddr @workloads accept`,
      `${ip} daddr @gateway meta l4proto { tcp, udp } th dport ${DNS_PORT} accept`,
      ...rules.map(({ id }) => `${ip} saddr @confined_${id} jump allow_${id}`),
      ...rules.map((rule) => `${ip} saddr @confined_${rule.id} ${verdict(rule, 'to')}`),
    ]),
  ]
}

function alwaysAllowed(family: IpFamily): string[] {
  return ['ct direction reply accept', 'ct state related accept', FAMILY_SYNTAX[family].neighbours]
}

/** Returns undefined for a destination in the other family. */
function destinationRule(family: IpFamily, { cidr, ports }: Destination): string | undefined {
  const [address, prefix] = ipaddr.parseCIDR(cidr)
  if (address.kind() !== family) return undefined
  const match = `${FAMILY_SYNTAX[family].ip} daddr ${address.toString()}/${prefix}`
  if (ports === undefined) return `${match} accept`
  const { protocol, from, to } = ports
  return `${match} ${protocol} dport ${from === to ? from : `${from}-${to}`} accept`
}

function verdict(rule: KernelRule, direction: Direction): string {
  const action = rule.mode === 'enforce' ? 'goto refuse' : 'accept'
  return `counter name ${counterName(rule, direction)} ${action}`
}

function chain(name: string, lines: readonly string[]): string {
  return [`  chain ${name} {`, ...lines.map((line) => `    ${line}`), '  }'].join('\n')
}
