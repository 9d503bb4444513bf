/**
 * Determines which tasks and services have IPv6 addresses. The addresses are not allocated or
 * stored: an IPv6 address is the cluster's prefix followed by the IPv4 address, so every node
 * computes the same one (`docs/internals/decisions/0006-data-plane.md`).
 */
import { createHash } from 'node:crypto'
import ipaddr from 'ipaddr.js'
import { ipv4Number, ipv4Range, formatIpv4 } from '../base/ipv4.ts'
import type { Network } from './tables/networks.ts'
import type { Task } from './tables/tasks.ts'
import type { StoreView } from './view.ts'

/** Number of 16-bit groups that precede the embedded IPv4 address. */
const PREFIX_GROUPS = 6
/** Number of bits before the IPv4 address. */
const PREFIX_BITS = 96

/** Whether members of the network have IPv6 addresses. */
export function isIpv6Network(network: Pick<Network, 'spec'> | undefined): boolean {
  const { EnableIPv6: enabled, Driver: driver = '' } = network?.spec ?? {}
  return enabled === true && (driver === '' || driver === 'overlay')
}

/** Whether the task has an IPv6 address, which it does if any of its networks has IPv6. */
export function hasIpv6(store: Pick<StoreView, 'get'>, task: Pick<Task, 'networks'>): boolean {
  return (task.networks ?? []).some(({ networkId }) =>
    isIpv6Network(store.get('networks', networkId)),
  )
}

/** Returns the prefix that precedes the IPv4 address: 64 bits for the cluster and 32 zero bits. */
export function deriveIpv6Prefix(clusterId: string): string {
  const hex = createHash('sha256').update(clusterId).digest('hex').slice(0, 10)
  const groups = [`fd${hex.slice(0, 2)}`, hex.slice(2, 6), hex.slice(6, 10)]
  return `${groups.map((group) => Number.parseInt(group, 16).toString(16)).join(':')}::`
}

/** Maps an IPv4 address to its IPv6 address. @throws INVALID_ARGUMENT */
export function toIpv6Address(prefix: string, address: string): string {
  const number = ipv4Number(address)
  // Parse the prefix by hand, because this runs for every address in a DNS answer and ipaddr.js is
  // slower.
  const [head = ''] = prefix.split('::')
  const groups = head.split(':').map((group) => Number.parseInt(group, 16))
  const zeros = Array<number>(PREFIX_GROUPS - groups.length).fill(0)
  return new ipaddr.IPv6([...groups, ...zeros, number >>> 16, number & 0xffff]).toRFC5952String()
}

/** Maps an IPv4 range to its IPv6 range, dropping any host bits. @throws INVALID_ARGUMENT */
export function toIpv6Range(prefix: string, cidr: string): string {
  const { base, prefix: bits } = ipv4Range(cidr)
  return `${toIpv6Address(prefix, formatIpv4(base))}/${PREFIX_BITS + bits}`
}
