/**
 * Builds rankings within a budget of nodes for each pass, and keeps the latest one for as long as
 * it is needed. In a swarm with more nodes than the budget, one ranking takes several passes.
 */
import type { Service } from '../../store/tables/services.ts'
import type { Allocations } from '../plan/allocations.ts'
import { usagesFor } from '../plan/measure-node.ts'
import type { Plan } from '../plan/plan.ts'
import { emptyRanking, type Ranking } from './ranking.ts'
import type { TaskRequirements } from './requirements.ts'

interface Cached {
  /** The service and the spec versions that the ranking is for. */
  readonly key: string
  readonly ranking: Ranking
  /** IDs of the nodes that the ranking has not seen yet. */
  readonly unranked: string[]
  /** IDs of the nodes that may have changed since the ranking saw them. */
  readonly stale: Set<string>
}

function refresh(ranking: Ranking, nodeIds: readonly string[], allocations: Allocations): void {
  for (const nodeId of nodeIds) {
    const usage = allocations.usageOf(nodeId)
    if (usage === undefined) ranking.remove(nodeId)
    else ranking.update(usage)
  }
}

export class RankingCache {
  readonly #nodesMax: number
  #cached: Cached | undefined
  /** Number of nodes that the current pass has added to rankings. */
  #nodesRanked = 0
  /** ID of the last service that received a ranking in the current pass. */
  #servedId: string | undefined

  constructor(nodesMax: number) {
    this.#nodesMax = nodesMax
  }

  /** Whether a ranking has been started and needs another pass. */
  get #isUnfinished(): boolean {
    return this.#cached !== undefined && this.#cached.unranked.length > 0
  }

  /** Call when a node or its load has changed. */
  markStale(nodeId: string): void {
    this.#cached?.stale.add(nodeId)
  }

  clear(): void {
    this.#cached = undefined
  }

  /** Returns the ranking for a group of tasks, or undefined if it must wait for a later pass. */
  get(plan: Plan, service: Service, requirements: TaskRequirements): Ranking | undefined {
    if (requirements.task.site !== undefined) return this.#rankSite(plan, requirements)
    const { task, trial } = requirements
    const key = `${service.id}/${service.specVersion}/${task.specVersion}/${trial !== undefined}`
    // A service's other groups ignore the budget, because one pass must rank all of them.
    const budget = this.#servedId === service.id ? Infinity : this.#nodesMax - this.#nodesRanked
    if (this.#cached?.key !== key) {
      const isTooLate = this.#nodesRanked > 0 && plan.allocations.nodeCount > budget
      if (this.#isUnfinished || isTooLate) return undefined
      const nodeIds = [...plan.indexes.allocations.nodeIds()]
      const empty = emptyRanking(plan, requirements)
      this.#cached = { key, ranking: empty, unranked: nodeIds, stale: new Set() }
    }
    const { ranking, unranked, stale } = this.#cached
    const added = unranked.splice(0, budget)
    this.#nodesRanked += added.length
    refresh(ranking, [...added, ...stale, ...plan.allocations.nodeIds()], plan.allocations)
    stale.clear()
    if (unranked.length > 0) return undefined
    this.#servedId = service.id
    return ranking
  }

  /** Call at the end of each pass. */
  finishPass(plan: Plan): void {
    const isLarge = plan.allocations.nodeCount > this.#nodesMax
    const isStillBuilding = isLarge && this.#nodesRanked > 0
    // An unfinished ranking that made no progress is no longer wanted, and would block others.
    const isNeeded = isStillBuilding || (plan.truncated && !this.#isUnfinished)
    if (!isNeeded) this.clear()
    // The ranking has seen the plan's own copies of these nodes.
    for (const nodeId of plan.allocations.nodeIds()) this.markStale(nodeId)
    this.#nodesRanked = 0
    this.#servedId = undefined
  }

  /** The rankings of all sites together examine each node only once, so they need no budget. */
  #rankSite(plan: Plan, requirements: TaskRequirements): Ranking {
    const ranking = emptyRanking(plan, requirements)
    for (const usage of usagesFor(plan, requirements.task)) ranking.update(usage)
    return ranking
  }
}
