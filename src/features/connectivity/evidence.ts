/** Gathers the facts about a connection from one task, from the store and from the nodes. */
import { isIPv4 } from 'node:net'
import type * as z from 'zod'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { MeshMethod } from '../../base/mesh-method.ts'
import { isPlaced } from '../../network/plane/desired-plane.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { shownTasks, type TaskFilter } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { servicesNamed } from '../../store/task-names.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStarted, isHealthy } from '../../network/dns/service-names.ts'
import type { PROBE_METHOD, RESOLVE_METHOD, SOCKETS_METHOD } from './methods.ts'

/** The most replicas that are probed, and the most idle ones that are examined. */
const REPLICAS_MAX = 12
/** The most addresses of one name that get the final connection attempt. */
const ADDRESSES_MAX = 4

type Answer<M extends MeshMethod> = z.output<ReturnType<M['response']>>
export type Lookup = Answer<typeof RESOLVE_METHOD>
export type Probe = Answer<typeof PROBE_METHOD>[number]
export type OpenSocket = Answer<typeof SOCKETS_METHOD>[number]

type Ask<M extends MeshMethod> = (
  nodeId: string,
  request: z.output<ReturnType<M['request']>>,
  signal: AbortSignal,
) => Promise<Answer<M>>

export interface Nodes {
  readonly resolve: Ask<typeof RESOLVE_METHOD>
  readonly probe: Ask<typeof PROBE_METHOD>
  readonly sockets: Ask<typeof SOCKETS_METHOD>
}

export interface Destination {
  /** A name in lower case, or an IPv4 address. */
  readonly host: string
  readonly port: number
  readonly protocol: 'tcp' | 'udp'
}

/** The reason why a node gave no answer. */
export interface Missing {
  readonly missing: string
}

export interface Replica {
  readonly task: Task
  /** Its address as a backend; undefined if it is out of the load balancer. */
  readonly address: string | undefined
  readonly sockets: readonly OpenSocket[] | Missing
}

export interface Evidence extends Destination {
  readonly store: StoreView
  /** The task whose network stack the client uses, which is normally the client itself. */
  readonly client: Task
  readonly lookup: Lookup | Missing
  /** The services that the name leads to, or else those that it seems to mean. */
  readonly services: readonly Service[]
  /** A sample of the replicas, spread over their nodes. */
  readonly replicas: readonly Replica[]
  readonly replicaCount: number
  /** The addresses that the client would connect to. */
  readonly addresses: readonly string[]
  readonly probes: readonly Probe[] | Missing
}

interface Sources {
  readonly store: StoreView
  readonly shown: TaskFilter
  readonly nodes: Nodes
  readonly signal: AbortSignal
}

export async function gatherEvidence(
  sources: Sources,
  client: Task,
  to: Destination,
): Promise<Evidence> {
  const { store, shown, nodes, signal } = sources
  const { host, port, protocol } = to
  const lookup = await ask(sources, client, (nodeId, taskId) =>
    nodes.resolve(nodeId, { taskId, host }, signal),
  )
  const answer = 'missing' in lookup ? undefined : lookup
  const { services, isWholeService, addresses } = findTarget(sources, client, host, answer)
  const backends = new Set(answer?.backends)
  const servingAddress = (task: Task): string | undefined => {
    // Without an answer from the client's node, the store is the best guess.
    if (answer === undefined) return isHealthy(task) ? task.address : undefined
    return addressesOf(task).find((address) => backends.has(address))
  }
  const tasks = services
    .flatMap(({ id }) => shownTasks(store.find('tasks', 'serviceId', id), shown))
    .filter((task) => ['ready', 'running'].includes(task.desiredState) || servingAddress(task))
  const serving = tasks.filter(servingAddress)
  const idle = isWholeService ? tasks.filter((task) => !servingAddress(task)) : []
  const probed = spreadOverNodes(serving).slice(0, REPLICAS_MAX)
  const targets = [
    ...probed.map((task) => ({ address: servingAddress(task) ?? '', nodeId: task.nodeId })),
    ...addresses
      .filter((each) => !probed.map(servingAddress).includes(each))
      .map((address) => ({ address })),
  ]
  const examine = async (task: Task): Promise<Replica> => ({
    task,
    address: servingAddress(task),
    sockets: hasStarted(task)
      ? await ask(sources, task, (id, taskId) => nodes.sockets(id, { taskId, protocol }, signal))
      : { missing: 'the task is not running' },
  })
  const [probes, replicas] = await Promise.all([
    'missing' in lookup
      ? lookup
      : ask(sources, client, (id, taskId) =>
          nodes.probe(id, { taskId, port, protocol, targets }, signal),
        ),
    Promise.all([...probed, ...idle.slice(0, REPLICAS_MAX)].map(examine)),
  ])
  const replicaCount = serving.length + idle.length
  return { ...to, store, client, lookup, services, addresses, replicas, replicaCount, probes }
}

