/**
 * The scheduler assigns each pending task a node and an address. Among the nodes that pass the
 * filters, it first narrows the choice to the least loaded branch of the spread preferences. It
 * then prefers nodes with fewer recent failures (if either of the two nodes being compared has
 * many), then fewer tasks of the service, then fewer tasks overall. Ties are broken by ID, so the
 * result is deterministic. A task that fits nowhere stays pending and records the reason. Tasks
 * with data on a node are placed first, and only on that node, their *home*
 * (`volume-placement.ts`). The behaviour follows SwarmKit's
 * `manager/scheduler/{scheduler,nodeset,decision_tree}.go`.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeProperty } from './constraints.ts'
import {
  LOAD_FILTERS,
  STATIC_FILTERS,
  buildRequirements,
  explainNoSuitableNode,
  passes,
  type TaskRequirements,
} from './filters.ts'
import { measureNodes, type NodeUsage } from './node-usage.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned } from '../task-state.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { usesHostOrNone, withTaskAddresses } from '../allocator/networks.ts'
import type { Observations } from '../observations.ts'
import {
  findHome,
  isHomeReady,
  needsReservation,
  waitingReason,
} from '../volumes/volume-placement.ts'
import { findSlotData } from '../volumes/volume-records.ts'

/** Number of recent failures that makes a node the last choice (SwarmKit's `maxFailures`). */
const NODE_FAILURES_MAX = 5

/**
 * Assigns the pending tasks in `plan`. `blocked` maps each service whose endpoint could not be
 * allocated in this pass to the reason. Tasks of unallocated services that were not planned in this
 * pass keep their existing reason.
 */
export function scheduleTasks(
  plan: Plan,
  observations: Observations,
  blocked: ReadonlyMap<string, string>,
): void {
  const groups = pendingGroups(plan, observations)
  if (groups.size === 0) return
  const scheduler = new GroupScheduler(plan, observations, measureNodes(plan))
  const withoutHome: (readonly [Service, readonly Task[]])[] = []
  for (const tasks of groups.values()) {
    const [first] = tasks
    const service = first === undefined ? undefined : plan.get('services', first.serviceId)
    if (service === undefined) continue
    const reason = blocked.get(service.id)
    if (isAllocated(service)) withoutHome.push([service, scheduler.placeAtHome(service, tasks)])
    else if (reason !== undefined) markAllPending(plan, tasks, reason)
  }
  // Tasks without a home node go last, so that they cannot take capacity that another task needs on
  // the node with its data.
  scheduler.reserveHomes()
  for (const [service, tasks] of withoutHome) scheduler.place(service, tasks)
}

/** Returns the scheduler's choice among `available`, which are the `eligible` nodes with room. */
export function chooseNode(
  { plan, observations }: { readonly plan: Plan; readonly observations: Observations },
  task: Task,
  nodes: { readonly eligible: readonly NodeUsage[]; readonly available: readonly NodeUsage[] },
): NodeUsage | undefined {
  const scheduler = new GroupScheduler(plan, observations, new Map())
  return scheduler.best(task, nodes.eligible, nodes.available)
}

/** Groups the pending tasks by service and spec version, in creation order. */
function pendingGroups(plan: Plan, observations: Observations): Map<string, Task[]> {
  const ids = new Set(observations.pendingIds())
  for (const task of plan.touchedTasks()) ids.add(task.id)
  const groups = new Map<string, Task[]>()
  for (const id of ids) {
    const task = plan.get('tasks', id)
    if (task === undefined || !isUnassigned(task)) continue
    if (compareTaskStates(task.desiredState, 'running') > 0) continue
    const key = `${task.serviceId}/${task.specVersion}`
    const group = groups.get(key)
    if (group === undefined) groups.set(key, [task])
    else group.push(task)
  }
  for (const group of groups.values()) group.sort((a, b) => a.slot - b.slot)
  return groups
}

