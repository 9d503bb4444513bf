/**
 * Restricts the frames that a task may send on its bridge port. A frame must come from the task's
 * own MAC address and carry IPv4, IPv6, ARP or neighbour discovery from its own addresses. Other
 * protocols and tagged frames are dropped. A task with raw sockets therefore cannot spoof another
 * task or divert its packets, even though MAC and IP addresses are not secret.
 *
 * A task may only send to this node, never directly to another port (`bridge-ports.ts`).
 *
 * The guard runs before the bridge processes a frame, so the bridge learns nothing from a forged
 * one. It matches on port names in the nftables `bridge` family and needs no other kernel feature.
 * Without that family, learning is still disabled on the ports (`task-links.ts`), so replies cannot
 * be diverted. The only gap is then that a task can spoof a neighbour on the same bridge.
 *
 * ARP and neighbour discovery replies for unassigned addresses are not checked, because this node
 * knows its tasks' addresses and never sends such queries on its bridge (`settings.ts`).
 */
import { vethName, type KernelNames } from '../../../host/kernel-names.ts'
import { toIpv6Address } from '../../../store/ipv6.ts'
import type { NftTarget } from '../../nft/kernel-rules.ts'
import { MirroredTable } from '../../nft/mirrored-table.ts'
import type { SetElement, SetType } from '../../nft/set-element.ts'
import { buildTypedRules, type TypedRules } from '../../nft/table-rules.ts'
import type { DesiredDataPlane } from '../desired-plane.ts'

const GUARD_SETS = {
  /** The tasks' bridge ports. */
  ports: { key: ['ifname'] },
  macs: { key: ['ifname', 'ether_addr'] },
  senders: { key: ['ifname', 'ether_addr', 'ipv4_addr'] },
  senders6: { key: ['ifname', 'ether_addr', 'ipv6_addr'] },
} as const satisfies Readonly<Record<string, SetType>>

type GuardSet = keyof typeof GUARD_SETS

/** The part of the desired data plane that the guard depends on. */
type GuardedState = Pick<DesiredDataPlane, 'tasks' | 'ipv6Prefix'>

/**
 * The rule for `::` admits duplicate address detection probes, which use that source address. IPv4
 * is accepted first, so that most frames need only one lookup.
 */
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
    drop
  }
  chain guard {
    type filter hook prerouting priority filter; policy accept;
    ether type ip iifname . ether saddr . ip saddr @senders meta pkttype != other accept
    iifname @ports goto from_task
  }
  chain flood {
    type filter hook forward priority filter; policy accept;
    iifname @ports meta pkttype { broadcast, multicast } drop
  }`

/** The port guard for a node's bridge. */
export class PortGuard {
  readonly #table: MirroredTable<GuardSet>
  /** The last applied state; undefined if unknown. */
  #last: GuardedState | undefined
  #tasks: DesiredDataPlane['tasks'] = []

  constructor(target: NftTarget, names: KernelNames) {
    this.#table = new MirroredTable(target, buildGuardRuleset(names))
  }

  /** The tasks whose ports are known to be guarded. */
  get tasks(): DesiredDataPlane['tasks'] {
    return this.#tasks
  }

  /** Makes the next `apply` compare against the kernel. */
  forget(): void {
    this.#last = undefined
    this.#table.forget()
  }

  /**
   * Applies the desired state and returns the number of requests needed.
   * @throws NetlinkError, RUNTIME_FAILED
   */
  async apply(desired: GuardedState): Promise<number> {
    const last = this.#last
    if (last?.tasks === desired.tasks && last.ipv6Prefix === desired.ipv6Prefix) return 0
    this.#last = undefined
    const changes = await this.#table.change({ fullSets: guardElements(desired) })
    this.#last = desired
    this.#tasks = desired.tasks
    return changes
  }

  /** Removes the table and returns whether it existed. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.forget()
    return this.#table.remove()
  }
}

/** Builds the base ruleset of a node's port guard. */
export function buildGuardRuleset(names: KernelNames): TypedRules<GuardSet> {
  return buildTypedRules(
    { family: 'bridge', name: names.table },
    { sets: GUARD_SETS, chains: CHAINS },
  )
}

/** Returns the set elements that list the addresses each port may send from. */
function guardElements(desired: GuardedState): Readonly<Record<GuardSet, readonly SetElement[]>> {
  const { tasks, ipv6Prefix } = desired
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
      ipv6Prefix === undefined
        ? []
        : [{ key: [name, macAddress, toIpv6Address(ipv6Prefix, address)] }],
    ),
  }
}
