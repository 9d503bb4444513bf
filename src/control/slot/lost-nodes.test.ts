/* Tests the cleanup after a node has died or been removed. */
import test from 'ava'
import type { Service } from '../../store/tables/services.ts'
import { attemptLimitMs } from '../../store/tables/release-rollout.ts'
import { rolloutDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { removeNetwork } from '../commands/network-commands.ts'
import { NODE_DOWN_GRACE_MS, NODE_RESTART_GRACE_MS } from '../planner/node-planner.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, perNode, withTemplate } from '../testing/specs.ts'

/**
 * Creates three nodes and a service with one task on each, attached to a network, then kills `n2`.
 */
async function swarmWithDeadNode(
  graceMs: number,
  swarm = new FakeSwarm(),
): Promise<{ swarm: FakeSwarm; id: string }> {
  await swarm.start(3)
  const spec = { Name: 'back' }
  swarm.write([{ type: 'create', table: 'networks', object: { id: 'back', spec } }])
  const Networks = [{ Target: 'back' }]
  const id = swarm.createService(withTemplate(serviceSpec('web', 3), { Networks }))
  await swarm.settle()
  swarm.unreachable.add('n2')
  await swarm.settle(graceMs)
  return { swarm, id }
}

function removeBackNetwork(swarm: FakeSwarm): void {
  const network = swarm.store.get('networks', 'back')
  if (network !== undefined) swarm.write(removeNetwork(swarm.store, network))
}

function removeService(swarm: FakeSwarm, id: Service['id']): void {
  swarm.write([{ type: 'remove', table: 'services', id }])
}

test('a removed service’s tasks are deleted if their node dies before they stop', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(100)
  removeService(swarm, id)
  await swarm.settle(1_000)
  t.deepEqual(
    swarm.tasks(id).map((task) => task.nodeId),
    ['n2'],
    'the task may still be running',
  )
  removeBackNetwork(swarm)
  await swarm.settle()
  t.truthy(swarm.store.get('networks', 'back'), 'the network stays while the task may use it')
  await swarm.settle(NODE_DOWN_GRACE_MS)
  t.is(swarm.tasks(id).length, 0)
  t.is(swarm.store.get('networks', 'back'), undefined)
})

test('in format 1, a network cannot be removed until a dead node’s task is deleted', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(100, new FakeSwarm(1, 24, 1))
  removeService(swarm, id)
  await swarm.settle(1_000)
  t.throws(() => removeBackNetwork(swarm), { message: /^network back is in use by task/ })
  await swarm.settle(NODE_DOWN_GRACE_MS)
  t.notThrows(() => removeBackNetwork(swarm))
})

test('tasks on a dead node are deleted with their service', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(NODE_DOWN_GRACE_MS + 1_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'down')
  removeService(swarm, id)
  await swarm.settle()
  t.is(swarm.tasks(id).length, 0)
  t.notThrows(() => removeBackNetwork(swarm))
})

test('a removed service’s tasks are deleted when their node is removed', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(100)
  removeService(swarm, id)
  await swarm.settle()
  swarm.write([{ type: 'remove', table: 'nodes', id: 'n2' }])
  await swarm.settle()
  t.is(swarm.tasks(id).length, 0)
})

test('a network that a service has left is removable despite an old task on a dead node', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(NODE_DOWN_GRACE_MS + 1_000)
  swarm.updateService(id, (spec) => withTemplate(spec, { Networks: [] }))
  await swarm.settle(20_000)
  t.is(swarm.store.find('tasks', 'nodeId', 'n2').length, 1)
  t.notThrows(() => removeBackNetwork(swarm))
})

test('removing a slot deletes its task on a dead node', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(NODE_DOWN_GRACE_MS + 1_000)
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
  await swarm.settle()
  t.is(swarm.tasks(id).length, 0)
})

test('a global service keeps no tasks on removed nodes', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const id = swarm.createService({ ...serviceSpec('agent'), Mode: { Global: {} } })
  for (let round = 1; round <= 20; round += 1) {
    swarm.addNode(`n${round}`)
    await swarm.settle(600)
    t.deepEqual(perNode(swarm.running(id)), { n0: 1, [`n${round}`]: 1 })
    swarm.write([{ type: 'remove', table: 'nodes', id: `n${round}` }])
    await swarm.settle()
  }
  t.deepEqual(
    swarm.tasks(id).map((task) => task.nodeId),
    ['n0'],
  )
})

