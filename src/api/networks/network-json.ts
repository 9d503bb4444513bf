/**
 * Converts networks to Docker's API format: user-defined networks, the ingress network and the
 * predefined networks.
 *
 * As in Docker, each predefined network exists twice: every node has its own, and services refer to
 * a swarm-scoped one that is visible only with `scope=swarm`. The initial ingress network has the
 * cluster's ID, so its ID is the same on every node and across restarts. A dual-stack network lists
 * its IPv6 subnet after the IPv4 one, as Docker does.
 *
 * Source: Docker Engine API 1.50, `Network`.
 */
import { INGRESS_NETWORK, hasDefaultIngress } from '../../control/allocator/ingress.ts'
import {
  PREDEFINED_NETWORKS,
  driverOf,
  isPredefined,
  activeNetworks,
} from '../../control/allocator/networks.ts'
import { toIpv6Address, deriveIpv6Prefix, toIpv6Range, isIpv6Network } from '../../store/ipv6.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { StoreView } from '../../store/view.ts'
import { ZERO_TIME } from '../../base/clock.ts'
import { isSubnetBridge } from '../../store/tables/networks.ts'

interface RangeJson {
  readonly Subnet?: string | undefined
  readonly IPRange?: string | undefined
  readonly Gateway?: string
  readonly AuxiliaryAddresses?: Readonly<Record<string, string>> | undefined
}

/** One entry of `GET /networks`. */
export interface NetworkJson extends Readonly<typeof NETWORK_DEFAULTS> {
  readonly Name: string
  readonly Id: string
  readonly Scope: 'local' | 'swarm'
  readonly Driver: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly Created: string
  readonly Options: Readonly<Record<string, string>>
  readonly IPAM: {
    readonly Driver: string
    readonly Options: Readonly<Record<string, string>> | null
    /** Docker's API allows null for a network without subnets. */
    readonly Config: readonly RangeJson[] | null
  }
}

/** Label of the swarm's predefined networks. */
const PREDEFINED_LABEL = 'com.docker.swarm.predefined'

/**
 * Lists the networks that a node shows, sorted by name. `store` is undefined outside a swarm.
 * Networks in `nodeLocal` replace predefined networks of the same name.
 */
export function networkList(
  store: StoreView | undefined,
  nodeLocal: readonly NetworkJson[] = [],
): readonly NetworkJson[] {
  const cluster = store?.cluster()
  const createdAt = cluster?.meta.createdAt ?? ZERO_TIME
  const others = PREDEFINED_NETWORKS.filter((name) => !nodeLocal.some(({ Name }) => Name === name))
  const local = [...nodeLocal, ...others.map((name) => localJson(name, createdAt))]
  if (store === undefined || cluster === undefined) return local.toSorted(byName)
  return [
    ...(hasDefaultIngress(store) ? [ingressJson(cluster)] : []),
    ...local,
    ...activeNetworks(store).map((network) => networkJson(network, cluster)),
  ].toSorted(byName)
}

/** Returns the swarm-scoped predefined networks, which services refer to. */
export function swarmPredefinedNetworks(store: StoreView | undefined): readonly NetworkJson[] {
  const cluster = store?.cluster()
  if (cluster === undefined) return []
  return PREDEFINED_NETWORKS.map((name) => ({
    ...localJson(name, cluster.meta.createdAt),
    Scope: 'swarm',
    IPAM: { Driver: '', Options: null, Config: [] },
    Labels: { [PREDEFINED_LABEL]: 'true' },
  }))
}

/** Reports whether a network is user-defined, that is, neither predefined nor the ingress. */
export function isCustom(network: NetworkJson): boolean {
  return !network.Ingress && !isPredefined(network.Name)
}

function byName(a: NetworkJson, b: NetworkJson): number {
  return a.Name < b.Name ? -1 : 1
}

function networkJson(network: Network, cluster: Cluster): NetworkJson {
  const { spec } = network
  return {
    Created: network.meta.createdAt,
    ...NETWORK_DEFAULTS,
    Name: spec.Name,
    Id: network.id,
    Scope: 'swarm',
    Driver: driverOf(network),
    EnableIPv4: spec.EnableIPv4 ?? true,
    EnableIPv6: spec.EnableIPv6 ?? false,
    IPAM: {
      Driver: spec.IPAM?.Driver ?? 'default',
      Options: null,
      Config: [...ipv4RangesJson(network), ...ipv6RangesJson(network, cluster)],
    },
    Internal: spec.Internal ?? false,
    Attachable: spec.Attachable ?? false,
    Ingress: spec.Ingress ?? false,
    Options: spec.Options ?? {},
    Labels: spec.Labels ?? {},
  }
}

/** Returns the allocated subnet, or the requested one until it is allocated. */
function ipv4RangesJson({ spec, subnet, gateway }: Network) {
  const requested = spec.IPAM?.Config?.[0] ?? {}
  const { IPRange: ipRange = '', AuxiliaryAddresses: reserved } = requested
  const range = {
    Subnet: subnet ?? requested.Subnet,
    IPRange: ipRange === '' ? undefined : ipRange,
    Gateway: gateway ?? requested.Gateway ?? '',
    AuxiliaryAddresses: reserved,
  }
  return range.Subnet === undefined ? [] : [range]
}

/** An overlay's IPv6 subnet is derived from its IPv4 subnet. */
function ipv6RangesJson(network: Network, cluster: Cluster) {
  const { subnet, gateway } = network
  if (isSubnetBridge(network)) return network.spec.IPAM?.Config?.slice(1) ?? []
  if (subnet === undefined || !isIpv6Network(network)) return []
  const prefix = deriveIpv6Prefix(cluster.id)
  const Gateway = gateway === undefined ? '' : toIpv6Address(prefix, gateway)
  return [{ Subnet: toIpv6Range(prefix, subnet), Gateway }]
}

function ingressJson(cluster: Cluster): NetworkJson {
  return {
    Created: cluster.meta.createdAt,
    ...NETWORK_DEFAULTS,
    Name: INGRESS_NETWORK,
    Id: cluster.id,
    Scope: 'swarm',
    Driver: 'overlay',
    IPAM: {
      Driver: 'default',
      Options: null,
      Config: cluster.addressPools.map((pool) => ({ Subnet: pool })),
    },
    Ingress: true,
    Labels: {},
  }
}

function localJson(name: string, createdAt: string): NetworkJson {
  return {
    Created: createdAt,
    ...NETWORK_DEFAULTS,
    Name: name,
    Id: name,
    Scope: 'local',
    Driver: name === 'none' ? 'null' : name,
    IPAM: { Driver: 'default', Options: null, Config: [] },
    Labels: {},
  }
}

/** Returns the fields and defaults that all networks share. */
export const NETWORK_DEFAULTS = {
  EnableIPv4: true,
  EnableIPv6: false,
  Internal: false,
  Attachable: false,
  Ingress: false,
  ConfigFrom: { Network: '' },
  ConfigOnly: false,
  Containers: {},
  Options: {},
}
