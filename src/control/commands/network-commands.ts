/**
 * User commands on networks, as pure functions from the store to the actions to propose. Errors use
 * Docker's messages. The behaviour follows SwarmKit's `manager/controlapi/network.go`.
 */
import { SwarmError, preconditionError } from '../../base/errors.ts'
import { features, releaseWithout } from '../../store/features.ts'
import { MTU_OPTION, assertNetworkName, parseMtu } from '../../store/specs/network-options.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { ENCRYPTED_OPTION, isEncrypted, type Network } from '../../store/tables/networks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { INGRESS_NETWORK, assertValidIngress, assertIngressUnused } from '../allocator/ingress.ts'
import { assertValidRange } from '../allocator/network-range.ts'
import {
  NETWORK_DRIVERS,
  resolveAttachments,
  driverOf,
  hasParent,
  isPredefined,
} from '../allocator/networks.ts'
import { networkError } from '../model/messages.ts'
import { hasStopped, isUp } from '../model/node-condition.ts'
import { isStopping } from '../state/slots.ts'
import { unfinishedUpdates, describeUpdate } from '../state/unfinished-updates.ts'
import { assertSpecSize, updateAction } from '../model/entry-size.ts'
import { hostnameOf } from '../volumes/move-text.ts'

/**
 * Creates a network.
 * @throws ALREADY_EXISTS, INVALID_ARGUMENT, PERMISSION_DENIED, UNIMPLEMENTED
 */
export function createNetwork(
  store: StoreView,
  request: { readonly id: string; readonly spec: NetworkSpec },
): Action[] {
  const { id, spec } = request
  const isReserved = spec.Name === INGRESS_NETWORK && spec.Ingress !== true
  if (isPredefined(spec.Name) || isReserved) {
    const message = `operation is not permitted on predefined ${spec.Name} network`
    throw new SwarmError('PERMISSION_DENIED', message)
  }
  assertNetworkName(spec.Name)
  assertSpecSize(`network ${spec.Name}`, spec)
  assertValidDriver(spec)
  assertValidOptions(spec)
  assertCanEncrypt(store, spec)
  parseMtu(spec.Name, spec.Options)
  assertValidRange(store, spec)
  assertValidIngress(store, spec)
  if (store.find('networks', 'name', spec.Name).length > 0) {
    throw new SwarmError('ALREADY_EXISTS', `network with name ${spec.Name} already exists`)
  }
  return [{ type: 'create', table: 'networks', object: { id, spec } }]
}

/**
 * Removes a network: immediately if nothing runs on it, otherwise once its last tasks have stopped.
 * @throws FAILED_PRECONDITION with a list of the objects that use the network
 */
export function removeNetwork(store: StoreView, network: Network): Action[] {
  if (network.spec.Ingress === true) assertIngressUnused(store)
  const stopping = tasksOn(store, network.id).filter((task) => isStopping(store, task))
  const canDefer = features(store).deferredNetworkRemoval
  const users = [
    ...listUsers(store, network.id),
    ...(canDefer ? [] : stopping.map((task) => `task ${task.id} of ${task.serviceName}`)),
  ]
  if (users.length > 0) {
    const more =
      users.length > USERS_LISTED_MAX ? `, and ${users.length - USERS_LISTED_MAX} more` : ''
    const userList = `${users.slice(0, USERS_LISTED_MAX).join(', ')}${more}`
    throw preconditionError(`network ${network.spec.Name} is in use by ${userList}`)
  }
  const { id, meta } = network
  if (stopping.length === 0)
    return [{ type: 'remove', table: 'networks', id, version: meta.version }]
  const { subnet: _subnet, gateway: _gateway, ...rest } = network
  return [updateAction('networks', { ...rest, isRemoved: true })]
}

/** Returns the networks in `networks` that are not in use. */
export function unusedNetworks(store: StoreView, networks: readonly Network[]): readonly Network[] {
  return networks.filter(({ id }) => listUsers(store, id).length + tasksOn(store, id).length === 0)
}

/** Maximum number of services, tasks and containers listed in a "network is in use" error. */
const USERS_LISTED_MAX = 8

/** Lists the services, rollbacks, tasks and containers that use the network or are about to. */
function listUsers(store: StoreView, id: string): string[] {
  const refersToNetwork = (spec: ServiceSpec | undefined): boolean => {
    const attachments = spec === undefined ? [] : resolveAttachments(store, spec)
    return typeof attachments !== 'string' && uses(attachments, id)
  }
  const services = store.list('services').filter(({ endpoint, spec }) => {
    return uses(endpoint?.networks, id) || refersToNetwork(spec)
  })
  const serviceIds = new Set(services.map((service) => service.id))
  const updates = unfinishedUpdates(store).filter(({ service, rollbackSpec }) => {
    return !serviceIds.has(service.id) && refersToNetwork(rollbackSpec)
  })
  const tasks = tasksOn(store, id).filter(
    (task) => !isStopping(store, task) && !serviceIds.has(task.serviceId),
  )
  return [
    ...services.map((service) => `service ${service.spec.Name} (${service.id})`).toSorted(),
    ...updates.map(describeUpdate),
    ...tasks.map((task) => `task ${task.id} of ${task.serviceName}`),
    ...containersOn(store, id),
  ]
}

