/**
 * Generates the operations that run alongside the faults: lease reads, isolating a leader whose
 * lease may still be valid, staging, restores, option reloads and graceful shutdowns. Operations
 * use their own random number generator and are added for only some seeds, so the runs of other
 * seeds are unaffected.
 *
 * With leases enabled, clock drift stays within the bound that `runtime/reads/lease.ts` allows and
 * only the wall clock jumps. Under those conditions, reads must be linearizable.
 */
import type { Rng } from '../rng.ts'
import { electionMs, type Plan, type OperationsPlan, type OperationKind } from '../plan.ts'
import { PRELUDES, SOURCE_BEHAVIOURS, type Action, type Operation } from './actions.ts'

const OPERATIONS: ReadonlySet<string> = new Set([
  'leaseRead',
  'leaseRace',
  'wallClock',
  'stage',
  'restore',
  'reload',
  'leave',
  'boundedRead',
] satisfies Operation['type'][])

/** Whether `action` is executed by `Operators`. */
export function isOperatorAction(action: Action): action is Operation {
  return OPERATIONS.has(action.type)
}

/** Fraction of seeds with bounded reads, and their mean interval in election timeouts. */
const BOUNDED_READS_PROBABILITY = 0.2
const MEAN_BOUNDED_READ_INTERVAL = 0.15
/** Fraction of seeds with operations, and the fraction of those that use leases. */
const OPERATIONS_PROBABILITY = 0.6
const LEASES_PROBABILITY = 0.75
/** Probability that a kind of operation is disabled for a run. */
const DISABLED_PROBABILITY = 0.4
/** Maximum clock drift with leases. The rates of any two clocks then differ by at most a tenth. */
export const LEASE_DRIFT = 0.05
const NODE_INDEX_RANGE = 840

/** Returns `plan`, with operations added for some seeds. */
export function withOperations(plan: Plan, rng: Rng): Plan {
  if (plan.operations !== undefined || !rng.chance(OPERATIONS_PROBABILITY)) return plan
  const leases = rng.chance(LEASES_PROBABILITY)
  const weight = (max: number): number =>
    rng.chance(DISABLED_PROBABILITY) ? 0 : rng.between(0, max)
  const operations: OperationsPlan = {
    leases,
    heartbeatTicks: randomHeartbeatTicks(plan, rng),
    meanInterval: rng.between(0.4, 2),
    weights: {
      leaseRead: leases ? rng.between(1, 4) : 0,
      leaseRace: leases ? rng.between(1, 6) : 0,
      stage: weight(3),
      restore: weight(2),
      reload: weight(1),
      leave: weight(2),
    },
  }
  return { ...plan, drift: leases ? Math.min(plan.drift, LEASE_DRIFT) : plan.drift, operations }
}

/** Adds the plan's operations to `actions`, and limits clock faults if leases are enabled. */
export function addOperations(actions: readonly Action[], plan: Plan, rng: Rng): readonly Action[] {
  const { operations } = plan
  if (operations === undefined) return actions
  const adjusted = operations.leases
    ? actions.map((action) => limitClockFault(action, rng))
    : actions
  const generated: Action[] = []
  const electionTimeoutMs = electionMs(plan)
  const kinds = Object.entries(operations.weights) as [OperationKind, number][]
  for (let atMs = electionTimeoutMs; ;) {
    atMs += rng.exponential(operations.meanInterval * electionTimeoutMs)
    if (atMs >= plan.durationInTimeouts * electionTimeoutMs) break
    const kind = pickWeighted(kinds, rng)
    if (kind !== undefined) generated.push(randomOperation(kind, { rng, plan, atMs }))
  }
  return [...adjusted, ...generated].toSorted((a, b) => a.atMs - b.atMs)
}

