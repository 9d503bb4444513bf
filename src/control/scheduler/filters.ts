/**
 * Filters rule out nodes that cannot run a task. Each filter explains its rejections, using
 * Docker's message if Docker has one. Filters run in order, and a node is counted under the first
 * filter that rejects it. The order and messages come from SwarmKit's
 * `manager/scheduler/filter.go`.
 */
import { memoryText } from '../../formats/size-text.ts'
import { enforcedRule, networkRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload } from '../../policy/workload.ts'
import { features, type Features } from '../../store/features.ts'
import { reservedResources } from '../../store/specs/reserved-resources.ts'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import { isEncrypted } from '../../store/tables/networks.ts'
import {
  runtimeFor,
  usesAddedRuntime,
  usesBuiltinByDefault,
} from '../../store/tables/node-runtimes.ts'
import { acceptsNewTasks } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlatforms } from '../model/eligible-nodes.ts'
import { canary, trialOf, type CanaryRequirement } from './canary-filter.ts'
import { expressionMatcher, type NodeMatcher } from '../model/constraints.ts'
import { devices, hostAccess } from './device-filters.ts'
import { networkPolicy } from './network-policy-filter.ts'
import { hostPortKeys, type NodeUsage } from '../plan/node-usage.ts'
import { userNamespace } from './remap-filter.ts'
import { site, siteData } from './site-filters.ts'

/** The requirements of a group of identical tasks, computed once per group. */
export interface TaskRequirements extends CanaryRequirement {
  readonly task: Task
  readonly store: StoreView
  readonly features: Features
  /** Matches no node if a constraint is invalid. */
  readonly meetsConstraints: NodeMatcher
  readonly hostPorts: readonly string[]
  readonly resources: readonly GenericResource[]
  /** Whether any of the service's networks is encrypted. */
  readonly isEncrypted: boolean
  readonly isOnHostNetwork: boolean
  /** The name of a network rule that the task's node has to enforce, if there is one. */
  readonly networkRule: string | undefined
  /**
   * Whether the service was created before the swarm was upgraded from the format of release 0.1.0.
   */
  readonly predatesUpgrade: boolean
}

/**
 * Builds a task's requirements. The ports come from the service, since the task will inherit them.
 */
export function buildRequirements(
  task: Task,
  service: Service,
  store: StoreView,
): TaskRequirements {
  const { ports = [], networks = [] } = service.endpoint ?? {}
  const raisedVersion = store.cluster()?.raisedVersion ?? Number.MAX_SAFE_INTEGER
  return {
    task,
    store,
    features: features(store),
    predatesUpgrade: service.meta.createdVersion < raisedVersion,
    meetsConstraints: expressionMatcher(task.spec.Placement?.Constraints),
    trial: trialOf(store, task),
    hostPorts: hostPortKeys({ ports }),
    resources: reservedResources(task, store),
    isOnHostNetwork: isOnHostNetwork({ networks }),
    networkRule: enforcedRule(networkRules(store), serviceWorkload(service.spec))?.name,
    isEncrypted: networks.some(({ networkId }) => {
      const network = store.get('networks', networkId)
      return network !== undefined && isEncrypted(network)
    }),
  }
}

/** The nodes that a filter rejected for a task. */
interface Rejection {
  readonly requirements: TaskRequirements
  readonly usages: readonly NodeUsage[]
}

/** One reason to reject a node. */
export interface Filter {
  /** Identifies the filter in the output of `skein explain`. */
  readonly name: string
  /** Returns false if the filter accepts every node for these requirements. */
  isRelevant?(requirements: TaskRequirements): boolean
  accepts(requirements: TaskRequirements, usage: NodeUsage): boolean
  /** Returns the explanation to show when this filter has rejected `nodes` nodes. */
  explain(nodes: number, rejection: Rejection): string
}

const ready: Filter = {
  name: 'availability',
  accepts: (_requirements, { node }) => acceptsNewTasks(node),
  explain: (nodes) => `${nodeCount(nodes)} not available for new tasks`,
}

export const disk: Filter = {
  name: 'disk',
  accepts: (_requirements, { node }) => node.description.isDiskFull !== true,
  explain: (nodes) => `the disk is full on ${nodeCount(nodes)}`,
}

/** Rejects a node that cannot give tasks their own filesystem. */
const executor: Filter = {
  name: 'runtime',
  accepts: ({ task }, { node: { description } }) =>
    !usesBuiltinByDefault(task.spec, description) ||
    description.executor.name !== 'none' ||
    description.executor.needs !== undefined,
  explain: (nodes) => `${nodeCount(nodes)} cannot run tasks (run 'skein info' there to see why)`,
}

