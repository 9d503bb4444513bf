/**
 * Which subnet a node's containers live in, and which address a task gets: `.0` is the subnet, `.1`
 * the gateway, the last one broadcast.
 */
import { ipv4Text, parseIpv4, parseIpv4Range, rangesOverlap } from '../../base/ipv4.ts'
import type { Ipv4Range } from '../../base/ipv4.ts'

/** Addresses of a subnet that no task gets: its own, the gateway's, broadcast. */
const RESERVED_ADDRESSES = 3

/** The lowest subnet of `prefix` in `pools` that overlaps none of `taken`, or undefined. */
export function lowestFreeSubnet(
  pools: readonly string[],
  prefix: number,
  taken: readonly Ipv4Range[],
): Ipv4Range | undefined {
  const size = 2 ** (32 - prefix)
  for (const text of pools) {
    const pool = parseIpv4Range(text)
    if (pool === undefined || pool.prefix > prefix) continue
    const end = pool.base + pool.size
    let base = pool.base
    while (base < end) {
      const rival = taken.find((other) => rangesOverlap({ base, size }, other))
      if (rival === undefined) return { base, prefix, size }
      base = Math.max(base + size, Math.ceil((rival.base + rival.size) / size) * size)
    }
  }
  return undefined
}

/** How many tasks can have an address in `subnet`. */
export function hostCount(subnet: string): number {
  return Math.max(0, (parseIpv4Range(subnet)?.size ?? 0) - RESERVED_ADDRESSES)
}

/** Which addresses of a node's subnet are held, and how firmly. */
interface AddressUse {
  /** By tasks that run, or that their node may restart: never given twice. */
  readonly held: ReadonlySet<string>
  /** By tasks that ended but are still on record: given again only when nothing else is left. */
  readonly recent: ReadonlySet<string>
  /** The address given last; the search begins after it, so that freed ones rest. */
  readonly last: string | undefined
}

/** The next address for a task in `subnet`, or undefined when all are held. */
export function nextAddress(subnet: string, use: AddressUse): string | undefined {
  const cidr = parseIpv4Range(subnet)
  if (cidr === undefined) return undefined
  const first = cidr.base + 2
  const count = hostCount(subnet)
  const last = use.last === undefined ? undefined : parseIpv4(use.last)
  const start = last !== undefined && last >= first && last - first < count ? last - first + 1 : 0
  let fallback: string | undefined
  for (let step = 0; step < count; step += 1) {
    const address = ipv4Text(first + ((start + step) % count))
    if (use.held.has(address)) continue
    if (!use.recent.has(address)) return address
    fallback ??= address
  }
  return fallback
}
