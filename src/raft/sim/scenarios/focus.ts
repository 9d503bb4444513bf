/**
 * Biases some runs towards a specific scenario. Independent random faults rarely combine in the way
 * that exposes a bug, so some runs concentrate on one realistic scenario in which several things
 * coincide. The plan is adjusted to suit the scenario, and `scenario-actions.ts` repeats it
 * throughout the run. The nodes involved, the timing and the other faults remain random. Source:
 * FoundationDB's workloads and knobs (Zhou et al., SIGMOD 2021, §4), swarm testing (see `plan.ts`).
 */
import type { Dice } from '../dice.ts'
import { electionMs, type Plan, type Weights } from '../plan.ts'
import type { OperationsPlan } from '../plan.ts'
import { FOCI, OPERATOR_FOCI, LEADER_EXIT_FOCI } from './foci.ts'
import type { Focus } from './foci.ts'

/** Probability of skipping each group of scenarios, in the order that they are tried. */
const SKIP_BASIC_FOCI = 0.4
const SKIP_OPERATOR_FOCI = 0.5
const SKIP_LEADER_EXIT_FOCI = 0.6
/** Batch size limits that fit between one and about a dozen small entries. */
const SMALL_BYTES = [1, 200, 2000] as const
/** Other faults become rarer by up to this factor, so that they seldom disrupt the scenario. */
const FAULT_GAP_FACTOR_MAX = 8

/** Picks a random scenario, or none, and biases `plan` towards it. */
export function withFocus(plan: Plan, dice: Dice): Plan {
  const focus = drawFocus(dice)
  if (focus === undefined) return plan
  const faultGap = plan.faultGap * dice.between(1, FAULT_GAP_FACTOR_MAX)
  const limits = {
    messageBytes: dice.pick([...SMALL_BYTES, 512 * 1024]),
    writeBytes: dice.pick([...SMALL_BYTES, 4096 * 1024]),
  }
  const callTimeouts = dice.pick([0.3, 1, 3])
  const calm = { ...plan.weights, blackout: 0, loseDisk: 0 }
  const common = { ...plan, focus, faultGap, callTimeouts, weights: calm }
  return { ...common, ...BIASES[focus](dice, { ...common, limits }) }
}

function drawFocus(dice: Dice): Focus | undefined {
  if (!dice.chance(SKIP_BASIC_FOCI)) return dice.pick(FOCI)
  if (!dice.chance(SKIP_OPERATOR_FOCI)) return dice.pick(OPERATOR_FOCI)
  return dice.chance(SKIP_LEADER_EXIT_FOCI) ? undefined : dice.pick(LEADER_EXIT_FOCI)
}

type Bias = (
  dice: Dice,
  plan: Plan & { readonly limits: NonNullable<Plan['limits']> },
) => Partial<Plan>

/** Picks a voter count large enough that a majority does not need every voter. */
function drawVoters(dice: Dice): number {
  return dice.pick([3, 3, 5])
}

