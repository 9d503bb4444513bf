/* Tests that an update keeps the old task running until its successor has been prepared. */
import test from 'ava'
import { at, defined } from '../../base/assert.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { watchHandovers } from '../testing/handover-oracle.ts'
import { perNode, volume, withImage, withMounts, withTemplate } from '../testing/specs.ts'

const { memoryBytes } = nodeDraft('n').description.resources
const GLOBAL = { Mode: { Global: {} } }
const START_FIRST = { UpdateConfig: { Order: 'start-first' } } as const
const HOST_PORT = {
  EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }] },
} as const
const SINGLE = { Labels: { 'skein.partition': 'single:5s' } }

/** A service that may only run on the worker `n1`. */
function web(fields: Partial<ServiceSpec> = {}, replicas = 1): ServiceSpec {
  return onNode(serviceSpec('web', replicas, fields), 'n1')
}

function onNode(spec: ServiceSpec, nodeId: string): ServiceSpec {
  return withTemplate(spec, { Placement: { Constraints: [`node.id==${nodeId}`] } })
}

function reserving(spec: ServiceSpec, MemoryBytes: number): ServiceSpec {
  return withTemplate(spec, { Resources: { Reservations: { MemoryBytes } } })
}

/** Runs the service, and then updates it to an image that does not arrive until `finish`. */
async function startUpdate(
  spec: ServiceSpec,
  change = (next: ServiceSpec) => next,
  format?: number,
) {
  const swarm = new FakeSwarm(1, 24, format)
  await swarm.start(2)
  const id = swarm.createService(spec)
  await swarm.settle(2_000, 100)
  const runningIds = () =>
    swarm
      .running(id)
      .map((task) => task.id)
      .toSorted()
  const oldIds = runningIds()
  swarm.behaviours.set('web:2', 'wait')
  swarm.updateService(id, (current) => change(withImage(current, 'web:2')))
  await swarm.settle()
  return {
    swarm,
    id,
    oldIds,
    runningIds,
    state: () => swarm.service(id).updateStatus?.state,
    successor: () => swarm.tasks(id).find(awaitsHandover),
    finish: async () => {
      swarm.behaviours.clear()
      await swarm.settle(15_000, 200)
      return swarm.running(id).map((task) => `${task.spec.ContainerSpec.Image} ${task.nodeId}`)
    },
  }
}

async function electAgain(swarm: FakeSwarm): Promise<void> {
  await swarm.depose()
  swarm.control.start()
}

const KINDS = {
  'a replica': web(),
  'a global task': web(GLOBAL),
  'a start-first replica': web(START_FIRST),
  'a replica with a host port': web(HOST_PORT),
  'a start-first global task with a host port': web({ ...GLOBAL, ...START_FIRST, ...HOST_PORT }),
  'a replica with a volume': withMounts(web(), volume('data')),
  'a replica that reserves its whole node': reserving(web(), memoryBytes),
  'a single replica': web(SINGLE),
}

for (const [kind, spec] of Object.entries(KINDS)) {
  test(`${kind} runs throughout a long download and an election`, async (t) => {
    const { swarm, oldIds, runningIds, state, finish } = await startUpdate(spec)
    watchHandovers(swarm)
    await electAgain(swarm)
    await swarm.settle(70_000, 500)
    t.deepEqual([runningIds(), oldIds.length, state()], [oldIds, 1, 'updating'])
    t.deepEqual(await finish(), ['web:2 n1'])
    t.is(state(), 'completed')
  })

  if (spec.Labels?.['skein.partition'] !== undefined) continue
  test(`${kind} outlasts an outage during the download`, async (t) => {
    const { swarm, oldIds, runningIds, finish } = await startUpdate(spec)
    watchHandovers(swarm)
    swarm.unreachable.add('n1')
    await swarm.settle(70_000, 1_000)
    swarm.unreachable.clear()
    await swarm.settle(5_000, 200)
    t.deepEqual(runningIds(), oldIds)
    t.deepEqual(await finish(), ['web:2 n1'])
  })
}

