/**
 * Runs over slow lines: satellites between all members, and lines where each heartbeat costs. Every
 * member reckons its timeouts from what it believes of its lines, and no two believe the same:
 * leases and votes must be safe all the same.
 */
import type { Line, ServerId } from '../../runtime/ports.ts'
import { Dice } from '../dice.ts'
import { electionMs, type Plan } from '../plan.ts'
import type { NetworkProfile } from './sim-network.ts'

/** Part of the seeds that are about slow lines. */
const SEEDS = 0.15
/** Round trips that something may be late, as a mesh reckons (`mesh/links/round-trips.ts`). */
const LATE_ROUND_TRIPS = 10
/** How much of that a member believes, at least and at most. */
const BELIEF = [0.2, 1.5] as const

/** `plan` over slow lines, perhaps. */
export function withSlowLines(plan: Plan, dice: Dice): Plan {
  if (plan.focus !== undefined || !dice.chance(SEEDS)) return plan
  const unitMs = electionMs(plan)
  const delayMs = unitMs * dice.between(0.1, 0.6)
  const network = {
    ...plan.network,
    minDelayMs: delayMs,
    meanDelayMs: delayMs / 10,
    loss: dice.pick([0, 0.05, 0.1]),
    capacity: 1000,
  }
  return { ...plan, network, slowLines: { beatMs: dice.pick([0, 0.5, 1]) * unitMs } }
}

/** What `from` believes of its line to `to`, in the weather of the moment. */
export function believedLine(
  { slowLines }: Plan,
  { seed, profile }: { readonly seed: number; readonly profile: NetworkProfile },
  [from, to]: readonly [from: ServerId, to: ServerId],
): Line | undefined {
  if (slowLines === undefined) return undefined
  const roundTripMs = 2 * (profile.minDelayMs + profile.meanDelayMs)
  const belief = new Dice(seed, `belief ${from}>${to}`).between(...BELIEF)
  const isCostly = new Dice(seed, `price ${[from, to].toSorted().join('-')}`).chance(0.3)
  return {
    lateMs: belief * LATE_ROUND_TRIPS * roundTripMs,
    beatMs: isCostly ? slowLines.beatMs : 0,
  }
}
