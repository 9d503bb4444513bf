/** Describes the networks of a standalone container for its events. */
import type { AttachableNetworks, LocalNetworks } from '../../network/local/local-network.ts'
import { predefinedNetwork, type EventNetwork } from '../container-events.ts'
import type { ContainerDefinition } from './container-record.ts'

interface Components {
  readonly networks: LocalNetworks | undefined
  readonly overlays: AttachableNetworks | undefined
}

export function describeNetwork({ networks, overlays }: Components, id: string): EventNetwork {
  const name = networks?.find(id)?.name
  if (name !== undefined) return { id, name, type: 'bridge' }
  return { id, name: overlays?.nameOf(id) ?? id, type: 'overlay' }
}

export function describeNetworks(
  components: Components,
  { request: { network } }: ContainerDefinition,
): readonly EventNetwork[] {
  if (network.type === 'container') return []
  if (network.type !== 'networks') return [predefinedNetwork(network.type)]
  return network.endpoints.map((endpoint) => describeNetwork(components, endpoint.network))
}
