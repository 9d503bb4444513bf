/**
 * Which tasks and services have IPv6 addresses. None is allocated: the IPv6 address is the
 * cluster's prefix followed by the IPv4 address, so every node computes the same one, and none is
 * stored (see `docs/internals/network.md`).
 */
import { createHash } from 'node:crypto'
import ipaddr from 'ipaddr.js'
import { ipv4Number, ipv4Range, ipv4Text } from '../base/ipv4.ts'
import type { Network } from './tables/networks.ts'
import type { Task } from './tables/tasks.ts'
import type { StoreView } from './view.ts'

/** Groups of an IPv6 address before the two that are the IPv4 address. */
const GROUPS_BEFORE = 6
/** Bits of those. */
const BITS_BEFORE = 96

/** Whether members of the network have IPv6 addresses. */
export function isIpv6Network(network: Pick<Network, 'spec'> | undefined): boolean {
  const { EnableIPv6: enabled, Driver: driver = '' } = network?.spec ?? {}
  return enabled === true && (driver === '' || driver === 'overlay')
}

/** Whether the task has an IPv6 address: one of its networks has IPv6. */
export function hasIpv6(store: Pick<StoreView, 'get'>, task: Pick<Task, 'networks'>): boolean {
  return (task.networks ?? []).some(({ networkId }) =>
    isIpv6Network(store.get('networks', networkId)),
  )
}

/** The first 64 bits of a cluster's IPv6 addresses, and 32 zeros: what an IPv4 address follows. */
export function ipv6PrefixOf(clusterId: string): string {
  const hex = createHash('sha256').update(clusterId).digest('hex').slice(0, 10)
  const groups = [`fd${hex.slice(0, 2)}`, hex.slice(2, 6), hex.slice(6, 10)]
  return `${groups.map((group) => Number.parseInt(group, 16).toString(16)).join(':')}::`
}

/** The IPv6 address that belongs to an IPv4 one. @throws INVALID_ARGUMENT */
export function ipv6Of(prefix: string, address: string): string {
  const number = ipv4Number(address)
  // This runs for every address in a DNS answer, and parsing the prefix with ipaddr.js is slower.
  const [head = ''] = prefix.split('::')
  const groups = head.split(':').map((group) => Number.parseInt(group, 16))
  const zeros = Array<number>(GROUPS_BEFORE - groups.length).fill(0)
  return new ipaddr.IPv6([...groups, ...zeros, number >>> 16, number & 0xffff]).toRFC5952String()
}

/** The IPv6 range that belongs to an IPv4 one; host bits are dropped. @throws INVALID_ARGUMENT */
export function ipv6RangeOf(prefix: string, cidr: string): string {
  const { base, prefix: bits } = ipv4Range(cidr)
  return `${ipv6Of(prefix, ipv4Text(base))}/${BITS_BEFORE + bits}`
}
