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
  'a service is recreated while its standby has set data aside': {
    sites: 'aa',
    latencyMs: 150,
    events: [
      [
        'deploy',
        { name: 'db', labels: ['skein.standby=5s', 'skein.replicas-per-site=1'], volume: 'd' },
      ],
      ['deploy', { name: 'dump' }],
      ['deploy', { name: 'web' }],
      ['wait', 20000],
      ['unplug', 'n2'],
      ['swap power', 6],
      ['recreate', 'db'],
    ],
  },
  'a pair without mounts takes over while a job waits for its former volume': {
    sites: '--',
    seed: 347910,
    latencyMs: 7,
    lagMs: 4000,
    healing: [0, 3000],
    events: [
      ['pause', 'n0'],
      ['deploy', { name: 'db', labels: [], volume: 'd' }],
      ['deploy', { name: 'dump', labels: [], volume: 'd', mode: 'job' }],
      [
        'deploy',
        {
          name: 'web',
          order: 'stop-first',
          port: 0,
          maxPerNode: 0,
          labels: [
            'skein.volumes=pin',
            'skein.standby=5s',
            'skein.update.first=node.labels.skein.site==a',
            'skein.partition=single:15s',
          ],
          parallelism: 2,
          onFailure: 'rollback',
          avoids: 'n2',
          mode: 'global',
          replicas: 2,
          volume: 'c-{{.Task.Slot}}',
        },
      ],
      ['wait', 300],
      ['drain', 19, 9],
      ['wait', 600],
      ['update', 2, 7],
      ['wait', 3000],
      ['remove', 15, 19],
      ['wait', 600],
      [
        'deploy',
        {
          name: 'db',
          order: 'start-first',
          port: 0,
          maxPerNode: 0,
          labels: ['skein.standby=5s', 'skein.volumes.failover-delay=20s'],
          parallelism: 1,
          onFailure: 'continue',
          mode: 'replicated',
          replicas: 3,
        },
      ],
      ['drain', 15, 16],
      ['wait', 70000],
      ['heal'],
      ['spread', 13, 4],
      ['wait', 20000],
      [
        'deploy',
        {
          name: 'app',
          order: 'start-first',
          port: 0,
          maxPerNode: 0,
          labels: [
            'skein.volumes=move',
            'skein.update.wait=6s',
            'skein.rebalance=on',
            'skein.rebalance=on',
          ],
          parallelism: 1,
          onFailure: 'pause',
          avoids: 'n1',
          replicas: 5,
        },
      ],
      ['drain', 4, 21],
      ['wait', 70000],
      ['cut uplink', 'guest'],
      ['swap power'],
      ['wait', 20000],
    ],
  },
  'a node rejoins while a pair without mounts still has its former volume there': {
    sites: 'aabbc',
    seed: 454961,
    latencyMs: 7,
    lagMs: 0,
    healing: [2, 40000],
    events: [
      ['pause', 'n0'],
      [
        'deploy',
        {
          name: 'dump',
          order: 'start-first',
          port: 0,
          maxPerNode: 0,
          labels: [
            'skein.update.first=node.labels.skein.site==a',
            'skein.replicas-per-site=2',
            'skein.standby=5s',
            'skein.partition=stop:5s',
            'skein.volumes=move',
            'skein.schedule.after=db',
          ],
          parallelism: 1,
          onFailure: 'pause',
          mode: 'replicated',
          volume: 'a',
        },
      ],
      [
        'deploy',
        {
          name: 'db',
          order: 'start-first',
          port: 0,
          maxPerNode: 0,
          reserves: 'processors',
          labels: ['skein.partition=single:15s', 'skein.standby=5s'],
          parallelism: 1,
          onFailure: 'pause',
          mode: 'replicated',
          volume: 'a',
        },
      ],
      ['remove', 'guest'],
      ['heal'],
      ['drain', 3, 18],
      ['heal'],
      [
        'deploy',
        {
          name: 'dump',
          order: 'stop-first',
          port: 0,
          maxPerNode: 0,
          labels: [
            'skein.volumes=move',
            'skein.standby=5s',
            'skein.partition=single:25s',
            'skein.replicas-per-site=1',
            'skein.update.first=node.id==n1',
            'skein.volumes.failover-delay=20s',
            'skein.schedule.after=db',
          ],
          parallelism: 1,
          onFailure: 'rollback',
          mode: 'replicated',
          replicas: 1,
        },
      ],
      ['wait', 70000],
      ['rejoin', 5, 12],
    ],
  },
}

for (const [title, scenario] of Object.entries(REGRESSIONS)) {
  test(`the invariants hold when ${title}`, async (t) => {
    await t.notThrowsAsync(runScenario(scenario))
  })
}