const BIASES: { readonly [focus in Focus]: Bias } = {
  stranded: (dice, { limits, network }) => ({
    limits,
    voters: drawVoters(dice),
    padding: dice.pick([0, 20, 300]),
    snapshotThreshold: 500,
    network: { ...network, capacity: 1000 },
  }),
  flapping: (dice, { limits, weights }) => ({
    limits: { ...limits, writeBytes: dice.pick([1, 1, 4096 * 1024]) },
    voters: 5,
    learners: 0,
    padding: 0,
    snapshotThreshold: 500,
    weights: { ...quiet(weights), partition: 0 },
  }),
  slowMachine: (dice, plan) => ({
    voters: drawVoters(dice),
    applyMs: electionMs(plan) * dice.pick([0.02, 0.1, 0.3]),
    padding: 0,
    snapshotThreshold: dice.pick([60, 500]),
  }),
  impatient: (dice) => ({ callTimeouts: dice.pick([0.1, 0.3, 1]), padding: 0 }),
  reshaping: (dice, { weights }) => ({
    voters: dice.pick([3, 3, 4]),
    learners: dice.integer(0, 1),
    weights: { ...weights, member: dice.pick([0, 0, 6]), partition: 0 },
  }),
  lateAnswers: (dice, plan) => ({
    voters: drawVoters(dice),
    reads: 0.5,
    weights: { ...plan.weights, crash: dice.pick([0, 3]) },
    network: {
      ...plan.network,
      straggling: dice.pick([0.1, 0.5]),
      stragglesMs: electionMs(plan) * dice.pick([0.5, 2, 6]),
    },
  }),
  slowWinner: (dice, plan) => ({
    voters: drawVoters(dice),
    disk: { ...plan.disk, meanWriteMs: 0.1, keepUnsynced: dice.pick([0, 0.3]) },
    network: { ...plan.network, meanDelayMs: electionMs(plan) / 100, closeNotice: 0 },
    weights: quiet(plan.weights),
  }),
  standoff: (_dice, { weights }) => ({
    voters: 3,
    learners: 0,
    snapshotThreshold: 500,
    weights: quiet(weights),
  }),
  lastWord: (_dice, plan) => ({
    // With two voters, both are needed for a quorum.
    voters: 2,
    learners: 0,
    padding: 0,
    snapshotThreshold: 500,
    drift: 0,
    weights: NO_FAULTS,
    disk: { ...plan.disk, meanWriteMs: 0.1 },
    network: { ...plan.network, minDelayMs: electionMs(plan) / 20, loss: 0, closeNotice: 0 },
  }),
  clocksApart: (dice, plan) => ({
    ...fastMachines(plan, dice.pick([4, 4, 6])),
    voters: drawVoters(dice),
    learners: 0,
    drift: 0,
    operations: withLeases(true),
  }),
  halfHeard: (dice, plan) => ({
    ...fastMachines(plan, dice.pick([8, 10])),
    voters: drawVoters(dice),
    learners: 0,
    drift: 0,
    // Voters that lose the leader must not fall behind, or they could not win an election.
    callGap: dice.between(1, 6),
    operations: withLeases(true),
  }),
  broughtState: (dice, plan) => ({
    voters: dice.pick([1, 1, 3, 3, 5]),
    learners: dice.integer(0, 1),
    padding: 0,
    snapshotThreshold: dice.pick([4, 10]),
    trailingEntries: 0,
    weights: quiet(plan.weights),
    operations: withLeases(false),
  }),
}

/** Makes disks and links fast, so that little time passes between the events of a scenario. */
function fastMachines(plan: Plan, electionTicks: number): Partial<Plan> {
  const { tickMs, disk, network } = plan
  const delays = { minDelayMs: 0, meanDelayMs: tickMs / 40, loss: 0, duplication: 0 }
  return {
    electionTicks,
    applyMs: 0,
    weights: NO_FAULTS,
    disk: { ...disk, meanWriteMs: 0.1 },
    network: { ...network, ...delays, capacity: 1000 },
  }
}

/** Builds an operations plan that adds no random operations to those of the scenario. */
function withLeases(leases: boolean): OperationsPlan {
  const weights = { leaseRead: 0, cutLeader: 0, stage: 0, restore: 0, reload: 0, leave: 0 }
  return { leases, heartbeatTicks: 1, gap: 2, weights }
}

const NO_FAULTS: Weights = {
  crash: 0,
  blackout: 0,
  pause: 0,
  partition: 0,
  clog: 0,
  slowDisk: 0,
  failWrite: 0,
  crashAtWrite: 0,
  clock: 0,
  transfer: 0,
  member: 0,
  loseDisk: 0,
  snapshot: 0,
  resetLink: 0,
}

/** Disables random membership changes, transfers and clock faults. */
function quiet(weights: Weights): Weights {
  return { ...weights, member: 0, transfer: 0, clock: 0 }
}
