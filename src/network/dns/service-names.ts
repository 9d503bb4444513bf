/**
 * Pure functions for the DNS names that one service adds to its networks.
 *
 * On each of its networks, the service's name and aliases resolve to its virtual address, or to its
 * tasks' addresses if it has none. With the prefix `tasks.` they resolve to the healthy tasks, and
 * with `peers.` to all started tasks. Each started task also resolves by its Docker name, its ID
 * and its hostname. Source: Docker's service discovery documentation and the behaviour of
 * libnetwork's resolver.
 *
 * A name whose tasks are all outside the service's site scope still exists, without addresses, so
 * that it is not forwarded upstream.
 */
import { catching, ignoreCode } from '../../base/errors.ts'
import { localityOf } from '../../store/specs/locality.ts'
import { expandTemplate, templateValues } from '../../store/specs/task-templates.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { siteScope, type SiteScope } from '../servers/site-scope.ts'
import { usableAmong, type LinkState } from '../servers/usable-links.ts'
import { isSubnetBridge, type NetworkAttachment } from '../../store/tables/networks.ts'

/** Length of the task ID prefix that the agent uses as the default hostname. */
export const HOSTNAME_LENGTH = 12

/** The inputs for deriving a service's names. */
export interface NameContext {
  readonly store: StoreView
  readonly nodeId: string
  /** This node's local view of the service's tasks. If omitted, they are read from the store. */
  readonly own?: readonly Task[] | undefined
  /** If omitted, every node is assumed to be reachable. */
  readonly linkTo?: ((nodeId: string) => LinkState) | undefined
  /** Whether this node supports virtual addresses. If not, services resolve to their tasks. */
  readonly hasVirtualAddresses: boolean
  /** Whether containers here can reach tasks on other nodes. If not, only local tasks resolve. */
  readonly routed: boolean
  /** Returns the search domains of this node's containers. If omitted, they have none. */
  readonly searchDomains?: () => readonly string[]
}

type ScopedContext = NameContext & SiteScope

/** The addresses that a name resolves to. */
export interface NameEntry {
  /** IPv4 addresses in no particular order. */
  readonly addresses: readonly string[]
  /** A `service` address is stable for the service's lifetime; `task` addresses change often. */
  readonly kind: 'service' | 'task'
}

/** The names of one service. Keys are built by {@link nameKey}. */
export interface ServiceNames {
  readonly named: ReadonlyMap<string, NameEntry>
  /** Names by address. */
  readonly reverse: ReadonlyMap<string, string>
}

/** Returns the key of a name or address on a network. */
export function nameKey(networkId: string, name: string): string {
  return `${networkId}/${name.toLowerCase()}`
}

/** Merges the entries for a name that several owners share, such as an alias. */
export function mergeEntries(entries: readonly NameEntry[]): NameEntry | undefined {
  const [first, ...more] = entries
  if (first === undefined || more.length === 0) return first
  const addresses = new Set(entries.flatMap((entry) => entry.addresses))
  return { kind: first.kind, addresses: [...addresses] }
}

export function buildServiceNames(inputs: NameContext, service: Service): ServiceNames {
  const context = { ...inputs, ...siteScope(inputs.store, inputs.nodeId, service) }
  const builder = new ServiceNamesBuilder()
  const started = startedTasks(context, service)
  const hostnames = new Map(started.map((task) => [task, hostnameOf(context, service, task)]))
  for (const { networkId, aliases } of reachableNetworks(context, service)) {
    const spansNodes = context.store.get('networks', networkId)?.spec.Driver !== 'bridge'
    const members = started.filter(
      (task) => isOn(task, networkId) && (spansNodes || task.nodeId === context.nodeId),
    )
    const admitted = members.filter(context.admits)
    const healthy = servingTasks(context, admitted)
    const tasks = taskEntry(healthy, networkId)
    const virtual = context.hasVirtualAddresses
      ? stableAddress(context, service, networkId)
      : undefined
    const { Name: name } = service.spec
    const entry =
      virtual === undefined ? tasks : ({ addresses: [virtual], kind: 'service' } as const)
    for (const label of [name, ...aliases]) {
      builder.add(nameKey(networkId, label), entry)
      builder.add(nameKey(networkId, `tasks.${label}`), tasks)
      builder.add(nameKey(networkId, `peers.${label}`), taskEntry(admitted, networkId))
    }
    if (virtual !== undefined) builder.name(nameKey(networkId, virtual), name)
    for (const task of members) addTask(builder, networkId, task, context)
    addHostnames(
      builder,
      networkId,
      Map.groupBy(members, (task) => hostnames.get(task)),
      context,
    )
    if (localityOf(service.spec.Labels) !== 'site') continue
    const labels = [name, ...aliases].flatMap((label) => [
      label,
      `tasks.${label}`,
      `peers.${label}`,
    ])
    const named = members.flatMap((task) => hostnames.get(task) ?? [])
    addSearchNames(builder, networkId, new Set([...labels, ...named]), context)
  }
  return builder
}

class ServiceNamesBuilder implements ServiceNames {
  readonly named = new Map<string, NameEntry>()
  readonly reverse = new Map<string, string>()

  add(key: string, entry: NameEntry): void {
    const existing = this.named.get(key)
    this.named.set(key, existing === undefined ? entry : (mergeEntries([existing, entry]) ?? entry))
  }

  name(key: string, name: string): void {
    if (!this.reverse.has(key)) this.reverse.set(key, name)
  }
}

