/** The `/networks*` routes. */
import { createHash } from 'node:crypto'
import { lookalikeWarnings } from '../../base/suggestions.ts'
import { isSwarmError, preconditionError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { isSwarmEndpoint } from '../../network/local/local-network.ts'
import { IDENTIFIER_BYTES, IDENTIFIER_DIGITS, base36 } from '../../base/identifiers.ts'
import {
  createNetwork,
  removeNetwork,
  unusedNetworks,
} from '../../control/commands/network-commands.ts'
import { removeDefaultIngress } from '../../control/allocator/ingress.ts'
import { isPredefined, activeNetworks } from '../../control/allocator/networks.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { assertAttachable } from '../../store/tables/networks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import {
  findAdoptable,
  ensureLocalCopy,
  findSwarmNetwork,
  localCopyId,
} from './unscoped-networks.ts'
import {
  deriveEndpointId,
  localNetworkJson,
  localNetworkRequest,
  membersJson,
} from './local-network-json.ts'
import { isCustom, networkList, swarmPredefinedNetworks, type NetworkJson } from './network-json.ts'
import { Filters } from '../../http/filters.ts'
import { taskEndpoints } from '../containers/network-settings-json.ts'
import { requireWriter } from '../access/manager.ts'
import { PRUNE_FILTERS, prunePredicate } from '../../http/prune-filters.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { decodeNetworkSpec } from './network-schema.ts'
import {
  changeConnection,
  createLocal,
  mayBeNodeLocal,
  pruneLocal,
  isUsableByServices,
} from './local-network-routes.ts'
import { pruneEvent } from '../../containers/local-events.ts'
import { shownTasks } from '../../store/specs/standby.ts'

const NETWORK_FILTERS = ['id', 'name', 'driver', 'scope', 'type', 'label', 'dangling'] as const

export function networkRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/networks', 'read', (request) => list(components, request)),
    route('POST', '/networks/create', 'change', (request) => create(components, request)),
    route('POST', '/networks/prune', 'change', (request) => prune(components, request)),
    route('GET', '/networks/{id}', 'read', (request) => {
      const store = components.context()?.store
      const name = parameter(request, 'id')
      const local = findAdoptable(components, name)
      const found =
        findNetworkJson(components, name, request.query.get('scope') ?? '') ??
        (local && localNetworkJson(local))
      if (found === undefined) throw notFound(name)
      const verbose = store !== undefined && flag(request, 'verbose') && isCustom(found)
      return json({
        ...found,
        Containers: containersJson(components, found.Id),
        Peers: store && found.Driver === 'overlay' ? peersJson(store, found.Id) : undefined,
        ...(verbose ? { Services: servicesJson(store, found.Id) } : {}),
      })
    }),
    route('DELETE', '/networks/{id}', 'change', (request) => remove(components, request)),
    ...(['connect', 'disconnect'] as const).map((verb) =>
      route('POST', `/networks/{id}/${verb}`, 'change', async (request) => {
        const isDisconnect = verb === 'disconnect'
        const network = parameter(request, 'id')
        if (!isDisconnect) await ensureLocalCopy(components, network)
        // A container can still refer to a network that was removed, or that belongs to a swarm
        // that this node has left.
        const isStale =
          isDisconnect &&
          isSwarmEndpoint({ network }) &&
          findNetworkJson(components, network) === undefined
        const networkId = isStale ? network : requireAttachableId(components, network)
        return changeConnection(components, request, { networkId, isDisconnect })
      }),
    ),
  ]
}

function list(components: ApiComponents, request: ApiRequest): Reply {
  const filters = Filters.parse(request.query, NETWORK_FILTERS)
  filters.requireOneOf('type', ['custom', 'builtin'])
  const store = components.context()?.store
  const services = store?.list('services') ?? []
  const { localNetworks } = components
  const local = localNetworks.list()
  const used = new Set([
    ...services.flatMap(({ endpoint }) => endpoint?.networks?.map(idOf) ?? []),
    ...(store?.list('attachments') ?? []).flatMap(({ networks }) => networks.map(idOf)),
    ...local.map(({ id }) => id).filter((id) => localNetworks.endpointsOf(id).size !== 0),
  ])
  return json(visibleNetworks(components).filter((network) => matches(network, filters, used)))
}