test('a node that is cut off at any step of a handover keeps a task that it can run', async (t) => {
  for (const spec of [web(), web(GLOBAL), withMounts(web(), volume('data'))]) {
    for (let steps = 0; steps < 5; steps += 1) {
      const { swarm, id, finish } = await startUpdate(spec)
      const runnable = () =>
        swarm
          .tasks(id)
          .filter(({ desiredState }) => desiredState === 'running')
          .filter(({ status }) => ['ready', 'starting', 'running'].includes(status.state))
      swarm.afterEachStep.push(() => t.is(runnable().length, 1, `cut after ${steps} steps`))
      swarm.behaviours.clear()
      await swarm.settle(10 * steps)
      swarm.unreachable.add('n1')
      await swarm.settle(40_000, 1_000)
      swarm.unreachable.clear()
      t.deepEqual(await finish(), ['web:2 n1'])
      t.is(swarm.tasks(id).filter(({ status }) => status.container !== undefined).length, 2)
    }
  }
})

test('a successor on another node is prepared first, and starts after the old task', async (t) => {
  const update = await startUpdate(web(), (spec) => onNode(spec, 'n0'))
  const { swarm, id } = update
  await electAgain(swarm)
  await swarm.settle()
  t.deepEqual(update.runningIds(), update.oldIds)
  swarm.afterEachStep.push(() => {
    t.true(swarm.tasks(id).filter((task) => swarm.isRunning(task)).length <= 1)
  })
  t.deepEqual(await update.finish(), ['web:2 n0'])
})

for (const [FailureAction, expected] of [
  ['pause', 'paused'],
  ['rollback', 'rollback_completed'],
] as const) {
  test(`a failed download leads to a ${FailureAction} without stopping a task`, async (t) => {
    const update = await startUpdate(web({ UpdateConfig: { FailureAction, Parallelism: 2 } }, 3))
    update.swarm.behaviours.set('web:2', 'reject')
    await update.swarm.settle(20_000, 500)
    t.deepEqual(update.runningIds(), update.oldIds)
    t.deepEqual([update.state(), update.successor()], [expected, undefined])
  })
}

test('a tolerated failure is retried at intervals while the old task runs', async (t) => {
  const update = await startUpdate(web({ UpdateConfig: { FailureAction: 'continue' } }))
  update.swarm.behaviours.set('web:2', 'reject')
  await update.swarm.settle(12_000, 100)
  t.deepEqual(update.runningIds(), update.oldIds)
  t.is(update.swarm.tasks(update.id).length, 4)
  t.deepEqual(await update.finish(), ['web:2 n1'])
})

test('retried downloads keep the update open, and then respect its parallelism', async (t) => {
  const { swarm, id, state, finish } = await startUpdate(
    web({ UpdateConfig: { FailureAction: 'continue', Parallelism: 1 } }, 3),
  )
  swarm.behaviours.set('web:2', 'reject')
  await swarm.settle(12_000, 200)
  swarm.behaviours.set('web:2', 'wait')
  await swarm.settle(7_000, 200)
  t.deepEqual([state(), swarm.tasks(id).filter(awaitsHandover).length], ['updating', 3])
  swarm.afterEachStep.push(() => t.true(swarm.running(id).length >= 2))
  t.deepEqual(await finish(), ['web:2 n1', 'web:2 n1', 'web:2 n1'])
  t.is(state(), 'completed')
})

test('a deployment that is repeated during the download keeps its failure action', async (t) => {
  const { swarm, id, state } = await startUpdate(
    web({ UpdateConfig: { FailureAction: 'rollback' } }),
  )
  swarm.updateService(id, (spec) => spec)
  await swarm.settle()
  swarm.behaviours.set('web:2', 'reject')
  await swarm.settle(20_000, 500)
  t.deepEqual(
    [state(), swarm.service(id).spec.TaskTemplate.ContainerSpec.Image],
    ['rollback_completed', 'web:1'],
  )
})

