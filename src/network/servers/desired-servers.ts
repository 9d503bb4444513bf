/**
 * Pure functions that derive the desired load balancer state from the store. There is one virtual
 * server for each published port and, if the driver supports them, one for each virtual address of
 * a service. IPv6 adds a second server for each (`ipv6-servers.ts`). A port that is published on
 * certain addresses has one server for each of them that this node has.
 *
 * Invariants:
 * - A replica is a backend while it is observed running on a node that is not down. RUNNING means
 *   that it is listening and, as far as we can tell, healthy (`runtime/health/readiness.ts`).
 * - A replica gets new connections only while its desired state is also running, so a stopping
 *   replica drains during its grace period. An unhealthy replica drains too.
 * - A node trusts its own view of its own replicas, so it keeps serving them even if no leader has
 *   heard of their restart.
 * - A replica behind a dead link immediately stops getting new connections and is marked `lost`,
 *   even if it was already draining. Clients waiting for its first response are sent to another
 *   replica. The exception is when no other replica is serving, so that restarting a daemon for an
 *   upgrade, while its containers keep running, causes no outage.
 * - The same applies to a replica whose overlay path does not work yet (`usable-links.ts`).
 * - UDP flows have no end to wait for, so they are moved off a draining replica immediately if
 *   another replica is serving.
 * - These rules apply to the replicas that the service's locality admits (`site-scope.ts`).
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { AllocatedPort, Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import {
  AFFINITY_LABEL,
  PROXY_PROTOCOL_LABEL,
  SCHEDULERS,
  SCHEDULER_LABEL,
} from '../../store/specs/service-labels.ts'
import type { StoreView } from '../../store/view.ts'
import { ANY_ADDRESS, addressFamily } from '../interfaces.ts'
import type { Backend, Scheduler, VirtualServer } from '../interfaces.ts'
import { buildIpv6PortServer, buildIpv6VirtualServer, type Ipv6Context } from './ipv6-servers.ts'
import { overlayPath, type ReachabilityLookup } from '../underlay.ts'
import { matchAddresses, ownLoopback } from '../../store/port-addresses.ts'
import { siteScope, type SiteScope } from './site-scope.ts'
import { usableAmong, type LinkState } from './usable-links.ts'

/** Weight of a replica on this node or on a directly linked node. */
const WEIGHT_DIRECT = 4

/** Weight of a replica behind a relay, where each byte crosses two links. */
const WEIGHT_RELAYED = 1

/** Identifies the balancer's node and listen address. */
export interface NetworkOptions {
  readonly nodeId: string
  /** `0.0.0.0` means all of this node's addresses. */
  readonly listenAddress: string
  /** Whether published ports also listen on all of this node's IPv6 addresses. */
  readonly hasIpv6?: boolean
}

/** The inputs that virtual servers are derived from. */
export interface NetworkInputs {
  readonly store: StoreView
  /** This node's local view of its tasks. If omitted, they are read from the store. */
  readonly own?: readonly Task[] | undefined
  /** If omitted, every node is assumed to be directly reachable. */
  readonly linkTo?: (nodeId: string) => LinkState
  /** Whether the kernel has routes to the tasks of other nodes that have a data plane. */
  readonly routed?: boolean
  readonly reachabilityOf?: ReachabilityLookup
  /** Whether the driver supports virtual addresses. */
  readonly hasVirtualAddresses?: boolean
  /** Returns this host's addresses other than loopback. If omitted, it has none. */
  readonly hostAddresses?: () => readonly string[]
  /**
   * Whether a task at another site keeps its connections, although this site has a serving replica
   * again. If omitted, none does.
   */
  readonly keepsDraining?: (taskId: string) => boolean
}

/** Returns the desired virtual servers of one service. */
export function serviceServers(
  inputs: NetworkInputs,
  service: Service,
  options: NetworkOptions,
): VirtualServer[] {
  const { ports = [], virtualAddresses = [] } = service.endpoint ?? {}
  if (ports.length === 0 && virtualAddresses.length === 0) return []
  const { admits, prefers } = siteScope(inputs.store, options.nodeId, service)
  const tasks = serviceTasks(inputs, service, options).filter(admits)
  const context = { inputs, options, service, tasks, prefers }
  const virtual = inputs.hasVirtualAddresses ? virtualAddressServers(context) : []
  return [...publishedServers(context), ...virtual]
}

interface ServiceContext extends Pick<SiteScope, 'prefers'> {
  readonly inputs: NetworkInputs
  readonly options: NetworkOptions
  readonly service: Service
  readonly tasks: readonly Task[]
}