/** Lists every network that this node shows. A local copy replaces its swarm network. */
function visibleNetworks(components: ApiComponents): readonly NetworkJson[] {
  const local = components.localNetworks.list().map((network): NetworkJson => {
    const Scope = findSwarmNetwork(components, network.id) === undefined ? 'local' : 'swarm'
    return { ...localNetworkJson(network), Scope }
  })
  const hidden = new Set(local.map(({ Id }) => findSwarmNetwork(components, Id)?.id))
  return networkList(components.context()?.store, local).filter(({ Id }) => !hidden.has(Id))
}

function idOf(attachment: { readonly networkId: string }): string {
  return attachment.networkId
}

function matches(network: NetworkJson, filters: Filters, used: ReadonlySet<string>): boolean {
  const dangling = isCustom(network) && !used.has(network.Id)
  return (
    filters.prefix('id', network.Id) &&
    filters.some('name', (name) => network.Name.includes(name)) &&
    filters.some('driver', (driver) => driver === network.Driver) &&
    filters.some('scope', (scope) => scope === network.Scope) &&
    filters.some('type', (type) => (type === 'builtin') === isPredefined(network.Name)) &&
    filters.some('dangling', (value) => ['1', 'true'].includes(value) === dangling) &&
    filters.labels('label', network.Labels ?? {})
  )
}

function networkNames(components: ApiComponents): string[] {
  return [
    ...components.localNetworks.list().map(({ name }) => name),
    ...(components.context()?.store.list('networks') ?? []).map(({ spec }) => spec.Name),
  ]
}

async function create(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const body = await jsonBody(request)
  const spec = decodeNetworkSpec(body)
  const { localNetworks } = components
  const { state, controlAvailable, failure } = components.swarm.status()
  const hints = { isDriverNull: hasNullDriver(body), isInSwarm: state !== 'inactive' }
  const local = mayBeNodeLocal(spec, hints) ? localNetworks : undefined
  const isUnscoped = controlAvailable && failure === undefined && isUsableByServices(spec)
  const warnings = lookalikeWarnings('network', spec.Name, networkNames(components))
  if (local !== undefined && (!isUnscoped || local.find(spec.Name)?.name === spec.Name)) {
    if (Object.keys(spec.IPAM?.Options ?? {}).length > 0)
      warnings.push(`network ${spec.Name}: IPAM options have no effect`)
    const Warning = warnings.join('\n')
    return json({ Id: await createLocal(local, spec, components), Warning }, 201)
  }
  const { store, propose } = requireWriter(components, request)
  const { id, actions } = createNetworkActions(store, spec, request.requestId)
  try {
    await propose(actions)
    return json({ Id: id, Warning: warnings.join('\n') }, 201)
  } catch (error) {
    const isLeaderless = isSwarmError(error, 'NO_LEADER', 'TIMED_OUT')
    if (local === undefined || !isLeaderless) throw error
    // Create the network as a local copy of the proposed swarm network, because the proposal may
    // still take effect.
    const { id: Id } = await local.create({ ...localNetworkRequest(spec), id: localCopyId(id) })
    const Warning = `network ${spec.Name}: the swarm has no leader, so it exists on this node only`
    return json({ Id, Warning }, 201)
  }
}

/**
 * Returns the ID of a network to which containers can be connected manually. @throws NOT_FOUND …
 */
function requireAttachableId(components: ApiComponents, reference: string): string {
  const { Id: id, Name: name } = findNetworkJson(components, reference) ?? {}
  if (id === undefined) throw notFound(reference)
  const inSwarm = components.context()?.store.get('networks', id)
  if (inSwarm !== undefined) assertAttachable(inSwarm)
  if ((inSwarm ?? components.localNetworks.find(id)) !== undefined) return id
  throw preconditionError(`network ${name}: containers cannot be connected to a predefined network`)
}