/** Lists attached containers. Those on a node that is down or has left do not block removal. */
function containersOn(store: StoreView, id: string): string[] {
  return store.list('attachments').flatMap(({ name, nodeId, networks }) => {
    if (!uses(networks, id) || !isUp(store, nodeId)) return []
    return [`container ${name} on node ${hostnameOf(store, nodeId)}`]
  })
}

/** Returns the tasks of any service that are on the network and have not stopped. */
function tasksOn(store: Pick<StoreView, 'get' | 'list'>, id: string): Task[] {
  return store.list('tasks').filter((task) => uses(task.networks, id) && !hasStopped(store, task))
}

function uses(networks: readonly { networkId: string }[] | undefined, id: string): boolean {
  return (networks ?? []).some(({ networkId }) => networkId === id)
}

function assertValidDriver(spec: NetworkSpec): void {
  const driver = driverOf({ spec })
  if (!NETWORK_DRIVERS.some((name) => name === driver)) {
    const known = NETWORK_DRIVERS.join(', ')
    throw networkError(spec, `unknown driver "${driver}"; use one of ${known}`)
  }
  const ipam = spec.IPAM?.Driver ?? ''
  if (ipam !== '' && ipam !== 'default') {
    throw networkError(spec, `IPAM driver "${ipam}" is not supported`, 'UNIMPLEMENTED')
  }
  if (Object.keys(spec.IPAM?.Options ?? {}).length > 0) {
    throw networkError(spec, 'IPAM options are not supported', 'UNIMPLEMENTED')
  }
  if (hasParent({ spec })) assertValidParent(spec)
}

/** Checks the requirements of a macvlan or ipvlan network. */
function assertValidParent(spec: NetworkSpec): void {
  const driver = driverOf({ spec })
  if (spec.Internal === true) {
    throw networkError(spec, `a ${driver} network cannot be internal`)
  }
  if ((spec.Options?.['parent'] ?? '') === '') {
    throw networkError(spec, `${driver} requires the option parent (an interface)`)
  }
  if (spec.IPAM?.Config?.[0]?.Subnet === undefined) {
    throw networkError(spec, `${driver} requires the subnet of its parent interface`)
  }
}

/** The options of each driver, with their allowed values. An empty list allows any value. */
const DRIVER_OPTIONS: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>> = {
  overlay: { [MTU_OPTION]: [], [ENCRYPTED_OPTION]: [] },
  bridge: { [MTU_OPTION]: [] },
  macvlan: {
    [MTU_OPTION]: [],
    parent: [],
    macvlan_mode: ['bridge', 'private', 'vepa', 'passthru'],
  },
  ipvlan: { [MTU_OPTION]: [], parent: [], ipvlan_mode: ['l2', 'l3', 'l3s'] },
}

/** Rejects options that would have no effect. */
function assertValidOptions(spec: NetworkSpec): void {
  const driver = driverOf({ spec })
  const known = DRIVER_OPTIONS[driver] ?? {}
  for (const [option, value] of Object.entries(spec.Options ?? {})) {
    const values = known[option]
    if (values === undefined) {
      const names = Object.keys(known).join(', ')
      throw networkError(spec, `${driver} has no option "${option}"; use ${names}`, 'UNIMPLEMENTED')
    }
    if (values.length === 0 || values.includes(value)) continue
    throw networkError(spec, `${option} must be one of ${values.join(', ')}`)
  }
}

/**
 * Rejects an encrypted network unless every node supports encryption. An ingress network has no
 * tasks, so it cannot be encrypted.
 */
function assertCanEncrypt(store: StoreView, spec: NetworkSpec): void {
  if (!isEncrypted({ spec })) return
  if (spec.Ingress === true) {
    const advice = 'put the services on an encrypted network instead'
    throw networkError(spec, `an ingress network cannot be encrypted; ${advice}`, 'UNIMPLEMENTED')
  }
  if (features(store).encryptedNetworks) return
  const release = releaseWithout('encryptedNetworks')
  const message =
    `network ${spec.Name} cannot be encrypted while the swarm has Skein ${release} nodes, which ` +
    'would send in clear text; upgrade them, or continue without them: skein swarm upgrade --force'
  throw preconditionError(message)
}
