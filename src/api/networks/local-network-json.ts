/**
 * Converts node-local networks to and from Docker's API format.
 * Source: Docker Engine API 1.50, `Network`, `EndpointResource`.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../../base/errors.ts'
import type {
  LocalNetwork,
  LocalNetworkRequest,
  NetworkMember,
} from '../../network/local/local-network.ts'
import { isPredefined } from '../../control/allocator/networks.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { commonNetworkJson } from './network-json.ts'
import type { NetworkJson } from './network-json.ts'

/** Formats a node-local network. {@link membersJson} formats its containers. */
export function localNetworkJson(network: LocalNetwork): NetworkJson {
  const { id, name, createdAt, subnet, gateway, labels = {}, options = {} } = network
  return {
    ...commonNetworkJson(createdAt),
    Name: name,
    Id: id,
    Scope: 'local',
    Driver: 'bridge',
    // As in Docker, user-created networks have empty options and the predefined one has `null`.
    IPAM: {
      Driver: 'default',
      Options: isPredefined(name) ? null : {},
      Config: [{ Subnet: subnet, Gateway: gateway }],
    },
    Internal: network.isInternal ?? false,
    Options: options,
    Labels: labels,
  }
}

/** Formats the containers on a network, keyed by container ID. */
export function membersJson(members: ReadonlyMap<string, NetworkMember>): object {
  const entries = [...members].map(([id, member]) => {
    const { containerName, mac, address, prefixLength, network } = member
    const addresses = {
      MacAddress: mac,
      IPv4Address: `${address}/${prefixLength}`,
      IPv6Address: '',
    }
    return [
      id,
      { Name: containerName, EndpointID: deriveEndpointId(id, network), ...addresses },
    ] as const
  })
  return Object.fromEntries(entries)
}

/** Derives a Docker-style endpoint ID for a container on a network. */
export function deriveEndpointId(containerId: string, networkId: string): string {
  return createHash('sha256').update(`${containerId} ${networkId}`).digest('hex')
}

/**
 * Converts a network spec to a request for a node-local network.
 * @throws UNIMPLEMENTED for options that node-local networks do not support
 */
export function localNetworkRequest(spec: NetworkSpec): LocalNetworkRequest {
  const { Name: name, IPAM: ipam = {} } = spec
  const [range = {}, ...otherRanges] = ipam.Config ?? []
  const unsupported = {
    'more than one subnet': otherRanges.length > 0,
    '--ip-range': (range.IPRange ?? '') !== '',
    '--aux-address': Object.keys(range.AuxiliaryAddresses ?? {}).length > 0,
    '--ipv6': spec.EnableIPv6 === true,
    [`the IPAM driver "${ipam.Driver}"`]: !['', 'default'].includes(ipam.Driver ?? ''),
  }
  for (const [feature, isRequested] of Object.entries(unsupported)) {
    if (!isRequested) continue
    const message = `network ${name}: ${feature} is not supported on node-local networks`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  return {
    name,
    labels: spec.Labels,
    options: spec.Options,
    subnet: range.Subnet || undefined,
    gateway: range.Gateway || undefined,
    isInternal: spec.Internal,
  }
}