/** For some seeds, adds bounded reads on leaders, followers and isolated nodes. */
export function addBoundedReads(
  actions: readonly Action[],
  plan: Plan,
  rng: Rng,
): readonly Action[] {
  if (!rng.chance(BOUNDED_READS_PROBABILITY)) return actions
  const electionTimeoutMs = electionMs(plan)
  const boundMs = electionTimeoutMs * rng.pick([0.3, 1, 3])
  const generated: Action[] = []
  for (
    let at = 1;
    at < plan.durationInTimeouts;
    at += rng.exponential(MEAN_BOUNDED_READ_INTERVAL)
  ) {
    generated.push({
      atMs: at * electionTimeoutMs,
      type: 'boundedRead',
      target: rng.chance(0.2) ? 'leader' : rng.integer(0, NODE_INDEX_RANGE - 1),
      key: rng.integer(1, plan.keys),
      boundMs,
      waitMs: rng.chance(0.3) ? rng.exponential(boundMs) : 0,
    })
  }
  return [...actions, ...generated].toSorted((a, b) => a.atMs - b.atMs)
}

/** Picks a heartbeat interval that is short enough for every member's election timeout. */
function randomHeartbeatTicks({ electionTicks }: Plan, rng: Rng): number {
  return rng.integer(1, Math.max(1, Math.floor(electionTicks / 3)))
}

/** Limits a clock fault to what leases allow: small drift, and jumps of the wall clock only. */
function limitClockFault(action: Action, rng: Rng): Action {
  if (action.type !== 'clock') return action
  const { atMs, target, jumpMs } = action
  if (jumpMs > 0) return { atMs, type: 'wallClock', target, jumpMs: rng.pick([-1, 1]) * jumpMs }
  const rate = 1 + rng.between(-LEASE_DRIFT, LEASE_DRIFT)
  return Math.abs(action.rate - 1) <= LEASE_DRIFT ? action : { ...action, rate }
}

function pickWeighted(
  kinds: readonly (readonly [OperationKind, number])[],
  rng: Rng,
): OperationKind | undefined {
  let remaining = rng.fraction() * kinds.reduce((sum, [, weight]) => sum + weight, 0)
  for (const [kind, weight] of kinds) {
    remaining -= weight
    if (remaining < 0) return kind
  }
  return undefined
}

function randomOperation(
  kind: OperationKind,
  { rng, plan, atMs }: { readonly rng: Rng; readonly plan: Plan; readonly atMs: number },
): Operation {
  const electionTimeoutMs = electionMs(plan)
  const target = rng.integer(0, NODE_INDEX_RANGE - 1)
  const key = rng.integer(1, plan.keys)
  switch (kind) {
    case 'leaseRead':
      return { atMs, type: kind, target, key }
    case 'leaseRace': {
      const durationMs = electionTimeoutMs * rng.between(1, 4)
      const delayMs = rng.chance(0.5) ? 0 : rng.exponential(4 * plan.network.meanDelayMs)
      const wallClockRewindMs = rng.chance(0.5) ? durationMs : 0
      const prelude = rng.pick(PRELUDES)
      return { atMs, type: kind, prelude, target, key, delayMs, durationMs, wallClockRewindMs }
    }
    case 'stage': {
      const removeAfterMs = rng.chance(0.4) ? rng.exponential(electionTimeoutMs) : 0
      return { atMs, type: kind, target, twice: rng.chance(0.3), removeAfterMs }
    }
    case 'restore': {
      const chunkDelayMs = rng.pick([0, 0.01, 0.3]) * electionTimeoutMs
      return { atMs, type: kind, sourceBehaviour: rng.pick(SOURCE_BEHAVIOURS), chunkDelayMs }
    }
    case 'reload':
      return {
        atMs,
        type: kind,
        target: rng.chance(0.5) ? 'leader' : target,
        electionTicks: plan.electionTicks * (rng.chance(0.5) ? 1 : 2),
        heartbeatTicks: rng.chance(0.2) ? 2 * plan.electionTicks : randomHeartbeatTicks(plan, rng),
        snapshotThreshold: rng.integer(1, 60),
      }
    case 'leave':
      return {
        atMs,
        type: kind,
        target: rng.chance(0.7) ? 'leader' : target,
        durationMs: electionTimeoutMs * rng.between(0, 3),
      }
    default:
      return kind satisfies never
  }
}
