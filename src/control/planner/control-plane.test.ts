import test from 'ava'
import { assert, at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { removeService } from '../commands/commands.ts'
import { NODE_DOWN_GRACE_MS } from './node-planner.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import {
  SECOND_NS,
  WITHOUT_HANDOVERS,
  withImage,
  perNode,
  slots,
  withTemplate,
} from '../testing/specs.ts'

test('a new service is allocated, scheduled and assigned in one transaction', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const before = swarm.controlTransactions
  const id = swarm.createService(
    serviceSpec('web', 6, {
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }, { TargetPort: 81 }] },
    }),
  )
  await swarm.clock.advance(3)
  t.is(swarm.controlTransactions, before + 1)
  t.true(swarm.tasks(id).every((task) => task.status.state === 'assigned'))
  await swarm.settle()
  t.deepEqual(slots(swarm.running(id)), [1, 2, 3, 4, 5, 6])
  t.deepEqual(perNode(swarm.running(id)), { n0: 2, n1: 2, n2: 2 })
  t.deepEqual(
    swarm.service(id).endpoint?.ports.map((port) => port.publishedPort),
    [8080, 30000],
  )
  t.deepEqual(swarm.tasks(id)[0]?.ports, swarm.service(id).endpoint?.ports)
  t.deepEqual(
    swarm.store.list('nodes').map((node) => node.subnet),
    ['10.0.0.0/24', '10.0.1.0/24', '10.0.2.0/24'],
  )
  await swarm.depose()
  t.is(swarm.clock.pending, 0, 'a stopped control plane leaves no timer')
})

test('an idle swarm writes nothing', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.createService(serviceSpec('web', 3))
  await swarm.settle(500)
  const { index } = swarm.store
  await swarm.settle(60_000)
  t.is(swarm.store.index, index)
})

test('creating fifty replicas takes one transaction, and four hundred take only a few', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const before = swarm.controlTransactions
  const fifty = swarm.createService(serviceSpec('fifty', 50))
  await swarm.clock.advance(5)
  t.is(swarm.controlTransactions, before + 1)
  t.is(swarm.tasks(fifty).length, 50)
  const many = swarm.createService(serviceSpec('many', 400))
  await swarm.clock.advance(20)
  t.is(swarm.tasks(many).length, 400)
  t.true(swarm.tasks(many).every((task) => task.status.state === 'assigned'))
})

test('scaling up keeps running tasks and fills free slots', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const first = swarm.running(id).map((task) => task.id)
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 5 } } }))
  await swarm.settle()
  t.deepEqual(slots(swarm.running(id)), [1, 2, 3, 4, 5])
  const runningIds = new Set(swarm.running(id).map((task) => task.id))
  t.true(first.every((taskId) => runningIds.has(taskId)))
  t.is(swarm.service(id).updateStatus, undefined)
})

test('scaling down removes tasks from the busiest node', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.settle()
  swarm.addNode('n1')
  await swarm.settle(600)
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 4 } } }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 3, n1: 1 })
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 2 } } }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1 })
  t.is(swarm.tasks(id).length, 2)
})

test('the tasks of a removed service are deleted once they have stopped', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.settle()
  swarm.write([{ type: 'remove', table: 'services', id }])
  await swarm.clock.advance(3)
  t.true(swarm.tasks(id).every((task) => task.desiredState === 'remove'))
  t.is(swarm.tasks(id).length, 3)
  await swarm.settle()
  t.is(swarm.tasks(id).length, 0)
})

test('a deleted task is replaced', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const [victim] = swarm.running(id)
  swarm.write([{ type: 'remove', table: 'tasks', id: victim?.id ?? '' }])
  await swarm.settle()
  t.deepEqual(slots(swarm.running(id)), [1, 2])
})

test('tasks on an unreachable node are rescheduled only after the grace period', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const id = swarm.createService(serviceSpec('web', 6))
  await swarm.settle()
  swarm.unreachable.add('n2')
  await swarm.settle(NODE_DOWN_GRACE_MS - 500)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'ready')
  t.deepEqual(perNode(swarm.running(id)), { n0: 2, n1: 2, n2: 2 })
  await swarm.settle(1_700)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'down')
  t.deepEqual(perNode(swarm.running(id)), { n0: 3, n1: 3 })
  swarm.unreachable.delete('n2')
  await swarm.settle(1_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'ready')
  t.deepEqual(perNode(swarm.running(id)), { n0: 3, n1: 3 }, 'no task moves back')
  t.true(
    swarm.store.find('tasks', 'nodeId', 'n2').every((task) => task.status.state === 'shutdown'),
  )
})

