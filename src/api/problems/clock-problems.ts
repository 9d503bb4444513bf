/** Finds the nodes whose wall clocks differ from the rest of the swarm, or have jumped back. */
import { EARLIEST_TIME_MS, isClockBehind, type Clock } from '../../base/clock.ts'
import type { ClockOffset } from '../../cluster/interfaces.ts'
import { durationText } from '../../formats/quantity.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

const SKEW_MS_MAX = 10_000

/** This node's own record may be out of date, so `own` takes its place. */
export function floorProblems(
  nodes: readonly Node[],
  own: { readonly nodeId: string; readonly clock: Clock },
): Problem[] {
  const isBehind = ({ id, status, description }: Node): boolean =>
    id === own.nodeId
      ? isClockBehind(own.clock)
      : status.state === 'ready' && description.isClockBehind === true
  return nodes.filter(isBehind).map(({ id, description: { hostname } }) => ({
    Kind: 'clock-behind',
    SubjectID: id,
    Subject: hostname,
    State: 'at risk',
    Reason: 'its clock has jumped back, so its schedules continue from the last time that it knew',
    Advice:
      `give ${hostname} a time server, or set its clock with date --set; if the clock is right, ` +
      'delete the file time-floor in its data directory and restart the daemon',
  }))
}

/**
 * The reference is the median of the clocks that are set, so that every manager names the same
 * nodes, including itself. Of two clocks it is the later one, because a machine without a battery
 * falls behind.
 */
export function clockProblems(
  store: Pick<StoreView, 'get'>,
  peers: readonly ClockOffset[],
  { nodeId, nowMs }: { readonly nodeId: string; readonly nowMs: number },
): Problem[] {
  const own = { nodeId, aheadMs: 0, errorMs: 0 }
  const clocks = [own, ...peers].toSorted((a, b) => a.aheadMs - b.aheadMs)
  const set = clocks.filter(({ aheadMs }) => nowMs + aheadMs >= EARLIEST_TIME_MS)
  const trusted = set.length > 0 ? set : clocks
  const reference = trusted[Math.floor(trusted.length / 2)] ?? own
  const nameOf = ({ nodeId: id }: ClockOffset): string =>
    store.get('nodes', id)?.description.hostname ?? id
  const others = clocks.length === 2 ? `the clock of ${nameOf(reference)}` : "the swarm's time"
  return clocks.flatMap((clock) => {
    const aheadMs = clock.aheadMs - reference.aheadMs
    if (Math.abs(aheadMs) - clock.errorMs - reference.errorMs <= SKEW_MS_MAX) return []
    const amount = durationText(Math.round(Math.abs(aheadMs) / 1000) * 1000).toLowerCase()
    return {
      Kind: 'clock-skew',
      SubjectID: clock.nodeId,
      Subject: nameOf(clock),
      State: 'at risk',
      Reason: `its clock is ${amount} ${aheadMs > 0 ? 'ahead of' : 'behind'} ${others}`,
      Advice: "synchronise the nodes' clocks; at an offline site, use chrony's orphan mode",
    }
  })
}
