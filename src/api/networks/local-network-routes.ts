/** `/networks*` for networks of this node alone: which requests mean them, and what they do. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { LocalNetworks } from '../../network/local/local-network.ts'
import { MTU_OPTION } from '../../store/specs/network-options.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { localNetworkRequest } from './local-network-json.ts'
import type { ApiComponents } from '../ports.ts'
import type { Prunable } from '../http/prune-filters.ts'
import { empty } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { decodeConnection } from './network-schema.ts'
import { endpointRequest } from '../containers/schemas/container-network.ts'

/** Label of what `stack deploy` makes: its services are to be on the network. */
const STACK_LABEL = 'com.docker.stack.namespace'
/** Label of what Compose makes; from version 2 on it sends an empty driver for `bridge`. */
const COMPOSE_LABEL = 'com.docker.compose.project'
const TESTCONTAINERS_LABEL = 'org.testcontainers'

/**
 * Whether a request may mean a network of this node: Docker's `bridge`, which its clients name or
 * leave out as `null`. Without a swarm all that name no driver do; in one they mean an overlay.
 */
export function isLocalWish(
  spec: NetworkSpec,
  { isDriverNull, isInSwarm }: { readonly isDriverNull: boolean; readonly isInSwarm: boolean },
): boolean {
  const { Driver: driver = '', Scope: scope = '', Labels: labels = {} } = spec
  if (scope === 'swarm' || spec.Ingress === true || labels[STACK_LABEL] !== undefined) return false
  if (driver !== '') return driver === 'bridge'
  return isDriverNull || !isInSwarm || COMPOSE_LABEL in labels
}

/** Whether such a request may as well be for services (`./unscoped-networks.ts`). */
export function suitsServices(spec: NetworkSpec): boolean {
  const { Labels: labels = {}, Options: options = {} } = spec
  // Compose 1 puts no labels on the networks of old files.
  const isOfCompose = COMPOSE_LABEL in labels || (!spec.Driver && spec.Attachable === true)
  return (
    !isOfCompose &&
    !Object.keys(labels).some((label) => label.startsWith(TESTCONTAINERS_LABEL)) &&
    (spec.IPAM?.Config ?? []).length === 0 &&
    Object.keys(options).every((option) => option === MTU_OPTION)
  )
}

/** Makes a network; its name must not be one of the swarm's either. @throws as `create` */
export async function createLocal(
  networks: LocalNetworks,
  spec: NetworkSpec,
  components: ApiComponents,
): Promise<string> {
  const store = components.context()?.store
  if (store !== undefined && store.find('networks', 'name', spec.Name).length > 0) {
    throw new SwarmError('ALREADY_EXISTS', `network with name ${spec.Name} already exists`)
  }
  const { id } = await networks.create(localNetworkRequest(spec))
  return id
}

/** Removes those that the filters choose and no container is on; their names. */
export async function pruneLocal(
  networks: LocalNetworks,
  isChosen: (object: Prunable) => boolean,
): Promise<readonly string[]> {
  const removed: string[] = []
  for (const { id, name, labels = {}, createdAt } of networks.list()) {
    if (networks.endpointsOf(id).size > 0 || !isChosen({ labels, createdAt })) continue
    try {
      await networks.remove(id)
      removed.push(name)
    } catch (error) {
      // The predefined one, or somebody was faster.
      const isKept = isSwarmError(error, 'PERMISSION_DENIED') || isSwarmError(error, 'NOT_FOUND')
      if (!isKept && !isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    }
  }
  return removed
}

/** `POST /networks/{id}/connect` and `disconnect` @throws NOT_FOUND, FAILED_PRECONDITION */
export async function changePlace(
  components: ApiComponents,
  request: ApiRequest,
  { networkId, isGoing }: { readonly networkId: string; readonly isGoing: boolean },
): Promise<Reply> {
  const { Container: reference, EndpointConfig: settings = {} } = decodeConnection(
    await jsonBody(request),
  )
  const { id, name, local } = components.containers.find(reference)
  const { lifecycle } = components
  if (lifecycle === undefined || local === undefined) {
    const hint = 'change them by service update --network-add and --network-rm'
    const message = `container ${name}: has the networks of its service; ${hint}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  if (isGoing) await lifecycle.disconnect(id, networkId)
  else await lifecycle.connect(id, endpointRequest(networkId, settings))
  return empty(200)
}
