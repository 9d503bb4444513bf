/* The random worlds that have revealed a bug in the handling of volumes. */
import test from 'ava'
import type { Deployment } from '../testing/world/deployments.ts'
import type { Event } from '../testing/world/events.ts'
import { runScenario, type Scenario } from '../testing/world/scenario.ts'

const MOVE = 'skein.volumes=move'
const STANDBY = 'skein.standby=5s'
const TWO_PER_SITE = 'skein.replicas-per-site=2'

function withData(name: string, labels: string[], fields: Partial<Deployment> = {}): Event {
  const mode = name === 'dump' ? 'job' : 'replicated'
  return ['deploy', { name, mode, labels, volume: 'a', ...fields }]
}

function wait(durationMs: number): Event {
  return ['wait', durationMs]
}

const REGRESSIONS: Readonly<Record<string, Scenario>> = {
  'the pending tasks of two sites lose their sites, and start on one node': {
    sites: 'aabbc',
    seed: 861288,
    latencyMs: 150,
    events: [
      ['shrink passes', 16],
      withData('app', [TWO_PER_SITE], { reserves: 'host port' }),
      withData('db', []),
      ['power off', 'n4'],
      wait(12_000),
      withData('app', [MOVE, 'skein.update.first=node.labels.skein.site==a']),
    ],
  },
  'a node is relabelled, and the service that left data there is rolled back to having no sites': {
    sites: 'aaa',
    events: [
      withData('db', []),
      wait(600),
      withData('db', [TWO_PER_SITE]),
      wait(600),
      ['change site', 'n2', 6],
      ['rollback', 'db'],
      wait(600),
      withData('web', [TWO_PER_SITE]),
    ],
  },
  'a standby takes over before an update removes the volume that it shares with a job': {
    sites: 'aaa',
    events: [
      ['pause', 'n0'],
      withData('db', [MOVE]),
      withData('dump', [MOVE]),
      ['deploy', { name: 'db', labels: [STANDBY, TWO_PER_SITE, 'skein.schedule.after=db'] }],
      ['drain', 'n1'],
    ],
  },
  'two services share a volume on a drained node, and every other node rejects one of them': {
    sites: '--',
    events: [
      withData('db', []),
      withData('app', []),
      wait(600),
      ['update badly', 'db', 1],
      ['drain', 'n0'],
      wait(70_000),
    ],
  },
}

for (const [title, scenario] of Object.entries(REGRESSIONS)) {
  test(`the invariants hold when ${title}`, async (t) => {
    await t.notThrowsAsync(runScenario(scenario))
  })
}
