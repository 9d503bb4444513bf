/** Writes the scheduler's decisions into a plan: an assignment, or the reason for waiting. */
import { formatIpv4, parseIpv4 } from '../../base/ipv4.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { ROLLOUT_ID } from '../../store/tables/release-rollout.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { usesHostOrNone, withTaskAddresses } from '../allocator/networks.ts'
import { usagesFor } from '../plan/measure-node.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import type { Plan, Writable } from '../plan/plan.ts'
import { pairedSlot } from '../state/pair-state.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { hasOneSlot, nodesWithoutPartners } from '../volumes/partners.ts'
import {
  findAbsence,
  isUnneededSuccessor,
  returnWait,
  waitsFor,
} from '../volumes/returning-nodes.ts'
import {
  maybeRecordFound,
  findSlotData,
  hasLocalData,
  locationOf,
} from '../volumes/volume-records.ts'
import { LOAD_FILTERS, explainNoSuitableNode, fitsOn, passes } from './filters.ts'
import {
  preferSameNode,
  usageFor,
  withSharedResources,
  mayTakePlace,
} from './handover-placement.ts'
import { isHomeReady, reservedNodeId, waitingReason } from './home.ts'
import { nodesOfOtherOwners, nodesOfOtherReplicas, nodesOfStandbyCopies } from './other-replicas.ts'
import type { Wait } from './pending-queue.ts'
import type { Ranking } from './ranking.ts'
import { buildRequirements, type TaskRequirements } from './requirements.ts'
import { mayReadNodeLabels } from './template-labels.ts'
import { findHome } from './volume-placement.ts'

const NONE: readonly never[] = []

/** Pending tasks with the same spec. */
interface Group {
  readonly service: Service
  readonly requirements: TaskRequirements
  readonly tasks: readonly Task[]
  /** Receives what the tasks that stay pending are waiting for. */
  readonly wait: Wait
}

/**
 * Places tasks during one pass. Each method stops at the first task that does not fit in the plan,
 * because the remaining tasks have the same size.
 */
export class Placement {
  readonly plan: Plan
  /** Tasks that will be assigned to their home (`nodeId`) once other tasks have stopped there. */
  readonly #awaitingHome: Task[] = []
  /** Listed on first use. */
  #returningNodes: readonly Node[] | undefined

  constructor(plan: Plan) {
    this.plan = plan
  }