test('a down node shows the outage reason that it reported', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.outages.set('n1', 'raft log: the disk is full')
  swarm.unreachable.add('n1').add('n2')
  await swarm.settle(NODE_DOWN_GRACE_MS + 1_000)
  const message = (id: string): string | undefined => swarm.store.get('nodes', id)?.status.message
  t.is(message('n1'), 'raft log: the disk is full')
  t.is(message('n2'), 'heartbeat failure')
  swarm.unreachable.delete('n1')
  await swarm.settle(1_000)
  t.is(message('n1'), '')
})

test('a node is marked down after two of the configured heartbeat periods', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const cluster = swarm.store.cluster()
  assert(cluster !== undefined, 'begun')
  const spec = { ...cluster.spec, Dispatcher: { HeartbeatPeriod: 30 * SECOND_NS } }
  const { version } = cluster.meta
  swarm.write([{ type: 'update', table: 'cluster', version, object: { ...cluster, spec } }])
  swarm.unreachable.add('n1')
  await swarm.settle(59_000)
  t.is(swarm.store.get('nodes', 'n1')?.status.state, 'ready')
  await swarm.settle(2_000)
  t.is(swarm.store.get('nodes', 'n1')?.status.state, 'down')
})

test('a new leader gives every node the full grace period', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.unreachable.add('n1')
  await swarm.settle(NODE_DOWN_GRACE_MS - 1_000)
  await swarm.depose()
  swarm.control.start()
  await swarm.settle(NODE_DOWN_GRACE_MS - 1_000)
  t.is(swarm.store.get('nodes', 'n1')?.status.state, 'ready')
  await swarm.settle(2_000)
  t.is(swarm.store.get('nodes', 'n1')?.status.state, 'down')
})

test('a node that leaves is down immediately and stays down while its links are up', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const leave = { status: { state: 'down', message: 'left the swarm' } } as const
  swarm.updateNode('n1', () => leave)
  await swarm.settle(20_000)
  t.is(swarm.store.get('nodes', 'n1')?.status.state, 'down')
  t.deepEqual(perNode(swarm.running(id)), { n0: 2 })
  swarm.unreachable.add('n1')
  await swarm.settle(3_000)
  swarm.unreachable.delete('n1')
  await swarm.settle(600)
  t.is(
    swarm.store.get('nodes', 'n1')?.status.state,
    'ready',
    'it returns after its links were down',
  )
})

test('a new leader readmits a returning node at once, but not one that is leaving', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.unreachable.add('n1')
  await swarm.settle(2 * NODE_DOWN_GRACE_MS)
  swarm.updateNode('n2', () => ({ status: { state: 'down', message: 'left the swarm' } }))
  const states = () => ['n1', 'n2'].map((id) => swarm.store.get('nodes', id)?.status.state)
  await swarm.depose()
  t.deepEqual(states(), ['down', 'down'])
  swarm.unreachable.delete('n1')
  swarm.control.start()
  await swarm.settle(1_000)
  t.deepEqual(states(), ['ready', 'down'])
})

test('draining moves only that node’s tasks, and pausing only stops new assignments', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const id = swarm.createService(serviceSpec('web', 6))
  await swarm.settle()
  const unaffected = swarm.running(id).filter((task) => task.nodeId !== 'n0')
  swarm.setAvailability('n0', 'drain')
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 3, n2: 3 })
  const runningIds = new Set(swarm.running(id).map((task) => task.id))
  t.true(unaffected.every((task) => runningIds.has(task.id)))
  swarm.setAvailability('n1', 'pause')
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 8 } } }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 3, n2: 5 })
})

test('tasks of a removed node are orphaned and replaced', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 2 })
  const [orphan] = swarm.store.find('tasks', 'nodeId', 'n1')
  t.like(orphan, { desiredState: 'shutdown', status: { state: 'orphaned' } })
})

test('a port that two services publish goes to the first, and to the second once it is free', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] }
  const web = swarm.createService(serviceSpec('web', 1, { EndpointSpec }))
  t.throws(() => swarm.createService(serviceSpec('two', 1, { EndpointSpec })), {
    code: 'INVALID_ARGUMENT',
    message: `port '8080' is already in use by service 'web' (${web}) as an ingress port`,
  })
  // Simulate two concurrent creations.
  const spec = serviceSpec('two', 1, { EndpointSpec })
  const object = { id: 'two', spec, specVersion: 0 }
  await swarm.settle()
  swarm.write([{ type: 'create', table: 'services', object }])
  await swarm.settle()
  t.regex(swarm.tasks('two')[0]?.status.err ?? '', /port '8080' is already in use/)
  swarm.write([{ type: 'remove', table: 'services', id: web }])
  await swarm.settle()
  t.is(swarm.running('two').length, 1)
})

