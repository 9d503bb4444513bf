/**
 * The scheduler: gives each pending task a node and, with it, an address. Nodes that pass the
 * filters are ranked: fewer recent failures if somebody has many, the emptier branch of the spread
 * preferences, fewer tasks of the service, fewer tasks. Every tie is broken by id: the same input
 * gives the same output. A task that fits nowhere keeps pending and says why. Tasks whose data is
 * on a node are placed first, and only there (`volume-placement.ts`).
 * Source: swarmkit `manager/scheduler/{scheduler,nodeset,decision_tree}.go`, in their behaviour.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeProperty } from './constraints.ts'
import {
  LOAD_FILTERS,
  STATIC_FILTERS,
  demandOf,
  explainRefusal,
  passes,
  type Demand,
} from './filters.ts'
import { measureNodes, type NodeUsage } from './node-usage.ts'
import { isUnassigned, type Plan } from '../plan.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { usesHostOrNone, withTaskAddresses } from '../allocator/networks.ts'
import type { Observations } from '../observations.ts'
import {
  homeOf,
  isHomeReady,
  needsReservation,
  waitingReason,
} from '../volumes/volume-placement.ts'
import { dataOf } from '../volumes/volume-records.ts'

/** Recent failures that make a node the last choice (swarmkit `maxFailures`). */
const NODE_FAILURES_MAX = 5

/**
 * Assigns what is pending in `plan`. `blocked` says why services of this pass have no endpoint;
 * those that it did not look at keep the reason that they have.
 */
export function scheduleTasks(
  plan: Plan,
  observations: Observations,
  blocked: ReadonlyMap<string, string>,
): void {
  const groups = pendingGroups(plan, observations)
  if (groups.size === 0) return
  const scheduler = new GroupScheduler(plan, observations, measureNodes(plan))
  const homeless: (readonly [Service, readonly Task[]])[] = []
  for (const tasks of groups.values()) {
    const [first] = tasks
    const service = first === undefined ? undefined : plan.get('services', first.serviceId)
    if (service === undefined) continue
    const reason = blocked.get(service.id)
    if (isAllocated(service)) homeless.push([service, scheduler.placeAtHome(service, tasks)])
    else if (reason !== undefined) holdAll(plan, tasks, reason)
  }
  // Last, so that they cannot use capacity that a task needs on the node with its data.
  scheduler.reserveHomes()
  for (const [service, tasks] of homeless) scheduler.place(service, tasks)
}

/** Pending tasks by service and spec version, in order of creation. */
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

function holdAll(plan: Plan, tasks: readonly Task[], reason: string): void {
  for (const task of tasks) if (!hold(plan, task, reason)) return
}

/** Writes why the task waits, if that is news. Returns whether there was room. */
function hold(plan: Plan, task: Task, reason: string): boolean {
  if (task.status.err === reason) return true
  const status = plan.status('pending', 'pending task scheduling', reason)
  return plan.maybePut('tasks', { ...task, status })
}

/** Places tasks that are alike. */
class GroupScheduler {
  readonly #plan: Plan
  readonly #observations: Observations
  readonly #usages: ReadonlyMap<string, NodeUsage>
  /** Tasks that will be assigned to `nodeId` as soon as others have stopped there. */
  readonly #expected: Task[] = []

  constructor(plan: Plan, observations: Observations, usages: ReadonlyMap<string, NodeUsage>) {
    this.#plan = plan
    this.#observations = observations
    this.#usages = usages
  }

