/* Tests restarts and replacements of tasks that have ended. */
import test from 'ava'
import { successorTaskId } from '../../store/specs/restart-policy.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { LEADER_RESTART_GRACE_MS } from './facts.ts'
import { taskWait } from './reason.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { SECOND_NS, withImage, slots, withTemplate } from '../testing/specs.ts'

test('a rejected task is replaced after the delay, up to the policy’s attempt limit', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'reject')
  const policy = { RestartPolicy: { Delay: 5 * SECOND_NS, MaxAttempts: 2 } }
  const id = swarm.createService(withTemplate(withImage(serviceSpec('web'), 'bad:1'), policy))
  await swarm.settle(4_000)
  t.is(swarm.tasks(id).length, 1)
  await swarm.settle(3_000)
  t.is(swarm.tasks(id).length, 2)
  await swarm.settle(30_000)
  t.is(swarm.tasks(id).length, 3)
  t.deepEqual(
    swarm
      .tasks(id)
      .map((task) => task.attempt)
      .toSorted((a, b) => a - b),
    [0, 1, 2],
  )
  t.true(swarm.tasks(id).every((task) => task.desiredState === 'shutdown'))
})

async function attemptsInTenMinutes(swarm: FakeSwarm, id: string): Promise<number> {
  const latest = (): number => Math.max(...swarm.tasks(id).map(({ attempt }) => attempt))
  const before = latest()
  await swarm.settle(600_000)
  return latest() - before
}

test('a slot that is always rejected is retried every two minutes, and then recovers', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'reject')
  const id = swarm.createService(withImage(serviceSpec('web'), 'bad:1'))
  await swarm.settle(300_000)
  t.is(await attemptsInTenMinutes(swarm, id), 5)
  const reasons = swarm.tasks(id).map((task) => taskWait(swarm.store, task, 0)?.reason)
  t.regex(reasons.join(), /will be restarted after a backoff of up to two minutes/)
  swarm.behaviours.delete('bad:1')
  await swarm.settle(120_000)
  t.is(swarm.running(id).length, 1)
})

test('a backoff does not keep a slot on a broken node', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(4)
  swarm.behaviours.set('bad:1', 'reject')
  const id = swarm.createService(withImage(serviceSpec('web'), 'bad:1'))
  const tried = new Set<string>()
  for (let minutes = 0; minutes < 40 && tried.size < 4; minutes++) {
    await swarm.settle(60_000)
    for (const { nodeId } of swarm.tasks(id)) tried.add(nodeId)
  }
  t.is(tried.size, 4)
})

test('a slot that has been rejected for hours is still tried on every node', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'reject')
  const id = swarm.createService(withImage(serviceSpec('web'), 'bad:1'))
  await swarm.settle(4 * 3_600_000)
  const earlier = new Set(swarm.tasks(id).map((task) => task.id))
  const tried = new Set<string>()
  for (let minutes = 0; minutes < 30; minutes++) {
    await swarm.settle(60_000)
    for (const task of swarm.tasks(id)) if (!earlier.has(task.id)) tried.add(task.nodeId)
  }
  tried.delete('')
  t.is(tried.size, 2)
})

test('a rejected slot keeps the delay that its service has set', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  swarm.behaviours.set('bad:1', 'reject')
  const policy = { RestartPolicy: { Delay: 20 * SECOND_NS } }
  const id = swarm.createService(withTemplate(withImage(serviceSpec('web'), 'bad:1'), policy))
  await swarm.settle(300_000)
  t.is(await attemptsInTenMinutes(swarm, id), 30)
})

test('the leader lets a healthy node restart its own task', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const [victim] = swarm.running(id)
  if (victim === undefined) throw new Error('no task is running')
  const before = swarm.controlTransactions
  swarm.endTask(victim, 'failed')
  await swarm.settle()
  t.is(swarm.controlTransactions, before)
  const successor = swarm.running(id).find((task) => task.predecessor === victim.id)
  t.like(successor, {
    id: successorTaskId(victim.id),
    nodeId: victim.nodeId,
    address: victim.address,
    attempt: 1,
  })
})

test('if a node does not restart its task, the leader creates the same successor', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  swarm.withoutRestarts.add('n0')
  const policy = { RestartPolicy: { Delay: SECOND_NS } }
  const id = swarm.createService(withTemplate(serviceSpec('web'), policy))
  await swarm.settle()
  const [victim] = swarm.running(id)
  if (victim === undefined) throw new Error('no task is running')
  swarm.endTask(victim, 'failed')
  await swarm.settle(LEADER_RESTART_GRACE_MS)
  t.is(swarm.tasks(id).length, 1)
  await swarm.settle(2_000)
  const [successor, ...others] = swarm.running(id)
  t.is(others.length, 0)
  t.like(successor, {
    id: successorTaskId(victim.id),
    nodeId: victim.nodeId,
    address: victim.address,
    attempt: 1,
    restartDelay: SECOND_NS,
  })
})

test('a task that has finished permanently keeps its slot and is not rerun', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('job:1', 'complete')
  swarm.behaviours.set('bad:1', 'fail')
  const policy = (Condition: 'on-failure' | 'none') => ({ RestartPolicy: { Condition } })
  const done = swarm.createService(
    withTemplate(withImage(serviceSpec('done', 2), 'job:1'), policy('on-failure')),
  )
  const none = swarm.createService(
    withTemplate(withImage(serviceSpec('none', 2), 'bad:1'), policy('none')),
  )
  await swarm.settle(60_000)
  t.deepEqual(slots(swarm.tasks(done)), [1, 2])
  t.deepEqual(slots(swarm.tasks(none)), [1, 2])
  swarm.setAvailability('n1', 'drain')
  await swarm.settle(60_000)
  t.is(swarm.tasks(done).length, 2)
  swarm.updateService(none, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(20_000)
  t.deepEqual(slots(swarm.running(none)), [1, 2], 'a new spec starts the slots again')
})
