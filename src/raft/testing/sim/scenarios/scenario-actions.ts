/**
 * Generates the actions for each scenario (`scenario-bias.ts`). They are ordinary actions, so the
 * shrinker can remove them individually. Times are in election timeouts from the start of the
 * scenario.
 */
import type { Rng } from '../rng.ts'
import { OPERATOR_GENERATORS } from './operator-scenarios.ts'
import { electionMs, type Plan } from '../plan.ts'
import { NODE_MASK_RANGE } from '../schedule.ts'
import { ScenarioBuilder, type ScenarioGenerator } from '../scenario-builder.ts'
import type { Action, Shape } from './actions.ts'
import type { Scenario } from './scenario-names.ts'

/** Mean time between two occurrences of a scenario, in election timeouts. */
const MEAN_REPEAT_INTERVAL = 4
/** Probability that a scenario is still running when the liveness phase heals the cluster. */
const OVERLAP_HEALING_PROBABILITY = 0.6

/** Adds repeated occurrences of the plan's scenario to `actions`. */
export function addScenarioActions(
  actions: readonly Action[],
  plan: Plan,
  rng: Rng,
): readonly Action[] {
  const { scenario, durationInTimeouts } = plan
  if (scenario === undefined) return actions
  const generated: Action[] = []
  const generateAt = (at: number): void =>
    GENERATORS[scenario](new ScenarioBuilder(rng, plan, { at, actions: generated }))
  const meanInterval = rng.between(0.7, 1.5) * MEAN_REPEAT_INTERVAL
  for (
    let at = 2;
    at < durationInTimeouts;
    at += DURATIONS[scenario] + rng.exponential(meanInterval)
  )
    generateAt(at)
  if (rng.chance(OVERLAP_HEALING_PROBABILITY))
    generateAt(durationInTimeouts - rng.between(0.2, 1) * DURATIONS[scenario])
  const endMs = durationInTimeouts * electionMs(plan)
  const beforeEnd = generated.filter(({ atMs }) => atMs < endMs)
  return [...actions, ...beforeEnd].toSorted((a, b) => a.atMs - b.atMs)
}

/** Length of the interesting part of each scenario, in election timeouts. */
const DURATIONS: { readonly [scenario in Scenario]: number } = {
  isolatedLeader: 4,
  flapping: 8,
  slowApply: 3,
  shortClientTimeouts: 3,
  reconfiguration: 3.5,
  delayedResponses: 2,
  slowNewLeader: 2,
  failedElections: 10,
  leaderSelfRemoval: 4,
  clockDrift: 4,
  partialLeaderContact: 7,
  externalRestore: 4,
}

