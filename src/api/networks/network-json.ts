/**
 * Networks as Docker's API shows them: those that users created, the ingress, and the predefined
 * ones. The latter are there twice, as with Docker: each node has its own, and services name them
 * by those of the swarm, which only who asks for that scope sees. The id of the first ingress is
 * the cluster's, so that it is the same on every node and after every start. A network with IPv6
 * has a second range after the one of IPv4, as Docker shows dual-stack networks.
 * Source: Docker Engine API 1.50, `Network`.
 */
import { INGRESS_NETWORK, hasFirstIngress } from '../../control/allocator/ingress.ts'
import {
  PREDEFINED_NETWORKS,
  driverOf,
  isPredefined,
  networksOf,
} from '../../control/allocator/networks.ts'
import { ipv6Of, ipv6PrefixOf, ipv6RangeOf, isIpv6Network } from '../../store/ipv6.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { StoreView } from '../../store/view.ts'

/** A network as `GET /networks` has it. */
export interface NetworkJson {
  readonly Name: string
  readonly Id: string
  readonly Scope: 'local' | 'swarm'
  readonly Driver: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly [member: string]: unknown
}

/** Label of the swarm's predefined networks. */
const PREDEFINED_LABEL = 'com.docker.swarm.predefined'

/** Go's way to say "at no time". */
const NEVER = '0001-01-01T00:00:00Z'

/**
 * What a node lists, in the order of names; `store` is absent outside a swarm. Its `own` networks
 * stand in place of predefined ones that have their names.
 */
export function networkList(
  store: StoreView | undefined,
  own: readonly NetworkJson[] = [],
): readonly NetworkJson[] {
  const cluster = store?.cluster()
  const createdAt = cluster?.meta.createdAt ?? NEVER
  const others = PREDEFINED_NETWORKS.filter((name) => !own.some(({ Name }) => Name === name))
  const local = [...own, ...others.map((name) => localJson(name, createdAt))]
  if (store === undefined || cluster === undefined) return local.toSorted(byName)
  return [
    ...(hasFirstIngress(store) ? [ingressJson(cluster)] : []),
    ...local,
    ...networksOf(store).map((network) => networkJson(network, cluster)),
  ].toSorted(byName)
}

/** The predefined networks as services name them. */
export function swarmPredefined(store: StoreView | undefined): readonly NetworkJson[] {
  const cluster = store?.cluster()
  if (cluster === undefined) return []
  return PREDEFINED_NETWORKS.map((name) => ({
    ...localJson(name, cluster.meta.createdAt),
    Scope: 'swarm',
    IPAM: { Driver: '', Options: null, Config: [] },
    Labels: { [PREDEFINED_LABEL]: 'true' },
  }))
}

/** Whether it is one that services can be on and that users made. */
export function isCustom(network: NetworkJson): boolean {
  return network['Ingress'] !== true && !isPredefined(network.Name)
}

function byName(a: NetworkJson, b: NetworkJson): number {
  return a.Name < b.Name ? -1 : 1
}

function networkJson(network: Network, cluster: Cluster): NetworkJson {
  const { spec } = network
  return {
    ...commonNetworkJson(network.meta.createdAt),
    Name: spec.Name,
    Id: network.id,
    Scope: 'swarm',
    Driver: driverOf(network),
    EnableIPv4: spec.EnableIPv4 ?? true,
    EnableIPv6: spec.EnableIPv6 ?? false,
    IPAM: {
      Driver: spec.IPAM?.Driver ?? 'default',
      Options: null,
      Config: [...rangesOf(network), ...ipv6RangesOf(network, cluster)],
    },
    Internal: spec.Internal ?? false,
    Attachable: spec.Attachable ?? false,
    Ingress: spec.Ingress ?? false,
    Options: spec.Options ?? {},
    Labels: spec.Labels ?? {},
  }
}

/** As allocated; as asked for until then. */
function rangesOf({ spec, subnet, gateway }: Network): object[] {
  const asked = spec.IPAM?.Config?.[0] ?? {}
  const { IPRange: part = '', AuxiliaryAddresses: reserved } = asked
  const range = {
    Subnet: subnet ?? asked.Subnet,
    IPRange: part === '' ? undefined : part,
    Gateway: gateway ?? asked.Gateway ?? '',
    AuxiliaryAddresses: reserved,
  }
  return range.Subnet === undefined ? [] : [range]
}

/** The range that follows from the allocated one. */
function ipv6RangesOf(network: Network, cluster: Cluster): object[] {
  const { subnet, gateway } = network
  if (subnet === undefined || !isIpv6Network(network)) return []
  const prefix = ipv6PrefixOf(cluster.id)
  const Gateway = gateway === undefined ? '' : ipv6Of(prefix, gateway)
  return [{ Subnet: ipv6RangeOf(prefix, subnet), Gateway }]
}

function ingressJson(cluster: Cluster): NetworkJson {
  return {
    ...commonNetworkJson(cluster.meta.createdAt),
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
    ...commonNetworkJson(createdAt),
    Name: name,
    Id: name,
    Scope: 'local',
    Driver: name === 'none' ? 'null' : name,
    IPAM: { Driver: 'default', Options: null, Config: [] },
    Labels: {},
  }
}

/** What all networks have alike. */
export function commonNetworkJson(createdAt: string): object {
  return {
    Created: createdAt,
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
}
