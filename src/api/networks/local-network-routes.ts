/**
 * `/networks*` for node-local networks: decides which requests refer to them, and handles those.
 */
import { isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import { COMPOSE_LABEL, type LocalNetworks } from '../../network/local/local-network.ts'
import { MTU_OPTION } from '../../store/specs/network-options.ts'
import { STACK_LABEL, type NetworkSpec } from '../../store/specs/spec.ts'
import { localNetworkRequest } from './local-network-json.ts'
import type { ApiComponents } from '../components.ts'
import type { Prunable } from '../../http/prune-filters.ts'
import { empty, type Reply } from '../../http/reply.ts'
import { jsonBody, type ApiRequest } from '../../http/request.ts'
import { connectionBody } from './network-schema.ts'
import { parseEndpointRequest } from '../containers/schemas/container-network.ts'
import { decode } from '../../http/decode.ts'

const TESTCONTAINERS_LABEL = 'org.testcontainers'

/**
 * Reports whether a request may be for a node-local network, that is, for Docker's `bridge` driver,
 * which clients either name or send as `null`. A request without a driver means a bridge outside a
 * swarm, and an overlay inside one.
 */
export function mayBeNodeLocal(
  spec: NetworkSpec,
  { isDriverNull, isInSwarm }: { readonly isDriverNull: boolean; readonly isInSwarm: boolean },
): boolean {
  const { Driver: driver = '', Scope: scope = '', Labels: labels = {} } = spec
  if (scope === 'swarm' || spec.Ingress === true || labels[STACK_LABEL] !== undefined) return false
  if (driver !== '') return driver === 'bridge'
  // Since version 2, Compose sends an empty driver for `bridge`.
  return isDriverNull || !isInSwarm || COMPOSE_LABEL in labels
}

/**
 * Reports whether services might also use a network that `mayBeNodeLocal` accepts (see
 * `./unscoped-networks.ts`).
 */
export function isUsableByServices(spec: NetworkSpec): boolean {
  const { Labels: labels = {}, Options: options = {} } = spec
  // Compose 1 does not label a network if the Compose file uses an old format.
  const isFromCompose = COMPOSE_LABEL in labels || (!spec.Driver && spec.Attachable === true)
  return (
    !isFromCompose &&
    spec.Scope !== 'local' &&
    !Object.keys(labels).some((label) => label.startsWith(TESTCONTAINERS_LABEL)) &&
    (spec.IPAM?.Config ?? []).length === 0 &&
    Object.keys(options).every((option) => option === MTU_OPTION)
  )
}

/**
 * Creates a node-local network. Its name must not clash with that of a swarm network.
 * @throws the errors of `LocalNetworks.create`
 */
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

/** Removes the selected networks that have no containers, and returns their names. */
export async function pruneLocal(
  networks: LocalNetworks,
  isSelected: (object: Prunable) => boolean,
): Promise<readonly string[]> {
  const removed: string[] = []
  for (const { id, name, labels = {}, createdAt } of networks.list()) {
    if (networks.endpointsOf(id).size > 0 || !isSelected({ labels, createdAt })) continue
    try {
      await networks.remove(id)
      removed.push(name)
    } catch (error) {
      // The network is predefined, or a concurrent request removed it or connected to it.
      const isExpected = isSwarmError(error, 'PERMISSION_DENIED', 'NOT_FOUND')
      if (!isExpected && !isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    }
  }
  return removed
}

/**
 * Handles `POST /networks/{id}/connect` and `disconnect`. @throws NOT_FOUND, FAILED_PRECONDITION
 */
export async function changeConnection(
  components: ApiComponents,
  request: ApiRequest,
  { networkId, isDisconnect }: { readonly networkId: string; readonly isDisconnect: boolean },
): Promise<Reply> {
  const body = decode(connectionBody, await jsonBody(request))
  const { Container: reference, EndpointConfig: settings = {} } = body
  const { id, name, local } = components.containers.find(reference)
  const { lifecycle } = components
  if (local === undefined) {
    const hint = 'change them with service update --network-add and --network-rm'
    throw preconditionError(`container ${name}: its service determines its networks; ${hint}`)
  }
  if (isDisconnect) await lifecycle.disconnect(id, networkId)
  else await lifecycle.connect(id, parseEndpointRequest(networkId, settings))
  return empty(200)
}
