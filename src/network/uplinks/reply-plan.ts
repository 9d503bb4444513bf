/**
 * Works out how replies from containers follow the host's source routing. This module is pure.
 *
 * A reply is routed while it still has the container's address, so `ip rule from ADDRESS` does not
 * match it. Each such rule therefore gets a copy that matches a packet mark instead, and the
 * packets of a connection to that address carry the mark while they are routed.
 *
 * Everything else is routed as before: other programs' connections, packets that already have a
 * mark, and connections that arrived on a different device from the one that has the address.
 */
import { blockContains, blocksOverlap, ipBlock, type IpFamily } from '../../base/ip-block.ts'
import { RULE_PROTOCOL, UPLINK_TABLE } from '../../host/kernel-names.ts'
import type { Rule } from '../netlink/rtnetlink/rule.ts'
import { buildTypedRules, type TypedRules } from '../nft/table-rules.ts'
import { FAMILY_SYNTAX } from '../plane/base-ruleset.ts'
import { SUBNET_RULE_PRIORITY } from '../plane/firewall/subnet-rules.ts'

/** 224.0.0.0 to 251.0.0.0 as numbers. Other programs use the lower bits of a mark. */
const MARKS = Array.from({ length: 28 }, (_, index) => (224 + index) * 2 ** 24)

const LOOPBACK_LINK = 1
const UNROUTED = ['127.0.0.0/8', '::1', 'fe80::/10'].map(ipBlock)

/** Marks a connection that arrived on another device. The labels 120 to 122 belong to IPVS. */
const OTHER_DEVICE_LABEL = 123

export interface HostAddress {
  readonly address: string
  /** The index of its device. */
  readonly link: number
}

export interface ReplyPlan {
  /** The copies of the host's rules, in the kernel's order. */
  readonly copies: readonly Rule[]
  /** The addresses that have source routing. */
  readonly uplinks: readonly (HostAddress & { readonly mark: number })[]
  /** The subnets of all containers in the swarm and on this host. */
  readonly subnets: readonly string[]
}

/** Whether a rule selects traffic by its source in a way that a copy can express. */
export function isSourceRule(rule: Rule): boolean {
  const { source, inDevice = 'lo', outDevice, mask, hasOtherSelectors } = rule
  const isPlain = outDevice === undefined && mask === undefined && hasOtherSelectors !== true
  return source !== undefined && inDevice === 'lo' && isPlain
}

export function isCopy({ protocol, mark = 0 }: Rule): boolean {
  return protocol === RULE_PROTOCOL && MARKS.includes(mark)
}

/** Whether another program routes by this rule's mark. */
export function isForeignMarkRule(rule: Rule): boolean {
  const isDataPlane = rule.protocol === RULE_PROTOCOL && rule.priority <= SUBNET_RULE_PRIORITY
  return (rule.mask ?? 0) !== 0 && !isDataPlane && !isCopy(rule)
}

/** @param rules all rules of one family, in the kernel's order */
export function planReplies(rules: readonly Rule[], addresses: readonly HostAddress[]): ReplyPlan {
  const subnets = rules
    .filter((rule) => rule.priority === SUBNET_RULE_PRIORITY && rule.protocol === RULE_PROTOCOL)
    .flatMap(({ destination }) => destination ?? [])
  if (subnets.length === 0) return { copies: [], uplinks: [], subnets }
  const skipped = [...UNROUTED, ...subnets.map(ipBlock)]
  const sourceRules = rules.filter(isSourceRule)
  const freeMarks = unusedMarks(rules)
  // Addresses that are routed alike share a mark.
  const marks = new Map<string, number>()
  const copies: Rule[] = []
  const uplinks = []
  for (const entry of addresses) {
    const block = ipBlock(entry.address)
    const matching = sourceRules.filter(({ source = '' }) => blockContains(ipBlock(source), block))
    if (matching.length === 0 || skipped.some((range) => blocksOverlap(range, block))) continue
    const key = JSON.stringify(copiesOf(matching, 0))
    const mark = marks.get(key) ?? freeMarks[marks.size]
    if (mark === undefined) continue
    if (!marks.has(key)) copies.push(...copiesOf(matching, mark))
    marks.set(key, mark)
    uplinks.push({ ...entry, mark })
  }
  return { copies: copies.toSorted((a, b) => a.priority - b.priority), uplinks, subnets }
}

/** Returns the marks that no other program's rule would take for its own. */
function unusedMarks(rules: readonly Rule[]): number[] {
  const foreign = rules.filter(isForeignMarkRule)
  return MARKS.filter((candidate) =>
    foreign.every(({ mark = 0, mask = 0 }) => mark === 0 || ((candidate ^ mark) & mask) !== 0),
  )
}

/** Requests have the mark too, so a copy comes after the rules that lead them to the container. */
function copiesOf(rules: readonly Rule[], mark: number): Rule[] {
  const copies = rules.map(({ source: _source, inDevice: _inDevice, ...rule }) => {
    const priority = Math.max(rule.priority, SUBNET_RULE_PRIORITY + 1)
    return { ...rule, priority, mark, mask: 0xffff_ffff, protocol: RULE_PROTOCOL }
  })
  // The kernel refuses a second identical rule.
  return [...new Map(copies.map((copy) => [JSON.stringify(copy), copy])).values()]
}

/**
 * Returns the table that sets the marks after all other programs' chains, and clears them before
 * the next one. Requests need the mark for the reverse path filter, and the node's own ICMP errors
 * need it for path MTU discovery.
 */
export function replyRules(family: IpFamily, { uplinks, subnets }: ReplyPlan): TypedRules<never> {
  const { ip } = FAMILY_SYNTAX[family]
  const byAddress = Map.groupBy(uplinks, ({ address }) => address)
  // An address on `lo` may be reached through any device.
  const arrivals = [...byAddress]
    .map(([address, entries]) => ({ address, links: entries.map(({ link }) => link) }))
    .filter(({ links }) => !links.includes(LOOPBACK_LINK))
    .map(({ address, links }) => `ct original ${ip} daddr ${address} iif != ${nftList(links)}`)
    .map((match) => `ct state new ${match} ct label set ${OTHER_DEVICE_LABEL}`)
  const marks = nftList(uplinks.map(({ address, mark }) => `${address} : ${mark}`))
  const isOurs = `meta mark 0 ct reply ${ip} saddr ${nftList(subnets)}`
  const used = nftList(uplinks.map(({ mark }) => mark))
  const clearing = ['input', 'forward', 'postrouting'].map(
    (hook) => `  chain clear_${hook} {
    type filter hook ${hook} priority -1001; policy accept;
    meta mark != 0 meta mark ${used} meta mark set 0
  }`,
  )
  const chains = `  chain choose {
    ct label ${OTHER_DEVICE_LABEL} accept
    ${isOurs} meta mark set ct original ${ip} daddr map ${marks}
  }
  chain arriving {
    type filter hook prerouting priority 1001; policy accept;
    ${[...arrivals, 'goto choose'].join('\n    ')}
  }
  chain errors {
    type route hook output priority 1001; policy accept;
    ct state related ct direction reply goto choose
  }
${clearing.join('\n')}`
  return buildTypedRules({ family, name: UPLINK_TABLE }, { sets: {}, chains })
}

function nftList(items: readonly (string | number)[]): string {
  return `{ ${[...new Set(items)].join(', ')} }`
}
