/**
 * What a task may send into the bridge, by the port it sends on: frames from its own MAC, and in
 * them IPv4, IPv6, ARP and neighbour discovery from its own addresses. Nothing else enters: no
 * other protocol, no tag in front of one. A task with raw sockets cannot speak for another one,
 * nor have another one's packets sent to itself, although MACs and addresses are not secret.
 *
 * A task speaks to this node alone, never to another port (`bridge-ports.ts`).
 *
 * It stands before the bridge looks at a frame, so nothing is learned from a forgery. In nftables'
 * family `bridge`, by port names: a kernel needs no more than that family. Where it is missing,
 * bridge ports learn nothing all the same (`task-links.ts`), so answers cannot be drawn away; only
 * a packet in the name of a neighbour on the same bridge then passes.
 *
 * What answers a question about an address that nobody has is not looked at here: this node does
 * not ask on its bridge (`settings.ts`), and knows its tasks without.
 */
import { vethName } from '../../../host/kernel-names.ts'
import type { KernelNames } from '../../../host/kernel-names.ts'
import { ipv6Of } from '../../../store/ipv6.ts'
import type { NftPlace } from '../../nft/kernel-rules.ts'
import { MirroredTable } from '../../nft/mirrored-table.ts'
import type { SetElement, SetType } from '../../nft/set-element.ts'
import { setRules } from '../../nft/table-rules.ts'
import type { SetRules } from '../../nft/table-rules.ts'
import type { DesiredPlane } from '../desired-plane.ts'

const GUARD_SETS = {
  /** Ports of tasks. */
  ports: { key: ['ifname'] },
  macs: { key: ['ifname', 'ether_addr'] },
  senders: { key: ['ifname', 'ether_addr', 'ipv4_addr'] },
  senders6: { key: ['ifname', 'ether_addr', 'ipv6_addr'] },
} as const satisfies Readonly<Record<string, SetType>>

type GuardSet = keyof typeof GUARD_SETS

/** What the guard depends on. */
type Guarded = Pick<DesiredPlane, 'tasks' | 'ipv6Prefix'>

/** Source of the probes that ask whether an address is free. */
const CHAINS = `  chain questions {
    iifname . ether saddr . arp saddr ip != @senders drop
    iifname . arp saddr ether . arp saddr ip @senders accept
    drop
  }
  chain packets6 {
    iifname . ether saddr . ip6 saddr @senders6 accept
    ip6 saddr :: icmpv6 type nd-neighbor-solicit accept
    drop
  }
  chain from_task {
    iifname . ether saddr != @macs drop
    meta pkttype other drop
    ether type arp goto questions
    ether type ip6 goto packets6
    ether type ip iifname . ether saddr . ip saddr @senders accept
    drop
  }
  chain guard {
    type filter hook prerouting priority filter; policy accept;
    iifname @ports goto from_task
  }
  chain flood {
    type filter hook forward priority filter; policy accept;
    iifname @ports meta pkttype { broadcast, multicast } drop
  }`

/** The guard of a node's bridge. */
export class PortGuard {
  readonly #table: MirroredTable<GuardSet>
  /** What was applied last; undefined: unknown. */
  #last: Guarded | undefined
  #tasks: DesiredPlane['tasks'] = []

  constructor(place: NftPlace, names: KernelNames) {
    this.#table = new MirroredTable(place, guardSkeleton(names))
  }

  /** The tasks whose ports it is known to watch. */
  get tasks(): DesiredPlane['tasks'] {
    return this.#tasks
  }

  /** The next `apply` compares with the kernel. */
  forget(): void {
    this.#last = undefined
    this.#table.forget()
  }

  /** Makes it so; the number of requests that were needed. @throws NetlinkError, RUNTIME_FAILED */
  async apply(wanted: Guarded): Promise<number> {
    const last = this.#last
    if (last?.tasks === wanted.tasks && last.ipv6Prefix === wanted.ipv6Prefix) return 0
    this.#last = undefined
    const changes = await this.#table.change({ whole: guardElements(wanted) })
    this.#last = wanted
    this.#tasks = wanted.tasks
    return changes
  }

  /** Removes the table; whether there was one. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.forget()
    return this.#table.remove()
  }
}

/** The rules of a node's guard. */
export function guardSkeleton(names: KernelNames): SetRules<GuardSet> {
  return setRules({ family: 'bridge', name: names.table }, { sets: GUARD_SETS, chains: CHAINS })
}

/** What each port may send. */
function guardElements(wanted: Guarded): Readonly<Record<GuardSet, readonly SetElement[]>> {
  const { tasks, ipv6Prefix } = wanted
  const ports = tasks.map(({ id, address, macAddress }) => ({
    name: vethName(id),
    address,
    macAddress,
  }))
  return {
    ports: ports.map(({ name }) => ({ key: [name] })),
    macs: ports.map(({ name, macAddress }) => ({ key: [name, macAddress] })),
    senders: ports.map(({ name, macAddress, address }) => ({ key: [name, macAddress, address] })),
    senders6: ports.flatMap(({ name, macAddress, address }) =>
      ipv6Prefix === undefined ? [] : [{ key: [name, macAddress, ipv6Of(ipv6Prefix, address)] }],
    ),
  }
}