function publishedServers(context: ServiceContext): VirtualServer[] {
  const { service, options } = context
  const ports = (service.endpoint?.ports ?? []).filter((port) => port.publishedPort > 0)
  return ports.flatMap((port) => {
    const { protocol, publishedPort } = port
    const local = port.publishMode === 'host'
    const backends = buildBackends(context, {
      protocol,
      target: (task) => taskAddress(task, port.targetPort),
      serves: (task) => !local || task.nodeId === options.nodeId,
    })
    // In host mode, the port is open only on nodes that run a replica.
    if (local && backends.length === 0) return []
    const id = `${service.id}/${protocol}/${publishedPort}`
    const address = options.listenAddress
    const proxy = protocol === 'tcp' ? proxyProtocolOption(service) : {}
    const balancing = { ...schedulerOption(service), ...proxy, backends }
    const server = { id, protocol, address, port: publishedPort, ...balancing }
    if (port.addresses !== undefined) return boundServers(context, server, port)
    const isWildcard = options.hasIpv6 === true && address === ANY_ADDRESS.ipv4
    return [
      server,
      ...toList(isWildcard ? buildIpv6PortServer(ipv6Context(context), server) : undefined),
    ]
  })
}

/** Returns a copy of `server` for each of this node's addresses that the port is published on. */
function boundServers(
  context: ServiceContext,
  server: VirtualServer,
  port: AllocatedPort,
): VirtualServer[] {
  const { inputs, options } = context
  const own = [ownLoopback(options.listenAddress), ...(inputs.hostAddresses?.() ?? [])]
  return matchAddresses(port, own).flatMap((address) => {
    const template =
      addressFamily(address) === 'ipv6' ? buildIpv6PortServer(ipv6Context(context), server) : server
    return template === undefined ? [] : [{ ...template, id: `${server.id}/${address}`, address }]
  })
}

function virtualAddressServers(context: ServiceContext): VirtualServer[] {
  const { service } = context
  return (service.endpoint?.virtualAddresses ?? []).flatMap(({ networkId, address }) => {
    const backends = buildBackends(context, {
      protocol: 'any',
      target: (task) =>
        task.address === undefined ? undefined : { address: task.address, port: 0 },
      serves: (task) => (task.networks ?? []).some((network) => network.networkId === networkId),
    })
    const id = `${service.id}/${networkId}`
    const balancing = { ...schedulerOption(service), backends }
    const server = { id, protocol: 'any', address, port: 0, ...balancing } as const
    return [server, ...toList(buildIpv6VirtualServer(ipv6Context(context), server, networkId))]
  })
}

function ipv6Context({ inputs, tasks }: ServiceContext): Ipv6Context {
  return { store: inputs.store, tasks }
}

function toList(server: VirtualServer | undefined): readonly VirtualServer[] {
  return server === undefined ? [] : [server]
}

/** Returns the scheduler that the service's labels request. Unknown names are ignored. */
function schedulerOption(service: Service): { readonly scheduler?: Scheduler } {
  const labels = service.spec.Labels ?? {}
  if (labels[AFFINITY_LABEL] === 'client-ip') return { scheduler: 'mh' }
  const scheduler = SCHEDULERS.find((name) => name === labels[SCHEDULER_LABEL])
  return withoutUndefined({ scheduler })
}

function proxyProtocolOption(service: Service): { readonly proxyProtocol?: 'v2' } {
  return service.spec.Labels?.[PROXY_PROTOCOL_LABEL] === 'v2' ? { proxyProtocol: 'v2' } : {}
}

function buildBackends(
  context: ServiceContext,
  query: {
    readonly protocol: VirtualServer['protocol']
    readonly target: (task: Task) => Pick<Backend, 'address' | 'port'> | undefined
    readonly serves: (task: Task) => boolean
  },
): Backend[] {
  const { inputs, options, tasks } = context
  const found: { readonly backend: Backend; readonly link: LinkState }[] = []
  for (const task of tasks) {
    if (task.status.state !== 'running' || !query.serves(task)) continue
    const node = inputs.store.get('nodes', task.nodeId)
    if (node === undefined || isDown(node, options)) continue
    const target = query.target(task)
    if (target === undefined) continue
    const local = task.nodeId === options.nodeId
    const { link, routed } = local ? LOCAL_PATH : remotePath(context, node, { ...query, ...target })
    const isServing = task.desiredState === 'running' && task.status.health !== 'unhealthy'
    const weight = isServing ? linkWeight(link) : 0
    const backend = { taskId: task.id, nodeId: task.nodeId, local, ...target, routed, weight }
    found.push({ backend, link })
  }
  const backends = withoutFallbacks(context, query.protocol, markLostBackends(found))
  const omitsDraining = query.protocol === 'udp' && backends.some(({ weight }) => weight > 0)
  return omitsDraining ? backends.filter(({ weight }) => weight > 0) : backends
}

