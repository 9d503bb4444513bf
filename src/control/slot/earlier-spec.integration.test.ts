/* Tests what replaces a task while its service's update is paused. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, withTemplate } from '../testing/specs.ts'
import { Fixture, MOVE, database } from '../testing/volume-fixture.ts'

/** Runs `web:1` on a worker, and lets an update to `web:2` fail. */
async function pauseUpdate(
  Order: 'stop-first' | 'start-first' = 'stop-first',
  failure: 'reject' | 'fail' = 'reject',
) {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const Placement = { Constraints: ['node.id!=n0'] }
  const id = swarm.createService(
    withImage(
      withTemplate(serviceSpec('web', 1, { UpdateConfig: { Order } }), { Placement }),
      'web:1',
    ),
  )
  await swarm.settle(2_000, 100)
  swarm.behaviours.set('web:2', failure)
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(2_000, 100)
  const { nodeId } = at(swarm.running(id), 0)
  return {
    swarm,
    id,
    drain: () =>
      swarm.updateNode(nodeId, ({ spec }) => ({ spec: { ...spec, Availability: 'drain' } })),
    outage: () => swarm.unreachable.add(nodeId),
    imagesElsewhere: async () => {
      await swarm.settle(30_000, 500)
      const moved = swarm.running(id).filter((task) => task.nodeId !== nodeId)
      return moved.map(({ spec }) => spec.ContainerSpec.Image)
    },
  }
}

for (const event of ['drain', 'outage'] as const) {
  test(`a replica keeps its version after its node's ${event}, until the update resumes`, async (t) => {
    const { swarm, id, imagesElsewhere, ...events } = await pauseUpdate()
    events[event]()
    t.deepEqual(await imagesElsewhere(), ['web:1'])
    t.is(swarm.service(id).updateStatus?.state, 'paused')
    swarm.behaviours.clear()
    swarm.updateService(id, (spec) => spec)
    t.deepEqual(await imagesElsewhere(), ['web:2'])
  })

  for (const failure of ['reject', 'fail'] as const) {
    test(`a start-first replica survives its node's ${event} (new tasks: ${failure})`, async (t) => {
      const { swarm, id, imagesElsewhere, ...events } = await pauseUpdate('start-first', failure)
      t.is(swarm.service(id).updateStatus?.state, 'paused')
      events[event]()
      t.deepEqual(await imagesElsewhere(), ['web:1'])
    })
  }
}

test('a rollback leaves the moved replica alone', async (t) => {
  const { swarm, id, drain, imagesElsewhere } = await pauseUpdate()
  drain()
  await imagesElsewhere()
  const moved = at(swarm.running(id), 0)
  swarm.updateService(id, (spec) => spec, true)
  t.deepEqual(await imagesElsewhere(), ['web:1'])
  t.is(at(swarm.running(id), 0).id, moved.id)
})

test('the new version is tried if the earlier one is rejected', async (t) => {
  const { swarm, outage, imagesElsewhere } = await pauseUpdate()
  swarm.behaviours.clear()
  swarm.behaviours.set('web:1', 'reject')
  outage()
  t.deepEqual(await imagesElsewhere(), ['web:2'])
})

test('a node that returns before its replica has moved leaves one task', async (t) => {
  const { swarm, id, outage, imagesElsewhere } = await pauseUpdate()
  const original = at(swarm.running(id), 0)
  swarm.behaviours.set('web:1', 'wait')
  outage()
  await imagesElsewhere()
  swarm.unreachable.clear()
  await imagesElsewhere()
  swarm.behaviours.delete('web:1')
  await imagesElsewhere()
  t.deepEqual(
    swarm.running(id).map((task) => task.id),
    [original.id],
  )
})

test('an update resumes while its only task waits to be retried', async (t) => {
  const f = await Fixture.start([database({ 'skein.download-first': 'off' })])
  f.swarm.behaviours.set('db:2', 'reject')
  f.swarm.updateService(f.id, (spec) => withImage(spec, 'db:2'))
  await f.wait(1_000)
  t.is(f.swarm.service(f.id).updateStatus?.state, 'paused')
  f.swarm.behaviours.clear()
  f.swarm.updateService(f.id, (spec) => spec)
  await f.swarm.settle(30_000, 500)
  t.is(f.swarm.service(f.id).updateStatus?.state, 'completed')
})

test('a volume moves only to a node that suits the earlier spec', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const setMemory = (nodeId: string, memoryBytes: number) =>
    f.swarm.updateNode(nodeId, ({ description }) => ({
      description: { ...description, resources: { ...description.resources, memoryBytes } },
    }))
  const update = (image: string, MemoryBytes: number) =>
    f.swarm.updateService(f.id, (spec) =>
      withTemplate(withImage(spec, image), { Resources: { Reservations: { MemoryBytes } } }),
    )
  update('db:1', 4e8)
  await f.swarm.settle(10_000, 500)
  for (const nodeId of ['n0', 'n2']) setMemory(nodeId, 2e8)
  f.swarm.behaviours.set('db:2', 'reject')
  update('db:2', 1e8)
  await f.wait(1_000)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(10_000)
  t.deepEqual([f.nodes, f.disks.requests], [['n1'], []])
  setMemory('n2', 8e8)
  await f.wait(10_000)
  t.deepEqual([f.nodes, f.task.spec.ContainerSpec.Image, f.hasEveryWrite], [['n2'], 'db:1', true])
})
