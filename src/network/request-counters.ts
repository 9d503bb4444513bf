/**
 * Counts the requests that tasks with a standby get from other machines, in nftables counters that
 * keep working while the daemon is down (docs/internals/slot.md#standbys).
 *
 * A request is a packet from a connection's client that ends a write: a TCP segment with PSH, or a
 * datagram. A packet from this node counts only as far as the task's callers on this node have had
 * requests from other machines in the same reading, which leaves out health checks and timers.
 */
import { sha256Hex } from '../base/identifiers.ts'
import { nftName, type KernelNames } from '../host/kernel-names.ts'
import { toIpv6Address, toIpv6Range } from '../store/ipv6.ts'
import { readCounters } from './nft/counters.ts'
import { KernelRules, type NftTarget } from './nft/kernel-rules.ts'
import { buildTypedRules } from './nft/table-rules.ts'
import { FAMILY_SYNTAX } from './plane/base-ruleset.ts'
import type { IpFamily } from './plane/plane-elements.ts'

export interface CountedTask {
  readonly pairId: string
  readonly address: string
  /** The addresses of the tasks on this node that can reach it, also through each other. */
  readonly callers: readonly string[]
}

export interface CounterLayout {
  readonly subnet: string
  readonly ipv6Prefix?: string | undefined
}

const FAMILIES = ['ipv4', 'ipv6'] as const
const COUNTERS = ['direct', 'local', 'callers'] as const
/** Old kernels allow 31 characters in a counter's name. */
const KEY_LENGTH = 12

export class RequestCounters {
  readonly #target: NftTarget
  readonly #names: KernelNames
  /** The version of the rules that each table is known to have. */
  readonly #versions = new Map<IpFamily, string>()

  constructor(target: NftTarget, names: KernelNames) {
    this.#target = target
    this.#names = names
  }

  /**
   * Returns each pair's requests since the last call, also by an earlier daemon. A pair without
   * counters is left out.
   * @throws NetlinkError
   */
  async take(pairIds: readonly string[]): Promise<Map<string, number>> {
    const counts = new Map<string, number>()
    for (const family of FAMILIES.filter((each) => this.#versions.get(each) !== '')) {
      const table = { family, name: this.#names.requestTable }
      const counters = await readCounters(this.#target.socket, table, { resets: true })
      // Another program may have flushed the ruleset.
      if (counters.size === 0) this.#versions.delete(family)
      for (const id of pairIds) {
        const [direct, local = 0, callers = 0] = COUNTERS.map((kind) => {
          return counters.get(nftName(counterName(kind, id)))
        })
        if (direct !== undefined)
          counts.set(id, (counts.get(id) ?? 0) + direct + Math.min(local, callers))
      }
    }
    return counts
  }

  /** Counts for these tasks from now on. A change clears the counters. @throws SwarmError */
  async follow(tasks: readonly CountedTask[], layout: CounterLayout): Promise<void> {
    for (const family of FAMILIES) {
      const isNeeded = tasks.length > 0 && (family === 'ipv4' || layout.ipv6Prefix !== undefined)
      const chains = isNeeded ? this.#chains(family, tasks, layout) : ''
      const rules = buildTypedRules(
        { family, name: this.#names.requestTable },
        { sets: {}, chains },
      )
      const version = isNeeded ? rules.versionSet : ''
      if (this.#versions.get(family) === version) continue
      const kernel = new KernelRules(this.#target, rules)
      if (isNeeded && !(await kernel.areCurrent())) await kernel.load(rules.script(() => ''))
      if (!isNeeded && (await kernel.tableExists())) await kernel.remove()
      this.#versions.set(family, version)
    }
  }

  /** The hook comes after all load balancers, and before any masquerading. */
  #chains(family: IpFamily, tasks: readonly CountedTask[], layout: CounterLayout): string {
    const { ip } = FAMILY_SYNTAX[family]
    const prefix = family === 'ipv6' ? layout.ipv6Prefix : undefined
    const subnet = prefix === undefined ? layout.subnet : toIpv6Range(prefix, layout.subnet)
    const rule = (kind: Counter, pairId: string, addresses: readonly string[]): string[] => {
      const list = addresses.map((each) => (prefix ? toIpv6Address(prefix, each) : each)).join(', ')
      return list === ''
        ? []
        : [`${ip} daddr { ${list} } counter name ${counterName(kind, pairId)}`]
    }
    const counters = tasks.flatMap(({ pairId }) =>
      COUNTERS.map((kind) => counterName(kind, pairId)),
    )
    return `${counters.map((name) => `  counter ${name} { }`).join('\n')}
  chain from_here {
    ${tasks.flatMap(({ pairId, address }) => rule('local', pairId, [address])).join('\n    ')}
  }
  chain request {
    ${ip} saddr ${subnet} goto from_here
    fib saddr type local goto from_here
    ${tasks.flatMap(({ pairId, address }) => rule('direct', pairId, [address])).join('\n    ')}
    ${tasks.flatMap(({ pairId, callers }) => rule('callers', pairId, callers)).join('\n    ')}
  }
  chain arrive {
    type filter hook postrouting priority filter; policy accept;
    oifname != "${this.#names.bridge}" accept
    ct direction reply accept
    tcp flags & psh != 0 goto request
    meta l4proto { udp, sctp } goto request
  }`
  }
}

type Counter = (typeof COUNTERS)[number]

function counterName(kind: Counter, pairId: string): string {
  return `${kind}_${sha256Hex(pairId).slice(0, KEY_LENGTH)}`
}
