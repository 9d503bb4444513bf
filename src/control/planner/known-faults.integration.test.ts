/* Faults of the planner that random worlds have found. Fix one, and make it a regression test. */
import test from 'ava'
import { runScenario, type Scenario } from '../testing/world/scenario.ts'

const PER_SITE = 'skein.replicas-per-site=1'

/** The titles describe the correct behaviour, and the patterns match today's failures. */
const KNOWN_FAULTS: Readonly<Record<string, readonly [RegExp, Scenario]>> = {
  'a move whose source has lost its disk ends, so that an operator can choose the data': [
    /stays down .* no such volume/,
    {
      sites: 'aabb',
      latencyMs: 35,
      events: [
        ['pause', 'n0'],
        ['deploy', { name: 'db', labels: ['skein.volumes=move'], volume: 'd' }],
        ['wait', 600],
        ['exclude', 'n1'],
        ['replace disk', 'n1'],
        ['wait', 70_000],
      ],
    },
  ],
  'a service that is rolled back from replicas per site returns to the volume that it shared': [
    /is split, and nothing says so/,
    {
      sites: 'aabb',
      latencyMs: 35,
      events: [
        ['deploy', { name: 'web', volume: 'a' }],
        ['deploy', { name: 'db' }],
        ['deploy', { name: 'app', volume: 'a' }],
        ['wait', 600],
        ['deploy', { name: 'app', labels: [PER_SITE, 'skein.update.first=node.id==n1'] }],
        ['deploy', { name: 'dump' }],
        ['rollback', 'app'],
      ],
    },
  ],
}

for (const [title, [pattern, scenario]] of Object.entries(KNOWN_FAULTS)) {
  test.failing(title, async (t) => {
    const failure = await runScenario(scenario).catch((error: unknown) => String(error))
    // Any other outcome passes, which ava reports as an error.
    t.notRegex(failure ?? '', pattern)
  })
}