/** Only the addresses of the swarm's services are returned, so nothing else is ever probed. */
function findTarget(
  { store, shown }: Sources,
  client: Task,
  host: string,
  lookup: Lookup | undefined,
): Pick<Evidence, 'services' | 'addresses'> & { readonly isWholeService: boolean } {
  const isLiteral = lookup?.source === 'address' || lookup?.source === 'hosts-file'
  const named = isLiteral ? [] : store.list('services').filter((each) => hasName(store, each, host))
  const resolved = new Set(lookup?.addresses.filter(isIPv4))
  if (resolved.size === 0) {
    const near = named.filter((service) => sharedNetworks(store, client, service).length > 0)
    // Many stacks have a `db`, and the client's own is the one that is meant.
    const stack = store.get('services', client.serviceId)?.spec.Labels?.[STACK_LABEL]
    // A service with `network_mode` has no aliases.
    const siblings = [...new Set([...named, ...servicesNamed(store, `${stack}_${host}`)])].filter(
      ({ spec }) => spec.Labels?.[STACK_LABEL] === stack,
    )
    const services = [near, siblings].find((each) => each.length > 0) ?? named
    return { services, addresses: [], isWholeService: true }
  }
  const virtual = store.list('services').flatMap(({ id, endpoint }) => {
    return (endpoint?.virtualAddresses ?? []).map(({ address }) => [address, id] as const)
  })
  const own = shownTasks(store.list('tasks'), shown).flatMap((task) => {
    return addressesOf(task).map((address) => [address, task.serviceId] as const)
  })
  const owners = new Map([...virtual, ...own].filter(([address]) => resolved.has(address)))
  return {
    services: [...new Set(owners.values())].flatMap((id) => store.get('services', id) ?? []),
    addresses: [...owners.keys()].slice(0, ADDRESSES_MAX),
    isWholeService: named.length > 0 || virtual.some(([address]) => resolved.has(address)),
  }
}

/** Returns the name without the prefix that selects a service's tasks. */
export function serviceLabel(host: string): string {
  return host.replace(/^(?:tasks|peers)\./, '')
}

/** Whether the name belongs to the service on any network. It explains a failed lookup. */
function hasName(store: StoreView, { spec, endpoint }: Service, host: string): boolean {
  const names = (endpoint?.networks ?? []).flatMap(({ networkId, aliases }) => {
    const network = store.get('networks', networkId)?.spec.Name
    return [spec.Name, ...aliases].flatMap((name) => [name, `${name}.${network}`])
  })
  return [spec.Name, ...names].some((name) => name.toLowerCase() === serviceLabel(host))
}

/** Returns the IDs of the networks that connect them. A bridge does so only on one node. */
export function sharedNetworks(store: StoreView, client: Task, service: Service): string[] {
  const isLocal = (): boolean =>
    store
      .find('tasks', 'serviceId', service.id)
      .some((task) => task.nodeId === client.nodeId && isPlaced(task))
  return (client.networks ?? []).flatMap(({ networkId }) => {
    const network = store.get('networks', networkId)
    const isShared = service.endpoint?.networks?.some((each) => each.networkId === networkId)
    return network && isShared && (network.spec.Driver !== 'bridge' || isLocal()) ? networkId : []
  })
}

function addressesOf(task: Task): string[] {
  return isPlaced(task) ? [task, ...(task.networks ?? [])].flatMap((on) => on.address ?? []) : []
}

/** Orders tasks so that every node's first task comes before any node's second. */
function spreadOverNodes(tasks: readonly Task[]): Task[] {
  const bySlot = tasks.toSorted((a, b) => a.slot - b.slot)
  return [...Map.groupBy(bySlot, ({ nodeId }) => nodeId).values()]
    .flatMap((group) => group.map((task, rank) => ({ task, rank })))
    .toSorted((a, b) => a.rank - b.rank)
    .map(({ task }) => task)
}

export function hostnameOf(store: StoreView, { nodeId }: Pick<Task, 'nodeId'>): string {
  return store.get('nodes', nodeId)?.description.hostname ?? nodeId
}

/** Asks a task's node, and turns a failure into the reason why a step is unchecked. */
async function ask<T>(
  { store, signal }: Sources,
  task: Task,
  request: (nodeId: string, taskId: string) => Promise<T>,
): Promise<T | Missing> {
  const node = `node ${hostnameOf(store, task)}`
  try {
    return await request(task.nodeId, task.id)
  } catch (error) {
    if (!isSwarmError(error) || signal.aborted) throw error
    if (isSwarmError(error, 'UNIMPLEMENTED')) return { missing: `${node} runs an older release` }
    if (isSwarmError(error, 'UNAVAILABLE', 'TIMED_OUT'))
      return { missing: `${node} does not answer` }
    return { missing: `on ${node}, ${errorText(error)}` }
  }
}
