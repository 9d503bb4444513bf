/**
 * Generates the operations that run alongside the faults: lease reads, isolating a leader whose
 * lease may still be valid, staging, restores, option reloads and graceful shutdowns. They use
 * their own random number generator and apply to only some seeds, so the runs of other seeds are
 * unaffected.
 *
 * With leases enabled, clock drift stays within the bound that `runtime/reads/lease.ts` allows and
 * only the wall clock jumps. Under those conditions, reads must be linearizable.
 */
import type { Dice } from '../dice.ts'
import { electionMs, type Plan } from '../plan.ts'
import type { Action, Operation } from './actions.ts'
import { PRELUDES, RESTORE_FATES } from './actions.ts'
import type { OperationsPlan, OperationKind } from '../plan.ts'

const OPERATIONS: ReadonlySet<string> = new Set([
  'leaseRead',
  'cutLeader',
  'wallClock',
  'stage',
  'restore',
  'reload',
  'leave',
  'boundedRead',
] satisfies Operation['type'][])

/** Whether `action` is executed by `Operators`. */
export function isOperation(action: Action): action is Operation {
  return OPERATIONS.has(action.type)
}

/** Fraction of seeds with bounded reads, and their mean interval in election timeouts. */
const BOUNDED_READS_CHANCE = 0.2
const BOUNDED_GAP = 0.15
/** Fraction of seeds with operations, and the fraction of those that use leases. */
const OPERATIONS_CHANCE = 0.6
const LEASES_CHANCE = 0.75
/** Probability that a kind of operation is disabled for a run. */
const DISABLED_CHANCE = 0.4
/** Maximum clock drift with leases. Any two clocks then differ by less than a tenth. */
export const LEASE_DRIFT = 0.05
const NODE_NUMBERS = 840

/** Returns `plan`, with operations for some seeds. */
export function withOperations(plan: Plan, dice: Dice): Plan {
  if (plan.operations !== undefined || !dice.chance(OPERATIONS_CHANCE)) return plan
  const leases = dice.chance(LEASES_CHANCE)
  const weight = (max: number): number => (dice.chance(DISABLED_CHANCE) ? 0 : dice.between(0, max))
  const operations: OperationsPlan = {
    leases,
    heartbeatTicks: drawHeartbeat(plan, dice),
    gap: dice.between(0.4, 2),
    weights: {
      leaseRead: leases ? dice.between(1, 4) : 0,
      cutLeader: leases ? dice.between(1, 6) : 0,
      stage: weight(3),
      restore: weight(2),
      reload: weight(1),
      leave: weight(2),
    },
  }
  return { ...plan, drift: leases ? Math.min(plan.drift, LEASE_DRIFT) : plan.drift, operations }
}

/** Adds the plan's operations to `actions`, and limits clock faults if leases are enabled. */
export function addOperations(
  actions: readonly Action[],
  plan: Plan,
  dice: Dice,
): readonly Action[] {
  const { operations } = plan
  if (operations === undefined) return actions
  const kept = operations.leases ? actions.map((action) => limitClockFault(action, dice)) : actions
  const drawn: Action[] = []
  const unitMs = electionMs(plan)
  const kinds = Object.entries(operations.weights) as [OperationKind, number][]
  for (let atMs = unitMs; ;) {
    atMs += dice.exponential(operations.gap * unitMs)
    if (atMs >= plan.timeouts * unitMs) break
    const kind = weighted(kinds, dice)
    if (kind !== undefined) drawn.push(draw(kind, { dice, plan, atMs }))
  }
  return [...kept, ...drawn].toSorted((a, b) => a.atMs - b.atMs)
}

/** For some seeds, adds bounded reads on leaders, followers and isolated nodes. */
export function addBoundedReads(
  actions: readonly Action[],
  plan: Plan,
  dice: Dice,
): readonly Action[] {
  if (!dice.chance(BOUNDED_READS_CHANCE)) return actions
  const unitMs = electionMs(plan)
  const boundMs = unitMs * dice.pick([0.3, 1, 3])
  const drawn: Action[] = []
  for (let at = 1; at < plan.timeouts; at += dice.exponential(BOUNDED_GAP)) {
    drawn.push({
      atMs: at * unitMs,
      type: 'boundedRead',
      who: dice.chance(0.2) ? 'leader' : dice.integer(0, NODE_NUMBERS - 1),
      key: dice.integer(1, plan.keys),
      boundMs,
      waitMs: dice.chance(0.3) ? dice.exponential(boundMs) : 0,
    })
  }
  return [...actions, ...drawn].toSorted((a, b) => a.atMs - b.atMs)
}

/** Picks a heartbeat interval that is short enough for every member's election timeout. */
function drawHeartbeat({ electionTicks }: Plan, dice: Dice): number {
  return dice.integer(1, Math.max(1, Math.floor(electionTicks / 3)))
}

/** Limits a clock fault to what leases allow: small drift, and jumps of the wall clock only. */
function limitClockFault(action: Action, dice: Dice): Action {
  if (action.type !== 'clock') return action
  const { atMs, who, leapMs } = action
  if (leapMs > 0) return { atMs, type: 'wallClock', who, leapMs: dice.pick([-1, 1]) * leapMs }
  const rate = 1 + dice.between(-LEASE_DRIFT, LEASE_DRIFT)
  return Math.abs(action.rate - 1) <= LEASE_DRIFT ? action : { ...action, rate }
}

function weighted(
  kinds: readonly (readonly [OperationKind, number])[],
  dice: Dice,
): OperationKind | undefined {
  let rest = dice.fraction() * kinds.reduce((sum, [, weight]) => sum + weight, 0)
  for (const [kind, weight] of kinds) {
    rest -= weight
    if (rest < 0) return kind
  }
  return undefined
}

function draw(
  kind: OperationKind,
  { dice, plan, atMs }: { readonly dice: Dice; readonly plan: Plan; readonly atMs: number },
): Operation {
  const unitMs = electionMs(plan)
  const who = dice.integer(0, NODE_NUMBERS - 1)
  const key = dice.integer(1, plan.keys)
  switch (kind) {
    case 'leaseRead':
      return { atMs, type: kind, who, key }
    case 'cutLeader': {
      const forMs = unitMs * dice.between(1, 4)
      const delayMs = dice.chance(0.5) ? 0 : dice.exponential(4 * plan.network.meanDelayMs)
      const wallBackMs = dice.chance(0.5) ? forMs : 0
      const prelude = dice.pick(PRELUDES)
      return { atMs, type: kind, prelude, who, key, delayMs, forMs, wallBackMs }
    }
    case 'stage': {
      const removeMs = dice.chance(0.4) ? dice.exponential(unitMs) : 0
      return { atMs, type: kind, who, twice: dice.chance(0.3), removeMs }
    }
    case 'restore': {
      const gapMs = dice.pick([0, 0.01, 0.3]) * unitMs
      return { atMs, type: kind, fate: dice.pick(RESTORE_FATES), gapMs }
    }
    case 'reload':
      return {
        atMs,
        type: kind,
        who: dice.chance(0.5) ? 'leader' : who,
        electionTicks: plan.electionTicks * (dice.chance(0.5) ? 1 : 2),
        heartbeatTicks: dice.chance(0.2) ? 2 * plan.electionTicks : drawHeartbeat(plan, dice),
        snapshotThreshold: dice.integer(1, 60),
      }
    case 'leave':
      return {
        atMs,
        type: kind,
        who: dice.chance(0.7) ? 'leader' : who,
        forMs: unitMs * dice.between(0, 3),
      }
    default:
      return kind satisfies never
  }
}
