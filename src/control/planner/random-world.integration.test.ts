/* Checks the planner's invariants in random worlds (docs/internals/testing.md). */
import test from 'ava'
import * as fc from 'fast-check'
import { IS_DEFAULT_SEED } from '../../base/testing/seed.ts'
import * as RULE_TABLES from '../slot/rules.ts'
import { FEATURE_NAMES, pairsOf, watchActivity } from '../testing/world/activity.ts'
import { anyOlderScenario, anyScenario, runScenario } from '../testing/world/scenario.ts'
import { SEARCH, invariantsHold } from '../testing/world/search.ts'

/** The swarm refuses these combinations. */
const ILLEGAL = ['canaries and jobs', 'standbys and single', 'standbys and jobs', 'single and jobs']

const EXPECTED = [
  ...pairsOf(FEATURE_NAMES).filter((pair) => !ILLEGAL.includes(pair)),
  ...Object.values(RULE_TABLES).flatMap((table) => Object.keys(table)),
  'a contested takeover',
  'a retired standby',
  'a failover to a copy',
  'data left behind',
  'a choice of data',
  'a rebalancing',
  'the state paused',
  'the state rollback_completed',
]

test('the invariants hold in random worlds, in which all features meet', async (t) => {
  const seen = new Set<string>()
  const property = invariantsHold(anyScenario, (world) => watchActivity(world, seen))
  await t.notThrowsAsync(fc.assert(property, SEARCH))
  // With another seed, a rare combination may be missing by chance.
  if (IS_DEFAULT_SEED) t.deepEqual(new Set(EXPECTED).difference(seen), new Set())
})

test('the invariants hold in random worlds of older formats', async (t) => {
  await t.notThrowsAsync(fc.assert(invariantsHold(anyOlderScenario), { ...SEARCH, numRuns: 8 }))
})

test('a scenario always makes the same changes at the same times', async (t) => {
  for (const scenario of await fc.sample(anyScenario, { ...SEARCH, numRuns: 2 })) {
    const histories: unknown[][] = [[], []]
    for (const history of histories) {
      await runScenario(scenario, ({ swarm: { store, clock } }) => {
        store.onCommit((commit) => void history.push(clock.monotonicMs(), commit))
      })
    }
    t.is(JSON.stringify(histories[0]), JSON.stringify(histories[1]))
  }
})
