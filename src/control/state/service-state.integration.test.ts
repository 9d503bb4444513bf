/* The state of a service, and whether its failure is the fault of the swarm. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { Shops, perSite } from '../testing/shop-fixture.ts'
import { withImage, withTemplate } from '../testing/specs.ts'
import { serviceState } from './service-state.ts'
import { isSiteAtFault } from './site-fault.ts'

const ONCE = { RestartPolicy: { Condition: 'none' } } as const
const JOB: ServiceSpec = {
  ...withTemplate(serviceSpec('job', 1), ONCE),
  Mode: { ReplicatedJob: {} },
}

async function start(nodeIds?: string[]) {
  const shops = await Shops.start(nodeIds)
  const { swarm } = shops
  swarm.behaviours.set('bad', 'fail')
  swarm.behaviours.set('done', 'complete')
  return {
    shops,
    swarm,
    state: (id: string, site?: string) => serviceState(swarm.store, swarm.service(id), site),
    isAtFault: (id: string, isTimeout = false) =>
      isSiteAtFault(swarm.store, [swarm.service(id)], { isTimeout }),
    describe: (id: string, fields: Partial<NodeDescription>) =>
      swarm.updateNode(id, ({ description }) => ({ description: { ...description, ...fields } })),
  }
}

function on(nodeId: string, spec: ServiceSpec): ServiceSpec {
  return withTemplate(spec, { Placement: { Constraints: [`node.id==${nodeId}`] } })
}

test('a service is healthy once all replicas run its spec and the update has ended', async (t) => {
  const { shops, swarm, state } = await start()
  const id = swarm.createService(serviceSpec('web', 2))
  t.like(state(id), { phase: 'converging', done: 0, desired: 2, isStarted: false })
  await shops.wait()
  t.like(state(id), { phase: 'converged', done: 2, isHealthy: true, isCompleted: false })

  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  t.like(state(id), { phase: 'converging', running: 0, isStarted: false })
  t.is(state(id).serving.length, 2, 'the old version still serves')
  await shops.wait()
  t.like(state(id), { phase: 'updating', isStarted: true, isHealthy: false })
  await shops.wait(6_000)
  await shops.wait(6_000)
  t.like(state(id), { phase: 'converged', isHealthy: true, failure: undefined })
})

test('an unhealthy task does not count', async (t) => {
  const { shops, swarm, state } = await start()
  const id = await shops.create(serviceSpec('web', 1))
  const task = at(swarm.running(id), 0)
  const status = { ...task.status, health: 'unhealthy' } as const
  swarm.write([{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }])
  t.like(state(id), { phase: 'converging', running: 0, isHealthy: false })
  t.deepEqual(state(id).serving, [])
})

test('a paused update names the task that failed', async (t) => {
  const { shops, swarm, state } = await start()
  const id = await shops.create(withTemplate(serviceSpec('web', 1), ONCE))
  await shops.update(id, (spec) => withImage(spec, 'bad'))
  const failed = swarm.tasks(id).filter(({ status }) => status.state === 'failed')
  t.deepEqual(state(id).failure, { kind: 'update-paused', taskId: at(failed, 0).id })
})

test('a job has either completed, or failed with its last attempt', async (t) => {
  const { shops, swarm, state } = await start()
  const id = await shops.create(withImage(JOB, 'bad'))
  t.deepEqual(state(id).failure, { kind: 'task-failed', taskId: at(swarm.tasks(id), 0).id })
  await shops.update(id, (spec) => withImage(spec, 'done'))
  t.like(state(id), { phase: 'converged', failure: undefined, isCompleted: true, isFinished: true })
})

test('the success of an earlier spec does not count after a return to it', async (t) => {
  const { shops, swarm, state } = await start()
  const id = await shops.create(withImage(withTemplate(serviceSpec('once', 1), ONCE), 'done'))
  t.like(state(id), { phase: 'converged', isCompleted: true, isFinished: true })
  await shops.update(id, (spec) => withImage(spec, 'bad'))
  swarm.updateService(id, (spec) => withImage(spec, 'done'))
  t.like(state(id), { done: 0, isCompleted: false })
})

test('a global service waits for the suitable nodes that accept tasks', async (t) => {
  const { shops, swarm, state } = await start(['a1', 'a2'])
  swarm.setAvailability('a2', 'pause')
  const spec = { ...serviceSpec('agent', 1), Mode: { Global: {} } }
  const id = await shops.create(spec)
  t.like(state(id), { phase: 'converged', desired: 2 })
  const homeless = await shops.create(on('none', { ...spec, Name: 'homeless' }))
  t.like(state(homeless), { phase: 'converging', isHealthy: false, isCompleted: false })
})

test("a global job keeps a drained node's completion, and still waits for the others", async (t) => {
  const { shops, swarm, state } = await start(['a1', 'a2'])
  const id = await shops.create({ ...JOB, Mode: { GlobalJob: {} } })
  const complete = async (nodeId: string) => {
    swarm.endTask(
      at(
        swarm.tasks(id).filter((task) => task.nodeId === nodeId),
        0,
      ),
      'complete',
    )
    await shops.wait()
  }
  await complete('a1')
  swarm.setAvailability('a1', 'drain')
  await complete('n0')
  t.like(state(id), { done: 2, desired: 3, isCompleted: false })

  swarm.setAvailability('a2', 'drain')
  await shops.wait()
  swarm.setAvailability('a2', 'active')
  await shops.wait()
  t.like(state(id), { done: 2, desired: 2, isCompleted: true }, 'a stopped task is not run again')
})

test('a site has a state of its own', async (t) => {
  const { shops, state } = await start()
  const id = await shops.create(perSite(serviceSpec('till', 1), 1))
  await shops.lose('b1', 'b2')
  t.like(state(id), { phase: 'converged', desired: 1 })
  t.like(state(id, 'a'), { running: 1, desired: 1 })
  t.like(state(id, 'b'), { running: 0, desired: 1 })
})

test("a failure is the site's fault if the task's own node lacks space", async (t) => {
  const { shops, isAtFault, describe } = await start()
  const id = await shops.create(on('a1', withImage(JOB, 'bad')))
  describe('a2', { isDiskFull: true })
  t.false(isAtFault(id))
  describe('a1', { isLowOnDisk: true })
  t.true(isAtFault(id))
  await shops.update(id, (spec) => withImage(spec, 'done'))
  t.false(isAtFault(id), 'the failure of an earlier run does not count')
})

test('the failure behind an automatic rollback counts', async (t) => {
  const { shops, state, isAtFault, describe } = await start()
  const UpdateConfig = { FailureAction: 'rollback' } as const
  const id = await shops.create({ ...on('a1', serviceSpec('web', 1)), UpdateConfig })
  describe('a1', { isLowOnDisk: true })
  t.false(isAtFault(id, true))
  await shops.update(id, (spec) => withImage(spec, 'bad'))
  t.is(state(id).failure?.kind, 'rolled-back')
  t.true(isAtFault(id))
})

test('a task that cannot be placed blames only the nodes that suit it', async (t) => {
  const { shops, isAtFault, describe } = await start()
  describe('a1', { isDiskFull: true })
  await shops.lose('b1')
  const create = (nodeId: string) => shops.create(on(nodeId, serviceSpec(`on-${nodeId}`, 1)))
  const [full, down, typo] = [await create('a1'), await create('b1'), await create('c1')]
  t.true(isAtFault(full))
  t.deepEqual([isAtFault(down), isAtFault(down, true)], [false, true])
  t.false(isAtFault(typo, true))
})
