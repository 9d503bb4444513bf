/**
 * The parameters of a run, generated from its seed. The seed decides not only which faults happen,
 * but which kinds can happen at all and how often (swarm testing: Groce et al., ISSTA 2012;
 * TigerBeetle's `vopr.zig`). A plan is plain data so that it can be saved in a trace file.
 */
import type { Rng } from './rng.ts'
import type { DiskProfile } from './environment/sim-disk.ts'
import type { NetworkProfile } from './environment/sim-network.ts'
import type { Scenario } from './scenarios/scenario-names.ts'

export type OperationKind = 'leaseRead' | 'leaseRace' | 'stage' | 'restore' | 'reload' | 'leave'

/** Parameters of the operator actions that run alongside the faults. */
export interface OperationsPlan {
  /** Whether lease reads are enabled. */
  readonly leases: boolean
  readonly heartbeatTicks: number
  /** Mean time between two operations, in election timeouts. */
  readonly meanInterval: number
  readonly weights: Readonly<Record<OperationKind, number>>
}

/** The relative frequency of each kind of fault. */
export interface FaultWeights {
  crash: number
  blackout: number
  pause: number
  partition: number
  clog: number
  slowDisk: number
  failWrite: number
  crashAtWrite: number
  clock: number
  transfer: number
  member: number
  loseDisk: number
  snapshot: number
  resetLink: number
}

/** Properties of slow links, in addition to their delay. */
interface SlowLinks {
  /** Minimum interval between heartbeats. It applies to only some of the links. */
  readonly beatMs: number
}

/** The parameters of one run. */
export interface Plan {
  readonly voters: number
  readonly learners: number
  readonly tickMs: number
  readonly electionTicks: number
  readonly snapshotThreshold: number
  readonly trailingEntries: number
  /** Length of the safety phase, during which faults are injected, in election timeouts. */
  readonly durationInTimeouts: number
  /** Mean time between client calls (and, below, between faults), in election timeouts. */
  readonly meanCallInterval: number
  readonly meanFaultInterval: number
  readonly reads: number
  readonly keys: number
  readonly padding: number
  /** Time to apply one command. */
  readonly applyMs: number
  /** Maximum deviation of a clock's rate from 1. */
  readonly drift: number
  readonly timersFirst: boolean
  readonly weights: FaultWeights
  readonly network: NetworkProfile
  readonly disk: DiskProfile
  /** Operator actions. Only some runs have them. */
  readonly operations?: OperationsPlan
  /** The scenario that this run is biased towards, if any. */
  readonly scenario?: Scenario
  /** Timeout of a client call, in election timeouts. */
  readonly callTimeoutFactor?: number
  /** Set if the run simulates slow links, to which the nodes adapt their timeouts. */
  readonly slowLinks?: SlowLinks
  /** Overrides for the default size limits. */
  readonly limits?: { readonly messageBytes: number; readonly writeBytes: number }
}

/** Returns the plan's election timeout. */
export function electionMs({ tickMs, electionTicks }: Plan): number {
  return tickMs * electionTicks
}

/** A command size large enough that a few dozen commands do not fit in one message. */
const LARGE_PADDING_BYTES = 60_000

/** Probability that a kind of fault is disabled for an entire run. */
const DISABLED_PROBABILITY = 0.45

export function randomPlan(rng: Rng): Plan {
  const tickMs = rng.integer(5, 50)
  const electionTicks = rng.integer(4, 10)
  const timeoutMs = tickMs * electionTicks
  return {
    voters: rng.pick([1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 7]),
    learners: rng.chance(0.3) ? rng.integer(1, 2) : 0,
    tickMs,
    electionTicks,
    snapshotThreshold: rng.pick([4, 10, 25, 60, 500]),
    trailingEntries: rng.pick([0, 0, 1, 5, 20]),
    durationInTimeouts: rng.integer(25, 60),
    meanCallInterval: rng.between(0.05, 0.4),
    meanFaultInterval: rng.between(0.3, 4),
    reads: rng.pick([0.1, 0.3, 0.5, 0.8]),
    keys: rng.integer(1, 4),
    padding: rng.pick([0, 0, 0, 0, 20, 20, 300, 300, 300, LARGE_PADDING_BYTES]),
    applyMs: rng.chance(0.25) ? rng.between(0, timeoutMs / 50) : 0,
    drift: rng.pick([0, 0.01, 0.1, 0.3]),
    timersFirst: rng.chance(0.6),
    weights: randomWeights(rng),
    network: randomNetwork(rng, timeoutMs),
    disk: {
      meanWriteMs: rng.pick([0.1, 1, timeoutMs / 40, timeoutMs / 8]),
      keepUnsyncedProbability: rng.pick([0, 0.3, 0.7, 1]),
      tornWriteProbability: rng.pick([0, 0.5, 1]),
    },
  }
}

function randomWeights(rng: Rng): FaultWeights {
  const weight = (max: number): number =>
    rng.chance(DISABLED_PROBABILITY) ? 0 : rng.between(0, max)
  return {
    crash: weight(4),
    blackout: weight(1),
    pause: weight(3),
    partition: weight(4),
    clog: weight(2),
    slowDisk: weight(2),
    failWrite: weight(1),
    crashAtWrite: weight(3),
    clock: weight(1),
    transfer: weight(3),
    member: weight(12),
    loseDisk: weight(1),
    snapshot: weight(1),
    resetLink: weight(2),
  }
}

function randomNetwork(rng: Rng, timeoutMs: number): NetworkProfile {
  const isReliable = rng.chance(0.3)
  return {
    minDelayMs: rng.between(0, timeoutMs / 40),
    meanDelayMs: rng.pick([timeoutMs / 200, timeoutMs / 50, timeoutMs / 12]),
    loss: isReliable ? 0 : rng.pick([0, 0.01, 0.05, 0.2]),
    duplication: isReliable ? 0 : rng.pick([0, 0.02, 0.1, 0.4]),
    reorders: !isReliable && rng.chance(0.5),
    capacity: rng.pick([4, 16, 1000]),
    disconnectNotificationProbability: rng.pick([0, 0.5, 1]),
  }
}
