/** Tells the leader's node monitor whether each member is participating, and if not, why. */
import type { Clock } from '../../base/clock.ts'
import type { Reachability } from '../../control/planner/node-planner.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { HistoryWatch } from './history-watch.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'
import type { OutageNotices } from './outage-notices.ts'

interface Components {
  readonly mesh: Pick<Mesh, 'peer'>
  readonly formats: MemberFormats
  readonly histories: HistoryWatch
  readonly notices: OutageNotices
  readonly clock: Clock
}

/**
 * Builds the node monitor's view of the members. A connected member counts as unreachable if it
 * cannot or does not follow the leader's log.
 */
export function buildReachability(
  { mesh, formats, histories, notices, clock }: Components,
  self: string,
): Reachability {
  return {
    lastReachableMs: (id) => {
      if (id === self) return clock.monotonicMs()
      if (formats.isBehind(id) || !histories.follows(id)) return undefined
      const peer = mesh.peer(id)
      return peer?.reachable === true ? clock.monotonicMs() : peer?.sinceMs
    },
    outageOf: (id) => {
      if (id === self) return undefined
      return formats.reasonOf(id) ?? notices.reasonOf(id) ?? histories.reasonOf(id)
    },
    isRestarting: (id) => notices.isStopped(id),
    isUnseen: (id) => mesh.peer(id)?.isUnseen === true,
  }
}
