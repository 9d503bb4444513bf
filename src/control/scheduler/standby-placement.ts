/** Chooses the node of a standby. A standby is created on its node, and is never pending. */
import { defined } from '../../base/assert.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { holdsResources, slotKey, type Task, type TaskStandby } from '../../store/tables/tasks.ts'
import { isDrained } from '../model/node-condition.ts'
import { overlaps, ownersOf } from '../model/shared-volumes.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { usagesFor } from '../plan/measure-node.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import type { Plan } from '../plan/plan.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { replacementSource } from '../state/slot-spec.ts'
import { buildTask } from '../state/slots.ts'
import { reportOf } from '../volumes/claims.ts'
import { allowsNode } from '../volumes/partners.ts'
import { locationOf } from '../volumes/volume-records.ts'
import type { Demand } from './demands.ts'
import { LOAD_FILTERS, passes, rejectionReason } from './filters.ts'
import { usageWithout } from './handover-placement.ts'
import { assignedTask } from './placement.ts'
import { rankNodes } from './ranking.ts'
import { buildRequirements, type TaskRequirements } from './requirements.ts'

export function isSameSite(plan: Plan, nodeId: string, otherId: string): boolean {
  return siteOf(plan.get('nodes', nodeId)) === siteOf(plan.get('nodes', otherId))
}

/** Judges nodes for the standby of one primary, against one state of the plan. */
export class StandbyPlacement {
  readonly #context: ServiceContext
  readonly #primary: Task
  readonly #requirements: TaskRequirements
  readonly #volumes: readonly string[]

  constructor(context: ServiceContext, primary: Task) {
    const { plan, service } = context
    const seed = {
      id: primary.id,
      number: primary.slot,
      nodeId: '',
      desiredState: 'running',
      mayBeCanary: true,
    } as const
    const task = buildTask(plan, replacementSource(plan.store, service, primary), seed)
    this.#context = context
    this.#primary = primary
    this.#requirements = buildRequirements(task, service, plan.store)
    this.#volumes = locationOf(plan, primary).volumes
  }

  /**
   * Prefers a node without recent failures, then one with a copy, and then the scheduler's choice.
   */
  bestNodeId(demands: readonly Demand[]): string | undefined {
    const { plan, service, observations } = this.#context
    const { task } = this.#requirements
    const failures = (id: string): number =>
      observations.recentFailures(id, task, plan.context.nowMs)
    const usages = usagesFor(plan, task).filter(({ node }) => {
      // A standby with an earlier spec is retired too if the service's constraints exclude its
      // node.
      if (!allowsNode(plan, service, node.id)) return false
      return node.id !== this.#primary.nodeId && isSameSite(plan, node.id, this.#primary.nodeId)
    })
    return rankNodes(this.#requirements, usages, failures)
      .map(({ usage }) => usage.node)
      .toSorted(
        (a, b) => failures(a.id) - failures(b.id) || this.#dataRank(a.id) - this.#dataRank(b.id),
      )
      .find((node) => {
        const tasks = plan.tasksOfNode(node.id).filter(holdsResources)
        if (tasks.some((other) => this.#isOwn(other)) || this.#isNameTaken(node.id)) return false
        const standby = this.#assignedTo(node.id)
        return standby !== undefined && !demands.some((demand) => demand.isBlockedBy(standby, node))
      })?.id
  }

  /** Whether a new standby fits in place of the slot's tasks on the node, even if that is down. */
  canStayOn(nodeId: string): boolean {
    const usage = this.#usageOn(nodeId)
    if (usage === undefined || isDrained(this.#context.plan, nodeId)) return false
    return rejectionReason(this.#requirements, usage) === undefined && !this.#isNameTaken(nodeId)
  }

  /** Whether the node is a member, and has the resources and the ports that a new standby needs. */
  hasCapacityOn(nodeId: string): boolean {
    const usage = this.#usageOn(nodeId)
    return usage !== undefined && passes(LOAD_FILTERS, this.#requirements, usage)
  }

  /** Returns a new standby on the node, or undefined if it would get no address. */
  standbyOn(nodeId: string, standby: TaskStandby): Task | undefined {
    const task = this.#assignedTo(nodeId)
    return task && { ...task, id: this.#context.plan.newId(), standby }
  }

  #assignedTo(nodeId: string): Task | undefined {
    const { plan, service } = this.#context
    const group = { service, requirements: this.#requirements }
    const usage = defined(this.#usageOn(nodeId), 'a member')
    const task = assignedTask(plan, group, group.requirements.task, usage)
    return typeof task === 'string' ? undefined : task
  }

  #usageOn(nodeId: string): NodeUsage | undefined {
    const { plan } = this.#context
    const usage = plan.allocations.usageOf(nodeId)
    const own = plan.tasksOfNode(nodeId).filter((task) => this.#isOwn(task) && !isUnassigned(task))
    return usage && usageWithout(plan, usage, own)
  }

  #isOwn(task: Task): boolean {
    return slotKey(task) === slotKey(this.#primary)
  }

  #isNameTaken(nodeId: string): boolean {
    const { plan } = this.#context
    if (this.#volumes.length === 0) return false
    const isOwned = ownersOf(plan.store, nodeId, this.#volumes).some(({ id }) => {
      return plan.get('slotVolumes', id)?.current.nodeId === nodeId
    })
    const others = plan.tasksOfNode(nodeId).filter((task) => shouldRun(task) && !this.#isOwn(task))
    return isOwned || others.some((task) => overlaps(locationOf(plan, task).volumes, this.#volumes))
  }

  /** Versions of the slot's own volumes rank first, and other data under their names last. */
  #dataRank(nodeId: string): number {
    const { store } = this.#context.plan
    let rank = 0
    for (const name of this.#volumes) {
      const [found, own] = [nodeId, this.#primary.nodeId].map((id) => reportOf(store, id, name))
      if (found !== undefined) rank += found.version.volumeId === own?.version.volumeId ? -1 : 1
    }
    return rank
  }
}