test('a successor that completes runs once, although the old task has restarted', async (t) => {
  const RestartPolicy = { Condition: 'on-failure', Delay: 0 } as const
  const { swarm, id, finish } = await startUpdate(withTemplate(web(), { RestartPolicy }))
  swarm.endTask(at(swarm.running(id), 0), 'failed')
  await swarm.settle(3_000, 100)
  t.deepEqual(await finish(), ['web:2 n1'])
  swarm.endTask(at(swarm.running(id), 0), 'complete')
  t.deepEqual(await finish(), [])
})

test('a late rollback ignores a crash of the old version during the download', async (t) => {
  const { swarm, id, state, finish } = await startUpdate(
    serviceSpec('web', 1, { ...GLOBAL, UpdateConfig: { Parallelism: 0 } }),
  )
  for (const task of swarm.running(id)) swarm.endTask(task, 'failed')
  await swarm.settle(7_000, 200)
  await finish()
  swarm.setAvailability('n0', 'pause')
  swarm.updateService(id, (spec) => spec, true)
  await finish()
  swarm.setAvailability('n0', 'active')
  t.deepEqual((await finish()).toSorted(), ['web:1 n0', 'web:1 n1'])
  t.is(state(), 'rollback_completed')
})

test('a rollback cancels the download, and a later rollback downloads first', async (t) => {
  const { swarm, id, oldIds, runningIds, successor, finish } = await startUpdate(web())
  for (const awaited of [undefined, 'web:2']) {
    swarm.updateService(id, (spec) => spec, true)
    await swarm.settle()
    t.deepEqual([runningIds(), successor()?.spec.ContainerSpec.Image], [oldIds, awaited])
  }
  t.deepEqual(await finish(), ['web:2 n1'])
})

test('an old task that crashes during the download is restarted, with its lease', async (t) => {
  const { swarm, id, successor, finish } = await startUpdate(web(SINGLE))
  const waiting = defined(successor(), 'the successor')
  swarm.endTask(at(swarm.running(id), 0), 'failed')
  await swarm.settle(3_000, 100)
  t.deepEqual([swarm.running(id).length, successor()?.id], [1, waiting.id])
  t.deepEqual(await finish(), ['web:2 n1'])
})

test('a task and its successor reserve the larger of their amounts', async (t) => {
  const quarter = memoryBytes / 4
  const { swarm } = await startUpdate(reserving(web(), quarter), (spec) =>
    reserving(spec, 2 * quarter),
  )
  const other = swarm.createService(reserving({ ...web({}, 3), Name: 'other' }, quarter))
  await swarm.settle()
  t.is(swarm.running(other).length, 2)
})

test('an update that fits nowhere stops no task', async (t) => {
  const update = await startUpdate(web({}, 2), (spec) => reserving(spec, 2 * memoryBytes))
  await update.finish()
  t.deepEqual([update.runningIds(), update.state()], [update.oldIds, 'updating'])
})

test('replicas stay on their nodes, unless moving spreads them more evenly', async (t) => {
  const anywhere = (spec: ServiceSpec) => withTemplate(spec, { Placement: {} })
  t.deepEqual(await (await startUpdate(web(), anywhere)).finish(), ['web:2 n1'])
  for (const Parallelism of [0, 1]) {
    const { swarm, id, finish } = await startUpdate(
      web({ UpdateConfig: { Parallelism } }, 4),
      anywhere,
    )
    await finish()
    t.deepEqual(perNode(swarm.running(id)), { n0: 2, n1: 2 })
  }
})

test('the label stops the old task first, even if it is added during the download', async (t) => {
  const Labels = { 'skein.download-first': 'off' }
  t.deepEqual((await startUpdate(web({ Labels }))).runningIds(), [])
  const { swarm, id, runningIds, finish } = await startUpdate(web())
  swarm.updateService(id, (spec) => ({ ...spec, Labels }))
  await swarm.settle()
  t.deepEqual(runningIds(), [])
  t.deepEqual(await finish(), ['web:2 n1'])
})

test('a swarm with nodes of release 0.3.0 has no handovers', async (t) => {
  const { swarm, id, finish } = await startUpdate(web(), undefined, 3)
  t.deepEqual(await finish(), ['web:2 n1'])
  t.true(swarm.tasks(id).every(({ handover }) => handover === undefined))
})