/** Rejects a node that lacks the runtime that the service or the node's operator has chosen. */
const runtimeClass: Filter = {
  name: 'runtime-class',
  accepts: ({ task }, { node: { description } }) =>
    usesBuiltinByDefault(task.spec, description) ||
    (runtimeFor(task.spec, description)?.state ?? 'failed') !== 'failed',
  explain(nodes, { requirements: { task } }) {
    const name = task.spec.RunOptions?.runtime
    const subject = name === undefined ? 'the default runtime' : `runtime "${name}"`
    return `${subject} is not available on ${nodeCount(nodes)}`
  },
}

/**
 * A node without a container runtime runs tasks only if its operator has opted in to weaker
 * isolation. Services that predate the upgrade are exempt.
 */
const [allowsChroot, allowsCopy] = (['chroot', 'copy'] as const).map((level): Filter => ({
  name: 'isolation',
  accepts({ task, predatesUpgrade }, { node }) {
    const { name, needs } = node.description.executor
    if (needs === level && usesAddedRuntime(task.spec, node.description)) return true
    return needs !== level || (predatesUpgrade && name !== 'none')
  },
  explain: (nodes) =>
    `${nodeCount(nodes)} cannot run containers: install crun and conmon there, or allow weaker ` +
    `isolation with 'skein daemon --isolation ${level}'`,
})) as [Filter, Filter]

/**
 * Keeps tasks on encrypted networks off nodes that cannot encrypt, so that nothing is sent in clear
 * text.
 */
const encryption: Filter = {
  name: 'encryption',
  isRelevant: (requirements) => requirements.isEncrypted,
  accepts: (requirements, { node }) =>
    !requirements.isEncrypted || node.description.encrypts === true,
  explain: (nodes) =>
    `${nodeCount(nodes)} cannot be on encrypted networks (run 'skein doctor' there to see why)`,
}

/** Keeps `single` tasks off nodes on which they could outlive their lease. */
const leases: Filter = {
  name: 'keeper',
  isRelevant: ({ task }) => task.partition !== undefined,
  accepts: ({ task }, { node }) =>
    task.partition?.mode !== 'single' || node.description.enforcesLeases === true,
  explain: (nodes) =>
    `${nodeCount(nodes)} cannot enforce skein.partition=single (run 'skein doctor' there to see why)`,
}

const resources: Filter = {
  name: 'resources',
  isRelevant: ({ task, resources: generic }) =>
    task.spec.Resources?.Reservations !== undefined || generic.length > 0,
  accepts({ task, resources: generic }, usage) {
    const requested = task.spec.Resources?.Reservations
    const total = usage.node.description.resources
    return (
      fits(usage.nanoCpus, requested?.NanoCPUs, total.nanoCpus) &&
      fits(usage.memoryBytes, requested?.MemoryBytes, total.memoryBytes) &&
      (generic.length === 0 || usage.free.grant(generic) !== undefined)
    )
  },
  explain: (nodes, rejection) =>
    `insufficient resources on ${nodeCount(nodes)}: ` +
    `cannot reserve ${missingResources(rejection).join(' or ')}`,
}

/**
 * Names the reservations that some of the nodes cannot meet. The free amounts are left out, because
 * the task would have to be rewritten whenever they change.
 */
function missingResources({ requirements, usages }: Rejection): string[] {
  const { NanoCPUs: cpus = 0, MemoryBytes: bytes = 0 } =
    requirements.task.spec.Resources?.Reservations ?? {}
  const lacksCpus = usages.some(
    ({ nanoCpus, node }) => !fits(nanoCpus, cpus, node.description.resources.nanoCpus),
  )
  const lacksMemory = usages.some(
    ({ memoryBytes, node }) => !fits(memoryBytes, bytes, node.description.resources.memoryBytes),
  )
  const generic = requirements.resources.filter((resource) =>
    usages.some(({ free }) => free.grant([resource]) === undefined),
  )
  return [
    ...(lacksCpus ? [cpus === 1e9 ? '1 CPU' : `${cpus / 1e9} CPUs`] : []),
    ...(lacksMemory ? [`${memoryText(bytes)} of memory`] : []),
    ...generic.map(({ kind, count }) => `${kind}=${count}`),
  ]
}

/** A task without a reservation fits anywhere, even on an overcommitted node. */
function fits(reserved: number, requested: number | undefined, total: number): boolean {
  return requested === undefined || requested === 0 || reserved + requested <= total
}

const constraints: Filter = {
  name: 'constraint',
  isRelevant: ({ task }) => (task.spec.Placement?.Constraints ?? []).length > 0,
  accepts: (requirements, { node }) => requirements.meetsConstraints(node),
  explain: (nodes) => `scheduling constraints not satisfied on ${nodeCount(nodes)}`,
}

