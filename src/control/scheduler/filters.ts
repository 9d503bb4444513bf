/**
 * Filters rule out nodes that cannot run a task. Each filter explains its rejections, using
 * Docker's message if Docker has one. Filters run in order, and a node is counted under the first
 * filter that rejects it. The order and messages come from SwarmKit's
 * `manager/scheduler/filter.go`. Those that ignore the node's load are in `node-filters.ts`.
 */
import { pluralise } from '../../base/wording.ts'
import { memoryText } from '../../formats/size-text.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import { STATIC_FILTERS } from './node-filters.ts'
import type { Filter, Rejection, TaskRequirements } from './requirements.ts'

const resources: Filter = {
  name: 'resources',
  isRelevant: ({ task, resources: generic }) =>
    task.spec.Resources?.Reservations !== undefined || generic.length > 0,
  accepts({ task, resources: generic }, usage) {
    const requested = task.spec.Resources?.Reservations
    const total = usage.node.description.resources
    return (
      canReserve(usage.nanoCpus, requested?.NanoCPUs, total.nanoCpus) &&
      canReserve(usage.memoryBytes, requested?.MemoryBytes, total.memoryBytes) &&
      (generic.length === 0 || usage.free.grant(generic) !== undefined)
    )
  },
  explain: (nodes, rejection) =>
    `insufficient resources on ${pluralise(nodes, 'node')}: ` +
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
    ({ nanoCpus, node }) => !canReserve(nanoCpus, cpus, node.description.resources.nanoCpus),
  )
  const lacksMemory = usages.some(
    ({ memoryBytes, node }) =>
      !canReserve(memoryBytes, bytes, node.description.resources.memoryBytes),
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
export function canReserve(
  reserved: number,
  requested: number | undefined,
  total: number,
): boolean {
  return requested === undefined || requested === 0 || reserved + requested <= total
}

/** Filters whose result changes as tasks are assigned to the node. */
export const LOAD_FILTERS: readonly Filter[] = [
  resources,
  {
    name: 'host-port',
    isRelevant: ({ hostPorts }) => hostPorts.length > 0,
    accepts: ({ hostPorts }, usage) => hostPorts.every((key) => !usage.hostPorts.has(key)),
    explain: (nodes) => `host-mode port already in use on ${pluralise(nodes, 'node')}`,
  },
  {
    name: 'max-replicas',
    isRelevant: ({ task }) => task.spec.Placement?.MaxReplicas !== undefined,
    accepts({ task }, usage) {
      const limit = task.spec.Placement?.MaxReplicas ?? 0
      return limit === 0 || usage.replicaCount(task.serviceId) < limit
    },
    explain: () => 'max replicas per node limit exceed',
  },
  {
    name: 'address',
    accepts: (_requirements, usage) => usage.hasFreeAddress,
    explain: (nodes) => `no free container address on ${pluralise(nodes, 'node')}`,
  },
]

/** As in SwarmKit, resources come before constraints. */
const ALL_FILTERS: readonly Filter[] = [
  ...STATIC_FILTERS.flatMap((filter) =>
    filter.name === 'constraint' ? [resources, filter] : filter,
  ),
  ...LOAD_FILTERS.filter((filter) => filter !== resources),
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
    (filter) => filter.name !== 'availability' && !filter.accepts(requirements, usage),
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
