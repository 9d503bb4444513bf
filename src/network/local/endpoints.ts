/**
 * A container's devices. It has one for each network of its node, and one for all networks of the
 * swarm together: that one is a task's cable to the plane.
 */
import { localVethName, vethName } from '../../host/kernel-names.ts'
import { isOfSwarm } from './local-network.ts'
import type { Endpoint } from './local-network.ts'
import type { KnownNames } from '../dns/responder.ts'
import type { Place, PlacedContainer } from './network-files.ts'

/** The swarm's data plane, as containers of this node need it. */
export interface OverlayPlane {
  /** Connects a container that the swarm knows on this network. @throws SwarmError */
  plug(containerId: string, where: Pick<Place, 'network' | 'device'>): Promise<Endpoint>
  /** The swarm's names; undefined outside a swarm. */
  names(): Promise<KnownNames | undefined>
}

/** The host's end of the cable to a network. */
export function cableOf(containerId: string, where: Pick<Place, 'network'>): string {
  return isOfSwarm(where) ? vethName(containerId) : localVethName(containerId, where.network)
}

/** The device for one more network: `eth0`, or the first that is free again. */
export function deviceFor(where: Pick<Place, 'network'>, places: readonly Place[]): string {
  const shared = isOfSwarm(where) ? places.find(isOfSwarm) : undefined
  const taken = new Set(places.map(({ device }) => device))
  const names = Array.from({ length: places.length + 1 }, (_, index) => `eth${index}`)
  return shared?.device ?? names.find((name) => !taken.has(name)) ?? `eth${places.length}`
}

/** The same container under another name. */
export function renamed(container: PlacedContainer, name: string): PlacedContainer {
  const places = container.places.map((place) => ({ ...place, containerName: name }))
  return { ...container, name, places }
}
