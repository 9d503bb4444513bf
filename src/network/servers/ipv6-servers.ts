/**
 * Pure functions that derive a service's IPv6 virtual servers from its IPv4 ones.
 *
 * Nothing is allocated. Each overlay address has an IPv6 counterpart, which is the cluster's prefix
 * followed by the IPv4 address (decision 0006). A task uses its IPv6 address if one of its networks
 * has IPv6, and a virtual address does so if its own network has IPv6.
 *
 * A published port listens on IPv6 on every node. If all serving replicas have IPv6 addresses, the
 * kernel forwards to them and they see the client's real address. Otherwise the userspace load
 * balancer proxies to their IPv4 addresses, so that IPv4-only programs are still reachable over
 * IPv6.
 */
import { isIPv6 } from 'node:net'
import { hasIpv6, toIpv6Address, deriveIpv6Prefix, isIpv6Network } from '../../store/ipv6.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import { ANY_ADDRESS, type Backend, type VirtualServer } from '../interfaces.ts'

/** Suffix of the IDs of IPv6 servers. */
const SUFFIX = '/ipv6'

/** The inputs for deriving IPv6 servers. */
export interface Ipv6Context {
  readonly store: StoreView
  /** The service's tasks. */
  readonly tasks: readonly Task[]
}

/** Returns the IPv6 server for a published port, or undefined if no driver could serve it. */
export function buildIpv6PortServer(
  context: Ipv6Context,
  server: VirtualServer,
): VirtualServer | undefined {
  const backends = withIpv6Addresses(context, server.backends)
  const allHaveIpv6 = backends.every(({ address, weight }) => weight === 0 || isIPv6(address))
  // The userspace load balancer does not support SCTP.
  if (!allHaveIpv6 && server.protocol === 'sctp') return undefined
  const ipv6Server = { ...server, id: `${server.id}${SUFFIX}`, address: ANY_ADDRESS.ipv6 }
  return allHaveIpv6 ? { ...ipv6Server, backends } : ipv6Server
}

/** Returns the IPv6 server for a virtual address, or undefined if its network has no IPv6. */
export function buildIpv6VirtualServer(
  context: Ipv6Context,
  server: VirtualServer,
  networkId: string,
): VirtualServer | undefined {
  const prefix = clusterPrefix(context.store)
  if (prefix === undefined || !isIpv6Network(context.store.get('networks', networkId)))
    return undefined
  const address = toIpv6Address(prefix, server.address)
  const backends = withIpv6Addresses(context, server.backends)
  return { ...server, id: `${server.id}${SUFFIX}`, address, backends }
}

/** Switches each backend to its IPv6 address, if it has one. */
function withIpv6Addresses(
  { store, tasks }: Ipv6Context,
  backends: readonly Backend[],
): readonly Backend[] {
  const prefix = clusterPrefix(store)
  if (prefix === undefined) return backends
  const ipv6Tasks = new Set(tasks.filter((task) => hasIpv6(store, task)).map(({ id }) => id))
  return backends.map((backend) => {
    if (!ipv6Tasks.has(backend.taskId) || isLoopbackAddress(backend.address)) return backend
    return { ...backend, address: toIpv6Address(prefix, backend.address) }
  })
}

function clusterPrefix(store: StoreView): string | undefined {
  const cluster = store.cluster()
  return cluster === undefined ? undefined : deriveIpv6Prefix(cluster.id)
}