  /** Assigns the tasks that have a home, or leaves them pending, and returns the other tasks. */
  placeAtHome(service: Service, tasks: readonly Task[], wait: Wait): readonly Task[] {
    const { plan } = this
    if (tasks.every((task) => isIndependent(plan, task))) return tasks
    const others: Task[] = []
    for (const task of tasks) {
      // The orchestrator is about to delete it.
      if (isUnneededSuccessor(plan, task)) continue
      const home = findHome(plan, service, task)
      if (home === undefined) {
        others.push(task)
        continue
      }
      const requirements = buildRequirements(task, service, plan.store)
      const usage = this.#usageFor(task, home.nodeId)
      if (usage && isHomeReady(plan, task, home) && passes(LOAD_FILTERS, requirements, usage)) {
        if (!this.#assign({ service, requirements, wait }, task, usage)) break
        continue
      }
      this.#reserve({ service, requirements }, task, reservedNodeId(plan, task, home))
      wait.release = true
      wait.reserves ||= home.obstacle === undefined || home.nextNodeId !== undefined
      if (home.retryAtMs !== undefined)
        wait.untilMs = Math.min(wait.untilMs ?? Infinity, home.retryAtMs)
      if (!this.#markPending(task, waitingReason(home))) break
    }
    return others
  }

  #reserve(
    { service, requirements }: Omit<Group, 'tasks' | 'wait'>,
    task: Task,
    nodeId?: string,
  ): void {
    if (nodeId === undefined) return
    const free = this.plan.allocations.usageOf(nodeId)?.free
    const genericResources = free?.grant(requirements.resources) ?? []
    const ports = service.endpoint?.ports ?? []
    this.#awaitingHome.push({ ...task, nodeId, ports, genericResources })
  }

  /** Reserves capacity, for the rest of this pass, for the tasks that wait for their home. */
  reserveHomes(): void {
    for (const task of this.#awaitingHome) this.plan.allocations.reserve(task)
  }

  /** Assigns each task to the best node that has capacity for it. */
  placeOnBest(group: Group, ranking: Ranking): void {
    const { plan } = this
    // A partner that was placed earlier in this pass may have given the task a home.
    const tasks = hasOneSlot(group.service.spec)
      ? this.placeAtHome(group.service, group.tasks, group.wait)
      : group.tasks
    const isRollingOut = upgradingNodeId(plan) !== undefined
    for (const task of tasks) {
      const usage =
        !isRollingOut && isIndependent(plan, task)
          ? ranking.best()
          : this.#choose(group, task, ranking)
      if (usage === undefined) {
        if (this.#leavePending({ ...group, tasks }, task, ranking)) continue
        return
      }
      if (!this.#assign(group, task, usage)) return
      ranking.update(plan.allocations.usageOf(usage.node.id) ?? usage)
    }
  }

  /** Records why no node was chosen for the task. Returns whether the next task may still fit. */
  #leavePending({ requirements, tasks, wait }: Group, task: Task, ranking: Ranking): boolean {
    const { plan } = this
    const passedOver = ranking.best()?.node.id
    if (passedOver !== undefined) {
      const taken = this.#takenNodes(task)
      const obstacle = `node ${hostnameOf(plan, passedOver)} ${taken.get(passedOver)}`
      wait.release = true
      const reason = returnWait(plan, task, passedOver) ?? `no suitable node (${obstacle})`
      return this.#markPending(task, reason)
    }
    const usages = usagesFor(plan, task).map((each) => usageFor(plan, task, each))
    const reason = explainNoSuitableNode(requirements, usages)
    if (mayTakePlace(plan, task)) {
      // The next task may still fit in place of its own predecessor.
      wait.release = true
      return this.#markPending(task, reason)
    }
    this.markAllPending(tasks.slice(tasks.indexOf(task)), reason)
    wait.capacity.push(requirements)
    // A home accepts its task even while it is paused, so a release there could help too.
    wait.release ||= hasLocalData(plan, task)
    return false
  }

  /** Assigns each task to the node that it names, if that node has capacity for it. */
  placeOnNamed(group: Group): void {
    const { requirements, wait } = group
    for (const task of group.tasks) {
      const usage = this.#usageFor(task, task.nodeId)
      if (usage !== undefined && fitsOn(requirements, usage)) {
        if (!this.#assign(group, task, usage)) return
        continue
      }
      wait.release ||= awaitsHandover(task)
      if (wait.capacity.at(-1) !== requirements) wait.capacity.push(requirements)
      const reason = explainNoSuitableNode(requirements, usage === undefined ? [] : [usage])
      if (!this.#markPending(task, reason)) return
    }
  }

  #takenNodes(task: Task): ReadonlyMap<string, string> {
    const { plan } = this
    const rules = [nodesOfOtherReplicas, nodesOfOtherOwners, nodesOfStandbyCopies]
    const nodes = new Map(rules.flatMap((rule) => [...rule(plan, task)]))
    const nodeId = pairedSlot(plan, task)?.standby.nodeId
    return nodeId === undefined ? nodes : nodes.set(nodeId, "has the task's standby")
  }

  #usageFor(task: Task, nodeId: string): NodeUsage | undefined {
    const usage = this.plan.allocations.usageOf(nodeId)
    return usage && usageFor(this.plan, task, usage)
  }

  markAllPending(tasks: readonly Task[], reason: string): void {
    for (const task of tasks) if (!this.#markPending(task, reason)) return
  }

  #choose({ service, requirements }: Group, task: Task, ranking: Ranking): NodeUsage | undefined {
    const takenIds = [...this.#takenNodes(task).keys(), ...this.#nodesWaitingFor(task)]
    const best = this.#best(service, task, ranking, takenIds)
    // The rules for placing new volumes come before the predecessor's node.
    if (!awaitsHandover(task) || (best !== undefined && hasLocalData(this.plan, task))) return best
    const preferred = preferSameNode(this.plan, task, { requirements, ranking }, best)
    return preferred !== undefined && takenIds.includes(preferred.node.id) ? best : preferred
  }

  /**
   * Avoids the nodes on which the slot has abandoned data, those that its partners may not use, and
   * the node that is restarting for a rollout, unless no other node has capacity.
   */
  #best(
    service: Service,
    task: Task,
    ranking: Ranking,
    takenIds: readonly string[],
  ): NodeUsage | undefined {
    const abandoned = findSlotData(this.plan, task)?.abandoned.map(({ nodeId }) => nodeId)
    const upgradingId = upgradingNodeId(this.plan)
    const bestExcept = (nodeIds: readonly string[]): NodeUsage | undefined =>
      ranking.bestExcept([...new Set([...nodeIds, ...takenIds])])
    const names = hasLocalData(this.plan, task) ? locationOf(this.plan, task).volumes : undefined
    const apart = names ? nodesWithoutPartners(this.plan, service, names, task.site) : NONE
    return (
      (apart.length > 0 ? bestExcept(apart) : undefined) ??
      (upgradingId ? bestExcept([upgradingId, ...(abandoned ?? [])]) : undefined) ??
      (abandoned && bestExcept(abandoned)) ??
      (takenIds.length === 0 ? ranking.best() : ranking.bestExcept(takenIds))
    )
  }

  /** Returns the IDs of the nodes that leave the task's slot to a node that may yet return. */
  #nodesWaitingFor(task: Task): readonly string[] {
    const absence = findAbsence(this.plan, task)
    if (absence === undefined) return NONE
    this.#returningNodes ??= this.plan.list('nodes').filter(({ status }) => status.isReturning)
    const nodes = absence.hasData
      ? usagesFor(this.plan, task).map(({ node }) => node)
      : this.#returningNodes
    return nodes.filter((node) => waitsFor(node, absence)).map(({ id }) => id)
  }

  /** Records the reason if it has changed. Returns false if the plan is full. */
  #markPending(task: Task, reason: string): boolean {
    if (task.status.err === reason) return true
    const status = this.plan.status('pending', 'pending task scheduling', reason)
    return this.plan.maybePut('tasks', { ...task, status })
  }

  /** Assigns the task to the node. Returns false if the plan is full. */
  #assign(group: Omit<Group, 'tasks'>, task: Task, usage: NodeUsage): boolean {
    const { plan } = this
    const assigned = assignedTask(plan, group, task, usage)
    if (typeof assigned === 'string') {
      group.wait.release = true
      return this.#markPending(task, assigned)
    }
    if (hasLocalData(plan, task) && !maybeRecordFound(plan, task)) return false
    const written = awaitsHandover(task) ? withSharedResources(plan, assigned) : assigned
    if (!plan.maybePut('tasks', written)) return false
    const address = parseIpv4(assigned.address ?? '')
    if (address !== undefined) plan.observations.recordAddress(assigned.nodeId, address)
    return true
  }
}