test('a returning node keeps the tasks whose replacements have not started', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.updateNode('n2', (node) => ({ spec: { ...node.spec, Labels: { disk: 'ssd' } } }))
  const Placement = { Constraints: ['node.labels.disk==ssd'] }
  const pinned = swarm.createService(withTemplate(serviceSpec('only', 2), { Placement }))
  const agent = swarm.createService({ ...serviceSpec('agent'), Mode: { Global: {} } })
  await swarm.settle()
  const idsOnNode = () => {
    const running = [pinned, agent].flatMap((id) => swarm.running(id))
    return running.flatMap((task) => (task.nodeId === 'n2' ? task.id : [])).toSorted()
  }
  const before = idsOnNode()
  t.is(before.length, 3)
  swarm.unreachable.add('n2')
  await swarm.settle(NODE_DOWN_GRACE_MS + 1_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'down')
  t.is(swarm.tasks(pinned).length, 4, 'the replacements are waiting for a node')
  swarm.unreachable.delete('n2')
  await swarm.settle(1_000)
  t.deepEqual(idsOnNode(), before)
  t.is(swarm.running(pinned).length, 2)
})

test('an update of a global service does not wait for a node that is down', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const id = swarm.createService({ ...serviceSpec('agent'), Mode: { Global: {} } })
  await swarm.settle()
  swarm.unreachable.add('n2')
  await swarm.settle(NODE_DOWN_GRACE_MS + 1_000)
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(20_000)
  t.is(swarm.service(id).updateStatus?.state, 'completed')
  swarm.unreachable.delete('n2')
  await swarm.settle(5_000)
  const images = swarm.running(id).map((task) => task.spec.ContainerSpec.Image)
  t.deepEqual(images, ['web:2', 'web:2', 'web:2'])
})

test('a node that announced a daemon restart gets a longer grace period', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  swarm.restarting.add('n1')
  swarm.unreachable.add('n1')
  await swarm.settle(NODE_RESTART_GRACE_MS - 1_000)
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1 })
  await swarm.settle(2_000)
  t.deepEqual(perNode(swarm.running(id)), { n0: 2 })
})

test('a new leader waits for the remaining nodes while others keep connecting', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(7)
  await swarm.depose()
  for (const id of ['n1', 'n2', 'n3', 'n4', 'n5']) swarm.unreachable.add(id)
  swarm.control.start()
  const down = () =>
    swarm.store.list('nodes').flatMap(({ id, status }) => (status.state === 'down' ? id : []))
  await swarm.settle(2_000)
  swarm.unreachable.add('n6')
  for (const id of ['n1', 'n2', 'n3', 'n4']) {
    await swarm.settle(4_000)
    t.false(down().includes(id))
    swarm.unreachable.delete(id)
  }
  t.deepEqual(down(), ['n6'], 'a node that was reached and then lost gets no extra time')
  await swarm.settle(NODE_DOWN_GRACE_MS / 2 + 2_000)
  t.deepEqual(down(), ['n5', 'n6'])
})

test('a dead node stays down under a new leader, and gets no tasks', async (t) => {
  const { swarm } = await swarmWithDeadNode(2 * NODE_DOWN_GRACE_MS)
  await swarm.depose()
  swarm.control.start()
  const id = swarm.createService(serviceSpec('late', 3))
  await swarm.settle(1_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'down')
  t.is(swarm.running(id).length, 3)
})

test('a node gets new tasks during its turn in a rollout only if no other node can', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const object = rolloutDraft({ turn: { nodeId: 'n1', attemptId: 'a' } })
  swarm.write([{ type: 'create', table: 'releaseRollouts', object }])
  const spread = withTemplate(serviceSpec('spread', 2), { Placement: { MaxReplicas: 1 } })
  const ids = [serviceSpec('web', 2), spread].map((spec) => swarm.createService(spec))
  await swarm.settle()
  const nodesOf = (id: string) => swarm.running(id).map(({ nodeId }) => nodeId)
  t.deepEqual(
    ids.map((id) => nodesOf(id).toSorted()),
    [
      ['n0', 'n0'],
      ['n0', 'n1'],
    ],
  )
})

test('a node keeps its tasks during its turn in a rollout, but not for longer', async (t) => {
  const { swarm, id } = await swarmWithDeadNode(100, new FakeSwarm())
  const object = rolloutDraft({ turn: { nodeId: 'n2', attemptId: 'a' } })
  swarm.write([{ type: 'create', table: 'releaseRollouts', object }])
  await swarm.settle(attemptLimitMs(object) - 2_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'ready')
  t.is(swarm.tasks(id).length, 3)
  await swarm.settle(4_000)
  t.is(swarm.store.get('nodes', 'n2')?.status.state, 'down')
})
