/** Tests jobs against the real store and control loop. */
import test from 'ava'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { serviceCounts } from '../commands/commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { SECOND_NS, slots } from '../testing/specs.ts'

const POLICY = { Condition: 'any', Delay: SECOND_NS, MaxAttempts: 2 } as const

function job(mode: NonNullable<ServiceSpec['Mode']>): ServiceSpec {
  const spec = serviceSpec('job')
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, RestartPolicy: POLICY }, Mode: mode }
}

async function createSwarm(nodes: number): Promise<FakeSwarm> {
  const swarm = new FakeSwarm()
  await swarm.start(nodes)
  return swarm
}

/** Ends all running tasks with `state`, lets the leader react, and returns how many there were. */
async function finishRunningTasks(
  swarm: FakeSwarm,
  id: string,
  state: 'complete' | 'failed',
): Promise<number> {
  const running = swarm.running(id)
  for (const task of running) swarm.endTask(task, state)
  await swarm.settle()
  return running.length
}

test('a replicated job respects its concurrency and completion count, then goes idle', async (t) => {
  const swarm = await createSwarm(2)
  const id = swarm.createService(job({ ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 } }))
  await swarm.settle()
  t.deepEqual(
    [2, 2, 1, 0],
    [
      await finishRunningTasks(swarm, id, 'complete'),
      await finishRunningTasks(swarm, id, 'complete'),
      await finishRunningTasks(swarm, id, 'complete'),
      await finishRunningTasks(swarm, id, 'complete'),
    ],
  )
  t.deepEqual(slots(swarm.tasks(id)), [1, 2, 3, 4, 5])
  const counts = { runningTasks: 0, desiredTasks: 2, completedTasks: 5 }
  t.deepEqual(serviceCounts(swarm.store, swarm.service(id)), counts)
  const before = swarm.controlTransactions
  await swarm.settle(60_000)
  t.is(swarm.controlTransactions, before)
})

test('a failed task is retried according to the restart policy, and an update reruns the job', async (t) => {
  const swarm = await createSwarm(1)
  const id = swarm.createService(job({ ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 2 } }))
  await swarm.settle()
  let failures = 0
  for (let attempt = 0; attempt < 9; attempt += 1) {
    const [task] = swarm.running(id).filter(({ slot }) => slot === 1)
    if (task === undefined) break
    failures += 1
    swarm.endTask(task, 'failed')
    await swarm.settle(20_000)
  }
  t.is(failures, 3, 'one attempt and two retries')
  t.deepEqual(
    swarm.running(id).map(({ slot }) => slot),
    [2],
    'the other slots continue',
  )
  swarm.updateService(id, (spec) => spec)
  await swarm.settle()
  t.deepEqual(
    swarm.running(id).map(({ slot, jobIteration }) => [slot, jobIteration]),
    [[1, 1]],
  )
  t.is(swarm.service(id).jobStatus?.iteration, 1)
})

test('a global job completes once on each node, including one that joins later', async (t) => {
  const swarm = await createSwarm(2)
  const id = swarm.createService(job({ GlobalJob: {} }))
  swarm.setAvailability('n1', 'drain')
  await swarm.settle()
  t.deepEqual(
    swarm.running(id).map(({ nodeId }) => nodeId),
    ['n0'],
  )
  t.is(await finishRunningTasks(swarm, id, 'complete'), 1)
  swarm.setAvailability('n1', 'active')
  swarm.addNode('n2')
  await swarm.settle()
  t.is(await finishRunningTasks(swarm, id, 'complete'), 2)
  t.is(await finishRunningTasks(swarm, id, 'complete'), 0)
  const counts = { runningTasks: 0, desiredTasks: 0, completedTasks: 3 }
  t.deepEqual(serviceCounts(swarm.store, swarm.service(id)), counts)
})

for (const mode of [{ ReplicatedJob: {} }, { GlobalJob: {} }]) {
  const [name] = Object.keys(mode)
  test(`a ${name} runs only once when its node returns before a successor starts`, async (t) => {
    const swarm = await createSwarm(2)
    const spec = job(mode)
    const Placement = { Constraints: ['node.id==n1'] }
    const id = swarm.createService({ ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement } })
    await swarm.settle()
    const [first] = swarm.running(id)
    swarm.afterEachStep.push(() => t.true(swarm.running(id).length <= 1))
    swarm.unreachable.add('n1')
    await swarm.settle(60_000)
    t.is(swarm.store.get('nodes', 'n1')?.status.state, 'down')
    swarm.unreachable.delete('n1')
    await swarm.settle(60_000)
    t.deepEqual(
      swarm.running(id).map((task) => task.id),
      [first?.id],
    )
    t.is(await finishRunningTasks(swarm, id, 'complete'), 1)
    await swarm.settle(60_000)
    t.deepEqual(swarm.running(id), [])
  })
}

test('a job continues on another node when its own no longer meets the constraints', async (t) => {
  const swarm = await createSwarm(2)
  const spec = job({ ReplicatedJob: {} })
  const Placement = { Constraints: ['node.labels.disk!=hdd'] }
  const id = swarm.createService({ ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement } })
  await swarm.settle()
  const { nodeId = '' } = swarm.running(id)[0] ?? {}
  swarm.updateNode(nodeId, (node) => ({ spec: { ...node.spec, Labels: { disk: 'hdd' } } }))
  await swarm.settle(300)
  t.deepEqual(
    swarm.running(id).map((task) => task.nodeId),
    [nodeId === 'n0' ? 'n1' : 'n0'],
  )
})
