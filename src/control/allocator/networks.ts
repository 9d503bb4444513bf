/**
 * Network allocation on the leader: the supported drivers, each network's range, the networks that
 * a service's tasks attach to, and task addresses on the networks that have their own.
 *
 * The behaviour follows SwarmKit's `manager/allocator/network.go` and `controlapi/network.go`.
 * Decision 0006 describes the network model.
 */
import { formatIpv4, parseIpv4, parseIpv4Range, formatCidr } from '../../base/ipv4.ts'
import type { Ipv4Range } from '../../base/ipv4.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import {
  isSubnetBridge,
  type Network,
  type NetworkAttachment,
} from '../../store/tables/networks.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import type { Plan } from '../plan/plan.ts'
import { freeSubnets } from '../model/subnets.ts'
import { ADDRESS_OPTIONS, attachmentsOf } from '../../store/specs/single-host.ts'

export const NETWORK_DRIVERS = ['overlay', 'bridge', 'macvlan', 'ipvlan'] as const

/**
 * Networks that always exist: the host's network stack, no networking, and the outbound bridge that
 * every task has. Their names are also their IDs.
 */
export const PREDEFINED_NETWORKS = ['host', 'none', 'bridge'] as const

/** Whether `name` is one of {@link PREDEFINED_NETWORKS}. */
export function isPredefined(name: string): boolean {
  return PREDEFINED_NETWORKS.some((entry) => entry === name)
}

/** Whether the attachments include `host` or `none`, in which case a task gets no swarm address. */
export function usesHostOrNone(attachments: readonly NetworkAttachment[] | undefined): boolean {
  return (attachments ?? []).some(({ networkId }) => networkId === 'host' || networkId === 'none')
}

/** Returns the driver's name. The default is `overlay`, as in Docker Swarm. */
export function driverOf(network: Pick<Network, 'spec'>): string {
  return network.spec.Driver || 'overlay'
}

/** Whether services have virtual addresses on the network. */
export function isOverlay(network: Pick<Network, 'spec'>): boolean {
  return driverOf(network) === 'overlay'
}

/** Whether tasks have an interface and an address of their own on the network. */
export function assignsTaskAddresses(network: Pick<Network, 'spec'>): boolean {
  return hasParent(network) || isSubnetBridge(network)
}

/** Whether the network is built on one of the host's interfaces. */
export function hasParent(network: Pick<Network, 'spec'>): boolean {
  return driverOf(network) === 'macvlan' || driverOf(network) === 'ipvlan'
}

/** Returns the networks that are visible to users. */
export function activeNetworks(store: Pick<StoreView, 'list'>): Network[] {
  return store.list('networks').filter(({ isRemoved }) => isRemoved !== true)
}

/** Finds a network by ID, name or unique ID prefix. */
export function findNetwork(
  store: Pick<StoreView, 'get' | 'list'>,
  target: string,
): Network | undefined {
  const exact = store.get('networks', target)
  if (exact !== undefined && exact.isRemoved !== true) return exact
  const networks = activeNetworks(store)
  const named = networks.find((network) => network.spec.Name === target)
  if (named !== undefined || target === '') return named
  const prefixed = networks.filter((network) => network.id.startsWith(target))
  return prefixed.length === 1 ? prefixed[0] : undefined
}

/**
 * Resolves the networks that the spec's tasks attach to. Returns the reason as a string on failure.
 */
export function resolveAttachments(
  store: Pick<StoreView, 'get' | 'list'>,
  spec: ServiceSpec,
): readonly NetworkAttachment[] | string {
  const found: NetworkAttachment[] = []
  for (const { Target: target, Aliases: aliases, DriverOpts: options } of attachmentsOf(spec)) {
    const networkId = isPredefined(target) ? target : findNetwork(store, target)?.id
    if (networkId === undefined) return `network ${target} not found`
    if (found.some((entry) => entry.networkId === networkId)) continue
    const [address, ipv6Address] = [
      options?.[ADDRESS_OPTIONS.ipv4],
      options?.[ADDRESS_OPTIONS.ipv6],
    ]
    found.push({ networkId, aliases: aliases ?? [], ...withoutUndefined({ address, ipv6Address }) })
  }
  const exclusive = found.find(({ networkId }) => networkId === 'host' || networkId === 'none')
  if (exclusive !== undefined && found.length > 1) {
    return `network ${exclusive.networkId} cannot be combined with other networks`
  }
  return found
}

