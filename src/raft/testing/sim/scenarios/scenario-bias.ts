/**
 * Biases some runs towards a specific scenario. Independent random faults rarely combine in the way
 * that exposes a bug, so some runs concentrate on one realistic scenario in which several things
 * coincide. The plan is adjusted to suit the scenario, and `scenario-actions.ts` repeats the
 * scenario throughout the run. The nodes involved, the timing and the other faults remain random.
 * Source: FoundationDB's workloads and knobs (Zhou et al., SIGMOD 2021, §4), swarm testing (see
 * `plan.ts`).
 */
import type { Rng } from '../rng.ts'
import { electionMs, type Plan, type FaultWeights, type OperationsPlan } from '../plan.ts'
import { BASIC_SCENARIOS, OPERATOR_SCENARIOS, LEADER_EXIT_SCENARIOS } from './scenario-names.ts'
import type { Scenario } from './scenario-names.ts'

/** Probability of skipping each group of scenarios, in the order that they are tried. */
const SKIP_BASIC_PROBABILITY = 0.4
const SKIP_OPERATOR_PROBABILITY = 0.5
const SKIP_LEADER_EXIT_PROBABILITY = 0.6
/** Batch size limits that fit between one and about a dozen small entries. */
const SMALL_BATCH_BYTES = [1, 200, 2000] as const
/** Other faults become rarer by up to this factor, so that they seldom disrupt the scenario. */
const FAULT_INTERVAL_FACTOR_MAX = 8

/** Picks a random scenario, or none, and biases `plan` towards it. */
export function withScenario(plan: Plan, rng: Rng): Plan {
  const scenario = randomScenario(rng)
  if (scenario === undefined) return plan
  const meanFaultInterval = plan.meanFaultInterval * rng.between(1, FAULT_INTERVAL_FACTOR_MAX)
  const limits = {
    messageBytes: rng.pick([...SMALL_BATCH_BYTES, 512 * 1024]),
    writeBytes: rng.pick([...SMALL_BATCH_BYTES, 4096 * 1024]),
  }
  const callTimeoutFactor = rng.pick([0.3, 1, 3])
  const nonDestructiveWeights = { ...plan.weights, blackout: 0, loseDisk: 0 }
  const common = {
    ...plan,
    scenario,
    meanFaultInterval,
    callTimeoutFactor,
    weights: nonDestructiveWeights,
  }
  return { ...common, ...BIASES[scenario](rng, { ...common, limits }) }
}

function randomScenario(rng: Rng): Scenario | undefined {
  if (!rng.chance(SKIP_BASIC_PROBABILITY)) return rng.pick(BASIC_SCENARIOS)
  if (!rng.chance(SKIP_OPERATOR_PROBABILITY)) return rng.pick(OPERATOR_SCENARIOS)
  return rng.chance(SKIP_LEADER_EXIT_PROBABILITY) ? undefined : rng.pick(LEADER_EXIT_SCENARIOS)
}

type Bias = (
  rng: Rng,
  plan: Plan & { readonly limits: NonNullable<Plan['limits']> },
) => Partial<Plan>

/** Picks a voter count large enough that a majority does not need every voter. */
function randomVoterCount(rng: Rng): number {
  return rng.pick([3, 3, 5])
}

