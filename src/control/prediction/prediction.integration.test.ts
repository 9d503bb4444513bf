import test from 'ava'
import * as fc from 'fast-check'
import { at, defined } from '../../base/assert.ts'
import { seededRandom } from '../../base/random.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { FIXTURE_TIME, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { createService, updateService } from '../commands/commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { checkPredictions, predict } from '../testing/predict.ts'
import { SECOND_NS, withImage } from '../testing/specs.ts'
import { anyPlainDeployment } from '../testing/world/deployments.ts'
import { anyEventOf, type Event } from '../testing/world/events.ts'
import { PLAIN_EVENTS } from '../testing/world/scenario.ts'
import { PREDICTION_LIMIT_MS, Prediction, type Outcome } from './prediction.ts'

async function startSwarm(nodes: number): Promise<FakeSwarm> {
  const swarm = new FakeSwarm()
  await swarm.start(nodes)
  return swarm
}

function update(
  swarm: FakeSwarm,
  id: string,
  change: (spec: ServiceSpec) => ServiceSpec,
): Action[] {
  const { spec, specVersion: version } = swarm.service(id)
  return updateService(swarm.store, { id, version, spec: change(spec), at: FIXTURE_TIME })
}

function changesOf({ services }: Outcome): string[] {
  return services.flatMap(({ changes }) =>
    changes.map(({ action, slot, to, from }) => `${action} ${slot} ${to ?? from ?? ''}`.trim()),
  )
}

const anyCreation = fc
  .tuple(anyPlainDeployment, fc.constantFrom([], ['skein.volumes=pin']), fc.boolean())
  .map(([service, labels, hasData]): Event => {
    const volume = hasData ? `${service.name}-{{.Task.Slot}}` : undefined
    return ['deploy', { ...service, labels, volume }]
  })
const anyEvent = fc.oneof(
  { weight: 10, arbitrary: anyEventOf(PLAIN_EVENTS) },
  fc.constantFrom<Event>(['wait', 300], ['wait', 12_000]),
)

test('a dry run predicts the real plan in random worlds', async (t) => {
  const onService = anyEventOf(['update', 'scale', 'rollback', 'remove'])
  const onNode = anyEventOf(['drain', 'pause', 'activate', 'exclude', 'include'])
  const anyRequest = fc.oneof(anyCreation, onService, onService, onNode, onNode)
  await fc.assert(
    fc.property(
      fc.array(anyCreation, { minLength: 1, maxLength: 3 }),
      fc.array(anyEvent, { maxLength: 10 }),
      fc.array(anyRequest, { minLength: 4, maxLength: 8 }),
      fc.integer({ min: 1, max: 1_000_000 }),
      (services, events, requests, seed) =>
        checkPredictions([...services, ...events], requests, seed),
    ),
    { numRuns: 15 },
  )
  t.pass()
})

const DB = { name: 'db', volume: 'db-{{.Task.Slot}}' }

/** The history and the requests of the random worlds in which a prediction was wrong. */
const REGRESSIONS: Record<string, [history: Event[], requests: Event[]]> = {
  'a new service leaves the data of a removed one behind': [
    [
      ['deploy', DB],
      ['wait', 300],
      ['remove', 'db'],
      ['drain', 'n0'],
    ],
    [['deploy', DB]],
  ],
  'a task that stays on its node mounts a volume that it had elsewhere': [
    [
      ['deploy', DB],
      ['deploy', { name: 'db' }],
      ['drain', 'n0'],
    ],
    [
      ['exclude', 16],
      ['deploy', DB],
    ],
  ],
  'a pending task takes the capacity that a handover frees': [
    [
      ['deploy', { name: 'db', reserves: 'processors', replicas: 7 }],
      ['deploy', { name: 'app', reserves: 'processors' }],
    ],
    [['deploy', { ...DB, replicas: 6 }]],
  ],
  'a node was paused in the middle of a start-first update': [
    [
      ['deploy', { name: 'app', maxPerNode: 1, replicas: 8, volume: 'app-{{.Task.Slot}}' }],
      ['deploy', { name: 'web', mode: 'global', order: 'start-first' }],
      ['update', 'web'],
      ['wait', 20],
      ['pause', 'n1'],
    ],
    [['activate', 'n1']],
  ],
}

