/**
 * Names a container's network interfaces. A container has one interface for each node-local
 * network, and a single interface for all swarm networks. The latter is a veth pair to the data
 * plane, just like a task's.
 */
import { localVethName, vethName } from '../../host/kernel-names.ts'
import { isSwarmEndpoint } from './local-network.ts'
import type { Endpoint } from './local-network.ts'
import type { KnownNames } from '../dns/responder.ts'
import type { DeviceEndpoint, ConnectedContainer } from './network-files.ts'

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

/** Picks the interface name for an additional network: the first unused `ethN`. */
export function chooseDeviceName(
  endpoint: Pick<DeviceEndpoint, 'network'>,
  endpoints: readonly DeviceEndpoint[],
): string {
  const shared = isSwarmEndpoint(endpoint) ? endpoints.find(isSwarmEndpoint) : undefined
  const inUse = new Set(endpoints.map(({ device }) => device))
  const names = Array.from({ length: endpoints.length + 1 }, (_, index) => `eth${index}`)
  return shared?.device ?? names.find((name) => !inUse.has(name)) ?? `eth${endpoints.length}`
}

/** Returns a copy of the container with a new name. */
export function withName(container: ConnectedContainer, name: string): ConnectedContainer {
  const endpoints = container.places.map((endpoint) => ({ ...endpoint, containerName: name }))
  return { ...container, name, places: endpoints }
}
