/**
 * The nft rules that give packets their mark, and the elements of their maps. Pure.
 *
 * - IPVS takes marked packets where they are delivered locally, and those of this node's own
 *   programs on their way out. They have the mark for that step alone: rules of other programs
 *   would read its bits as their own (kube-proxy masquerades 0x4000 and drops 0x8000).
 * - A virtual address is marked always: nothing but IPVS may answer for it. A published port is
 *   marked only for connections that are new to the node, so those that the userspace balancer
 *   accepted stay with it; IPVS finds its own by address, without a mark.
 * - 127.0.0.0/8 and ::1 stay with the userspace balancer.
 */
import { AF_INET6, familyOf } from '../netlink/rtnetlink/address.ts'
import type { SetElement, SetType } from '../nft/set-element.ts'
import { setRules } from '../nft/table-rules.ts'
import type { SetRules } from '../nft/table-rules.ts'
import type { PacketMark } from './placement.ts'

/** Address to mark, and protocol and port to mark, of IPv4 and IPv6; all these marks. */
const MARK_MAPS = {
  vips: { key: ['ipv4_addr'], data: 'mark' },
  vips6: { key: ['ipv6_addr'], data: 'mark' },
  ports: { key: ['inet_proto', 'inet_service'], data: 'mark' },
  ports6: { key: ['inet_proto', 'inet_service'], data: 'mark' },
  given: { key: ['mark'] },
} as const satisfies Readonly<Record<string, SetType>>

/** One of the maps. */
export type MarkMap = keyof typeof MARK_MAPS

/** An element and the map that it belongs to. */
interface MarkElement {
  readonly set: MarkMap
  readonly element: SetElement
}

const BY_PORT = 'meta l4proto { tcp, udp, sctp } meta mark set meta l4proto . th dport map'
const RULES = `    meta mark set ip daddr map @vips return
    meta mark set ip6 daddr map @vips6 return
    ct state established,related return
    ip daddr 127.0.0.0/8 return
    ip6 daddr ::1 return
    meta nfproto ipv4 fib daddr type local ${BY_PORT} @ports
    meta nfproto ipv6 fib daddr type local ${BY_PORT} @ports6`

const UNMARK = '    meta mark @given meta mark set 0'

/**
 * IPVS looks at 99 in `input` and at -98 in `output` (`ip_vs_ops` in `ip_vs_core.c`); what it sends
 * on begins `output` anew.
 */
const CHAINS = [
  ['arriving', 'input', 97, RULES],
  ['balanced', 'output', -1000, UNMARK],
  ['leaving', 'output', -99, RULES],
  ['not_taken', 'output', -97, UNMARK],
]
  .map(([name, hook, priority, rules]) => {
    return `  chain ${name} {
    type filter hook ${hook} priority ${priority}; policy accept;
${rules}
  }`
  })
  .join('\n')

/** The rules in a table of this name. */
export function markRules(name: string): SetRules<MarkMap> {
  return setRules({ family: 'inet', name }, { sets: MARK_MAPS, chains: CHAINS })
}

/** The elements for packets that get a mark. */
export function markElements(one: PacketMark): readonly MarkElement[] {
  return [mapElement(one), { set: 'given', element: { key: [String(one.mark)] } }]
}

function mapElement({ mark, packets }: PacketMark): MarkElement {
  const data = String(mark)
  if (packets.type === 'port') {
    const key = [packets.protocol, String(packets.port)]
    return { set: packets.family === 'ipv6' ? 'ports6' : 'ports', element: { key, data } }
  }
  const set = familyOf(packets.address) === AF_INET6 ? 'vips6' : 'vips'
  return { set, element: { key: [packets.address], data } }
}