  /** Assigns or holds the tasks that have a home, and returns the others. */
  placeAtHome(service: Service, tasks: readonly Task[]): readonly Task[] {
    const plan = this.#plan
    const others: Task[] = []
    for (const task of tasks) {
      const home = homeOf(plan, service, task)
      if (home === undefined) {
        others.push(task)
        continue
      }
      const demand = demandOf(task, service, plan.store)
      const usage = this.#usages.get(home.nodeId)
      if (usage && isHomeReady(plan, task, home) && passes(LOAD_FILTERS, demand, usage)) {
        if (!this.#assign(service, task, usage, demand.resources)) break
        continue
      }
      if (needsReservation(plan, task, home)) {
        const genericResources = usage?.free.grant(demand.resources) ?? []
        const ports = service.endpoint?.ports ?? []
        this.#expected.push({ ...task, nodeId: home.nodeId, ports, genericResources })
      }
      if (!hold(plan, task, waitingReason(home))) break
    }
    return others
  }

  /** Counts the tasks that wait for their home as if they were there, for the rest of this pass. */
  reserveHomes(): void {
    for (const task of this.#expected) this.#usages.get(task.nodeId)?.add(task)
  }

  place(service: Service, tasks: readonly Task[]): void {
    const [first] = tasks
    if (first === undefined) return
    const demand = demandOf(first, service, this.#plan.store)
    const fit = [...this.#usages.values()].filter((usage) => passes(STATIC_FILTERS, demand, usage))
    for (const task of tasks) {
      const usage = this.#choose(demand, task, fit)
      const isDone =
        usage === undefined
          ? hold(this.#plan, task, this.#explain(demand, task))
          : this.#assign(service, task, usage, demand.resources)
      // What is left is like this one.
      if (!isDone) return
    }
  }

  #choose(demand: Demand, task: Task, fit: readonly NodeUsage[]): NodeUsage | undefined {
    // Tasks of global services come with their node.
    const own = task.nodeId === '' ? fit : fit.filter((usage) => usage.node.id === task.nodeId)
    const able = own.filter((usage) => passes(LOAD_FILTERS, demand, usage))
    const branch = this.#emptiestBranch(task, fit, this.#withoutOldData(task, able))
    let best: NodeUsage | undefined
    for (const usage of branch) {
      if (best === undefined || this.#compare(task, usage, best) < 0) best = usage
    }
    return best
  }

  /** A slot returns to data that it abandoned only if no other node can run it. */
  #withoutOldData(task: Task, able: readonly NodeUsage[]): readonly NodeUsage[] {
    const abandoned = dataOf(this.#plan, task)?.abandoned ?? []
    if (abandoned.length === 0) return able
    const others = able.filter(({ node }) => abandoned.every(({ nodeId }) => nodeId !== node.id))
    return others.length > 0 ? others : able
  }

  /**
   * Follows the spread preferences: at each level, the value with the fewest tasks of the service.
   */
  #emptiestBranch(
    task: Task,
    fit: readonly NodeUsage[],
    able: readonly NodeUsage[],
  ): readonly NodeUsage[] {
    let all = fit
    let chosen = able
    for (const preference of task.spec.Placement?.Preferences ?? []) {
      const descriptor = preference.Spread?.SpreadDescriptor
      if (descriptor === undefined || chosen.length === 0) continue
      const value = (usage: NodeUsage): string => nodeProperty(descriptor, usage.node) ?? ''
      const loads = new Map<string, number>()
      for (const usage of all) {
        const load = (loads.get(value(usage)) ?? 0) + usage.countOf(task.serviceId)
        loads.set(value(usage), load)
      }
      const open = [...new Set(chosen.map(value))].toSorted()
      const least = open.reduce((a, b) => ((loads.get(b) ?? 0) < (loads.get(a) ?? 0) ? b : a))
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
    const many = failuresA >= NODE_FAILURES_MAX || failuresB >= NODE_FAILURES_MAX
    if (many && failuresA !== failuresB) return failuresA - failuresB
    const ofService = a.countOf(task.serviceId) - b.countOf(task.serviceId)
    if (ofService !== 0) return ofService
    if (a.tasks !== b.tasks) return a.tasks - b.tasks
    return a.node.id < b.node.id ? -1 : 1
  }

  /** Returns whether there was room for the task with all that it is given. */
  #assign(service: Service, task: Task, usage: NodeUsage, resources: Demand['resources']): boolean {
    const { node } = usage
    const needsAddress = !usesHostOrNone(service.endpoint?.networks)
    const networks = withTaskAddresses(this.#plan, service.endpoint?.networks ?? [])
    if (typeof networks === 'string') return hold(this.#plan, task, networks)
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

  #explain(demand: Demand, task: Task): string {
    const own = this.#usages.get(task.nodeId)
    return explainRefusal(demand, own === undefined ? this.#usages.values() : [own])
  }
}
