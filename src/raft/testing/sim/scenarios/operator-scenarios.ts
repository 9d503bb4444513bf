/** Scenarios that involve operator actions or lease reads (see `scenario-actions.ts`). */
import { LEASE_DRIFT } from './operations.ts'
import type { ScenarioBuilder, ScenarioGenerator } from '../scenario-builder.ts'
import type { Shape, Prelude } from './actions.ts'
import type { OPERATOR_SCENARIOS } from './scenario-names.ts'

/** How long some voters are cut off from the leader, in election timeouts. */
const DISCONNECTED_TIMEOUTS = 6

export const OPERATOR_GENERATORS: {
  readonly [scenario in (typeof OPERATOR_SCENARIOS)[number]]: ScenarioGenerator
} = {
  clockDrift(builder) {
    const { rng } = builder
    for (let node = 0; node < builder.voters; node += 1)
      setClockRate(builder, node, 1 + LEASE_DRIFT)
    setClockRate(builder, 'leader', 1 - LEASE_DRIFT)
    isolateLeader(builder, rng.between(0.5, 1.5), rng.pick(['nothing', 'nothing', 'reset']))
  },

  partialLeaderContact(builder) {
    const { rng } = builder
    const first = builder.randomNode()
    const durationMs = DISCONNECTED_TIMEOUTS * builder.electionTimeoutMs
    for (let voter = first; voter < first + builder.voters / 2 - 1; voter += 1) {
      builder.add({ atMs: builder.atMs(0), type: 'clog', from: 'leader', to: voter, durationMs })
      builder.add({ atMs: builder.atMs(0), type: 'clog', from: voter, to: 'leader', durationMs })
    }
    isolateLeader(
      builder,
      rng.between(1.5, DISCONNECTED_TIMEOUTS - 1),
      rng.pick(['restartFollowers', 'reset']),
    )
  },

  externalRestore(builder) {
    const { rng } = builder
    const kind = rng.pick(['addVoter', 'addVoter', 'swap', 'deposed'])
    if (kind === 'addVoter') restoreWhileAddingVoter(builder)
    else if (kind === 'swap') {
      builder.change(0, 'learner')
      builder.change(2.5, 'swap')
      restore(builder, 2.5 + rng.between(0, 3) * builder.delay)
    } else {
      restore(builder, 0.1)
      const length = rng.between(1, 4)
      const shape = rng.pick<Shape>(['isolate', 'dropInbound', 'dropOutbound'])
      builder.partition(rng.between(0.1, 0.6), { shape, target: 'leader', sideMask: 0 }, length)
    }
  },
}

/** Adds a voter with an empty disk and restores a state before the voter has received anything. */
function restoreWhileAddingVoter(builder: ScenarioBuilder): void {
  const { rng } = builder
  // If there are several voters, take one down so that the new one is needed for quorum.
  if (builder.voters > 1 && rng.chance(0.7))
    builder.crash(0, builder.randomNode(), rng.between(4, 40))
  builder.slowDisk(1, 'leader', rng.between(0.02, 0.3), rng.between(0.5, 2))
  builder.write(1.2, 'leader', rng.integer(1, 12))
  builder.change(1.25, 'voter')
  restore(builder, 1.25 + rng.pick([0, 0, rng.between(0, 2)]) * builder.delay)
}

function restore(builder: ScenarioBuilder, offset: number): void {
  const chunkDelayMs = builder.rng.pick([0, 0.01, 0.1]) * builder.electionTimeoutMs
  builder.add({
    atMs: builder.atMs(offset),
    type: 'restore',
    sourceBehaviour: 'complete',
    chunkDelayMs,
  })
}

function setClockRate(builder: ScenarioBuilder, target: number | 'leader', rate: number): void {
  builder.add({ atMs: builder.atMs(0), type: 'clock', target, rate, jumpMs: 0 })
}

/** Isolates the leader from all other nodes while its clients keep sending it requests. */
function isolateLeader(builder: ScenarioBuilder, offset: number, prelude: Prelude): void {
  const durationMs = builder.electionTimeoutMs * builder.rng.between(1.5, 3)
  const options = {
    prelude,
    target: builder.randomNode(),
    key: builder.randomKey(),
    delayMs: 0,
    durationMs,
    wallClockRewindMs: 0,
  }
  builder.add({ atMs: builder.atMs(offset), type: 'leaseRace', ...options })
}