test('tasks are rejected when their node no longer meets constraints or reservations', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const restrictions = {
    Placement: { Constraints: ['node.labels.disk!=hdd'] },
    Resources: { Reservations: { NanoCPUs: 1e9 } },
  }
  const id = swarm.createService(withTemplate(serviceSpec('web', 4), restrictions))
  await swarm.settle()
  swarm.updateNode('n1', (node) => ({ spec: { ...node.spec, Labels: { disk: 'hdd' } } }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 4 })
  const rejected = swarm.store.find('tasks', 'nodeId', 'n1')
  t.true(rejected.every((task) => task.status.state === 'rejected'))
  swarm.updateNode('n0', (node) => ({
    description: { ...node.description, resources: { nanoCpus: 3e9, memoryBytes: 4e9 } },
  }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 3 })
})

for (const [event, happen] of Object.entries({
  'an election': async (swarm: FakeSwarm) => {
    await swarm.depose()
    swarm.control.start()
  },
  'a change of the node': (swarm: FakeSwarm) =>
    swarm.updateNode('n0', (node) => ({ spec: { ...node.spec, Labels: { rack: '7' } } })),
})) {
  test(`an update that excludes a node keeps its replicas running through ${event}`, async (t) => {
    const swarm = new FakeSwarm()
    await swarm.start(1)
    const UpdateConfig = { Order: 'start-first', Parallelism: 1, Monitor: 100e6 } as const
    const id = swarm.createService({ ...serviceSpec('web', 4), UpdateConfig })
    await swarm.settle()
    swarm.addNode('n1')
    await swarm.settle()
    let fewest = 4
    swarm.afterEachStep.push(() => void (fewest = Math.min(fewest, swarm.running(id).length)))
    swarm.updateService(id, (spec) =>
      withTemplate(spec, { Placement: { Constraints: ['node.id!=n0'] } }),
    )
    await swarm.settle(20)
    await happen(swarm)
    await swarm.settle(10_000)
    t.deepEqual(perNode(swarm.running(id)), { n1: 4 })
    t.is(fewest, 4)
  })
}

for (const isPaused of [false, true]) {
  const when = isPaused ? 'while a later update is paused' : 'immediately'
  test(`a constraint that was added without replacing any task is enforced ${when}`, async (t) => {
    const swarm = new FakeSwarm()
    await swarm.start(1)
    const id = swarm.createService(serviceSpec('web', 4))
    await swarm.settle()
    swarm.updateService(id, (spec) =>
      withTemplate(spec, { Placement: { Constraints: ['node.labels.disk!=hdd'] } }),
    )
    await swarm.settle()
    t.is(swarm.running(id).length, 4)
    if (isPaused) {
      swarm.behaviours.set('bad', 'reject')
      swarm.updateService(id, (spec) => withImage(spec, 'bad'))
      await swarm.settle(1_000)
      t.is(swarm.service(id).updateStatus?.state, 'paused')
    }
    swarm.updateNode('n0', (node) => ({ spec: { ...node.spec, Labels: { disk: 'hdd' } } }))
    await swarm.settle()
    t.is(swarm.running(id).length, 0)
  })
}

test('a global service has one task on each eligible node', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const id = swarm.createService({ ...serviceSpec('agent'), Mode: { Global: {} } })
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1, n2: 1 })
  swarm.addNode('n3')
  swarm.setAvailability('n0', 'drain')
  swarm.setAvailability('n1', 'pause')
  await swarm.settle(600)
  t.deepEqual(perNode(swarm.running(id)), { n1: 1, n2: 1, n3: 1 })
  const [paused] = swarm.running(id).filter((task) => task.nodeId === 'n1')
  swarm.unreachable.add('n2')
  await swarm.settle(NODE_DOWN_GRACE_MS + 1_000)
  t.deepEqual(perNode(swarm.running(id)), { n1: 1, n3: 1 })
  swarm.unreachable.delete('n2')
  swarm.setAvailability('n0', 'active')
  await swarm.settle(1_000)
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1, n2: 1, n3: 1 })
  t.true(swarm.running(id).some((task) => task.id === paused?.id))
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(10_000)
  const old = swarm.running(id).filter((task) => task.spec.ContainerSpec.Image === 'web:1')
  t.deepEqual(perNode(old), { n1: 1 }, 'a paused node keeps its task')
  t.is(swarm.running(id).length, 4)
  swarm.setAvailability('n1', 'active')
  await swarm.settle(10_000)
  t.is(swarm.running(id).length, 4)
  t.true(swarm.running(id).every((task) => task.spec.ContainerSpec.Image === 'web:2'))
})