/** Returns the spec with network names replaced by IDs, which is how Docker stores it. */
export function withNetworkIds(
  store: Pick<StoreView, 'get' | 'list'>,
  spec: ServiceSpec,
): ServiceSpec {
  return withNetworkTargets(spec, (target) => findNetwork(store, target)?.id ?? target)
}

export function withNetworkTargets(
  spec: ServiceSpec,
  map: (target: string) => string,
): ServiceSpec {
  const resolveIds = (networks: TaskSpec['Networks']): TaskSpec['Networks'] =>
    networks?.map((entry) => ({ ...entry, Target: map(entry.Target) }))
  const { Networks: taskNetworks, ...template } = spec.TaskTemplate
  const { Networks: serviceNetworks, ...rest } = spec
  return {
    ...rest,
    TaskTemplate: { ...template, ...withoutUndefined({ Networks: resolveIds(taskNetworks) }) },
    ...withoutUndefined({ Networks: resolveIds(serviceNetworks) }),
  }
}

/**
 * Assigns a range to each network that has none: the requested range, or else the lowest free
 * subnet in the cluster's pools.
 */
export function allocateNetworks(plan: Plan): void {
  const cluster = plan.store.cluster()
  if (cluster === undefined) return
  for (const id of [...plan.indexes.networksWithoutRange].toSorted()) {
    const network = plan.get('networks', id)
    if (network === undefined || network.isRemoved === true) continue
    if (!isOverlay(network) && !assignsTaskAddresses(network)) continue
    const requested = network.spec.IPAM?.Config?.[0]
    const subnet =
      requested?.Subnet === undefined
        ? freeSubnets(cluster.addressPools, cluster.subnetSize, usedRanges(plan)).next().value
        : parseIpv4Range(requested.Subnet)
    if (subnet === undefined) continue
    const gateway = requested?.Gateway || formatIpv4(subnet.base + 1)
    plan.maybePut('networks', { ...network, subnet: formatCidr(subnet), gateway })
  }
}

/** Returns the ranges of all nodes and networks, in ascending order. */
export function usedRanges(store: Pick<StoreView, 'list'>): Ipv4Range[] {
  return [...store.list('nodes'), ...store.list('networks')]
    .flatMap(({ subnet = '' }) => parseIpv4Range(subnet) ?? [])
    .toSorted((a, b) => a.base - b.base)
}

/**
 * Adds a task address to each attachment whose network needs one. Returns the reason as a string on
 * failure.
 */
export function withTaskAddresses(
  plan: Plan,
  attachments: readonly NetworkAttachment[],
): readonly NetworkAttachment[] | string {
  const complete: NetworkAttachment[] = []
  for (const attachment of attachments) {
    const network = plan.get('networks', attachment.networkId)
    if (network === undefined || !assignsTaskAddresses(network) || attachment.address) {
      complete.push(attachment)
      continue
    }
    const address = freeAddressOn(plan, network)
    if (address === undefined) return `network ${network.spec.Name}: no free address`
    complete.push({ ...attachment, address })
  }
  return complete
}

/**
 * Returns the lowest free address of a network. It comes from the configured IP range if there is
 * one, and otherwise from the subnet, whose first host address is skipped. The gateway and
 * auxiliary addresses are never returned. On a bridge, the search starts in the middle, because a
 * service that is created later may have a fixed address, and those are usually near either end.
 */
export function freeAddressOn(plan: Plan, network: Network): string | undefined {
  const { IPRange: range = '', AuxiliaryAddresses: auxiliary = {} } =
    network.spec.IPAM?.Config?.[0] ?? {}
  const subnet = parseIpv4Range(network.subnet ?? '')
  const pool = range === '' ? subnet : parseIpv4Range(range)
  if (subnet === undefined || pool === undefined) return undefined
  const reserved = new Set([network.gateway ?? '', ...Object.values(auxiliary)].map(parseIpv4))
  const first = Math.max(pool.base, subnet.base + (range === '' ? 2 : 1))
  const end = Math.min(pool.base + pool.size, subnet.base + subnet.size - 1)
  const { networkAddresses } = plan.allocations
  const count = end - first
  const skipped = Number(isSubnetBridge(network)) * Math.floor(count / 2)
  for (let index = 0; index < count; index += 1) {
    const number = first + ((skipped + index) % count)
    if (!networkAddresses.has(number) && !reserved.has(number)) return formatIpv4(number)
  }
  return undefined
}