const platform: Filter = {
  name: 'platform',
  accepts: (requirements, { node }) =>
    meetsPlatforms(requirements.task, node, requirements.features),
  explain: (nodes) => `unsupported platform on ${nodeCount(nodes)}`,
}

const hostPort: Filter = {
  name: 'host-port',
  isRelevant: ({ hostPorts }) => hostPorts.length > 0,
  accepts: (requirements, usage) =>
    requirements.hostPorts.every((key) => !usage.hostPorts.has(key)),
  explain: (nodes) => `host-mode port already in use on ${nodeCount(nodes)}`,
}

const maxReplicas: Filter = {
  name: 'max-replicas',
  isRelevant: ({ task }) => task.spec.Placement?.MaxReplicas !== undefined,
  accepts({ task }, usage) {
    const limit = task.spec.Placement?.MaxReplicas ?? 0
    return limit === 0 || usage.replicaCount(task.serviceId) < limit
  },
  explain: () => 'max replicas per node limit exceed',
}

const address: Filter = {
  name: 'address',
  accepts: (_requirements, usage) => usage.hasFreeAddress,
  explain: (nodes) => `no free container address on ${nodeCount(nodes)}`,
}

/** Filters that depend only on the node, not on its tasks. */
export const STATIC_FILTERS: readonly Filter[] = [
  site,
  ready,
  executor,
  runtimeClass,
  allowsChroot,
  allowsCopy,
  userNamespace,
  canary,
  constraints,
  platform,
  encryption,
  networkPolicy,
  leases,
  hostAccess,
  devices,
  disk,
  siteData,
]

/** Filters whose result changes as tasks are assigned to the node. */
export const LOAD_FILTERS: readonly Filter[] = [resources, hostPort, maxReplicas, address]

const ALL_FILTERS: readonly Filter[] = [
  site,
  ready,
  executor,
  runtimeClass,
  allowsChroot,
  allowsCopy,
  userNamespace,
  canary,
  resources,
  constraints,
  platform,
  encryption,
  networkPolicy,
  leases,
  hostAccess,
  devices,
  disk,
  siteData,
  hostPort,
  maxReplicas,
  address,
]

/**
 * Returns why the node that holds a task's data cannot run that task, or undefined if it can.
 * Availability is left to the caller, because a paused node accepts no new slots but keeps its
 * existing ones.
 */
export function rejectionReason(
  requirements: TaskRequirements,
  usage: NodeUsage,
): string | undefined {
  return ALL_FILTERS.find(
    (filter) => filter !== ready && !filter.accepts(requirements, usage),
  )?.explain(1, { requirements, usages: [usage] })
}

/** Returns every filter that rejects the node, in order. */
export function rejectingFilters(requirements: TaskRequirements, usage: NodeUsage): Filter[] {
  return ALL_FILTERS.filter((filter) => !filter.accepts(requirements, usage))
}

/** Leaves out the filters that cannot reject any node, before many nodes are examined. */
export function relevantFilters(
  filters: readonly Filter[],
  requirements: TaskRequirements,
): Filter[] {
  return filters.filter((filter) => filter.isRelevant?.(requirements) ?? true)
}

/** Whether all of `filters` accept the node. */
export function passes(
  filters: readonly Filter[],
  requirements: TaskRequirements,
  usage: NodeUsage,
): boolean {
  for (let position = 0; position < filters.length; position += 1) {
    if (filters[position]?.accepts(requirements, usage) === false) return false
  }
  return true
}

/** Whether the node can take one more task. */
export function fitsOn(requirements: TaskRequirements, usage: NodeUsage): boolean {
  return passes(STATIC_FILTERS, requirements, usage) && passes(LOAD_FILTERS, requirements, usage)
}

/** Builds the `no suitable node (…)` message, with the most frequent reason first. */
export function explainNoSuitableNode(
  requirements: TaskRequirements,
  usages: Iterable<NodeUsage>,
): string {
  const byFilter = Map.groupBy(usages, (usage) =>
    ALL_FILTERS.find((filter) => !filter.accepts(requirements, usage)),
  )
  // Ties keep the order of the filters, because each leader lists the nodes in a different order.
  const reasons = ALL_FILTERS.map((filter) => ({ filter, rejected: byFilter.get(filter) ?? [] }))
    .filter(({ rejected }) => rejected.length > 0)
    .toSorted((a, b) => b.rejected.length - a.rejected.length)
    .map(({ filter, rejected }) =>
      filter.explain(rejected.length, { requirements, usages: rejected }),
    )
  return reasons.length === 0 ? 'no suitable node' : `no suitable node (${reasons.join('; ')})`
}

function nodeCount(nodes: number): string {
  return nodes === 1 ? '1 node' : `${nodes} nodes`
}