function markAllPending(plan: Plan, tasks: readonly Task[], reason: string): void {
  for (const task of tasks) if (!markPending(plan, task, reason)) return
}

/**
 * Records why the task is pending, if the reason has changed. Returns false if the plan is full.
 */
function markPending(plan: Plan, task: Task, reason: string): boolean {
  if (task.status.err === reason) return true
  const status = plan.status('pending', 'pending task scheduling', reason)
  return plan.maybePut('tasks', { ...task, status })
}

/** Places groups of identical tasks. */
class GroupScheduler {
  readonly #plan: Plan
  readonly #observations: Observations
  readonly #usages: ReadonlyMap<string, NodeUsage>
  /**
   * Tasks that will be assigned to their home node (`nodeId`) as soon as other tasks have stopped
   * there.
   */
  readonly #awaitingHome: Task[] = []

  constructor(plan: Plan, observations: Observations, usages: ReadonlyMap<string, NodeUsage>) {
    this.#plan = plan
    this.#observations = observations
    this.#usages = usages
  }

  /**
   * Assigns the tasks that have a home node, or leaves them pending, and returns the other tasks.
   */
  placeAtHome(service: Service, tasks: readonly Task[]): readonly Task[] {
    const plan = this.#plan
    const others: Task[] = []
    for (const task of tasks) {
      const home = findHome(plan, service, task)
      if (home === undefined) {
        others.push(task)
        continue
      }
      const requirements = buildRequirements(task, service, plan.store)
      const usage = this.#usages.get(home.nodeId)
      if (usage && isHomeReady(plan, task, home) && passes(LOAD_FILTERS, requirements, usage)) {
        if (!this.#assign(service, task, usage, requirements.resources)) break
        continue
      }
      if (needsReservation(plan, task, home)) {
        const genericResources = usage?.free.grant(requirements.resources) ?? []
        const ports = service.endpoint?.ports ?? []
        this.#awaitingHome.push({ ...task, nodeId: home.nodeId, ports, genericResources })
      }
      if (!markPending(plan, task, waitingReason(home))) break
    }
    return others
  }

  /**
   * Reserves capacity, for the rest of this pass, for the tasks that are waiting for their home
   * node.
   */
  reserveHomes(): void {
    for (const task of this.#awaitingHome) this.#usages.get(task.nodeId)?.add(task)
  }

  place(service: Service, tasks: readonly Task[]): void {
    const [first] = tasks
    if (first === undefined) return
    const requirements = buildRequirements(first, service, this.#plan.store)
    const eligible = [...this.#usages.values()].filter((usage) =>
      passes(STATIC_FILTERS, requirements, usage),
    )
    for (const task of tasks) {
      const usage = this.#choose(requirements, task, eligible)
      const fitsInPlan =
        usage === undefined
          ? markPending(this.#plan, task, this.#explain(requirements, task))
          : this.#assign(service, task, usage, requirements.resources)
      // The plan is full. The remaining tasks are the same size, so they would not fit either.
      if (!fitsInPlan) return
    }
  }

  #choose(
    requirements: TaskRequirements,
    task: Task,
    eligible: readonly NodeUsage[],
  ): NodeUsage | undefined {
    // Tasks of global services already name their node.
    const preassigned =
      task.nodeId === '' ? eligible : eligible.filter((usage) => usage.node.id === task.nodeId)
    const available = preassigned.filter((usage) => passes(LOAD_FILTERS, requirements, usage))
    return this.best(task, eligible, available)
  }

  best(
    task: Task,
    eligible: readonly NodeUsage[],
    available: readonly NodeUsage[],
  ): NodeUsage | undefined {
    const branch = this.#leastLoadedBranch(task, eligible, this.#withoutOldData(task, available))
    let best: NodeUsage | undefined
    for (const usage of branch) {
      if (best === undefined || this.#compare(task, usage, best) < 0) best = usage
    }
    return best
  }

  /** Excludes the nodes on which the slot has abandoned data, unless no other node is available. */
  #withoutOldData(task: Task, available: readonly NodeUsage[]): readonly NodeUsage[] {
    const abandoned = findSlotData(this.#plan, task)?.abandoned ?? []
    if (abandoned.length === 0) return available
    const others = available.filter(({ node }) =>
      abandoned.every(({ nodeId }) => nodeId !== node.id),
    )
    return others.length > 0 ? others : available
  }

  /**
   * Applies the spread preferences, choosing at each level the value with the fewest tasks of the
   * service.
   */
  #leastLoadedBranch(
    task: Task,
    eligible: readonly NodeUsage[],
    available: readonly NodeUsage[],
  ): readonly NodeUsage[] {
    let all = eligible
    let chosen = available
    for (const preference of task.spec.Placement?.Preferences ?? []) {
      const descriptor = preference.Spread?.SpreadDescriptor
      if (descriptor === undefined || chosen.length === 0) continue
      const value = (usage: NodeUsage): string => nodeProperty(descriptor, usage.node) ?? ''
      const loads = new Map<string, number>()
      for (const usage of all) {
        const load = (loads.get(value(usage)) ?? 0) + usage.countOf(task.serviceId)
        loads.set(value(usage), load)
      }
      const values = [...new Set(chosen.map(value))].toSorted()
      const least = values.reduce((a, b) => ((loads.get(b) ?? 0) < (loads.get(a) ?? 0) ? b : a))
      all = all.filter((usage) => value(usage) === least)
      chosen = chosen.filter((usage) => value(usage) === least)
    }
    return chosen
  }

  /** Negative when `a` is the better node. */
  #compare(task: Task, a: NodeUsage, b: NodeUsage): number {
    const { nowMs } = this.#plan.context
    const failuresA = this.#observations.recentFailures(a.node.id, task, nowMs)
    const failuresB = this.#observations.recentFailures(b.node.id, task, nowMs)
    const hasManyFailures = failuresA >= NODE_FAILURES_MAX || failuresB >= NODE_FAILURES_MAX
    if (hasManyFailures && failuresA !== failuresB) return failuresA - failuresB
    const serviceDifference = a.countOf(task.serviceId) - b.countOf(task.serviceId)
    if (serviceDifference !== 0) return serviceDifference
    if (a.tasks !== b.tasks) return a.tasks - b.tasks
    return a.node.id < b.node.id ? -1 : 1
  }

  /** Assigns the task to the node. Returns false if the change does not fit in the plan. */
  #assign(
    service: Service,
    task: Task,
    usage: NodeUsage,
    resources: TaskRequirements['resources'],
  ): boolean {
    const { node } = usage
    const needsAddress = !usesHostOrNone(service.endpoint?.networks)
    const networks = withTaskAddresses(this.#plan, service.endpoint?.networks ?? [])
    if (typeof networks === 'string') return markPending(this.#plan, task, networks)
    const address = needsAddress
      ? usage.freeAddress(this.#observations.lastAddress(node.id))
      : undefined
    const assigned: Task = {
      ...task,
      nodeId: node.id,
      ...(networks.length === 0 ? {} : { networks }),
      ports: service.endpoint?.ports ?? [],
      status: this.#plan.status('assigned', 'scheduler assigned task to node'),
      ...(resources.length === 0 ? {} : { genericResources: usage.free.grant(resources) ?? [] }),
      ...withoutUndefined({ address }),
    }
    if (!this.#plan.maybePut('tasks', assigned)) return false
    if (address !== undefined) this.#observations.recordAddress(node.id, address)
    usage.add(assigned)
    return true
  }

  #explain(requirements: TaskRequirements, task: Task): string {
    const preassigned = this.#usages.get(task.nodeId)
    return explainNoSuitableNode(
      requirements,
      preassigned === undefined ? this.#usages.values() : [preassigned],
    )
  }
}
