/* Tests what replaces a task while its service's update is paused. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, withTemplate } from '../testing/specs.ts'

/** Runs `web:1` on a worker, and lets an update to `web:2` fail. */
async function pauseUpdate(
  Order: 'stop-first' | 'start-first' = 'stop-first',
  failure: 'reject' | 'fail' = 'reject',
) {
  const swarm = new FakeSwarm(1, 24, LATEST_FORMAT)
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
