/* The random worlds that have revealed a bug. `random-world.integration.test.ts` draws new ones. */
import test from 'ava'
import { FIRST_FORMAT } from '../../store/format.ts'
import type { Deployment } from '../testing/world/deployments.ts'
import type { Event } from '../testing/world/events.ts'
import { runScenario, type Scenario } from '../testing/world/scenario.ts'

const PIN = 'skein.volumes=pin'
const MOVE = 'skein.volumes=move'
const COPY = 'skein.volumes.copy=*/10 * * * * *'
const PER_SITE = 'skein.replicas-per-site=1'
const CANARIES_AT_A = 'skein.update.first=node.labels.skein.site==a'
const NO_DOWNLOAD = 'skein.download-first=off'
const PER_SLOT = 'c-{{.Task.Slot}}'
const PAIRS = {
  name: 'web',
  labels: ['skein.standby=on', 'skein.replicas-per-site=2'],
  replicas: 2,
  parallelism: 2,
}

function web(fields: Partial<Deployment> = {}): Event {
  return ['deploy', { name: 'web', order: 'start-first', ...fields }]
}

function withData(name: string, labels: string[], fields: Partial<Deployment> = {}): Event {
  const mode = name === 'dump' ? 'job' : 'replicated'
  return ['deploy', { name, mode, labels, volume: 'a', ...fields }]
}

function wait(durationMs: number): Event {
  return ['wait', durationMs]
}

/** Runs the events on three workers, and keeps tasks off the leader's node. */
function onWorkers(...events: Event[]): Scenario {
  return { sites: '---', events: [['pause', 'n0'], ...events] }
}

/** Runs the events on a database that fills `n1`, and whose standby fills `n2`. */
function onPair(healing: [number, number], ...events: Event[]): Scenario {
  const db = withData('db', ['skein.standby=5s'], { reserves: 'processors' })
  return { ...onWorkers(db, wait(10_000), ...events), seed: 956, healing }
}

