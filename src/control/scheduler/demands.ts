/** Finds the pending tasks for which standbys have to make room. */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { nodesOfTasks } from '../state/late-slots.ts'
import type { Plan } from '../plan/plan.ts'
import { returnWait } from '../volumes/returning-nodes.ts'
import { LOAD_FILTERS, passes } from './filters.ts'
import { measureNode } from '../plan/measure-node.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { isStandby, shouldRun } from '../model/task-state.ts'
import { STATIC_FILTERS } from './node-filters.ts'
import { buildRequirements, type TaskRequirements } from './requirements.ts'
import { findHome, mustMove } from './volume-placement.ts'
import { pairedSlot } from '../state/pair-state.ts'
import { isAtSite } from '../model/site-slots.ts'

/** The tasks of one service are alike, apart from their sites and the nodes with their data. */
const TASKS_PER_SERVICE = 8

export function findDemands(plan: Plan): Demand[] {
  const serviceIds = new Set([...plan.indexes.pendingTasks.groups(), ...plan.servicesWithNewTasks])
  return [...serviceIds].toSorted().flatMap((id) => {
    const service = plan.get('services', id)
    if (service === undefined || !isAllocated(service)) return []
    const bySite = Map.groupBy(plan.pendingTasks(id), ({ site }) => site)
    const tasks = [...bySite.values()].flatMap((alike) => alike.slice(0, TASKS_PER_SERVICE))
    return tasks.map((task) => new Demand(plan, service, task))
  })
}

/** The room that a pending task needs, once the tasks that are stopping have ended. */
export class Demand {
  readonly #plan: Plan
  readonly #task: Task
  readonly #requirements: TaskRequirements
  readonly #allows: (nodeId: string) => boolean

  constructor(plan: Plan, service: Service, task: Task) {
    this.#plan = plan
    this.#task = task
    this.#requirements = buildRequirements(task, service, plan.store)
    this.#allows = allowedNodes(plan, service, task)
  }

  /** Whether a new standby would take room on the node that the task could have. */
  isBlockedBy(standby: Task, node: Node): boolean {
    return this.#fits(node, []) && !this.#fits(node, [...this.#standbysOn(node), standby])
  }

  /** Returns the standbys that must be retired before the task can be placed. */
  obstacles(mayRetire: (standby: Task) => boolean): readonly Task[] {
    const plan = this.#plan
    if (this.#task.status.err === undefined) return []
    // A pair has no moves, so it ends when its data has to go anywhere else.
    const own = pairedSlot(plan, this.#task)?.standby
    if (own !== undefined && mustMove(plan, this.#task))
      return plan.list('nodes').some((node) => this.#fits(node, [])) && mayRetire(own) ? [own] : []
    const { standbys } = plan.indexes
    const all = [...standbys.groups()].flatMap((id) => standbys.members(id).toArray())
    const [fewest] = nodesOfTasks(plan.store, all)
      .map((node) => this.#obstaclesOn(node, mayRetire))
      .filter(({ length }) => length > 0)
      .toSorted((a, b) => a.length - b.length)
    const hasCapacity = (node: Node): boolean => this.#fits(node, this.#standbysOn(node))
    return fewest === undefined || plan.list('nodes').some(hasCapacity) ? [] : fewest
  }

  #obstaclesOn(node: Node, mayRetire: (standby: Task) => boolean): Task[] {
    if (!this.#fits(node, [])) return []
    const standbys = this.#standbysOn(node)
    const spare = standbys.filter(mayRetire)
    const kept = standbys.filter((standby) => !spare.includes(standby))
    if (!this.#fits(node, kept)) return []
    for (const standby of spare) if (this.#fits(node, [...kept, standby])) kept.push(standby)
    return spare.filter((standby) => !kept.includes(standby))
  }

  #standbysOn({ id }: Node): Task[] {
    return this.#plan.tasksOfNode(id).filter((task) => isStandby(task) && shouldRun(task))
  }

  /** Whether the task would fit on the node if that had exactly these standbys. */
  #fits(node: Node, standbys: readonly Task[]): boolean {
    const isOwn = (other: Task): boolean => slotKey(other) === slotKey(this.#task)
    if (!isAtSite(node, this.#task.site)) return false
    if (!this.#allows(node.id) || standbys.some(isOwn)) return false
    if (!passes(STATIC_FILTERS, this.#requirements, new NodeUsage(node))) return false
    const usage = measureNode(
      this.#plan,
      node,
      (other) => shouldRun(other) && !isStandby(other) && !isOwn(other),
    )
    for (const standby of standbys) usage.add(standby)
    return passes(LOAD_FILTERS, this.#requirements, usage)
  }
}

function allowedNodes(plan: Plan, service: Service, task: Task): (nodeId: string) => boolean {
  if (task.nodeId !== '') return (id) => id === task.nodeId
  const home = findHome(plan, service, task)
  if (home === undefined) return (id) => returnWait(plan, task, id) === undefined
  const onlyId = home.obstacle === undefined ? home.nodeId : home.nextNodeId
  return onlyId === undefined && mustMove(plan, task) ? () => true : (id) => id === onlyId
}
