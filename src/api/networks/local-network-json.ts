/**
 * Networks of one node as Docker's API shows them, and what they are made from.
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

/** A network of this node; its containers are shown by {@link membersJson}. */
export function localNetworkJson(network: LocalNetwork): NetworkJson {
  const { id, name, createdAt, subnet, gateway, labels = {}, options = {} } = network
  return {
    ...commonNetworkJson(createdAt),
    Name: name,
    Id: id,
    Scope: 'local',
    Driver: 'bridge',
    // As Docker's clients send it; of the predefined network there is none.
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

/** Containers on a network, by their ids. */
export function membersJson(members: ReadonlyMap<string, NetworkMember>): object {
  const shown = [...members].map(([id, member]) => {
    const { containerName, mac, address, prefixLength, network } = member
    const place = { MacAddress: mac, IPv4Address: `${address}/${prefixLength}`, IPv6Address: '' }
    return [id, { Name: containerName, EndpointID: endpointIdOf(id, network), ...place }] as const
  })
  return Object.fromEntries(shown)
}

/** Docker's id of a container's place on a network. */
function endpointIdOf(containerId: string, networkId: string): string {
  return createHash('sha256').update(`${containerId} ${networkId}`).digest('hex')
}

/** @throws UNIMPLEMENTED for what a network of one node does not have */
export function localNetworkRequest(spec: NetworkSpec): LocalNetworkRequest {
  const { Name: name, IPAM: ipam = {} } = spec
  const [range = {}, ...more] = ipam.Config ?? []
  const wishes = {
    'more than one subnet': more.length > 0,
    '--ip-range': (range.IPRange ?? '') !== '',
    '--aux-address': Object.keys(range.AuxiliaryAddresses ?? {}).length > 0,
    '--ipv6': spec.EnableIPv6 === true,
    [`the address management "${ipam.Driver}"`]: !['', 'default'].includes(ipam.Driver ?? ''),
  }
  for (const [wish, isAsked] of Object.entries(wishes)) {
    if (!isAsked) continue
    const message = `network ${name}: networks of one node have not ${wish}; overlays may`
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
