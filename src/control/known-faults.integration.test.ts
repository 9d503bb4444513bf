/* Faults of the planner that random worlds have found. Fix one, and make it a regression test. */
import test from 'ava'
import { runScenario, type Scenario } from './testing/world/scenario.ts'

const PER_SITE = 'skein.replicas-per-site=1'
const CANARIES_AT_A = 'skein.update.first=node.labels.skein.site==a'
const NO_DOWNLOAD = 'skein.download-first=off'

/** The titles describe the correct behaviour, and the patterns match today's failures. */
const KNOWN_FAULTS: Readonly<Record<string, readonly [RegExp, Scenario]>> = {
  'an update keeps to its parallelism when a blocked drain is cancelled': [
    /in spite of the parallelism/,
    {
      sites: 'a',
      events: [
        ['pause', 'n0'],
        ['deploy', { name: 'db', replicas: 2, labels: ['skein.volumes=move'], volume: 'd' }],
        ['wait', 1_000],
        ['update', 'db'],
        ['drain', 'n1'],
        ['wait', 1_000],
        ['activate', 'n1'],
      ],
    },
  ],
  'an update keeps to its parallelism when a change of placement replaces it': [
    /in spite of the parallelism/,
    {
      sites: 'aabb',
      events: [
        ['deploy', { name: 'web', replicas: 3 }],
        ['wait', 5_000],
        ['update', 'web'],
        ['spread', 'web'],
      ],
    },
  ],
  'an update of canaries waits for the replica that it was replacing on a lost node': [
    /in spite of the parallelism/,
    {
      sites: 'aaa',
      events: [
        ['pause', 'n0'],
        ['deploy', { name: 'app', replicas: 4, labels: [CANARIES_AT_A, NO_DOWNLOAD] }],
        ['wait', 600],
        ['cut off', 'n3'],
        ['update', 'app'],
        ['wait', 70_000],
      ],
    },
  ],
  'a task on an excluded node stops when its service no longer has replicas per site': [
    /the idle planner has missed work/,
    {
      sites: 'aaabb',
      events: [
        ['deploy', { name: 'app', labels: [PER_SITE], avoids: 'n1' }],
        ['deploy', { name: 'app', order: 'start-first', avoids: 'n2' }],
        ['update', 'app'],
      ],
    },
  ],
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
  'the writes that lose a contest are reported before a drain moves the data away': [
    /was moved from n1 to n0 needlessly/,
    {
      sites: 'aabb',
      seed: 76_100,
      lagMs: 4_000,
      healing: [2, 40_000],
      events: [
        ['pause', 'n0'],
        [
          'deploy',
          {
            name: 'db',
            order: 'start-first',
            labels: [
              CANARIES_AT_A,
              PER_SITE,
              'skein.volumes.max-copy-age=1m',
              'skein.rebalance=on',
            ],
          },
        ],
        [
          'deploy',
          {
            name: 'web',
            labels: ['skein.standby=5s', 'skein.volumes.max-copy-age=1m', 'skein.rebalance=on'],
            volume: 'b',
          },
        ],
        [
          'deploy',
          {
            name: 'app',
            labels: [
              PER_SITE,
              'skein.volumes=move',
              'skein.partition=single:5s',
              'skein.update.first=node.id==n1',
              'skein.standby=5s',
              'skein.volumes.copy=*/20 * * * * *',
              'skein.schedule.after=db',
            ],
            volume: 'a',
          },
        ],
        ['cut off', 20, 6],
        ['wait', 600],
        ['split', 14, 6],
        ['stop restarting', 15, 0],
        ['kill', 7, 12],
        ['reserve', 13, 16],
        ['wait', 20_000],
        ['heal'],
        ['split pair', 2],
        ['drain', 5, 5],
        ['swap power', 12],
        ['wait', 20_000],
        ['swap power', 16],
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
  "the standby that a takeover leaves behind does not take another task's host port": [
    /a host port is used twice/,
    {
      sites: 'aabb',
      seed: 598_795,
      events: [
        ['deploy', { name: 'db', labels: [PER_SITE, 'skein.standby=5s'], volume: 'd' }],
        ['deploy', { name: 'dump', labels: [PER_SITE], volume: 'd', mode: 'job' }],
        ['deploy', { name: 'web', replicas: 2, volume: 'a' }],
        ['split pair', 0],
        ['exclude', 3],
        [
          'deploy',
          {
            name: 'db',
            reserves: 'host port',
            labels: [
              'skein.partition=single:5s',
              'skein.replicas-per-site=2',
              'skein.volumes=pin',
              'skein.download-first=off',
            ],
            volume: 'c-{{.Task.Slot}}',
          },
        ],
        ['wait', 600],
        ['drain', 7],
        ['wait', 20_000],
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