/** Returns the task as it would be on the node, or the reason why it gets no address. */
export function assignedTask(
  plan: Plan,
  { service, requirements }: Omit<Group, 'tasks' | 'wait'>,
  task: Task,
  usage: NodeUsage,
): Task | string {
  const { ports = NONE, networks: attachments = NONE } = service.endpoint ?? {}
  const { resources } = requirements
  const networks = attachments.length === 0 ? NONE : withTaskAddresses(plan, attachments)
  if (typeof networks === 'string') return networks
  const status = plan.status('assigned', 'scheduler assigned task to node')
  const assigned: Writable<Task> = { ...task, nodeId: usage.node.id, ports, status }
  if (networks.length > 0) assigned.networks = networks
  if (resources.length > 0) assigned.genericResources = usage.free.grant(resources) ?? []
  if (mayReadNodeLabels(plan, task)) assigned.nodeLabels = usage.node.spec.Labels ?? {}
  if (usesHostOrNone(attachments)) return assigned
  const address = usage.freeAddress(plan.observations.lastAddress(usage.node.id))
  if (address !== undefined) assigned.address = formatIpv4(address)
  return assigned
}

function upgradingNodeId({ store }: Plan): string | undefined {
  return store.get('releaseRollouts', ROLLOUT_ID)?.turn?.nodeId
}

/**
 * Whether the task has no data, predecessor or standby, as is usual for a new replica. It then has
 * no home and no node to avoid, so none of the rules about its slot have to be consulted. A new
 * rule that affects such a task must be added here and to `testing/planner-oracle.ts`.
 */
export function isIndependent(plan: Plan, task: Task): boolean {
  return (
    task.predecessor === undefined &&
    task.handover === undefined &&
    !hasLocalData(plan, task) &&
    !plan.indexes.standbys.has(task.serviceId)
  )
}
