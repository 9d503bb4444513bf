/** Finds the pending tasks for which standbys have to make room. */
import { pairDefinedBy } from '../../store/specs/standby.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { Plan } from '../plan.ts'
import { returnWait } from '../returning-nodes.ts'
import {
  LOAD_FILTERS,
  STATIC_FILTERS,
  buildRequirements,
  passes,
  type TaskRequirements,
} from '../scheduler/filters.ts'
import { measureNode } from '../scheduler/measure-node.ts'
import { NodeUsage } from '../scheduler/node-usage.ts'
import { shouldRun } from '../task-state.ts'
import { findHome, mustMove } from '../volumes/volume-placement.ts'
import { pairedSlot } from './pair-state.ts'

/** The tasks of one service are alike, apart from the nodes that have their data. */
const TASKS_PER_SERVICE = 8

export function findDemands(plan: Plan): Demand[] {
  const serviceIds = new Set([...plan.indexes.pendingTasks.groups(), ...plan.servicesWithNewTasks])
  return [...serviceIds].toSorted().flatMap((id) => {
    const service = plan.get('services', id)
    if (service === undefined || !isAllocated(service)) return []
    const tasks = plan.pendingTasks(id).slice(0, TASKS_PER_SERVICE)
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

  /** Whether the task would fit on the node if that had no standbys other than `kept`. */
  couldUse(node: Node, kept: readonly Task[] = []): boolean {
    if (!this.#allows(node.id) || !passes(STATIC_FILTERS, this.#requirements, new NodeUsage(node)))
      return false
    const isOwn = (other: Task): boolean => slotKey(other) === slotKey(this.#task)
    if (kept.some(isOwn)) return false
    const usage = measureNode(this.#plan, node, (other) => {
      return other.standby === undefined ? shouldRun(other) && !isOwn(other) : kept.includes(other)
    })
    return passes(LOAD_FILTERS, this.#requirements, usage)
  }

  /** Returns the standbys that must be retired before the task can be placed. */
  obstacles(mayRetire: (standby: Task) => boolean): readonly Task[] {
    const plan = this.#plan
    const nodes = plan.list('nodes').filter((node) => this.couldUse(node))
    // A pair has no moves, so it ends when its data has to go anywhere else.
    const own = pairedSlot(plan, this.#task)?.standby
    if (own !== undefined && nodes.length > 0 && mustMove(plan, this.#task))
      return [own].filter(mayRetire)
    const options = nodes.flatMap((node) => {
      const standbys = plan.tasksOfNode(node.id).filter((task) => pairDefinedBy(task))
      const kept = standbys.filter((standby) => !mayRetire(standby))
      if (!this.couldUse(node, kept)) return []
      for (const standby of standbys)
        if (this.couldUse(node, [...kept, standby])) kept.push(standby)
      return [standbys.filter((standby) => !kept.includes(standby))]
    })
    return options.toSorted((a, b) => a.length - b.length)[0] ?? []
  }
}

function allowedNodes(plan: Plan, service: Service, task: Task): (nodeId: string) => boolean {
  if (task.nodeId !== '') return (id) => id === task.nodeId
  const home = findHome(plan, service, task)
  if (home === undefined) return (id) => returnWait(plan, task, id) === undefined
  const onlyId = home.obstacle === undefined ? home.nodeId : home.nextNodeId
  return onlyId === undefined && mustMove(plan, task) ? () => true : (id) => id === onlyId
}
