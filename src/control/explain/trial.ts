/**
 * Tries out changes: counts the waiting tasks that the scheduler's filters would accept afterwards.
 * The filters look at one node at a time, so the count does not depend on the ranking.
 */
import { at } from '../../base/assert.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { shouldRun } from '../model/task-state.ts'
import type { Plan } from '../plan/plan.ts'
import { LOAD_FILTERS, passes } from '../scheduler/filters.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { STATIC_FILTERS } from '../scheduler/node-filters.ts'
import { nodesOfOtherReplicas } from '../scheduler/other-replicas.ts'
import { buildRequirements, type TaskRequirements } from '../scheduler/requirements.ts'
import { hasLocalData } from '../volumes/volume-records.ts'
import { changedLoad, changedSpec, isNodeChange, isServiceChange, type Change } from './changes.ts'
import { asSeenBy, type Demand } from './demands.ts'
import { withoutTasks, type NodeLoad } from './node-load.ts'

/** A service's waiting tasks, and the nodes as they are. */
export interface Situation {
  readonly plan: Plan
  readonly service: Service
  readonly demands: readonly Demand[]
  readonly loads: readonly NodeLoad[]
}

/** Returns how many of the waiting tasks would have a node after the changes. */
export function countPlaced(situation: Situation, changes: readonly Change[]): number {
  const { service, demands, loads, replaced } = applyChanges(situation, changes)
  const needs = demands.map((demand) => ({
    ...demand,
    requirements: buildRequirements(demand.task, service, situation.plan.store),
    taken: demand.nodeId === undefined && nodesOfOtherReplicas(situation.plan, demand.task),
  }))
  // The scheduler places tasks that are bound to a node first.
  const byNode = Map.groupBy(needs, ({ nodeId }) => nodeId)
  const total = demands.reduce((sum, { count }) => sum + count, 0)
  let placed = 0
  for (const load of loads) {
    if (placed === total) break
    let usage: NodeUsage | undefined
    for (const need of [...(byNode.get(load.node.id) ?? []), ...(byNode.get(undefined) ?? [])]) {
      if (need.count === 0 || (need.taken && need.taken.has(load.node.id))) continue
      if (!passes(STATIC_FILTERS, need.requirements, asSeenBy(need, load).usage)) continue
      usage ??= new NodeUsage(load.node, load.usage)
      const count = fill(usage, need.requirements, need.count, service)
      need.count -= count
      placed += count
    }
  }
  return Math.max(0, placed - replaced)
}

/** Adds up to `limit` tasks to the node, and returns how many it accepted. */
function fill(
  usage: NodeUsage,
  requirements: TaskRequirements,
  limit: number,
  { endpoint }: Service,
): number {
  const { resources } = requirements
  let address: number | undefined
  let count = 0
  for (; count < limit && passes(LOAD_FILTERS, requirements, usage); count += 1) {
    usage.add({
      ...requirements.task,
      ports: endpoint?.ports ?? [],
      ...(resources.length > 0 && { genericResources: usage.free.grant(resources) ?? [] }),
    })
    address = usage.freeAddress(address)
    if (address !== undefined) usage.holdAddress(address)
  }
  return count
}

/** `replaced` is the number of running tasks that the changes turn into additional demands. */
export function applyChanges(
  situation: Situation,
  changes: readonly Change[],
): Situation & { readonly replaced: number } {
  const serviceChanges = changes.filter(isServiceChange)
  const spec = serviceChanges.reduce(changedSpec, situation.service.spec)
  const isUnpinned = changes.some(({ type }) => type === 'unpin')
  const demands = situation.demands.map((demand) => ({
    ...demand,
    ...(serviceChanges.length > 0 && { task: { ...demand.task, spec: spec.TaskTemplate } }),
    ...(isUnpinned && { nodeId: undefined, isHome: false }),
  }))
  const loads = [...situation.loads]
  for (const change of changes.filter(isNodeChange)) {
    const index = loads.findIndex(({ node }) => node.id === change.node.id)
    loads[change.type === 'add-node' ? loads.length : index] = changedLoad(at(loads, index), change)
  }
  const changed = { ...situation, service: { ...situation.service, spec }, demands, loads }
  return replacesTasks(changes) ? withTasksReplaced(changed) : { ...changed, replaced: 0 }
}

/** Whether the changes start a rolling update of the tasks that are already running. */
function replacesTasks(changes: readonly Change[]): boolean {
  return changes.some(({ type }) => type === 'reserve' || type === 'add-platform')
}

/**
 * Takes the service's tasks off their nodes and adds them to the demands. Their replacements may
 * need less room, which is then free for the waiting tasks.
 */
function withTasksReplaced(situation: Situation): Situation & { readonly replaced: number } {
  const { plan, service, demands } = situation
  const isReplaced = (task: Task): boolean => task.serviceId === service.id && shouldRun(task)
  const isHost = ({ usage }: NodeLoad): boolean => usage.countOf(service.id) > 0
  const tasks = situation.loads.filter(isHost).flatMap((load) => load.tasks.filter(isReplaced))
  const byNode = Map.groupBy(tasks, (task) =>
    task.slot === 0 || hasLocalData(plan, task) ? task.nodeId : undefined,
  )
  const replacements = demands.slice(0, 1).flatMap(({ task }) => {
    return [...byNode].map(([nodeId, { length }]) => {
      return { task, count: length, nodeId, isHome: task.slot > 0 && nodeId !== undefined }
    })
  })
  return {
    ...situation,
    demands: [...replacements, ...demands],
    loads: situation.loads.map((load) => (isHost(load) ? withoutTasks(load, isReplaced) : load)),
    replaced: tasks.length,
  }
}
