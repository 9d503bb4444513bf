/** Parses `skein daemon --default-address-pool`, which has the syntax of dockerd's flag. */
import { ADDRESS_BITS, formatIpBlock, parseIpBlock } from '../../base/ip-block.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'

type AddressPools = NonNullable<DaemonOptions['addressPools']>

export const ADDRESS_POOL_RULE =
  'must be base=CIDR,size=LENGTH, such as base=10.10.0.0/16,size=24, where the size is at least ' +
  'the prefix length of the base and at most 30 (126 for IPv6)'

/**
 * Parses one pool from each pair of fields, so that a comma-separated environment variable can hold
 * several. Returns undefined if a pool is invalid.
 */
export function parseAddressPools(values: readonly string[]): AddressPools | undefined {
  const fields = values
    .flatMap((value) => value.split(','))
    .map((field) => field.replace(/\s*=\s*/, '=').trim())
  const pools: AddressPools[number][] = []
  for (let index = 0; index < fields.length; index += 2) {
    const pair = fields.slice(index, index + 2).map((field) => field.toLowerCase())
    const [, base = '', digits] = /^base=(.+),size=(\d+)$/.exec(pair.toSorted().join(',')) ?? []
    const block = parseIpBlock(base)
    const size = Number(digits)
    if (block === undefined || size < block.prefix || size > ADDRESS_BITS[block.family] - 2) {
      return undefined
    }
    pools.push({ base: formatIpBlock(block), size })
  }
  return pools
}