for (const behaviour of ['reject', 'fail'] as const) {
  test(`scaling during the download keeps the failure action if tasks ${behaviour}`, async (t) => {
    const { swarm, id, state } = await startUpdate(
      web({ UpdateConfig: { FailureAction: 'rollback' } }, 2),
    )
    swarm.updateService(id, (spec) => withReplicas(spec, 1))
    await swarm.settle()
    swarm.behaviours.set('web:2', behaviour)
    await swarm.settle(300)
    t.regex(state() ?? '', /^rollback_/)
  })
}

test('repeating a deployment resumes an update that a failed download has paused', async (t) => {
  const { swarm, id, state, finish } = await startUpdate(web({}, 2))
  swarm.behaviours.set('web:2', 'reject')
  await swarm.settle()
  t.is(state(), 'paused')
  swarm.updateService(id, (spec) => spec)
  t.deepEqual([await finish(), state()], [['web:2 n1', 'web:2 n1'], 'completed'])
})

function withHostPorts(spec: ServiceSpec, ports: readonly number[]): ServiceSpec {
  const Ports = ports.map(
    (port) => ({ TargetPort: port, PublishedPort: port, PublishMode: 'host' }) as const,
  )
  return { ...spec, EndpointSpec: { Ports } }
}

/** Runs services on the host ports 80, 81 and so on, and then gives them the ports in `next`. */
async function changePorts(spec: ServiceSpec, next: readonly (readonly number[])[]) {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const ids = next.map((_, n) =>
    swarm.createService(withHostPorts({ ...spec, Name: `s${n}` }, [80 + n])),
  )
  await swarm.settle()
  let fewest = Infinity
  swarm.afterEachStep.push(() => {
    fewest = Math.min(fewest, ...ids.map((id) => swarm.running(id).length))
  })
  for (const [n, id] of ids.entries()) {
    swarm.updateService(id, (current) => withHostPorts(current, at(next, n)))
    await swarm.settle()
  }
  await swarm.settle(20_000, 200)
  return { fewest, states: ids.map((id) => swarm.service(id).updateStatus?.state) }
}

for (const [kind, spec, fewest] of [
  ['one replica', web(), 0],
  ['two replicas', serviceSpec('web', 2), 1],
  ['volumes', withMounts(serviceSpec('web', 2), volume('{{.Service.Name}}')), 1],
  ['global tasks', serviceSpec('web', 1, GLOBAL), 1],
] as const) {
  test(`services with ${kind} can swap their host ports`, async (t) => {
    for (const next of [
      [[81], [80]],
      [[81], [82], [80]],
    ])
      t.deepEqual(await changePorts(spec, next), { fewest, states: next.map(() => 'completed') })
  })
}

test('no task stops for a host port that will not become free', async (t) => {
  for (const next of [
    [[81], [81]],
    [[81], [80, 81]],
    [[81], [80, 82], [82]],
  ])
    t.like(await changePorts(web(), next), { fewest: 1 })
})

/** Runs a replica on `n1`, and drains that node while the other one cannot get the image. */
async function startDrain(spec: ServiceSpec, behaviour: 'wait' | 'reject' = 'wait') {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.setAvailability('n0', 'pause')
  const id = swarm.createService(spec)
  await swarm.settle(12_000, 200)
  watchHandovers(swarm)
  swarm.setAvailability('n0', 'active')
  swarm.behaviours.set(spec.TaskTemplate.ContainerSpec.Image, behaviour)
  swarm.setAvailability('n1', 'drain')
  await swarm.settle(20_000, 200)
  const nodeIds = () => swarm.running(id).map(({ nodeId }) => nodeId)
  return { swarm, id, nodeIds }
}

const DRAINED = {
  'a replica': serviceSpec('web'),
  'a replica with a host port': serviceSpec('web', 1, HOST_PORT),
  'a single replica': serviceSpec('web', 1, SINGLE),
}

