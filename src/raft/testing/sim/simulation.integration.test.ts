/**
 * Tests the simulator's own guarantees and runs it against the production runtime. A failure
 * reports its seed, and `npm run sim -- --seed <seed>` replays, shrinks and saves it.
 */
import test from 'ava'
import { buildScript, simulate, type Outcome } from './simulation.ts'

/** Number of seeds to run. This is only a sample; `npm run sim` runs many more. */
const SEEDS = 20

async function runSeeds(first: number, count: number): Promise<readonly Outcome[]> {
  const outcomes: Outcome[] = []
  for (let seed = first; seed < first + count; seed += 1) {
    outcomes.push(await simulate(buildScript(seed)))
  }
  return outcomes
}

function sum(outcomes: readonly Outcome[], count: (outcome: Outcome) => number): number {
  return outcomes.reduce((total, outcome) => total + count(outcome), 0)
}

// Runs must not overlap, so a single test runs all the seeds.
test.serial(
  'no fault violates an invariant, and the group recovers when faults stop',
  async (t) => {
    const outcomes = await runSeeds(1, SEEDS)
    const failures = outcomes.flatMap(({ failure }, position) =>
      failure === undefined ? [] : [{ seed: position + 1, ...failure }],
    )
    t.deepEqual(failures, [], 'see `npm run sim -- --seed <seed>`')
    // Make sure that the runs exercised something.
    t.true(sum(outcomes, ({ writes }) => writes) > 100 * SEEDS)
    t.true(sum(outcomes, ({ reads }) => reads) > 40 * SEEDS)
    t.true(sum(outcomes, ({ boundedReads }) => boundedReads) > 10 * SEEDS)
    t.true(sum(outcomes, ({ recoveries }) => recoveries) > SEEDS / 10)
    t.true(sum(outcomes, ({ leaders }) => leaders) > 3 * SEEDS)
    t.true(sum(outcomes, ({ changes }) => changes) > SEEDS)
    t.true(sum(outcomes, ({ snapshots }) => snapshots) > SEEDS)
    t.true(sum(outcomes, ({ searched }) => searched) > SEEDS / 2)
  },
)

test.serial('a seed always produces the same run, event for event', async (t) => {
  const first = await runSeeds(501, 2)
  const second = await runSeeds(501, 2)
  t.deepEqual(first, second)
  t.is(
    new Set(first.map(({ hash }) => hash)).size,
    first.length,
    'different seeds produce different runs',
  )
})

test.serial('simulated code cannot use real time or randomness', async (t) => {
  const { blockNondeterminism } = await import('./determinism-guard.ts')
  const before = Date.now()
  const unblock = blockNondeterminism()
  try {
    t.throws(() => Date.now(), { message: /is not deterministic/ })
    t.throws(() => setTimeout(() => {}, 1), { message: /is not deterministic/ })
    t.throws(() => Math.random(), { message: /is not deterministic/ })
    t.throws(() => performance.now(), { message: /is not deterministic/ })
  } finally {
    unblock()
  }
  t.true(Date.now() >= before)
})
