/**
 * The external inputs of a run: timed client calls and faults, all generated before the run starts.
 * Shrinking only has to remove items from this list. An action's target (`leader`, or the n-th node
 * modulo the number of nodes) is resolved when it runs, so the remaining actions stay meaningful
 * when some are removed.
 */
import type { Rng } from './rng.ts'
import { WRITE_KINDS } from './environment/sim-disk.ts'
import { electionMs, type Plan, type FaultWeights } from './plan.ts'
import { SHAPES, CHANGES, type Target, type Action } from './scenarios/actions.ts'

type FaultKind = keyof FaultWeights

/** Range of random node indexes. It is a multiple of every small cluster size. */
export const NODE_INDEX_RANGE = 840
/** Range of the bit masks that assign nodes to the sides of a partition or select lossy links. */
export const NODE_MASK_RANGE = 1 << 12

/** Generates all actions that happen before the cluster is healed. */
export function randomSchedule(rng: Rng, plan: Plan): readonly Action[] {
  const electionTimeoutMs = electionMs(plan)
  const endMs = electionTimeoutMs * plan.durationInTimeouts
  const actions: Action[] = []
  for (
    let atMs = electionTimeoutMs;
    atMs < endMs;
    atMs += rng.exponential(plan.meanCallInterval * electionTimeoutMs)
  ) {
    actions.push(randomCall(rng, plan, atMs))
  }
  const faults = (Object.keys(plan.weights) as FaultKind[]).filter((kind) => plan.weights[kind] > 0)
  let atMs = electionTimeoutMs
  while (faults.length > 0) {
    atMs += rng.exponential(plan.meanFaultInterval * electionTimeoutMs)
    if (atMs >= endMs) break
    actions.push(
      randomFault(rng, { kind: pickWeighted(rng, plan.weights, faults), atMs, electionTimeoutMs }),
    )
  }
  return actions.toSorted((a, b) => a.atMs - b.atMs)
}

function pickWeighted(rng: Rng, weights: FaultWeights, kinds: readonly FaultKind[]): FaultKind {
  let remaining = rng.fraction() * kinds.reduce((sum, kind) => sum + weights[kind], 0)
  for (const kind of kinds) {
    remaining -= weights[kind]
    if (remaining < 0) return kind
  }
  return rng.pick(kinds)
}

function randomCall(rng: Rng, plan: Plan, atMs: number): Action {
  const key = rng.integer(1, plan.keys)
  if (rng.chance(plan.reads)) return { atMs, type: 'read', target: randomTarget(rng, 0.4), key }
  const count = rng.chance(0.15) ? rng.integer(2, 12) : 1
  const swap = rng.chance(0.3)
  const padding = rng.integer(0, plan.padding)
  return { atMs, type: 'write', target: randomTarget(rng, 0.8), key, count, swap, padding }
}

function randomTarget(rng: Rng, leaderProbability: number): Target {
  return rng.chance(leaderProbability) ? 'leader' : rng.integer(0, NODE_INDEX_RANGE - 1)
}

function randomFault(
  rng: Rng,
  {
    kind,
    atMs,
    electionTimeoutMs,
  }: { readonly kind: FaultKind; readonly atMs: number; readonly electionTimeoutMs: number },
): Action {
  const target = randomTarget(rng, 0.4)
  const durationMs = rng.pick([0.1, 1, 3, 8]) * electionTimeoutMs * rng.between(0.1, 1)
  switch (kind) {
    case 'crash':
    case 'failWrite':
    case 'pause':
      return { atMs, type: kind, target, durationMs }
    case 'crashAtWrite':
      return { atMs, type: kind, target, durationMs: durationMs / 10, write: rng.pick(WRITE_KINDS) }
    case 'blackout':
      return { atMs, type: kind, durationMs }
    case 'partition':
    case 'clog':
    case 'resetLink':
      return randomLinkFault(rng, kind, { atMs, target, durationMs })
    case 'slowDisk':
      return {
        atMs,
        type: kind,
        target,
        durationMs,
        meanMs: rng.pick([0.05, 0.5, 3]) * electionTimeoutMs,
      }
    case 'clock':
      return {
        atMs,
        type: kind,
        target,
        rate: rng.between(0.7, 1.4),
        jumpMs: randomClockJump(rng, electionTimeoutMs),
      }
    case 'transfer':
    case 'loseDisk':
    case 'snapshot':
      return { atMs, type: kind, target: randomTarget(rng, 0.1) }
    case 'member':
      return {
        atMs,
        type: kind,
        change: rng.pick(CHANGES),
        target: rng.integer(0, NODE_INDEX_RANGE - 1),
      }
    default:
      return kind satisfies never
  }
}

function randomLinkFault(
  rng: Rng,
  kind: 'partition' | 'clog' | 'resetLink',
  start: { readonly atMs: number; readonly target: Target; readonly durationMs: number },
): Action {
  const { atMs, target, durationMs } = start
  if (kind !== 'partition')
    return { atMs, type: kind, from: target, to: randomTarget(rng, 0.3), durationMs }
  return {
    ...start,
    type: kind,
    shape: rng.pick(SHAPES),
    sideMask: rng.integer(0, NODE_MASK_RANGE),
  }
}

function randomClockJump(rng: Rng, electionTimeoutMs: number): number {
  return rng.chance(0.3) ? rng.between(0, 5 * electionTimeoutMs) : 0
}
