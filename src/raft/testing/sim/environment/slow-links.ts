/**
 * Simulates slow links: satellite latency between all members, and metered links where every
 * heartbeat costs money. Each member derives its timeouts from its own link estimates, which differ
 * between members. Leases and votes must be safe despite these differences.
 */
import type { Line, ServerId } from '../../../runtime/interfaces.ts'
import { Rng } from '../rng.ts'
import { electionMs, type Plan } from '../plan.ts'
import type { NetworkProfile } from './sim-network.ts'

/** Fraction of seeds that use slow links. */
const SLOW_LINKS_PROBABILITY = 0.15
/** How many round trips late a message may be, as in the mesh (`mesh/links/rtt-estimator.ts`). */
const LATE_ROUND_TRIPS = 10
/**
 * Range of the random factor that is applied to each member's estimate of how late a message may
 * be.
 */
const ESTIMATE_FACTOR_RANGE = [0.2, 1.5] as const

/** Returns `plan`, with slow links added for some seeds. */
export function withSlowLinks(plan: Plan, rng: Rng): Plan {
  if (plan.scenario !== undefined || !rng.chance(SLOW_LINKS_PROBABILITY)) return plan
  const electionTimeoutMs = electionMs(plan)
  const delayMs = electionTimeoutMs * rng.between(0.1, 0.6)
  const network = {
    ...plan.network,
    minDelayMs: delayMs,
    meanDelayMs: delayMs / 10,
    loss: rng.pick([0, 0.05, 0.1]),
    capacity: 1000,
  }
  return { ...plan, network, slowLinks: { beatMs: rng.pick([0, 0.5, 1]) * electionTimeoutMs } }
}

/** Returns the estimate that `from` has for its link to `to` under the current network profile. */
export function estimateLink(
  { slowLinks }: Plan,
  { seed, profile }: { readonly seed: number; readonly profile: NetworkProfile },
  [from, to]: readonly [from: ServerId, to: ServerId],
): Line | undefined {
  if (slowLinks === undefined) return undefined
  const roundTripMs = 2 * (profile.minDelayMs + profile.meanDelayMs)
  const factor = new Rng(seed, `belief ${from}>${to}`).between(...ESTIMATE_FACTOR_RANGE)
  const isMetered = new Rng(seed, `price ${[from, to].toSorted().join('-')}`).chance(0.3)
  return {
    lateMs: factor * LATE_ROUND_TRIPS * roundTripMs,
    beatMs: isMetered ? slowLinks.beatMs : 0,
  }
}
