/**
 * Names a container's network interfaces. A container has one interface for each node-local
 * network, and a single interface for all swarm networks. The latter is a veth pair to the data
 * plane, just like a task's.
 */
import { SwarmError } from '../../base/errors.ts'
import { localVethName, vethName } from '../../host/kernel-names.ts'
import { isSwarmEndpoint, type Endpoint, type EndpointRequest } from './local-network.ts'
import type { KnownNames } from '../dns/responder.ts'
import type { DeviceEndpoint, ConnectedContainer } from './network-files.ts'
import type { PublishingContainer } from './published-ports.ts'

/** The part of the swarm's data plane that standalone containers need. */
export interface OverlayDataPlane {
  /** Connects a container whose attachment the swarm has already stored. @throws SwarmError */
  plug(containerId: string, endpoint: Pick<DeviceEndpoint, 'network' | 'device'>): Promise<Endpoint>
  /** Returns the swarm's DNS names, or undefined outside a swarm. */
  names(): Promise<KnownNames | undefined>
}

/** Returns the name of the host end of the container's veth pair for a network. */
export function hostVethName(
  containerId: string,
  endpoint: Pick<DeviceEndpoint, 'network'>,
): string {
  return isSwarmEndpoint(endpoint)
    ? vethName(containerId)
    : localVethName(containerId, endpoint.network)
}

/**
 * Picks the interface name for an additional network: the requested one, or else the prefix with
 * the first unused number. @throws FAILED_PRECONDITION if the requested name is taken
 */
export function chooseDeviceName(
  endpoint: Pick<EndpointRequest, 'network' | 'device'>,
  endpoints: readonly DeviceEndpoint[],
  prefix = 'eth',
): string {
  const shared = isSwarmEndpoint(endpoint) ? endpoints.find(isSwarmEndpoint) : undefined
  if (shared !== undefined) return shared.device
  const inUse = new Set(['lo', ...endpoints.map(({ device }) => device)])
  const numbered = Array.from({ length: endpoints.length + 1 }, (_, index) => `${prefix}${index}`)
  const names = endpoint.device === undefined ? numbered : [endpoint.device]
  const free = names.find((name) => !inUse.has(name))
  if (free !== undefined) return free
  const message = `interface ${endpoint.device}: the container already has one with this name`
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/** Returns the endpoints that can provide a default route, with the preferred one first. */
export function externalEndpoints(endpoints: readonly DeviceEndpoint[]): DeviceEndpoint[] {
  return endpoints
    .filter(({ gateway }) => gateway !== '')
    .toSorted((a, b) => (b.gatewayPriority ?? 0) - (a.gatewayPriority ?? 0))
}

/** Returns the container with the addresses that its published ports forward to. */
export function toPublishingContainer({
  id,
  name,
  endpoints,
}: ConnectedContainer): PublishingContainer {
  const external = externalEndpoints(endpoints)
  const ipv6Address = external.find(({ ipv6 }) => ipv6 !== undefined)?.ipv6?.address
  return { id, name, address: external[0]?.address, ipv6Address }
}

/** Returns a copy of the container with a new name. */
export function withName(container: ConnectedContainer, name: string): ConnectedContainer {
  const endpoints = container.endpoints.map((endpoint) => ({ ...endpoint, containerName: name }))
  return { ...container, name, endpoints }
}