for (const [kind, spec] of Object.entries(DRAINED)) {
  for (const behaviour of ['wait', 'reject'] as const) {
    const cause = behaviour === 'wait' ? 'is downloading' : 'rejects'
    test(`${kind} runs on a drained node while the next one ${cause} its image`, async (t) => {
      const { swarm, nodeIds } = await startDrain(spec, behaviour)
      await electAgain(swarm)
      await swarm.settle(70_000, 500)
      t.deepEqual(nodeIds(), ['n1'])
      swarm.behaviours.clear()
      await swarm.settle(40_000, 200)
      t.deepEqual(nodeIds(), ['n0'])
    })
  }
}

test('cancelling a drain during the download leaves the old task alone', async (t) => {
  const { swarm, id } = await startDrain(serviceSpec('web'))
  const before = swarm.running(id).map((task) => task.id)
  swarm.setAvailability('n1', 'active')
  swarm.behaviours.clear()
  await swarm.settle(2_000, 100)
  const live = swarm.tasks(id).filter(({ desiredState }) => desiredState !== 'shutdown')
  t.deepEqual([before.length, live.map((task) => task.id)], [1, before])
})

test('the successor in a drain does not wait for a task that is slow to stop', async (t) => {
  const { swarm, id } = await startDrain(serviceSpec('web'))
  swarm.behaviours.set(swarm.service(id).spec.TaskTemplate.ContainerSpec.Image, 'hang')
  await swarm.settle(2_000, 100)
  const running = swarm.tasks(id).filter(({ status }) => status.state === 'running')
  const states = running.map(({ nodeId, desiredState }) => `${nodeId} ${desiredState}`)
  t.deepEqual(states.toSorted(), ['n0 running', 'n1 shutdown'])
})

test('a bad update during a drain takes down only as many replicas as its parallelism', async (t) => {
  const { swarm, id, nodeIds } = await startDrain(serviceSpec('web', 4))
  swarm.behaviours.set('web:2', 'fail')
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(5_000, 50)
  t.deepEqual([swarm.service(id).updateStatus?.state, nodeIds().length], ['paused', 3])
})

test('a good update ends a drain whose old image cannot be downloaded', async (t) => {
  const { swarm, id, nodeIds } = await startDrain(serviceSpec('web', 2), 'reject')
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(10_000, 100)
  t.deepEqual([swarm.service(id).updateStatus?.state, nodeIds()], ['completed', ['n0', 'n0']])
})

for (const when of ['during', 'after'] as const) {
  test(`a replica that completes ${when} a drain's download does not run again`, async (t) => {
    const spec = withTemplate(serviceSpec('web'), { RestartPolicy: { Condition: 'on-failure' } })
    const { swarm, id, nodeIds } = await startDrain(spec)
    if (when === 'after') swarm.setAvailability('n1', 'active')
    await swarm.settle()
    swarm.endTask(at(swarm.running(id), 0), 'complete')
    await swarm.settle()
    swarm.behaviours.clear()
    await swarm.settle(2_000, 100)
    t.deepEqual(nodeIds(), [])
  })
}

const NOT_KEPT = {
  'has nowhere to go': web(),
  'is pinned to its data': withMounts(
    serviceSpec('web', 1, { Labels: { 'skein.volumes': 'pin' } }),
    volume('data'),
  ),
  'leaves its data behind': withMounts(serviceSpec('web'), volume('data')),
  'has the label': serviceSpec('web', 1, { Labels: { 'skein.download-first': 'off' } }),
  'is global': serviceSpec('web', 1, GLOBAL),
  'is a job': serviceSpec('web', 1, { Mode: { ReplicatedJob: {} } }),
}

for (const [kind, spec] of Object.entries(NOT_KEPT)) {
  test(`a drain stops a task that ${kind} without waiting for a download`, async (t) => {
    const { swarm, id, nodeIds } = await startDrain(spec)
    const stopped = swarm.tasks(id).filter(({ status }) => status.state === 'shutdown')
    t.deepEqual([nodeIds(), stopped.map(({ nodeId }) => nodeId)], [[], ['n1']])
  })
}