const REGRESSIONS: Readonly<Record<string, Scenario>> = {
  'an update begins while the first task on a volume is starting': {
    latencyMs: 7,
    events: [web({ volume: PER_SLOT }), ['reject plan'], ['update', 'web']],
  },
  'an update begins just before the former primary wins a contest': {
    sites: 'aabb',
    events: [
      withData('db', ['skein.standby=5s', PER_SITE]),
      wait(600),
      ['split pair'],
      ['update', 'db'],
    ],
  },
  'a broken node leaves while it holds the lease of a task that shares its volume': {
    sites: 'aabb',
    events: [
      withData('db', [PER_SITE, 'skein.partition=single:15s']),
      withData('app', [PER_SITE]),
      wait(12_000),
      ['break', 'n1'],
      ['leave', 'n1'],
      wait(300),
    ],
  },
  'a task is evicted in a pass that is too small to record its volume': {
    latencyMs: 35,
    events: [
      ['shrink passes'],
      web({ name: 'app', replicas: 2 }),
      web({ volume: PER_SLOT }),
      ['exclude', 'n0'],
      ['election'],
      wait(40),
      ['spread', 'app'],
      ['stop restarting', 'n0'],
      ['exclude', 'n1'],
      ['update', 'web'],
    ],
  },
  'an update begins while a task waits for its restart on a full node': {
    format: FIRST_FORMAT,
    events: [
      web({ replicas: 5, maxPerNode: 1 }),
      ['stop restarting', 'n2'],
      wait(60),
      ['kill', 'web', 2],
      ['reject plan'],
      ['reject plan'],
      ['update', 'web'],
    ],
  },
  'a restart races with an update that stops the same task': {
    format: FIRST_FORMAT,
    latencyMs: 35,
    events: [
      web({ replicas: 5, maxPerNode: 2, order: 'stop-first' }),
      ['stop restarting', 'n1'],
      ['update', 'web'],
      ['election'],
      wait(300),
      ['drain', 'n0'],
      wait(12_000),
      ['kill', 'web', 1],
      ['reject plan'],
      ['update', 'web'],
    ],
  },
  'a task restarts on a node whose capacity the leader is about to reassign': {
    format: FIRST_FORMAT,
    latencyMs: 7,
    events: [
      web({ replicas: 4, maxPerNode: 1 }),
      ['update', 'web'],
      ['scale', 'web', 5],
      ['stop restarting', 'n0'],
      ['kill', 'web'],
      ['lose response'],
      ['scale', 'web', 4],
      ['scale', 'web', 5],
      ['update', 'web'],
    ],
  },
  'a node is drained while the first task on a pinned volume is starting': {
    latencyMs: 35,
    events: [web({ volume: PER_SLOT, labels: [PIN] }), wait(20), ['drain', 'n0'], ['reject plan']],
  },
  'a drain ends while the replacement of a starting task is being proposed': {
    latencyMs: 35,
    events: [
      web({ volume: PER_SLOT }),
      wait(20),
      ['drain', 'n0'],
      ['activate', 'n0'],
      ['reject plan'],
    ],
  },
  'a node returns while an update is held up in another slot': onWorkers(
    withData('dump', [PIN]),
    withData('app', [MOVE], { replicas: 2 }),
    wait(400),
    ['replace disk', 'n2'],
    ['cut off', 'n1'],
    wait(12_000),
    ['update', 'app'],
  ),
  'a job with its own volume is created again next to a service that was scaled down': onWorkers(
    withData('db', [], { replicas: 2 }),
    withData('dump', [PIN]),
    wait(400),
    withData('db', [MOVE, COPY], { replicas: 0 }),
    ['recreate', 'dump'],
  ),
  'a pin is rolled back in while the task is failing over': onWorkers(
    withData('dump', [MOVE]),
    withData('db', [PIN], { volume: PER_SLOT, replicas: 0 }),
    withData('db', [COPY], { volume: 'b' }),
    wait(400),
    ['replace disk', 'n2'],
    ['drain', 'n2'],
    ['cut off', 'n1'],
    ['rollback', 'db'],
  ),
  'a copy goes to the node whose abandoned data was lost': onWorkers(
    withData('db', [], { volume: PER_SLOT }),
    withData('app', [COPY, 'skein.partition=single:15s'], { replicas: 2 }),
    wait(400),
    ['heal'],
    ['replace disk', 'n3'],
    ['drain', 'n2'],
    withData('db', []),
    ['update', 'db'],
    ['rejoin', 'n3'],
    ['drain', 0],
    ['drain', 0],
    ['drain', 0],
    ['update', 'db'],
  ),
  'a version that was rolled back is followed by another canary phase': {
    sites: '-aabb',
    latencyMs: 35,
    events: [
      web({
        replicas: 6,
        order: 'stop-first',
        labels: ['skein.update.first=node.labels.skein.site==a', 'skein.download-first=off'],
      }),
      wait(2_000),
      ['update', 'web'],
      wait(300),
      ['reject plan'],
      ['rollback', 'web'],
      ['update badly', 'web', 2],
      ['drain', 'n3'],
      wait(300),
    ],
  },
  "a pair's label is removed during an outage": onPair(
    [1, 3_000],
    ['cut off', 'n2'],
    wait(3_000),
    ['swap power'],
    wait(40_000),
    withData('db', [MOVE], { reserves: 'processors' }),
    wait(12_000),
  ),
  "a pair's slot is removed during an outage": onPair(
    [2, 40_000],
    ['cut uplink', 'n1'],
    wait(20_000),
    ['scale', 'db', 0],
    wait(40_000),
    ['unplug', 'n1'],
    wait(15_000),
    ['heal'],
    wait(20_000),
    ['scale', 'db', 1],
  ),
  'the old primary returns first, and is evicted': onPair(
    [0, 40_000],
    ['cut uplink', 'n1'],
    wait(12_000),
    ['split', 'n2'],
    wait(3_000),
    ['exclude', 'n1'],
    wait(7_000),
  ),
  'a standby takes over on a node that has just been excluded': onPair(
    [1, 3_000],
    ['swap power'],
    wait(20_000),
    ['swap power'],
    wait(1_000),
    ['exclude', 'n1'],
    wait(40_000),
  ),
  "a primary's last writes are lost with its disk": onPair(
    [0, 0],
    wait(40_000),
    ['replace disk', 'n1'],
    wait(20_000),
  ),
  "a node's site changes again while the plan for the first change is in flight": {
    sites: 'aabbc',
    latencyMs: 35,
    events: [
      web({ labels: ['skein.replicas-per-site=2'] }),
      withData('db', [PER_SITE]),
      withData('dump', [PER_SITE]),
      wait(300),
      ['change site', 'n3', 2],
      ['cut off', 'n1'],
      ['change site', 'n3', 1],
    ],
  },
  'a per-site service is created again before its volume records have been released': {
    sites: 'abc',
    events: [
      withData('db', [PER_SITE]),
      wait(400),
      ['change site', 'n1', 3],
      wait(400),
      ['shrink passes', 2],
      wait(400),
      ['recreate', 'db'],
    ],
  },
  'an update is replaced while it has a replica down': {
    events: [
      web({ replicas: 3, order: 'stop-first', labels: ['skein.download-first=off'] }),
      wait(400),
      ['update', 'web'],
      wait(60),
      ['update', 'web'],
    ],
  },
  'a volume is reported late to a service whose only slot is not the first': {
    sites: 'aabbc',
    lagMs: 4_000,
    seed: 878_012,
    events: [
      ['deploy', { name: 'db' }],
      wait(12_000),
      withData('db', [PER_SITE], { avoids: 'n1', volume: 'b' }),
      wait(12_000),
      withData('db', []),
    ],
  },
  'a drain moves the data of an unused slot to a site': {
    sites: '-a',
    events: [
      ['pause', 'n0'],
      ['pause', 'n2'],
      withData('db', []),
      wait(600),
      ['activate', 'n2'],
      withData('db', [PER_SITE, MOVE], { volume: 'b' }),
      wait(600),
      ['drain', 'n1'],
      wait(12_000),
    ],
  },
  "another site's volume disappears from the only node that a slot can use": {
    sites: 'a',
    events: [
      withData('db', [PER_SITE]),
      wait(400),
      ['change site', 'n1'],
      wait(400),
      ['replace disk', 'n1'],
    ],
  },
  "a standby takes over after its primary's node has changed sites": {
    sites: 'aa',
    events: [
      withData('db', ['skein.standby=on', PER_SITE], { volume: PER_SLOT }),
      ['cut off', 'n2'],
      wait(20_000),
      ['heal'],
      ['change site', 'n1', 2],
      ['power off', 'n1'],
      wait(70_000),
    ],
  },
  "a job's task completes on a node that was cut off, while its successor is running": {
    events: [
      ['pause', 'n0'],
      withData('dump', []),
      wait(400),
      ['cut off', 'n1'],
      ['kill', 'dump'],
      wait(12_000),
    ],
  },
  'a service stops mounting a volume that another one copies': {
    events: [withData('db', []), withData('app', [COPY]), wait(600), ['deploy', { name: 'db' }]],
  },
  'a pair ends while only its failing standby has the data': {
    sites: 'aaabb',
    seed: 404_672,
    latencyMs: 7,
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.standby=5s', 'skein.update.first=node.id==n1'], { volume: 'd' }),
      ['drain', 19],
      ['update badly', 'db'],
      ['heal'],
      withData('app', [], { replicas: 3 }),
      ['promote', 'db'],
      ['replace disk', 17],
      wait(70_000),
      ['rejoin', 3],
      ['replace disk', 21],
      wait(70_000),
      ['scale', 'db', 0],
    ],
  },
  'a service is updated while one of its replicas lacks an address': {
    events: [
      web({ replicas: 6, order: 'stop-first', labels: ['skein.download-first=off'] }),
      ['connect', 'web', 1],
      wait(20_000),
      ['update', 'web'],
    ],
  },
  "an update's constraints exclude the only canary node, which has data that may move": {
    events: [
      ['pause', 'n0'],
      withData('db', [MOVE]),
      wait(400),
      withData('db', [MOVE, 'skein.update.first=node.id==n1'], { avoids: 'n1' }),
      wait(3_000),
    ],
  },
  'a node with the data of an unused slot joins a site': {
    sites: 'a',
    events: [
      withData('db', []),
      wait(400),
      withData('db', [PER_SITE]),
      wait(400),
      ['change site', 'n0', 1],
    ],
  },
  'new constraints exclude the node of a replica that is waiting for its update': {
    events: [
      ['deploy', { name: 'web', replicas: 3 }],
      wait(400),
      ['deploy', { name: 'web', replicas: 3, avoids: 'n2', volume: 'a' }],
    ],
  },
  'a blocked drain is cancelled during an update': {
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
  'a change of placement supersedes an update': {
    sites: 'aabb',
    events: [
      ['deploy', { name: 'web', replicas: 3 }],
      ['wait', 5_000],
      ['update', 'web'],
      ['spread', 'web'],
    ],
  },
  'a canary loses its node while it is being replaced': {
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
  'a second update follows one that excludes a node': {
    sites: 'aaabb',
    events: [
      ['deploy', { name: 'app', labels: [PER_SITE], avoids: 'n1' }],
      ['deploy', { name: 'app', order: 'start-first', avoids: 'n2' }],
      ['update', 'app'],
    ],
  },
  'a drain follows a contested takeover': {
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
          labels: [CANARIES_AT_A, PER_SITE, 'skein.volumes.max-copy-age=1m', 'skein.rebalance=on'],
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
  'a takeover leaves a primary whose host port another task has taken': {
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
  "a standby's earlier spec allows a node that the service's constraints exclude": {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      ['pause', 'n1'],
      ['deploy', { name: 'db', labels: [CANARIES_AT_A], volume: 'd' }],
      ['update', 'db'],
      wait(3_000),
      ['activate', 'n1'],
      [
        'deploy',
        {
          name: 'db',
          labels: [CANARIES_AT_A, PER_SITE, 'skein.standby=5s', 'skein.schedule.after=none'],
          avoids: 'n1',
        },
      ],
    ],
  },
  'the source of a move loses its disk, and an operator has to choose the data': {
    sites: 'aabb',
    latencyMs: 35,
    events: [
      ['pause', 'n0'],
      withData('db', [MOVE]),
      wait(600),
      ['exclude', 'n1'],
      ['replace disk', 'n1'],
      wait(70_000),
    ],
  },
  'a service that shared a volume is rolled back from replicas per site': {
    sites: 'aabb',
    latencyMs: 35,
    events: [
      withData('web', []),
      ['deploy', { name: 'db' }],
      withData('app', []),
      wait(600),
      ['deploy', { name: 'app', labels: [PER_SITE, 'skein.update.first=node.id==n1'] }],
      ['deploy', { name: 'dump' }],
      ['rollback', 'app'],
    ],
  },
  'a drain overtakes an update whose new task cannot start': {
    events: [web(), wait(600), ['update badly', 'web', 2], wait(600), ['drain', 'n0']],
  },
  'the successor of a pair has been placed, and has not started': onWorkers(
    web({ order: 'stop-first', labels: ['skein.standby=on', 'skein.schedule.after=db'] }),
    wait(600),
    ['cut off', 'n1'],
    wait(320_000),
  ),
  "the last user of a removed service's volume drops it after a move": {
    sites: 'aaabb',
    events: [
      withData('db', []),
      withData('dump', [MOVE]),
      ['remove', 'db'],
      ['drain', 'n0'],
      wait(600),
      withData('dump', [], { volume: 'b' }),
    ],
  },
  'a canary takes over from a primary that has no task left': {
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.standby=5s', 'skein.update.first=node.id==n1']),
      withData('dump', []),
      ['deploy', { name: 'app' }],
      ['drain', 5],
      wait(20),
      ['deploy', { name: 'web' }],
      ['heal'],
      ['drain', 3],
      ['update', 'db'],
      ['cut uplink', 1],
      wait(20_000),
    ],
  },
  'a node is drained while its site waits for a dependency': {
    sites: 'aa',
    events: [
      ['deploy', { name: 'web', labels: [PER_SITE, 'skein.partition=stop:5s'] }],
      wait(600),
      ['deploy', { name: 'web', labels: [PER_SITE, 'skein.schedule.after=db'] }],
      ['drain', 'n1'],
      wait(600),
    ],
  },
  'a rollback finds a pending canary next to a running task': {
    sites: 'aaabb',
    events: [
      withData('db', []),
      withData('dump', [], { mode: 'replicated' }),
      web({ reserves: 'host port', labels: [CANARIES_AT_A], parallelism: 2, replicas: 3 }),
      ['leave', 'n2'],
      ['update', 'web', 10],
      ['swap power', 21],
      ['update badly', 'web', 21],
      wait(70_000),
    ],
  },
  "a job has dropped the volume of a pair when the pair's standby takes over": {
    sites: 'aabbc',
    events: [
      withData('db', ['skein.standby=5s', PER_SITE]),
      withData('dump', [PER_SITE]),
      ['deploy', { name: 'dump', mode: 'job' }],
      ['split pair', 0],
      wait(60_000),
    ],
  },
  "the drain of a pair's primary is cancelled while an update is being prepared there": {
    lagMs: 4_000,
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.standby=5s', 'skein.update.first=node.id==n1']),
      wait(12_000),
      ['update', 'db'],
      wait(600),
      ['drain', 'n1'],
    ],
  },
  'an update skips a pair whose primary is cut off before its new task has started': {
    sites: 'aa',
    events: [
      web({
        order: 'stop-first',
        labels: ['skein.standby=5s', 'skein.replicas-per-site=2', NO_DOWNLOAD],
      }),
      wait(600),
      ['update badly', 'web', 2],
      wait(600),
      ['cut off', 'n1'],
      wait(12_000),
    ],
  },
  "a machine with one site's data joins again at another site": {
    sites: 'aa',
    events: [
      ['pause', 'n2'],
      withData('db', [PER_SITE]),
      wait(600),
      ['activate', 'n2'],
      ['change site', 'n1', 0],
      wait(600),
      ['rejoin', 'n1'],
      wait(3_000),
      ['join', 1],
    ],
  },
  'a move that keeps failing holds the host port that a global service needs': {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      withData('web', [MOVE], { reserves: 'host port' }),
      withData('db', [], { mode: 'global job', reserves: 'host port', avoids: 'n1' }),
      wait(600),
      ['exclude', 'n1'],
      wait(600),
      ['update', 'db'],
      wait(70_000),
    ],
  },
  'a backoff outlasts the rejections of an update': {
    events: [
      withData('db', ['skein.volumes.max-copy-age=1m']),
      wait(600),
      ['update badly', 'db', 1],
      wait(90_000),
      ['drain', 'db'],
      ['heal'],
      wait(600),
    ],
  },
  "a job's constraints exclude the node on which its pair has taken over": {
    sites: 'aaa',
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.standby=5s', MOVE]),
      withData('dump', [], { avoids: 'n2' }),
      wait(20_000),
      ['drain', 'n1'],
      wait(70_000),
    ],
  },
  'the leader restarts before the first lease is granted': {
    events: [
      withData('db', ['skein.partition=single:25s', MOVE, 'skein.volumes.max-copy-age=1m']),
      ['restart leader'],
    ],
  },
  'a standby restarts right after it has replaced a primary that has left the swarm': {
    sites: 'aaa',
    seed: 148806,
    latencyMs: 7,
    lagMs: 4_000,
    events: [
      withData('db', [], { avoids: 'n1', volume: PER_SLOT }),
      withData('app', [MOVE, 'skein.standby=5s', 'skein.volumes.max-copy-age=1m'], {
        avoids: 'n2',
      }),
      wait(20_000),
      ['leave', 'n1'],
      wait(600),
      ['swap power', 16],
    ],
  },
  'an update fails while its next task waits for an address': {
    events: [
      web({ labels: [NO_DOWNLOAD], parallelism: 2, onFailure: 'rollback', replicas: 6 }),
      ['connect', 'web', 1],
      wait(600),
      ['update badly', 'web'],
      wait(12_000),
    ],
  },
  'a service with data gets a replica per site together with a new contract': {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      withData('db', []),
      wait(600),
      withData('db', [PER_SITE, 'skein.partition=single:25s']),
    ],
  },
  'a job with data gets a replica per site': {
    sites: 'aa',
    events: [['pause', 'n0'], withData('dump', []), wait(600), withData('dump', [PER_SITE])],
  },
  'a slot has left its site while its service was not divided by site': {
    sites: 'aabbc',
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.replicas-per-site=2', 'skein.schedule.after=db'], {
        volume: undefined,
      }),
      withData('dump', [], { mode: 'replicated' }),
      wait(60),
      ['leave', 'n2'],
      ['drain', 'n1'],
      wait(600),
      withData('db', ['skein.standby=on'], { parallelism: 2, onFailure: 'pause' }),
      wait(12_000),
      withData('db', [
        PER_SITE,
        'skein.partition=single:25s',
        CANARIES_AT_A,
        'skein.volumes.copy=*/20 * * * * *',
      ]),
    ],
  },
  'a slot is bound to the site of a volume that it no longer mounts': {
    sites: 'aabb',
    events: [
      withData('db', [], { volume: 'd' }),
      ['drain', 'n2'],
      ['drain', 'n0'],
      withData('db', [], { volume: undefined, avoids: 'n1' }),
      wait(600),
      withData('db', ['skein.update.first=node.id==n1', 'skein.standby=5s', PER_SITE]),
    ],
  },
  'slots of two sites have shared a volume while their service was not divided by site': {
    sites: 'aabbc',
    events: [
      withData('app', [PER_SITE], { volume: undefined }),
      ['drain', 'n5'],
      withData('app', [], { replicas: 5 }),
      wait(60),
      ['rollback', 'app'],
    ],
  },
  'the last node of a site leaves while it holds a lease': {
    sites: 'aabbc',
    events: [
      web({ labels: [PER_SITE, 'skein.partition=single:15s'], order: 'stop-first' }),
      ['label', 'web'],
      ['leave', 'n5'],
    ],
  },
  'a primary starts on an empty volume before the leader has ended its pair': {
    sites: 'aabb',
    latencyMs: 150,
    events: [withData('db', ['skein.standby=5s', PER_SITE]), wait(600), ['replace disk', 'n1']],
  },
  'the disk is replaced to which the data of an idle slot has moved': onWorkers(
    withData('db', [MOVE]),
    wait(600),
    ['scale', 'db', 0],
    ['drain', 'n1'],
    wait(3_000),
    ['replace disk', 'n2'],
    ['activate', 'n1'],
    wait(3_000),
    ['scale', 'db', 1],
  ),
  'a drain is cancelled during a start-first update': {
    events: [web({ replicas: 7 }), ['update badly', 'web'], ['drain', 'n0']],
  },
  "a job has no home, and its volume has the name of a standby's": {
    sites: 'aabb',
    events: [
      ['deploy', { name: 'db' }],
      ['deploy', { name: 'dump', mode: 'job' }],
      withData('web', ['skein.standby=5s', PER_SITE], { volume: PER_SLOT }),
      wait(3_000),
      withData('dump', [PER_SITE, 'skein.partition=stop:5s', PIN], { volume: PER_SLOT }),
    ],
  },
  'a task is examined just before it may leave a node without its device': {
    sites: 'aaabb',
    events: [
      ['deploy', { name: 'web', labels: ['skein.standby=5s', 'skein.replicas-per-site=2'] }],
      wait(600),
      ['drain', 'n1'],
      wait(12_000),
      ['plug devices in'],
      ['deploy', { name: 'guest', awaitsDevice: true }],
      wait(600),
      ['unplug device', 'guest'],
      wait(20_000),
    ],
  },
  'the successor of a running canary fits nowhere': {
    sites: 'aa',
    events: [
      ['deploy', { name: 'app', avoids: 'n2' }],
      [
        'deploy',
        { name: 'app', labels: ['skein.replicas-per-site=2', CANARIES_AT_A], avoids: 'n1' },
      ],
      ['reserve', 'app'],
    ],
  },
  'the only canary of a global service fits nowhere': {
    events: [
      ['deploy', { name: 'db', reserves: 'host port', replicas: 2 }],
      wait(600),
      web({ reserves: 'host port', mode: 'global', labels: ['skein.update.first=node.id==n1'] }),
      wait(600),
      ['update', 'web'],
    ],
  },
  'the standby of an unreachable primary holds the port that a replica needs': {
    sites: 'aabb',
    events: [
      web({ reserves: 'host port', labels: ['skein.standby=5s', PER_SITE], order: 'stop-first' }),
      wait(600),
      ['cut off', 'n1'],
      web({ reserves: 'host port', replicas: 5, order: 'stop-first' }),
      wait(70_000),
    ],
  },
  'a service waits for a partner whose download hangs': {
    events: [
      ['pause', 'n0'],
      withData('db', []),
      withData('app', []),
      ['update badly', 'db', 2],
      ['heal'],
      ['cut uplink', 'n1'],
      wait(70_000),
    ],
  },
  'another service wins the host port for which an update has chosen a slot': {
    format: FIRST_FORMAT,
    events: [
      ['deploy', { name: 'db', reserves: 'host port', replicas: 6 }],
      ['deploy', { name: 'app', mode: 'global' }],
      ['update', 'db'],
      ['deploy', { name: 'app', reserves: 'host port', mode: 'global' }],
    ],
  },
  'the successor of a drained replica fits only in place of a standby': {
    sites: 'aab',
    events: [
      ['pause', 'n0'],
      ['pause', 'n2'],
      ['deploy', { name: 'db', labels: ['skein.standby=5s'], maxPerNode: 1, replicas: 2 }],
      wait(600),
      ['activate', 'n2'],
      wait(10_000),
      ['drain', 'n3'],
      wait(600),
    ],
  },
  'a job changes to a volume that a standby has on its node': {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      withData('dump', [], { volume: 'd' }),
      wait(600),
      withData('app', ['skein.standby=5s', PER_SITE]),
      wait(10_000),
      withData('dump', []),
    ],
  },
  'a job changes to a templated volume that a standby has on its node': {
    sites: 'aa',
    events: [
      withData('dump', [PER_SITE], { volume: 'd' }),
      wait(600),
      ['pause', 'n1'],
      withData('web', ['skein.standby=5s', PER_SITE], { volume: PER_SLOT }),
      wait(600),
      ['activate', 'n1'],
      wait(10_000),
      withData('dump', [PER_SITE, 'skein.partition=stop:5s'], { volume: PER_SLOT }),
    ],
  },
  'an update that would make two services partners waits for a dependency': {
    sites: 'aa',
    events: [
      withData('app', [PER_SITE]),
      withData('db', [PER_SITE], { volume: 'd' }),
      wait(600),
      withData('db', [PER_SITE, 'skein.schedule.after=web']),
    ],
  },
  'a relabelled node loses its disk before the data has moved back to its site': {
    sites: 'aabb',
    events: [
      withData('db', [MOVE, PER_SITE]),
      wait(600),
      ['change site', 'n1', 2],
      ['replace disk', 'n1'],
    ],
  },
  'an update adds a volume that has to move first, while the old task runs elsewhere': {
    latencyMs: 150,
    seed: 731824,
    events: [
      ['pause', 'n0'],
      withData('web', [], { reserves: 'host port' }),
      ['deploy', { name: 'db', replicas: 2 }],
      wait(600),
      withData('db', [MOVE, 'skein.update.first=node.id==n1'], { avoids: 'n1' }),
    ],
  },
  'partners start empty on two nodes, one of which then gets their standby': {
    lagMs: 4_000,
    events: [
      ['pause', 'n0'],
      withData('db', ['skein.standby=on', 'skein.volumes.failover-delay=20s']),
      withData('dump', []),
      wait(600),
      ['swap power', 1],
      ['update', 'db'],
      wait(12_000),
      ['start empty', 'db'],
    ],
  },
  'replicas start empty while the other nodes have volumes of the same name': {
    events: [
      withData('web', [PIN], { replicas: 7 }),
      wait(600),
      ['cut off', 'n1'],
      wait(20_000),
      ['start empty', 'web'],
      wait(600),
      ['scale', 'web', 2],
    ],
  },
  'a service returns to a volume while the move of its last one is blocked': {
    sites: 'aabb',
    events: [
      withData('db', [PER_SITE, MOVE, 'skein.schedule.after=db'], { volume: 'd' }),
      withData('db', [], { replicas: 5 }),
      wait(600),
      ['rollback', 'db'],
    ],
  },
  'a node is lost while the update of a partner is backing off': {
    events: [
      ['pause', 'n0'],
      withData('db', []),
      withData('app', []),
      wait(600),
      ['update badly', 'db', 1],
      wait(320_000),
      ['cut off', 'db'],
      wait(90_000),
    ],
  },
  'a node is drained for a moment, just after its task has started': {
    latencyMs: 150,
    events: [
      withData('db', []),
      ['unplug device', 'n0'],
      ['exclude', 'n1'],
      wait(300),
      ['drain', 'n0'],
    ],
  },
  'a slot waits for a lease, and its next task fits nowhere': {
    events: [
      ['deploy', { name: 'app', labels: ['skein.partition=single:25s'] }],
      wait(600),
      ['shrink passes', 3],
      ['connect', 'app'],
      wait(600),
      ['deploy', { name: 'app', reserves: 'processors', replicas: 7 }],
      ['update', 'app'],
    ],
  },
  'an update needs both the host port and the last address of the old task': {
    sites: 'aabbc',
    events: [
      ['deploy', { name: 'app', reserves: 'host port', replicas: 7 }],
      ['connect', 'app', 1],
      wait(600),
      ['update', 'app'],
    ],
  },
  'a node reports a volume that only the promoted spec mounts': {
    sites: 'aabbc',
    lagMs: 4_000,
    events: [
      withData('db', [PER_SITE, CANARIES_AT_A, 'skein.standby=on'], { volume: 'd' }),
      withData('db', [CANARIES_AT_A]),
      ['swap power', 0],
      ['drain', 'n1'],
    ],
  },
  'standbys make room for only one successor, and the excluded node changes': {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      ['pause', 'n2'],
      ['deploy', PAIRS],
      wait(600),
      ['activate', 'n2'],
      wait(5_000),
      ['restart leader'],
      ['deploy', { ...PAIRS, reserves: 'processors', avoids: 'n1' }],
      ['spread', 'web'],
      ['heal'],
      wait(5_000),
    ],
  },
  'a standby without mounts is retired while the data of a lost canary has to move': {
    sites: 'aaa',
    events: [
      ['deploy', { name: 'db', labels: ['skein.standby=5s', CANARIES_AT_A] }],
      wait(600),
      withData('db', ['skein.standby=5s', 'skein.update.first=node.id==n0']),
      wait(5_000),
      ['drain', 'n0'],
      wait(20_000),
      ['drain', 'n1'],
      ['drain', 'n2'],
      wait(5_000),
    ],
  },
  'one slot of an update is stuck, and the others fit only in place of standbys': {
    sites: 'abb',
    events: [
      ['pause', 'n1'],
      ['deploy', PAIRS],
      wait(5_000),
      ['deploy', { ...PAIRS, maxPerNode: 1 }],
      ['update', 'web'],
    ],
  },
  'a job shares its volume with a task whose update to another volume is stuck': {
    sites: 'aa',
    events: [
      ['pause', 'n0'],
      ['deploy', { name: 'db', labels: ['skein.volumes=move'], volume: 'd' }],
      ['deploy', { name: 'dump', labels: ['skein.volumes=move'], volume: 'd', mode: 'job' }],
      ['deploy', { name: 'db', onFailure: 'continue', avoids: 'n2', volume: 'a' }],
      ['drain', 'n1'],
      wait(90_000),
    ],
  },
}

for (const [title, scenario] of Object.entries(REGRESSIONS)) {
  test(`the invariants hold when ${title}`, async (t) => {
    await t.notThrowsAsync(runScenario(scenario))
    // A world that failed in an older format also runs in the latest one.
    const { format, ...latest } = scenario
    if (format !== undefined) await t.notThrowsAsync(runScenario(latest))
  })
}
