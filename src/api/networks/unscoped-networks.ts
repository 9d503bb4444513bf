/**
 * A plain `docker network create x` does not say whether services or standalone containers will use
 * the network, so we call the network "unscoped". On a manager the command creates a swarm network,
 * as in release 0.1.0, because `docker stack deploy` accepts no other kind. When a standalone
 * container refers to an unscoped network, its node creates a local copy: a node-local network
 * whose ID starts with the swarm network's ID. This needs no leader. Conversely, when a service
 * refers to a node-local network, the swarm "adopts" it, that is, replaces it with a swarm network.
 *
 * Tasks and standalone containers would not be able to reach each other on an unscoped network.
 * Once one kind uses the network, the other is therefore rejected, provided that this node knows
 * about the existing use.
 */
import { isSwarmError, preconditionError, type SwarmError } from '../../base/errors.ts'
import { IDENTIFIER_DIGITS, identifierFrom } from '../../base/identifiers.ts'
import type { LocalNetwork, LocalNetworks } from '../../network/local/local-network.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { createNetwork, unusedNetworks } from '../../control/commands/network-commands.ts'
import { findNetwork, isPredefined } from '../../control/allocator/networks.ts'
import type { NetworkAttachment, ServiceSpec } from '../../store/specs/spec.ts'
import { features } from '../../store/features.ts'
import { isSubnetBridge, type Network } from '../../store/tables/networks.ts'
import type { StoreView } from '../../store/view.ts'
import { localNetworkRequest } from './local-network-json.ts'
import { requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import type { ApiRequest } from '../../http/request.ts'

const LOCAL_ID_DIGITS = 64

/** Returns the ID of a swarm network's local copies. */
export function localCopyId(networkId: string): string {
  return networkId.padEnd(LOCAL_ID_DIGITS, '0')
}

/** Finds a swarm network by its own ID or by the ID of its local copy. */
export function findSwarmNetwork(components: ApiComponents, id: string): Network | undefined {
  const found = components.context()?.store.get('networks', id.slice(0, IDENTIFIER_DIGITS))
  return found?.isRemoved === true ? undefined : found
}

/** Creates the local copy if `reference` is an unscoped network. @throws FAILED_PRECONDITION, … */
export async function ensureLocalCopy(components: ApiComponents, reference: string): Promise<void> {
  const { localNetworks } = components
  const store = components.context()?.store
  if (store === undefined) return
  const nodeLocal = findLocal(localNetworks, store, reference)
  const network = nodeLocal
    ? findSwarmNetwork(components, nodeLocal.id)
    : findNetwork(store, reference)
  if (network === undefined || !isUnscoped(network) || hasContainers(components, nodeLocal)) return
  if (unusedNetworks(store, [network]).length === 0) throw inUseError('services', network)
  if (nodeLocal !== undefined) return
  try {
    await localNetworks.create({
      ...localNetworkRequest(network.spec),
      id: localCopyId(network.id),
    })
  } catch (error) {
    // Ignore the error if a concurrent request for another container has created the copy.
    if (!isSwarmError(error, 'ALREADY_EXISTS') || !localNetworks.find(network.id)) throw error
  }
}

/**
 * Finds a node-local network. A swarm network's name, such as "db", takes precedence over a local
 * ID that starts with the same characters.
 */
function findLocal(
  nodeLocal: LocalNetworks,
  store: StoreView,
  reference: string,
): LocalNetwork | undefined {
  const found = nodeLocal.find(reference)
  const isSwarmNetworkName = store.find('networks', 'name', reference).length > 0
  return isSwarmNetworkName && found?.name !== reference ? undefined : found
}

/**
 * A network is unscoped if it is a bridge, or an overlay with no explicit driver or special
 * options.
 */
function isUnscoped({ spec }: Network): boolean {
  const isSpecial = spec.Attachable || spec.Ingress || (spec.IPAM?.Config ?? []).length > 0
  return (
    (spec.Driver === 'bridge' && !isSubnetBridge({ spec })) ||
    (spec.Driver === undefined && !isSpecial)
  )
}

/** Reports whether any container, running or stopped, is connected to the network. */
function hasContainers(
  { containers }: ApiComponents,
  nodeLocal: LocalNetwork | undefined,
): boolean {
  if (nodeLocal === undefined) return false
  return containers.list().some(({ local }) => nodeLocal.id in (local?.networkNames ?? {}))
}

function inUseError(kind: 'services' | 'containers', { spec }: Network): SwarmError {
  const advice = 'services and containers can share only an overlay network that is --attachable'
  return preconditionError(`network ${spec.Name}: already used by ${kind}; ${advice}`)
}

/** Returns the node-local network with this name or ID, if the swarm could adopt it. */
export function findAdoptable(
  components: ApiComponents,
  reference: string,
): LocalNetwork | undefined {
  const { localNetworks, swarm } = components
  const found = localNetworks.list().find(({ id, name }) => id === reference || name === reference)
  if (found === undefined || isPredefined(found.name)) return undefined
  const store = components.context()?.store
  if (found.isRangeFixed && !(store && features(store).singleHost)) return undefined
  return hasContainers(components, found) || !swarm.status().controlAvailable ? undefined : found
}

/**
 * Adopts the node-local networks that the spec refers to, and returns the spec with swarm networks
 * in their place. @throws as `network create`
 */
export async function withAdoptedNetworks(
  components: ApiComponents,
  request: ApiRequest,
  spec: ServiceSpec,
): Promise<ServiceSpec> {
  const adoptNetworks = async <T extends Pick<ServiceSpec, 'Networks'>>(part: T): Promise<T> => {
    const Networks: NetworkAttachment[] = []
    for (const attachment of part.Networks ?? []) {
      Networks.push({
        ...attachment,
        Target: await maybeAdopt(components, request, attachment.Target),
      })
    }
    return Networks.length === 0 ? part : { ...part, Networks }
  }
  return { ...(await adoptNetworks(spec)), TaskTemplate: await adoptNetworks(spec.TaskTemplate) }
}

/**
 * Adopts the network if it is node-local and adoptable. Returns the reference to use in the service
 * spec.
 */
async function maybeAdopt(
  components: ApiComponents,
  request: ApiRequest,
  reference: string,
): Promise<string> {
  const network = findAdoptable(components, reference)
  // Use a prefix of the local ID, so that services can still refer to the network by that ID.
  const id = (network?.id ?? reference).slice(0, IDENTIFIER_DIGITS)
  const requestId = identifierFrom('adoption', `${request.requestId} ${id}`)
  const { store, change } = requireWriter(components, { ...request, requestId })
  const existing =
    findSwarmNetwork(components, id) ??
    store.find('networks', 'name', network?.name ?? reference)[0]
  if (existing !== undefined) {
    const localCopy = components.localNetworks.find(existing.id)
    if (hasContainers(components, localCopy)) {
      if (unusedNetworks(store, [existing]).length > 0) throw inUseError('containers', existing)
    } else if (localCopy !== undefined) await components.localNetworks.remove(localCopy.id)
    return existing.id
  }
  if (network === undefined) return reference
  const { name: Name, labels: Labels, options: Options, isInternal: Internal } = network
  const EnableIPv6 = network.hasIpv6 || undefined
  const Attachable = network.isAttachable || undefined
  const Config = network.subnets.map(({ subnet, gateway, ipRange, auxAddresses }) =>
    withoutUndefined({
      Subnet: subnet,
      Gateway: gateway,
      IPRange: ipRange,
      AuxiliaryAddresses: auxAddresses,
    }),
  )
  const spec = {
    Name,
    ...(network.isRangeFixed && { IPAM: { Config } }),
    Driver: 'bridge',
    ...withoutUndefined({ Labels, Options, Internal, EnableIPv6, Attachable }),
  }
  await change(() => createNetwork(store, { id, spec }))
  await components.localNetworks.remove(network.id)
  return id
}
