/**
 * Converts node-local networks to and from Docker's API format.
 * Source: Docker Engine API 1.50, `Network`, `EndpointResource`.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type {
  LocalNetwork,
  LocalNetworkRequest,
  NetworkMember,
  Subnet,
  SubnetRequest,
} from '../../network/local/local-network.ts'
import { isPredefined } from '../../control/allocator/networks.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { NETWORK_DEFAULTS, type NetworkJson } from './network-json.ts'

type MemberJson = Record<'Name' | 'EndpointID' | `${'Mac' | 'IPv4' | 'IPv6'}Address`, string>

/** Formats a node-local network. {@link membersJson} formats its containers. */
export function localNetworkJson(network: LocalNetwork): NetworkJson {
  const { id, name, createdAt, subnets, labels = {}, options = {} } = network
  return {
    Created: createdAt,
    ...NETWORK_DEFAULTS,
    Name: name,
    Id: id,
    Scope: 'local',
    Driver: 'bridge',
    // As in Docker, user-created networks have empty options and the predefined one has `null`.
    IPAM: {
      Driver: 'default',
      Options: isPredefined(name) ? null : (network.ipamOptions ?? {}),
      Config: subnets.map(subnetJson),
    },
    EnableIPv6: network.hasIpv6 ?? false,
    Internal: network.isInternal ?? false,
    Attachable: network.isAttachable ?? false,
    Options: options,
    Labels: labels,
  }
}

function subnetJson({ subnet, ipRange, gateway, auxAddresses, given }: Subnet) {
  return withoutUndefined({
    Subnet: given?.subnet ?? subnet,
    IPRange: given?.ipRange ?? ipRange,
    Gateway: given?.gateway ?? gateway,
    AuxiliaryAddresses: auxAddresses && (given?.auxAddresses ?? auxAddresses),
  })
}

/** Formats the containers on a network, keyed by container ID. */
export function membersJson(
  members: ReadonlyMap<string, NetworkMember>,
): Record<string, MemberJson> {
  const entries = [...members].map(([id, member]) => {
    const { containerName, mac, address, prefixLength, network, ipv6 } = member
    const addresses = {
      MacAddress: mac,
      IPv4Address: `${address}/${prefixLength}`,
      IPv6Address: ipv6 === undefined ? '' : `${ipv6.address}/${ipv6.prefixLength}`,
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
 * @throws INVALID_ARGUMENT, or UNIMPLEMENTED for options that node-local networks do not support
 */
export function localNetworkRequest(spec: NetworkSpec): LocalNetworkRequest {
  const { Name: name, IPAM: ipam = {} } = spec
  if (!['', 'default'].includes(ipam.Driver ?? '')) {
    const feature = `the IPAM driver "${ipam.Driver}"`
    const message = `network ${name}: ${feature} is not supported on node-local networks`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  const subnets = (ipam.Config ?? []).flatMap((config): SubnetRequest[] => {
    const { Subnet: subnet, Gateway, IPRange, AuxiliaryAddresses: auxAddresses = {} } = config
    const [gateway, ipRange] = [Gateway || undefined, IPRange || undefined]
    if (subnet) return [{ subnet, gateway, ipRange, auxAddresses }]
    if ((gateway ?? ipRange ?? Object.keys(auxAddresses)[0]) === undefined) return []
    const message = `network ${name}: a gateway, IP range or auxiliary address needs a subnet`
    throw new SwarmError('INVALID_ARGUMENT', message)
  })
  return {
    name,
    labels: spec.Labels,
    options: spec.Options,
    subnets,
    hasIpv6: spec.EnableIPv6,
    isInternal: spec.Internal,
    isAttachable: spec.Attachable,
    ipamOptions: ipam.Options ?? undefined,
  }
}
