/**
 * Allocates container subnets to nodes and addresses to tasks. In each subnet, `.0` is the network
 * address, `.1` is the gateway and the last address is the broadcast address.
 */
import { parseIpv4Range, type Ipv4Range } from '../../base/ipv4.ts'

/** Addresses in each subnet that tasks cannot use: network, gateway and broadcast. */
const RESERVED_ADDRESSES = 3

/** @yields the subnets of length `prefix` in `pools` that overlap none of `used`, lowest first */
export function* freeSubnets(
  pools: readonly string[],
  prefix: number,
  used: readonly Ipv4Range[],
): Generator<Ipv4Range, undefined> {
  const size = 2 ** (32 - prefix)
  // The pools may overlap, so each subnet that is handed out counts as used for the next pool.
  const taken = [...used]
  for (const pool of pools.flatMap((text) => parseIpv4Range(text) ?? [])) {
    const end = pool.base + pool.size
    let base = pool.base
    for (const other of [...taken.toSorted((a, b) => a.base - b.base), { base: end, size }]) {
      for (; base + size <= Math.min(other.base, end); base += size) {
        taken.push({ base, prefix, size })
        yield { base, prefix, size }
      }
      base = Math.max(base, Math.ceil((other.base + other.size) / size) * size)
    }
  }
}

/** Returns the number of task addresses in `subnet`. */
export function hostCount({ size }: Ipv4Range): number {
  return Math.max(0, size - RESERVED_ADDRESSES)
}

/**
 * Returns the next address for a task in `subnet`, or undefined if all are held. The search starts
 * after `last`, which delays reuse. A recent address is returned only if no other one is free.
 */
export function nextAddress(
  subnet: Ipv4Range,
  usage: Record<'heldAddresses' | 'recentAddresses', Pick<ReadonlySet<number>, 'has'>>,
  last?: number,
): number | undefined {
  const first = subnet.base + 2
  const count = hostCount(subnet)
  const start = last !== undefined && last >= first && last - first < count ? last - first + 1 : 0
  let fallback: number | undefined
  for (let step = 0; step < count; step += 1) {
    const address = first + ((start + step) % count)
    if (usage.heldAddresses.has(address)) continue
    if (!usage.recentAddresses.has(address)) return address
    fallback ??= address
  }
  return fallback
}