/** Reports whether the driver is `null`, which is how Docker's clients omit it. */
function hasNullDriver(body: unknown): boolean {
  return typeof body === 'object' && body !== null && 'Driver' in body && body.Driver === null
}

/**
 * Builds the actions that create a swarm network. The network ID is derived from the request ID, so
 * a retried request gets the result of the first attempt.
 */
function createNetworkActions(
  store: StoreView,
  spec: NetworkSpec,
  requestId: string,
): { readonly id: string; readonly actions: readonly Action[] } {
  const hash = createHash('sha256').update('skein network\0').update(requestId).digest()
  const id = base36(hash.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
  if (store.get('networks', id) === undefined) {
    return { id, actions: createNetwork(store, { id, spec }) }
  }
  return { id, actions: [{ type: 'create', table: 'networks', object: { id, spec } }] }
}

async function remove(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const name = parameter(request, 'id')
  const { localNetworks } = components
  const { Id: id, Name: networkName } = findNetworkJson(components, name) ?? {}
  if (id !== undefined && localNetworks.find(id)?.id === id) {
    const swarmNetwork = findSwarmNetwork(components, id)
    const isUnused = localNetworks.endpointsOf(id).size === 0
    if (swarmNetwork !== undefined && isUnused && components.swarm.status().controlAvailable) {
      const { store, change } = requireWriter(components, request)
      await change(() => removeNetwork(store, findSwarmNetwork(components, id) ?? swarmNetwork))
    }
    await localNetworks.remove(id)
    return empty(204)
  }
  const { store, change } = requireWriter(components, request)
  if (id === undefined) throw notFound(name)
  if (isPredefined(id)) {
    const message = `${networkName} is a pre-defined network and cannot be removed`
    throw new SwarmError('PERMISSION_DENIED', message)
  }
  await change(() => {
    const network = store.get('networks', id)
    if (network !== undefined) return removeNetwork(store, network)
    if (id === store.cluster()?.id) return removeDefaultIngress(store)
    throw notFound(name)
  })
  return empty(204)
}

/** Removes unused node-local networks and, on a manager, unused swarm networks. */
async function prune(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { localNetworks, swarm } = components
  const filters = Filters.parse(request.query, PRUNE_FILTERS)
  const isSelected = prunePredicate(filters, components.clock.wallMs())
  const local = await pruneLocal(localNetworks, isSelected)
  const isManager = swarm.status().controlAvailable
  const inSwarm = isManager ? await pruneSwarm(components, request, isSelected) : []
  const names = [...new Set([...local, ...inSwarm])]
  components.events.emit(pruneEvent('network', 0))
  return json({ NetworksDeleted: names.length === 0 ? null : names })
}

async function pruneSwarm(
  components: ApiComponents,
  request: ApiRequest,
  isSelected: ReturnType<typeof prunePredicate>,
): Promise<readonly string[]> {
  const { store, change } = requireWriter(components, request)
  let names: readonly string[] = []
  await change(() => {
    const selected = activeNetworks(store).filter(({ id, spec, meta }) => {
      // Skip networks whose local copy survived the local prune: they still have containers.
      const isPrunable = spec.Ingress !== true && !components.localNetworks.find(id)
      return isPrunable && isSelected({ labels: spec.Labels ?? {}, createdAt: meta.createdAt })
    })
    const removed = unusedNetworks(store, selected)
    names = removed.map(({ spec }) => spec.Name).toSorted()
    return removed.flatMap((network) => removeNetwork(store, network))
  })
  return names
}

/**
 * Finds a network by ID, name or ID prefix. Searches only `scope`, or all scopes if it is empty.
 */
function findNetworkJson(
  components: ApiComponents,
  reference: string,
  scope = '',
): NetworkJson | undefined {
  const store = components.context()?.store
  const candidates =
    scope === 'swarm'
      ? [...networkList(store), ...swarmPredefinedNetworks(store)]
      : visibleNetworks(components)
  const all = candidates.filter((network) => scope === '' || network.Scope === scope)
  const exact =
    all.find((network) => network.Id === reference) ??
    all.find((network) => network.Name === reference)
  if (exact !== undefined || reference === '') return exact
  const prefixed = all.filter((network) => network.Id.startsWith(reference))
  if (prefixed.length > 1) {
    const count = `${prefixed.length} matches found on ID prefix`
    throw invalidArgument(`network ${reference} is ambiguous (${count})`)
  }
  return prefixed[0]
}

/** This node's containers on the network, as Docker shows them. */
function containersJson(components: ApiComponents, networkId: string) {
  const local = membersJson(components.localNetworks.endpointsOf(networkId))
  const tasks = components.containers.list().flatMap((container) => {
    // A task that is stopping does not keep its network in use, so it is left out.
    if (container.local !== undefined || container.task.desiredState === 'shutdown') return []
    const endpoints = Object.values(taskEndpoints(components, container))
    const endpoint = endpoints.find(({ NetworkID }) => NetworkID === networkId)
    if (endpoint === undefined) return []
    const { EndpointID, MacAddress, IPAddress: ipv4, GlobalIPv6Address: ipv6 } = endpoint
    const addresses = {
      IPv4Address: ipv4 && `${ipv4}/${endpoint.IPPrefixLen}`,
      IPv6Address: ipv6 && `${ipv6}/${endpoint.GlobalIPv6PrefixLen}`,
    }
    return [[container.id, { Name: container.name, EndpointID, MacAddress, ...addresses }] as const]
  })
  return { ...local, ...Object.fromEntries(tasks) }
}

/** Lists the nodes that have containers on a swarm network. Returns undefined if there are none. */
function peersJson(store: StoreView, networkId: string) {
  const running = shownTasks(store.list('tasks')).filter(({ status }) => status.state === 'running')
  const members = [...running, ...store.list('attachments')].filter(({ networks = [] }) =>
    networks.some((attachment) => attachment.networkId === networkId),
  )
  const peers = [...new Set(members.map(({ nodeId }) => nodeId))]
    .flatMap((id) => store.get('nodes', id) ?? [])
    .map(({ description, advertiseHost }) => ({ Name: description.hostname, IP: advertiseHost }))
  return peers.length === 0 ? undefined : peers
}

/** Builds the `--verbose` section: the network's services with their addresses, ports and tasks. */
function servicesJson(store: StoreView, networkId: string) {
  const entries = store.list('services').flatMap((service) => {
    const isAttached = service.endpoint?.networks?.some(
      (attachment) => attachment.networkId === networkId,
    )
    if (isAttached !== true) return []
    const tasks = shownTasks(store.find('tasks', 'serviceId', service.id))
    const running = tasks.filter((task) => task.status.state === 'running')
    const virtual = service.endpoint?.virtualAddresses?.find(
      (attachment) => attachment.networkId === networkId,
    )
    const ports = (service.endpoint?.ports ?? []).map(
      (port) => `Target: ${port.targetPort}, Publish: ${port.publishedPort}`,
    )
    const entry = {
      VIP: virtual?.address ?? '',
      Ports: ports,
      LocalLBIndex: 0,
      Tasks: running.map((task) => ({
        Name: `${task.serviceName}.${task.slot > 0 ? task.slot : task.nodeId}.${task.id}`,
        EndpointID: deriveEndpointId(task.id, networkId),
        EndpointIP: task.address ?? '',
        Info: { 'Host IP': store.get('nodes', task.nodeId)?.advertiseHost ?? '' },
      })),
    }
    return [[service.spec.Name, entry] as const]
  })
  return Object.fromEntries(entries)
}

function notFound(name: string): SwarmError {
  return new SwarmError('NOT_FOUND', `network ${name} not found`)
}
