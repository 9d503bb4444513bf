/** Gives each node's verdict on one task: what rejects the node, or how it ranks. */
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Observations } from '../plan/observations.ts'
import { rankNodes, type RankedNode } from '../scheduler/ranking.ts'
import { shouldRun } from '../model/task-state.ts'
import { nodesOfOtherReplicas } from '../scheduler/other-replicas.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { buildRequirements } from '../scheduler/requirements.ts'
import { findHome } from '../scheduler/volume-placement.ts'
import { findSlotData } from '../volumes/volume-records.ts'
import { asSeenBy, type Demand } from './demands.ts'
import { EFFORT, findObstacles, type Obstacle } from './obstacles.ts'
import type { Situation } from './trial.ts'

const HOSTNAME_ORDER = new Intl.Collator('en', { numeric: true })

interface Rank extends Omit<RankedNode, 'usage'> {
  readonly rank: number
  /** Whether the slot abandoned data on the node, which makes the node a last resort. */
  readonly hasOldData: boolean
}

export interface Verdict {
  readonly node: Node
  /** Empty if the node accepts the task. */
  readonly obstacles: readonly Obstacle[]
  /** Absent if the node is rejected, and for a global service, for which there is no choice. */
  readonly ranking?: Rank
}

/** Returns the accepting nodes in the scheduler's order, then the others, nearest miss first. */
export function judgeNodes(
  { plan, service, loads }: Situation,
  demand: Demand,
  observations: Observations,
): Verdict[] {
  const { task } = demand
  const requirements = buildRequirements(task, service, plan.store)
  const home = demand.nodeId === undefined ? undefined : findHome(plan, service, task)
  const elsewhere = (home ? [home] : []).map(({ hostname, volumes }) => {
    return {
      filter: 'volume',
      text: `needs ${formatVolumes(volumes)} on ${hostname}`,
      remedies: [],
    }
  })
  const taken = home ? undefined : nodesOfOtherReplicas(plan, task)
  const isOwn = (other: Task): boolean => other.serviceId === service.id && shouldRun(other)
  const judged = loads.map((stored) => {
    const load = asSeenBy(demand, stored)
    // A global service needs only one task on each node.
    const isServed = task.slot === 0 && load.node.status.state !== 'down' && load.tasks.some(isOwn)
    const text = taken?.get(load.node.id)
    const obstacles = [
      ...(text === undefined ? [] : [{ filter: 'volume', text, remedies: [] }]),
      ...(load.node.id === home?.nodeId ? [] : elsewhere),
      ...(isServed ? [] : findObstacles(requirements, load)),
    ]
    return { node: load.node, obstacles }
  })
  const accepted = judged.filter(({ obstacles }) => obstacles.length === 0)
  const rejected = judged
    .filter(({ obstacles }) => obstacles.length > 0)
    .toSorted((a, b) => distance(a) - distance(b) || byHostname(a, b))
  if (task.slot === 0) return [...accepted.toSorted(byHostname), ...rejected]
  const usable = loads.filter(({ node }) =>
    taken ? !taken.has(node.id) : node.id === home?.nodeId,
  )
  const abandoned = new Set(findSlotData(plan, task)?.abandoned.map(({ nodeId }) => nodeId))
  const ranked = rankNodes(
    requirements,
    usable.map((load) => asSeenBy(demand, load).usage),
    (nodeId) => observations.recentFailures(nodeId, task, plan.context.nowMs),
  )
    .map((entry) => ({ ...entry, hasOldData: abandoned.has(entry.usage.node.id) }))
    .toSorted((a, b) => Number(a.hasOldData) - Number(b.hasOldData))
    .map(({ usage: { node }, ...score }, index) => {
      return { node, obstacles: [], ranking: { ...score, rank: index + 1 } }
    })
  return [...ranked, ...rejected]
}

/** Estimates the effort to make the node accept the task. */
function distance({ obstacles }: Verdict): number {
  const efforts = obstacles.map(({ remedies }) => {
    return Math.min(EFFORT.dataLoss, ...remedies.map(({ effort }) => effort))
  })
  return efforts.reduce((sum, effort) => sum + effort, 0)
}

function byHostname({ node: a }: Verdict, { node: b }: Verdict): number {
  return HOSTNAME_ORDER.compare(a.description.hostname, b.description.hostname)
}
