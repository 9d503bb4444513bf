/**
 * Pure functions for the nft rules that mark packets, and for the elements of their maps.
 *
 * - IPVS intercepts marked packets on local delivery, and on output for this node's own processes.
 *   Packets carry the mark for that step only, because other programs' rules would misread its bits
 *   (kube-proxy masquerades 0x4000 and drops 0x8000).
 * - Packets to a virtual address are always marked, since only IPVS may answer on that address.
 *   Packets to a published port are marked only for new connections, so the userspace balancer
 *   keeps the connections that it accepted. IPVS finds its existing connections by address, without
 *   a mark.
 * - Packets to 127.0.0.0/8 and ::1 are left to the userspace balancer.
 */
import { AF_INET6, familyOf } from '../netlink/rtnetlink/address.ts'
import type { SetElement, SetType } from '../nft/set-element.ts'
import { buildTypedRules, type TypedRules } from '../nft/table-rules.ts'
import { AFTER_IPVS, BEFORE_IPVS, HALF_CLOSE_CHAINS, ON_REPLY } from './half-close-rules.ts'
import type { PacketMark } from './placement.ts'

/**
 * For each family, the marks of virtual addresses, of ports on all addresses, and of ports on one
 * address. The set `given` holds all marks, and `closed` those of addresses without a backend.
 */
const MARK_MAPS = {
  vips: { key: ['ipv4_addr'], data: 'mark' },
  vips6: { key: ['ipv6_addr'], data: 'mark' },
  ports: { key: ['inet_proto', 'inet_service'], data: 'mark' },
  ports6: { key: ['inet_proto', 'inet_service'], data: 'mark' },
  bound: { key: ['ipv4_addr', 'inet_proto', 'inet_service'], data: 'mark' },
  bound6: { key: ['ipv6_addr', 'inet_proto', 'inet_service'], data: 'mark' },
  given: { key: ['mark'] },
  closed: { key: ['mark'] },
} as const satisfies Readonly<Record<string, SetType>>

export type MarkMap = keyof typeof MARK_MAPS

/** An element and the map that it belongs to. */
interface MarkElement {
  readonly set: MarkMap
  readonly element: SetElement
}

const PORT = 'meta l4proto . th dport'
/** VXLAN packets never count as established, so each of them pays for the route lookup. */
const ASSIGN_CHAIN = `  chain assign {
    meta mark set ip daddr map @vips return
    meta mark set ip6 daddr map @vips6 return
    ct state established,related return
    ip daddr 127.0.0.0/8 return
    ip6 daddr ::1 return
    fib daddr type != local return
    meta nfproto ipv4 meta mark set ${PORT} map @ports return
    meta nfproto ipv6 meta mark set ${PORT} map @ports6 return
    meta mark set ip daddr . ${PORT} map @bound
    meta mark set ip6 daddr . ${PORT} map @bound6
  }`

/** Most packets have no mark, and testing for that is cheaper than a lookup. */
const REFUSE = 'meta mark != 0 meta mark @closed meta l4proto tcp reject with tcp reset'
/** A packet for a local address is routed to `lo`, unless DNAT has only just given it one. */
const SKIP_OUTBOUND = 'oifname != "lo" ct status & dnat == 0 accept'
const UNMARK = 'meta mark != 0 meta mark @given meta mark set 0'

/**
 * IPVS hooks in at priority 99 in `input` and -98 in `output` (`ip_vs_ops` in `ip_vs_core.c`). The
 * packets that it forwards traverse `output` again.
 */
function buildChains(delaysFin: boolean): string {
  const optional = (...rules: readonly string[]): readonly string[] => (delaysFin ? rules : [])
  const mark = ['jump assign', REFUSE, ...optional(...BEFORE_IPVS)]
  const baseChains = [
    ['replies', 'forward', -150, optional(ON_REPLY)],
    ['arriving', 'input', 97, [...optional(ON_REPLY), ...mark]],
    ['delivered', 'input', 101, optional(AFTER_IPVS)],
    ['balanced', 'output', -1000, [UNMARK, ...optional(AFTER_IPVS)]],
    ['leaving', 'output', -99, [...optional(ON_REPLY), SKIP_OUTBOUND, ...mark]],
    ['not_taken', 'output', -97, [UNMARK, ...optional(AFTER_IPVS)]],
  ] as const
  const definitions = baseChains
    .filter(([, , , rules]) => rules.length > 0)
    .map(([name, hook, priority, rules]) => {
      return `  chain ${name} {
    type filter hook ${hook} priority ${priority}; policy accept;
    ${rules.join('\n    ')}
  }`
    })
  return [ASSIGN_CHAIN, ...optional(HALF_CLOSE_CHAINS), ...definitions].join('\n')
}

/** Returns the rules for a table. `delaysFin` adds those of `half-close-rules.ts`. */
export function markRules(name: string, delaysFin: boolean): TypedRules<MarkMap> {
  const chains = buildChains(delaysFin)
  return buildTypedRules({ family: 'inet', name }, { sets: MARK_MAPS, chains })
}

/** Returns the map and set elements that install a mark. */
export function markElements(packetMark: PacketMark): readonly MarkElement[] {
  return [...mapElements(packetMark), { set: 'given', element: { key: [String(packetMark.mark)] } }]
}

function mapElements({ mark, packets }: PacketMark): readonly MarkElement[] {
  const data = String(mark)
  if (packets.type === 'port') {
    const key = [packets.protocol, String(packets.port)]
    const isIpv6 = packets.family === 'ipv6'
    const bound = packets.addresses?.map((address): MarkElement => {
      return { set: isIpv6 ? 'bound6' : 'bound', element: { key: [address, ...key], data } }
    })
    return bound ?? [{ set: isIpv6 ? 'ports6' : 'ports', element: { key, data } }]
  }
  const set = familyOf(packets.address) === AF_INET6 ? 'vips6' : 'vips'
  const closed = packets.isClosed ? [{ set: 'closed', element: { key: [data] } } as const] : []
  return [{ set, element: { key: [packets.address], data } }, ...closed]
}