function addTask(
  builder: ServiceNamesBuilder,
  networkId: string,
  task: Task,
  { admits }: SiteScope,
): void {
  const address = addressOn(task, networkId)
  if (address === undefined) return
  const slotOrNode = task.slot > 0 ? String(task.slot) : task.nodeId
  const fullName = `${task.serviceName}.${slotOrNode}.${task.id}`
  const entry = { addresses: admits(task) ? [address] : [], kind: 'task' } as const
  builder.add(nameKey(networkId, fullName), entry)
  builder.add(nameKey(networkId, task.id.slice(0, HOSTNAME_LENGTH)), entry)
  builder.name(nameKey(networkId, address), fullName)
}

/** A hostname that several tasks share resolves to the healthy ones, if there are any. */
function addHostnames(
  builder: ServiceNamesBuilder,
  networkId: string,
  tasksByHostname: ReadonlyMap<string | undefined, readonly Task[]>,
  context: ScopedContext,
): void {
  for (const [hostname, named] of tasksByHostname) {
    // A hostname must not add a task's address to the name of its service.
    if (hostname === undefined || builder.named.has(nameKey(networkId, hostname))) continue
    const tasks = named.filter(context.admits)
    const preferred = tasks.some(isHealthy) ? servingTasks(context, tasks) : tasks
    builder.add(nameKey(networkId, hostname), taskEntry(preferred, networkId))
  }
}

/** Keeps those of `names` that have no address from resolving through a search domain. */
function addSearchNames(
  builder: ServiceNamesBuilder,
  networkId: string,
  names: Iterable<string>,
  { store, searchDomains }: NameContext,
): void {
  const network = store.get('networks', networkId)?.spec.Name ?? networkId
  for (const name of names) {
    const entry = builder.named.get(nameKey(networkId, name))
    if (entry?.addresses.length !== 0) continue
    for (const domain of searchDomains?.() ?? []) {
      builder.add(nameKey(networkId, `${name}.${domain}`), entry)
      builder.add(nameKey(networkId, `${name}.${network}.${domain}`), entry)
    }
  }
}

function taskEntry(tasks: readonly Task[], networkId: string): NameEntry {
  return { addresses: tasks.flatMap((task) => addressOn(task, networkId) ?? []), kind: 'task' }
}

/** Returns the hostname that the task's spec sets, if any. */
function hostnameOf({ store }: NameContext, service: Service, task: Task): string | undefined {
  const { Hostname: template = '' } = task.spec.ContainerSpec
  if (template === '') return undefined
  const values = templateValues({ task, service, node: store.get('nodes', task.nodeId) })
  // The task fails to start with the same error, and reports it.
  return catching(() => expandTemplate(template, values), ignoreCode())
}

/** Returns the healthy tasks, narrowed to the reachable and then to the preferred ones, if any. */
function servingTasks(
  { nodeId, linkTo, prefers }: ScopedContext,
  tasks: readonly Task[],
): readonly Task[] {
  const linkOf = (task: Task): LinkState =>
    task.nodeId === nodeId ? 'direct' : (linkTo?.(task.nodeId) ?? 'direct')
  const healthy = tasks.filter(isHealthy)
  const isUsable = usableAmong(healthy.map(linkOf))
  const usable = healthy.filter((task) => isUsable(linkOf(task)))
  return usable.some(prefers) ? usable.filter(prefers) : usable
}

export function isHealthy({ status }: Task): boolean {
  return status.state === 'running' && status.health !== 'unhealthy'
}

/** On a bridge with a subnet, a service on another node is left to the other networks. */
function reachableNetworks(context: NameContext, service: Service): NetworkAttachment[] {
  return (service.endpoint?.networks ?? []).filter(({ networkId }) => {
    const network = context.store.get('networks', networkId)
    return !(network && isSubnetBridge(network)) || localTasks(context, service).length > 0
  })
}

/** Returns the virtual address, or the one that each task of the service has on the network. */
function stableAddress(context: NameContext, service: Service, id: string): string | undefined {
  const { virtualAddresses = [], networks = [] } = service.endpoint ?? {}
  const [virtual, own] = [virtualAddresses, networks].map(
    (entries) => entries.find(({ networkId }) => networkId === id)?.address,
  )
  const isHeld = own && localTasks(context, service).some((task) => addressOn(task, id) === own)
  return isHeld ? own : virtual
}

function localTasks({ store, nodeId, own }: NameContext, service: Service): Task[] {
  return (own ?? store.find('tasks', 'serviceId', service.id)).filter(
    (task) => task.nodeId === nodeId && task.desiredState !== 'shutdown',
  )
}

/** Returns the tasks of a service that have started and are meant to keep running. */
function startedTasks(context: NameContext, service: Service): Task[] {
  const { store, nodeId, own, routed } = context
  const stored = store.find('tasks', 'serviceId', service.id)
  const remote = stored.filter((task) => task.nodeId !== nodeId && routed)
  const local = own ?? stored.filter((task) => task.nodeId === nodeId)
  return [...remote, ...local].filter((task) => {
    const { state } = store.get('nodes', task.nodeId)?.status ?? { state: 'down' }
    const lost = state === 'down' && task.nodeId !== nodeId
    const desiredState = store.get('tasks', task.id)?.desiredState ?? task.desiredState
    return hasStarted(task) && desiredState === 'running' && !lost
  })
}

/** A task remains in the state `starting` until it has passed its health check. */
export function hasStarted({ status }: Task): boolean {
  return status.state === 'starting' || status.state === 'running'
}

function isOn(task: Task, networkId: string): boolean {
  return task.networks?.some((attachment) => attachment.networkId === networkId) === true
}

function addressOn(task: Task, networkId: string): string | undefined {
  const own = task.networks?.find((attachment) => attachment.networkId === networkId)?.address
  return own ?? task.address
}