const LOCAL_PATH = { link: 'direct', routed: true } as const

function remotePath(
  { inputs, options }: ServiceContext,
  node: Node,
  { protocol, address }: Pick<VirtualServer, 'protocol' | 'address'>,
): { readonly link: LinkState; readonly routed: boolean } {
  const link = inputs.linkTo?.(node.id) ?? 'direct'
  const routed = isRouted(inputs, node, options)
  if (link !== 'silent' && link !== 'joining') return { link, routed }
  // The userspace proxy connects over the mesh, so it does not need the tunnel.
  if (!routed || address === LOOPBACK) return { link: 'direct', routed }
  const usesProxy = link === 'joining' && (protocol === 'tcp' || protocol === 'udp')
  return { link, routed: !usesProxy }
}

/** Whether this node's kernel has a route to the tasks on `node`. */
function isRouted(inputs: NetworkInputs, node: Node, options: NetworkOptions): boolean {
  if (inputs.routed !== true) return false
  const self = inputs.store.get('nodes', options.nodeId)
  return self === undefined || overlayPath(node, self, inputs.reachabilityOf).kind !== 'none'
}

/** Marks a backend as lost if a serving backend has a path that is more likely to work. */
function markLostBackends(
  found: readonly { readonly backend: Backend; readonly link: LinkState }[],
): Backend[] {
  const isUsable = usableAmong(
    found.flatMap(({ backend, link }) => (backend.weight > 0 ? link : [])),
  )
  return found.map(({ backend, link }) =>
    isUsable(link) ? backend : { ...backend, weight: 0, lost: true },
  )
}

/** Drops or drains the backends at other sites if a preferred one is serving. */
function withoutFallbacks(
  { inputs, tasks, prefers }: ServiceContext,
  protocol: VirtualServer['protocol'],
  backends: Backend[],
): Backend[] {
  const fallbackIds = new Set(tasks.filter((task) => !prefers(task)).map(({ id }) => id))
  if (fallbackIds.size === 0) return backends
  // Only the userspace proxy reaches a backend without a route.
  const hasProxy = protocol === 'tcp' || protocol === 'udp'
  const isServed = backends.some(
    ({ taskId, weight, routed }) => weight > 0 && !fallbackIds.has(taskId) && (hasProxy || routed),
  )
  if (!isServed) return backends
  return backends.flatMap((backend) => {
    if (!fallbackIds.has(backend.taskId)) return backend
    return inputs.keepsDraining?.(backend.taskId) === true ? { ...backend, weight: 0 } : []
  })
}

function linkWeight(link: LinkState): number {
  return link === 'relayed' ? WEIGHT_RELAYED : WEIGHT_DIRECT
}

/**
 * Returns a service's tasks. Local tasks come from this node's own view, and the rest from the
 * store.
 */
function serviceTasks(inputs: NetworkInputs, service: Service, options: NetworkOptions): Task[] {
  const stored = inputs.store.find('tasks', 'serviceId', service.id)
  if (inputs.own === undefined) return stored
  const desiredStates = new Map(stored.map((task) => [task.id, task.desiredState]))
  const localTasks = inputs.own
    .filter((task) => task.serviceId === service.id)
    .map((task) => ({ ...task, desiredState: desiredStates.get(task.id) ?? task.desiredState }))
  return [...stored.filter((task) => task.nodeId !== options.nodeId), ...localTasks]
}

/**
 * Whether `node` is down. This node never considers itself down, even if a leader that lost contact
 * has marked it down.
 */
function isDown(node: Node, options: NetworkOptions): boolean {
  return node.status.state === 'down' && node.id !== options.nodeId
}

/** Returns the address at which the task serves `targetPort` on its node, if it does. */
export function taskAddress(
  task: Task,
  targetPort: AllocatedPort['targetPort'],
): { readonly address: string; readonly port: number } | undefined {
  if (task.status.ports !== undefined) {
    const found = task.status.ports.find((mapping) => mapping.targetPort === targetPort)
    return found === undefined ? undefined : { address: LOOPBACK, port: found.hostPort }
  }
  if (task.address === undefined) return undefined
  return { address: task.address, port: targetPort }
}

/** Tasks without their own network namespace listen on this address. */
const LOOPBACK = '127.0.0.1'