for (const [title, [history, requests]] of Object.entries(REGRESSIONS)) {
  test(`a dry run is right when ${title}`, async (t) => {
    await t.notThrowsAsync(checkPredictions(history, requests, 1))
  })
}

const SLOW = { UpdateConfig: { Parallelism: 1, Delay: 3600 * SECOND_NS } }

test('a whole rolling update is predicted, however long its delays are', async (t) => {
  const swarm = await startSwarm(3)
  const id = swarm.createService(serviceSpec('web', 3, SLOW))
  await swarm.settle()
  const outcome = await predict(
    swarm,
    update(swarm, id, (spec) => withImage(spec, 'web:2')),
  )
  t.deepEqual(changesOf(outcome), ['replace 1 n0', 'replace 2 n1', 'replace 3 n2'])
  t.true(outcome.isComplete)
})

test('an update that is under way is not attributed to the request', async (t) => {
  const swarm = await startSwarm(3)
  const id = swarm.createService(serviceSpec('web', 3, SLOW))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(300)

  const labelled = await predict(
    swarm,
    update(swarm, id, (spec) => ({ ...spec, Labels: { a: 'b' } })),
  )
  t.like(labelled.services, [{ changes: [], unrelated: 2 }])
  // Going back affects only the slot that has been updated, and a third image affects them all.
  const back = await predict(
    swarm,
    update(swarm, id, (spec) => withImage(spec, 'web:1')),
  )
  t.deepEqual(changesOf(back), ['replace 1 n0'])
  const onward = await predict(
    swarm,
    update(swarm, id, (spec) => withImage(spec, 'web:3')),
  )
  t.deepEqual(changesOf(onward), ['replace 1 n0', 'replace 2 n1', 'replace 3 n2'])
})

test('every task of a new job is predicted, even if they fit only one at a time', async (t) => {
  const swarm = await startSwarm(1)
  const TaskTemplate = taskSpec({ Resources: { Reservations: { NanoCPUs: 3e9 } } })
  const Mode = { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 2 } }
  const spec = serviceSpec('job', 0, { TaskTemplate, Mode })
  const outcome = await predict(swarm, createService(swarm.store, { id: 'job', spec }))
  t.deepEqual(changesOf(outcome), ['start 1 n0', 'start 2 n0'])
})

test('a node on which the service keeps failing is avoided, as the leader avoids it', async (t) => {
  const swarm = await startSwarm(3)
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.settle()
  for (let failures = 0; failures < 5; failures += 1) {
    swarm.endTask(
      at(
        swarm.running(id).filter(({ nodeId }) => nodeId === 'n0'),
        0,
      ),
      'failed',
    )
    await swarm.settle()
  }
  // Both candidates have one task of the service, so without the failures n0 would win the tie.
  const { meta, ...node } = defined(swarm.store.get('nodes', 'n2'), 'n2')
  const object = { ...node, spec: { ...node.spec, Availability: 'drain' } } as const
  const outcome = await predict(swarm, [
    { type: 'update', table: 'nodes', object, version: meta.version },
  ])
  t.deepEqual(changesOf(outcome), ['move 3 n1'])
})

test('a prediction ends at its time limit, or when the client gives up', async (t) => {
  const swarm = await startSwarm(3)
  const id = swarm.createService(serviceSpec('web', 30, SLOW))
  await swarm.settle()
  let nowMs = 0
  const clock = { monotonicMs: () => (nowMs += PREDICTION_LIMIT_MS / 20), wallMs: () => 0 }
  const start = async (signal: AbortSignal): Promise<Outcome> => {
    const components = { clock, random: seededRandom(1) }
    const prediction = await Prediction.start(swarm.store, components, { failures: [], signal })
    prediction.store.write(update(swarm, id, (spec) => withImage(spec, 'web:2')))
    return prediction.finish()
  }

  const outcome = await start(new AbortController().signal)
  t.false(outcome.isComplete)
  t.is(changesOf(outcome)[0], 'replace 1 n0')
  t.true(changesOf(outcome).length < 30)

  const client = new AbortController()
  const aborted = start(client.signal)
  client.abort(new Error('gone'))
  await t.throwsAsync(aborted, { message: 'gone' })
})
