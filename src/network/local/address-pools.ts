/** The pools from which node-local networks get their subnets. This module is pure. */
import { createHash } from 'node:crypto'
import { blockAt, blockContains, blocksOverlap, ipBlock, ipFamily } from '../../base/ip-block.ts'
import type { IpBlock, IpFamily } from '../../base/ip-block.ts'
import type { AddressPool } from './local-network.ts'

/**
 * The first networks get the same subnets as under Docker, because configuration files often name
 * addresses such as 172.18.0.1. Later ones get a /22, which matches the 1,023 ports of a Linux
 * bridge. The last pool serves hosts that have routes to the others. It lies outside the ranges
 * that a swarm picks by default.
 */
const DEFAULT_IPV4_POOLS: readonly AddressPool[] = [
  { base: '172.17.0.0/16', size: 16 },
  { base: '172.18.0.0/15', size: 16 },
  { base: '172.20.0.0/14', size: 16 },
  { base: '172.24.0.0/13', size: 22 },
  { base: '192.168.0.0/16', size: 20 },
  { base: '10.112.0.0/14', size: 22 },
]

/**
 * Returns the pools of one family for a network: the configured ones, or else the defaults. The
 * default for IPv6 is a unique local prefix (RFC 4193) that is derived from the network's ID.
 */
export function poolsFor(
  family: IpFamily,
  configured: readonly AddressPool[],
  networkId: string,
): readonly AddressPool[] {
  const pools = configured.filter(({ base }) => ipFamily(base) === family)
  if (pools.length > 0) return pools
  if (family === 'ipv4') return DEFAULT_IPV4_POOLS
  const hex = createHash('sha256').update(networkId).digest('hex')
  return [{ base: `fd${hex.slice(0, 2)}:${hex.slice(2, 6)}:${hex.slice(6, 10)}::/48`, size: 64 }]
}

/** Returns the first subnet in the pools that overlaps none of the taken blocks. */
export function firstFreeSubnet(
  pools: readonly AddressPool[],
  taken: readonly IpBlock[],
): IpBlock | undefined {
  for (const { base, size } of pools) {
    const { family, first, last } = ipBlock(base)
    for (let next = first; next <= last;) {
      const candidate = blockAt(family, next, size)
      const overlap = taken.find((block) => blocksOverlap(block, candidate))
      if (overlap === undefined) return candidate
      next = (overlap.last > candidate.last ? overlap.last : candidate.last) + 1n
    }
  }
  return undefined
}

export function isInPools(subnet: string, pools: readonly AddressPool[]): boolean {
  return pools.some(({ base }) => blockContains(ipBlock(base), ipBlock(subnet)))
}
