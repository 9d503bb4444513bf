/**
 * A plain `docker network create x` does not say whether services or containers will use it. On a
 * manager it makes a network of the swarm, as in release 0.1.0, and `docker stack deploy` takes no
 * other. A node whose container names it makes a twin: a local network whose id begins with the
 * swarm's. That needs no leader. Conversely, the swarm adopts a local network that a service names.
 *
 * Tasks and containers would not reach each other there, so whichever kind comes second is refused,
 * as far as this node knows of the first.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { IDENTIFIER_DIGITS, identifierFrom } from '../../base/identifiers.ts'
import type { LocalNetwork, LocalNetworks } from '../../network/local/local-network.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { createNetwork, unusedNetworks } from '../../control/commands/network-commands.ts'
import { findNetwork, isPredefined } from '../../control/allocator/networks.ts'
import type { NetworkAttachment, ServiceSpec } from '../../store/specs/spec.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { StoreView } from '../../store/view.ts'
import { localNetworkRequest } from './local-network-json.ts'
import { requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../ports.ts'
import type { ApiRequest } from '../http/request.ts'

const LOCAL_ID_DIGITS = 64

/** The id that twins of a network of the swarm have. */
export function twinId(networkId: string): string {
  return networkId.padEnd(LOCAL_ID_DIGITS, '0')
}

/** The network of the swarm that has this id, or whose twin has. */
export function originalOf(components: ApiComponents, id: string): Network | undefined {
  const found = components.context()?.store.get('networks', id.slice(0, IDENTIFIER_DIGITS))
  return found?.isRemoved === true ? undefined : found
}

/** Makes the twin, if a container names a plain network. @throws FAILED_PRECONDITION, … */
export async function ensureTwin(components: ApiComponents, reference: string): Promise<void> {
  const { localNetworks } = components
  const store = components.context()?.store
  if (localNetworks === undefined || store === undefined) return
  const own = findOwn(localNetworks, store, reference)
  const network = own ? originalOf(components, own.id) : findNetwork(store, reference)
  if (network === undefined || !isPlain(network) || hasContainers(components, own)) return
  if (unusedNetworks(store, [network]).length === 0) throw takenBy('services', network)
  if (own !== undefined) return
  try {
    await localNetworks.create({ ...localNetworkRequest(network.spec), id: twinId(network.id) })
  } catch (error) {
    // Another container was faster.
    if (!isSwarmError(error, 'ALREADY_EXISTS') || !localNetworks.find(network.id)) throw error
  }
}

/** A name in the swarm, such as "db", comes before the beginning of a local id. */
function findOwn(
  own: LocalNetworks,
  store: StoreView,
  reference: string,
): LocalNetwork | undefined {
  const found = own.find(reference)
  const isName = store.find('networks', 'name', reference).length > 0
  return isName && found?.name !== reference ? undefined : found
}

/** A bridge, or an overlay of which nothing was asked, not even the driver. */
function isPlain({ spec }: Network): boolean {
  const isSpecial = spec.Attachable || spec.Ingress || (spec.IPAM?.Config ?? []).length > 0
  return spec.Driver === 'bridge' || (spec.Driver === undefined && !isSpecial)
}

/** Stopped ones count. */
function hasContainers({ containers }: ApiComponents, own: LocalNetwork | undefined): boolean {
  if (own === undefined) return false
  return containers.list().some(({ local }) => own.id in (local?.networkNames ?? {}))
}

function takenBy(kind: 'services' | 'containers', { spec }: Network): SwarmError {
  const advice = 'services and containers can share only an overlay network that is --attachable'
  return new SwarmError('FAILED_PRECONDITION', `network ${spec.Name}: ${kind} use it; ${advice}`)
}

/** The network of this node by that name or id, if the swarm could adopt it. */
export function adoptable(components: ApiComponents, reference: string): LocalNetwork | undefined {
  const { localNetworks, swarm } = components
  const found = localNetworks?.list().find(({ id, name }) => id === reference || name === reference)
  if (found === undefined || found.isRangeFixed || isPredefined(found.name)) return undefined
  return hasContainers(components, found) || !swarm.status().controlAvailable ? undefined : found
}

/** Adopts what the spec names; the spec with the swarm's networks. @throws as `network create` */
export async function withAdoptedNetworks(
  components: ApiComponents,
  request: ApiRequest,
  spec: ServiceSpec,
): Promise<ServiceSpec> {
  const adopted = async <T extends Pick<ServiceSpec, 'Networks'>>(part: T): Promise<T> => {
    const Networks: NetworkAttachment[] = []
    for (const one of part.Networks ?? []) {
      Networks.push({ ...one, Target: await maybeAdopt(components, request, one.Target) })
    }
    return Networks.length === 0 ? part : { ...part, Networks }
  }
  return { ...(await adopted(spec)), TaskTemplate: await adopted(spec.TaskTemplate) }
}

/** Gives what the swarm knows the network by. */
async function maybeAdopt(
  components: ApiComponents,
  request: ApiRequest,
  reference: string,
): Promise<string> {
  const network = adoptable(components, reference)
  // The beginning of its old id, so that services can still name it by that.
  const id = (network?.id ?? reference).slice(0, IDENTIFIER_DIGITS)
  const requestId = identifierFrom('adoption', `${request.requestId} ${id}`)
  const { store, change } = requireWriter(components, { ...request, requestId })
  const known =
    originalOf(components, id) ?? store.find('networks', 'name', network?.name ?? reference)[0]
  if (known !== undefined) {
    const twin = components.localNetworks?.find(known.id)
    if (hasContainers(components, twin)) {
      if (unusedNetworks(store, [known]).length > 0) throw takenBy('containers', known)
    } else if (twin !== undefined) await components.localNetworks?.remove(twin.id)
    return known.id
  }
  if (network === undefined) return reference
  const { name: Name, labels: Labels, options: Options, isInternal: Internal } = network
  const spec = { Name, Driver: 'bridge', ...withoutUndefined({ Labels, Options, Internal }) }
  await change(() => createNetwork(store, { id, spec }))
  await components.localNetworks?.remove(network.id)
  return id
}
