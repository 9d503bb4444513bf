/** Combines the stored record of a pair with what its nodes have said since. */
import { pairReportOf, partnerOf, primaryIn, type Pair } from '../../store/specs/standby.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { KnownSide, SideSurvey } from './side-survey.ts'

export interface PairNode {
  readonly nodeId: string
  readonly side: KnownSide | undefined
  readonly isSilent: boolean
}

export interface LivePair {
  /** The highest turn that this node has heard of. */
  readonly turn: number
  readonly primary: PairNode
  readonly standby: PairNode
}

export function livePair(store: StoreView, survey: SideSurvey, pair: Pair): LivePair {
  const describe = (nodeId: string): PairNode => {
    return { nodeId, side: survey.sideOf(pair.id, nodeId), isSilent: survey.isSilent(nodeId) }
  }
  const [first, second] = [describe(pair.primaryNodeId), describe(pair.standbyNodeId)]
  const reports = store
    .find('tasks', 'slot', slotKey(pair))
    .filter(({ nodeId }) => partnerOf(pair, nodeId) !== undefined)
    .map((task) => pairReportOf(task, pair.id))
  const turn = Math.max(
    ...[pair, first.side, second.side, ...reports].map((each) => each?.turn ?? 0),
  )
  return primaryIn(pair, turn) === first.nodeId
    ? { turn, primary: first, standby: second }
    : { turn, primary: second, standby: first }
}

/** The standby knows best. An answer from an earlier turn may describe the other node's copy. */
export function bestSide({ turn, primary, standby }: LivePair): PairNode['side'] {
  const sides = [standby.side, primary.side].filter((each) => each?.turn === turn)
  return sides.find((each) => each?.isCurrent) ?? sides[0]
}

/** Whether the standby has learned from the primary's keeper that the task is running. */
export function isPrimaryConfirmed({ standby: { side } }: LivePair): boolean {
  return side?.isCurrent === true && side.isPartnerServing === true
}