test('only the most recent finished tasks of a slot are kept', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const id = swarm.createService(serviceSpec('web', 1))
  await swarm.settle()
  for (let round = 0; round < 9; round += 1) {
    const [task] = swarm.running(id)
    if (task === undefined) throw new Error('no task is running')
    swarm.endTask(task, 'failed')
    await swarm.settle()
  }
  t.is(swarm.tasks(id).length, 6)
  t.is(swarm.running(id)[0]?.attempt, 9)
})

test('a rejected plan is recomputed, and a timed-out proposal creates no duplicate tasks', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.rejections.push(
    new SwarmError('OUT_OF_SEQUENCE', 'overtaken'),
    new SwarmError('NO_LEADER', 'no leader'),
    new SwarmError('TIMED_OUT', 'unknown'),
  )
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.settle(200)
  t.is(swarm.rejections.length, 0)
  t.deepEqual(slots(swarm.running(id)), [1, 2, 3])
})

test('a plan that loses a race with a user’s update is recomputed from that update', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.latencyMs = 20
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.clock.advance(5)
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 5 } } }))
  await swarm.settle(300)
  t.is(swarm.conflicts, 1)
  t.deepEqual(slots(swarm.running(id)), [1, 2, 3, 4, 5])
})

test('duplicate tasks in a slot are reduced to one', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const [task] = swarm.running(id)
  if (task === undefined) throw new Error('no task is running')
  const { meta: _meta, address: _address, ...duplicate } = task
  const object = {
    ...duplicate,
    id: 'double',
    status: { ...task.status, state: 'assigned' as const },
  }
  swarm.write([{ type: 'create', table: 'tasks', object }])
  await swarm.settle()
  t.deepEqual(slots(swarm.running(id)), [1, 2])
})

/** Updates a service whose task does not stop, and returns a function that finds the new task. */
async function replaceHungTask(swarm: FakeSwarm, Labels = {}): Promise<() => Task | undefined> {
  await swarm.start(1)
  swarm.behaviours.set('hang:1', 'hang')
  const id = swarm.createService(withImage(serviceSpec('web', 1, { Labels }), 'hang:1'))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  return () => swarm.tasks(id).find((task) => task.spec.ContainerSpec.Image === 'web:2')
}

test('the leader leaves it to the node to wait for a task that does not stop', async (t) => {
  const swarm = new FakeSwarm()
  const replacement = await replaceHungTask(swarm)
  await swarm.settle(1_000)
  t.like(replacement(), { desiredState: 'running', status: { state: 'ready' } })
})

for (const { when, format, labels } of WITHOUT_HANDOVERS) {
  test(`${when}, a replacement waits at most a minute for a task that does not stop`, async (t) => {
    const swarm = new FakeSwarm(1, 24, format)
    const replacement = await replaceHungTask(swarm, labels)
    await swarm.settle(55_000)
    t.like(replacement(), { desiredState: 'ready', status: { state: 'ready' } })
    await swarm.settle(6_000)
    t.like(replacement(), { desiredState: 'running', status: { state: 'running' } })
  })
}

test('a new leader does not reuse the addresses of services that were just removed', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const ids: string[] = []
  for (const name of ['older', 'kept', 'newer']) {
    ids.push(swarm.createService(serviceSpec(name, 1)))
    await swarm.settle()
  }
  const addresses = ids.map((id) => at(swarm.running(id), 0).address)
  for (const id of [at(ids, 0), at(ids, 2)]) swarm.write(removeService(swarm.store, id))
  await swarm.settle(1_000)
  await swarm.depose()
  swarm.control.start()
  const next = swarm.createService(serviceSpec('next', 1))
  await swarm.settle()
  t.is(new Set([...addresses, at(swarm.running(next), 0).address]).size, 4)
})

test('nodes without a subnet still run tasks, without addresses', async (t) => {
  const swarm = new FakeSwarm()
  const cluster = swarm.store.cluster()
  swarm.write([{ type: 'remove', table: 'cluster', id: cluster?.id ?? '' }])
  swarm.write([{ type: 'create', table: 'nodes', object: nodeDraft('n0') }])
  swarm.control.start()
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  t.is(swarm.running(id).length, 2)
  t.is(swarm.running(id)[0]?.address, undefined)
})