const GENERATORS: { readonly [scenario in Scenario]: ScenarioGenerator } = {
  isolatedLeader(builder) {
    const { rng } = builder
    const length = rng.between(1.5, 6)
    builder.isolate(0, 'leader', length)
    for (let offset = 0.01; offset < 0.8; offset += rng.exponential(0.2)) {
      builder.write(offset, 'leader', rng.integer(1, 20))
    }
    // By this time another node is the leader.
    for (let offset = 1.5; offset < length; offset += rng.exponential(0.5)) {
      builder.write(offset, 'leader', rng.integer(1, 20))
    }
  },

  flapping(builder) {
    const { rng } = builder
    if (rng.chance(0.6)) return rotateLeadership(builder)
    builder.slowDisk(0, rng.chance(0.5) ? 'leader' : builder.randomNode(), rng.between(2, 8), 10)
    builder.write(0.01, 'leader', rng.integer(1, 3))
    builder.add({
      atMs: builder.atMs(0.02),
      type: 'lossy',
      nodeMask: rng.integer(0, NODE_MASK_RANGE - 1),
      loss: rng.pick([0, 0.3, 0.7]),
      blackHole: rng.chance(0.7),
      durationMs: rng.between(3, 9) * builder.electionTimeoutMs,
    })
    for (let offset = 0.05; offset < 8; offset += rng.between(1, 2.5)) {
      builder.isolate(offset, 'leader', rng.between(0.8, 1.5))
      builder.write(offset + rng.between(0.5, 2), 'leader', rng.integer(1, 3))
    }
  },

  slowApply(builder) {
    const { rng } = builder
    builder.write(0, 'leader', rng.integer(1, 12))
    builder.change(0.05, rng.pick(['learner', 'voter', 'promote', 'demote', 'remove']))
    builder.write(0.1, 'leader', rng.integer(0, 5))
    const durationMs = rng.between(0.01, 0.5) * builder.electionTimeoutMs
    const atMs = builder.atMs(rng.between(0.2, 2))
    if (rng.chance(0.5)) builder.add({ atMs, type: 'blackout', durationMs })
    else builder.crash(rng.between(0.2, 2), 'leader', rng.between(0.1, 3))
  },

  shortClientTimeouts(builder) {
    const { rng } = builder
    builder.slowDisk(0, 'leader', rng.between(0.5, 4), 6)
    for (let offset = 0.01; offset < 4; offset += rng.exponential(0.3)) {
      builder.write(offset, 'leader', rng.integer(1, 3))
    }
  },

  reconfiguration(builder) {
    const { rng, delay } = builder
    builder.change(0, rng.pick(['learner', 'learner', 'voter', 'remove']))
    builder.change(1.5, rng.pick(['swap', 'swap', 'swap', 'demote', 'remove', 'promote']))
    const offset = 1.5 + rng.between(0, 6) * delay
    const length = rng.between(1, 6)
    const lastOldNode = rng.integer(0, 5)
    if (rng.chance(0.5)) {
      // Messages in flight arrive, but the leader's later messages to old nodes are delayed.
      const [atMs, durationMs] = [
        builder.atMs(1.5 + 0.2 * (offset - 1.5)),
        length * builder.electionTimeoutMs,
      ]
      for (let to = 0; to <= lastOldNode; to += 1) {
        builder.add({ atMs, type: 'clog', from: 'leader', to, durationMs })
      }
    } else {
      const shape = rng.pick<Shape>([
        'oldVersusNew',
        'oldVersusNew',
        'isolate',
        'dropOutbound',
        'split',
      ])
      builder.partition(
        offset,
        { shape, target: 'leader', sideMask: rng.integer(0, NODE_MASK_RANGE - 1) },
        length,
      )
    }
    for (let write = offset; write < offset + 4; write += rng.exponential(0.3)) {
      builder.write(write, rng.chance(0.5) ? 'leader' : builder.randomNode(), 1)
    }
  },

  delayedResponses(builder) {
    const { rng } = builder
    const reader = builder.randomNode()
    for (let restart = 0; restart < 3; restart += 1) {
      const start = 2 * restart
      for (let offset = start; offset < start + 1.9; offset += rng.exponential(0.1)) {
        builder.read(offset, reader)
        if (rng.chance(0.3)) builder.write(offset, 'leader', 1)
      }
      builder.crash(start + 1.95, reader, 0.02)
    }
  },

  slowNewLeader(builder) {
    const { rng } = builder
    const winner = builder.randomNode()
    builder.slowDisk(0, winner, rng.between(1, 6), 3)
    // Votes get through, but entries do not.
    if (rng.chance(0.6)) builder.blackHole(0, NODE_MASK_RANGE - 1, 3)
    builder.add({ atMs: builder.atMs(0.001), type: 'transfer', target: winner })
    builder.crash(rng.between(0.02, 1), winner, rng.between(0, 0.1))
    builder.write(rng.between(0.1, 1), 'leader', 2)
  },

  failedElections(builder) {
    const { rng } = builder
    builder.isolate(0, 'leader', 10)
    builder.write(0.01, 'leader', rng.integer(1, 12))
    builder.add({
      atMs: builder.atMs(0.02),
      type: 'lossy',
      nodeMask: NODE_MASK_RANGE - 1,
      loss: rng.between(0.4, 0.8),
      blackHole: false,
      durationMs: 12 * builder.electionTimeoutMs,
    })
  },

  leaderSelfRemoval(builder) {
    const { rng } = builder
    // Get back to two voters if the previous occurrence left only one.
    builder.change(0, rng.pick(['promote', 'promote', 'learner']))
    builder.change(1, rng.pick(['promote', 'learner']))
    builder.change(2, rng.pick(['demote', 'demote', 'remove']))
    // The membership change is in flight. The leader's later messages are dropped, but it still
    // receives responses.
    const nodeMask = NODE_MASK_RANGE - 1 - (1 << rng.integer(0, builder.voters))
    const durationMs = rng.between(0.3, 2) * builder.electionTimeoutMs
    builder.add({
      atMs: builder.atMs(2.001),
      type: 'lossy',
      nodeMask,
      loss: 1,
      blackHole: false,
      durationMs,
    })
    builder.write(2.002, 'leader', rng.integer(1, 3))
  },

  ...OPERATOR_GENERATORS,
}

/**
 * Simulates two sites joined by a tunnel that drops large packets in one direction. Leadership
 * starts at a member with a slow disk, moves to a member that can reach only the slow one, and
 * finally moves to a member that has the slow member's entries.
 */
function rotateLeadership(builder: ScenarioBuilder): void {
  const { rng } = builder
  const [slow, second] = rng.pair(ROTATION_VOTERS)
  const localSiteMask = (1 << slow) | (1 << second)
  builder.add({ atMs: builder.atMs(0), type: 'transfer', target: slow })
  builder.slowDisk(0.6, slow, rng.between(3, 10), 9)
  builder.blackHole(0.61, ~localSiteMask & (NODE_MASK_RANGE - 1), rng.between(6, 9))
  builder.partition(0.62, { shape: 'split', target: slow, sideMask: localSiteMask }, 4)
  builder.write(0.63, slow, rng.integer(1, 3))
  const transferAt = rng.between(2.2, 3.5)
  builder.partition(transferAt, { shape: 'pair', target: 'leader', sideMask: slow }, 4)
  const next = transferAt + rng.between(0.2, 0.9)
  builder.isolate(next, 'leader', 3)
  builder.write(next + rng.between(1, 2.5), 'leader', 1)
}

/** Number of voters in a run where leadership rotates. */
const ROTATION_VOTERS = 5