const BIASES: { readonly [scenario in Scenario]: Bias } = {
  isolatedLeader: (rng, { limits, network }) => ({
    limits,
    voters: randomVoterCount(rng),
    padding: rng.pick([0, 20, 300]),
    snapshotThreshold: 500,
    network: { ...network, capacity: 1000 },
  }),
  flapping: (rng, { limits, weights }) => ({
    limits: { ...limits, writeBytes: rng.pick([1, 1, 4096 * 1024]) },
    voters: 5,
    learners: 0,
    padding: 0,
    snapshotThreshold: 500,
    weights: { ...withoutBackgroundChanges(weights), partition: 0 },
  }),
  slowApply: (rng, plan) => ({
    voters: randomVoterCount(rng),
    applyMs: electionMs(plan) * rng.pick([0.02, 0.1, 0.3]),
    padding: 0,
    snapshotThreshold: rng.pick([60, 500]),
  }),
  shortClientTimeouts: (rng) => ({ callTimeoutFactor: rng.pick([0.1, 0.3, 1]), padding: 0 }),
  reconfiguration: (rng, { weights }) => ({
    voters: rng.pick([3, 3, 4]),
    learners: rng.integer(0, 1),
    weights: { ...weights, member: rng.pick([0, 0, 6]), partition: 0 },
  }),
  delayedResponses: (rng, plan) => ({
    voters: randomVoterCount(rng),
    reads: 0.5,
    weights: { ...plan.weights, crash: rng.pick([0, 3]) },
    network: {
      ...plan.network,
      stragglerProbability: rng.pick([0.1, 0.5]),
      stragglerDelayMs: electionMs(plan) * rng.pick([0.5, 2, 6]),
    },
  }),
  slowNewLeader: (rng, plan) => ({
    voters: randomVoterCount(rng),
    disk: { ...plan.disk, meanWriteMs: 0.1, keepUnsyncedProbability: rng.pick([0, 0.3]) },
    network: {
      ...plan.network,
      meanDelayMs: electionMs(plan) / 100,
      disconnectNotificationProbability: 0,
    },
    weights: withoutBackgroundChanges(plan.weights),
  }),
  failedElections: (_rng, { weights }) => ({
    voters: 3,
    learners: 0,
    snapshotThreshold: 500,
    weights: withoutBackgroundChanges(weights),
  }),
  leaderSelfRemoval: (_rng, plan) => ({
    // With two voters, both are needed for a quorum.
    voters: 2,
    learners: 0,
    padding: 0,
    snapshotThreshold: 500,
    drift: 0,
    weights: NO_FAULTS,
    disk: { ...plan.disk, meanWriteMs: 0.1 },
    network: {
      ...plan.network,
      minDelayMs: electionMs(plan) / 20,
      loss: 0,
      disconnectNotificationProbability: 0,
    },
  }),
  clockDrift: (rng, plan) => ({
    ...withFastIo(plan, rng.pick([4, 4, 6])),
    voters: randomVoterCount(rng),
    learners: 0,
    drift: 0,
    operations: emptyOperationsPlan(true),
  }),
  partialLeaderContact: (rng, plan) => ({
    ...withFastIo(plan, rng.pick([8, 10])),
    voters: randomVoterCount(rng),
    learners: 0,
    drift: 0,
    // Few client calls, because voters that lose contact with the leader could not win an election
    // if they fell behind.
    meanCallInterval: rng.between(1, 6),
    operations: emptyOperationsPlan(true),
  }),
  externalRestore: (rng, plan) => ({
    voters: rng.pick([1, 1, 3, 3, 5]),
    learners: rng.integer(0, 1),
    padding: 0,
    snapshotThreshold: rng.pick([4, 10]),
    trailingEntries: 0,
    weights: withoutBackgroundChanges(plan.weights),
    operations: emptyOperationsPlan(false),
  }),
}

/** Makes disks and links fast, so that little time passes between the events of a scenario. */
function withFastIo(plan: Plan, electionTicks: number): Partial<Plan> {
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
function emptyOperationsPlan(leases: boolean): OperationsPlan {
  const weights = { leaseRead: 0, leaseRace: 0, stage: 0, restore: 0, reload: 0, leave: 0 }
  return { leases, heartbeatTicks: 1, meanInterval: 2, weights }
}

const NO_FAULTS: FaultWeights = {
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
function withoutBackgroundChanges(weights: FaultWeights): FaultWeights {
  return { ...weights, member: 0, transfer: 0, clock: 0 }
}
