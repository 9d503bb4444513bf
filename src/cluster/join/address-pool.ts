/**
 * Chooses the address pool for containers when `swarm init` does not specify one. It is one of 16
 * ranges in 10.128.0.0/9, each with subnets for 2,048 nodes. The choice is random, so two clusters
 * on the same network rarely collide. A range that the first host already has a route into (its own
 * network, or another cluster on this machine) is skipped, because packets would be misrouted in
 * both directions. Sources: `linux/Documentation/networking/proc_net_tcp.rst` for the notation, and
 * `net/ipv4/fib_trie.c` (`fib_route_seq_show`).
 */
import { readFile } from 'node:fs/promises'
import { at } from '../../base/assert.ts'
import { isDefaultRoute, formatCidr, rangesOverlap, type Ipv4Range } from '../../base/ipv4.ts'
import type { Random } from '../../base/random.ts'

const POOL_COUNT = 16
export const POOL_PREFIX_LENGTH = 13
const FIRST_POOL_BASE = 10 * 2 ** 24 + 128 * 2 ** 16

/** Picks a random range that this host does not use, or any range if it uses them all. */
export async function defaultPool(random: Random): Promise<string> {
  return choosePool(random, await readFile('/proc/net/route', 'utf8'))
}

/** Picks a random range that is free according to `routes`, the text of `/proc/net/route`. */
export function choosePool(random: Random, routes: string): string {
  const used = routedRanges(routes).filter((range) => !isDefaultRoute(range))
  const size = 2 ** (32 - POOL_PREFIX_LENGTH)
  const all = Array.from({ length: POOL_COUNT }, (_, index) => {
    return { base: FIRST_POOL_BASE + index * size, prefix: POOL_PREFIX_LENGTH, size }
  })
  const free = all.filter((pool) => !used.some((range) => rangesOverlap(range, pool)))
  const choices = free.length > 0 ? free : all
  return formatCidr(at(choices, random.integer(choices.length)))
}

/** Returns the destination range of each route. */
function routedRanges(routes: string): Pick<Ipv4Range, 'base' | 'size'>[] {
  const rows = routes.split('\n').slice(1)
  return rows.flatMap((row) => {
    const columns = row.split('\t')
    const [destination, mask] = [columns[1], columns[7]]
    if (destination === undefined || mask === undefined) return []
    return [{ base: parseHexAddress(destination), size: 2 ** 32 - parseHexAddress(mask) }]
  })
}

/**
 * Parses a hexadecimal address. The kernel prints addresses in host byte order, and all supported
 * hosts are little-endian.
 */
function parseHexAddress(text: string): number {
  return Buffer.from(text.trim(), 'hex').readUInt32LE()
}
