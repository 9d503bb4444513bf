/**
 * Allocates container subnets to nodes and addresses to tasks. In each subnet, `.0` is the network
 * address, `.1` is the gateway and the last address is the broadcast address.
 */
import { formatIpv4, parseIpv4, parseIpv4Range, rangesOverlap } from '../../base/ipv4.ts'
import type { Ipv4Range } from '../../base/ipv4.ts'

/** Addresses in each subnet that tasks cannot use: network, gateway and broadcast. */
const RESERVED_ADDRESSES = 3

/** Returns the lowest subnet of length `prefix` in `pools` that overlaps none of `used`. */
export function lowestFreeSubnet(
  pools: readonly string[],
  prefix: number,
  used: readonly Ipv4Range[],
): Ipv4Range | undefined {
  const size = 2 ** (32 - prefix)
  for (const text of pools) {
    const pool = parseIpv4Range(text)
    if (pool === undefined || pool.prefix > prefix) continue
    const end = pool.base + pool.size
    let base = pool.base
    while (base < end) {
      const overlapping = used.find((other) => rangesOverlap({ base, size }, other))
      if (overlapping === undefined) return { base, prefix, size }
      base = Math.max(base + size, Math.ceil((overlapping.base + overlapping.size) / size) * size)
    }
  }
  return undefined
}

/** Returns the number of task addresses in `subnet`. */
export function hostCount(subnet: string): number {
  return Math.max(0, (parseIpv4Range(subnet)?.size ?? 0) - RESERVED_ADDRESSES)
}

/** The addresses in use in a node's subnet. */
interface AddressUsage {
  /** Addresses of tasks that are running or that their node may restart. Never reassigned. */
  readonly held: ReadonlySet<string>
  /**
   * Addresses of finished tasks that are still in the store. They are reassigned only if no other
   * address is free.
   */
  readonly recent: ReadonlySet<string>
  /** The most recently assigned address. The search starts after it, which delays reuse. */
  readonly last: string | undefined
}

/** Returns the next address for a task in `subnet`, or undefined if all are held. */
export function nextAddress(subnet: string, usage: AddressUsage): string | undefined {
  const cidr = parseIpv4Range(subnet)
  if (cidr === undefined) return undefined
  const first = cidr.base + 2
  const count = hostCount(subnet)
  const last = usage.last === undefined ? undefined : parseIpv4(usage.last)
  const start = last !== undefined && last >= first && last - first < count ? last - first + 1 : 0
  let fallback: string | undefined
  for (let step = 0; step < count; step += 1) {
    const address = formatIpv4(first + ((start + step) % count))
    if (usage.held.has(address)) continue
    if (!usage.recent.has(address)) return address
    fallback ??= address
  }
  return fallback
}
