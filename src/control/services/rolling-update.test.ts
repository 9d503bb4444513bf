/* Tests rolling updates. */
import test from 'ava'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import {
  SECOND_NS,
  WITHOUT_HANDOVERS,
  withImage,
  perNode,
  volume,
  withMounts,
  withTemplate,
} from '../testing/specs.ts'

/** Updates five replicas, two at a time, and returns the extremes that the update went through. */
async function updateInPairs(swarm: FakeSwarm, Labels: Labels = {}) {
  await swarm.start(2)
  const UpdateConfig = { Parallelism: 2, Delay: SECOND_NS, Monitor: SECOND_NS }
  const id = swarm.createService(serviceSpec('web', 5, { UpdateConfig, Labels }))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  const seen = { maxLive: 0, maxStarting: 0, maxRunning: 0, minRunning: 5 }
  swarm.afterEachStep.push(() => {
    const live = swarm.tasks(id).filter((task) => task.desiredState !== 'shutdown')
    const starting = live.filter((task) => task.status.state !== 'running')
    const running = swarm.tasks(id).filter((task) => swarm.isRunning(task))
    seen.maxLive = Math.max(seen.maxLive, live.length)
    seen.maxStarting = Math.max(seen.maxStarting, starting.length)
    seen.maxRunning = Math.max(seen.maxRunning, running.length)
    seen.minRunning = Math.min(seen.minRunning, swarm.running(id).length)
  })
  await swarm.settle(6_000)
  const images = swarm.running(id).map((task) => task.spec.ContainerSpec.Image)
  return { ...seen, images, status: swarm.service(id).updateStatus }
}

const UPDATED_IN_PAIRS = {
  maxStarting: 2,
  maxRunning: 5,
  minRunning: 3,
  images: Array(5).fill('web:2'),
  status: { state: 'completed', message: 'update completed' },
}

test('an update prepares a few tasks at a time, replaces their slots and completes', async (t) => {
  t.like(await updateInPairs(new FakeSwarm()), { ...UPDATED_IN_PAIRS, maxLive: 7 })
})

for (const { when, format, labels } of WITHOUT_HANDOVERS) {
  test(`${when}, an update never has more live tasks than replicas`, async (t) => {
    const seen = await updateInPairs(new FakeSwarm(1, 24, format), labels)
    t.like(seen, { ...UPDATED_IN_PAIRS, maxLive: 5 })
  })
}

test('start-first never runs fewer tasks than replicas', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const UpdateConfig = { Parallelism: 1, Order: 'start-first', Monitor: SECOND_NS } as const
  const id = swarm.createService(serviceSpec('web', 3, { UpdateConfig }))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  for (let step = 0; step < 300; step += 1) {
    await swarm.settle(10)
    const running = swarm.tasks(id).filter((task) => task.status.state === 'running')
    t.true(running.length >= 3)
  }
  t.true(swarm.running(id).every((task) => task.spec.ContainerSpec.Image === 'web:2'))
  t.is(swarm.running(id).length, 3)
})

/** Changes an update to stop-first while its new task is still waiting for the image. */
async function switchToStopFirst(swarm: FakeSwarm, Labels: Labels = {}): Promise<string> {
  await swarm.start(1)
  swarm.behaviours.set('db:2', 'wait')
  const UpdateConfig = { Order: 'start-first' } as const
  const db = withMounts(serviceSpec('db', 1, { UpdateConfig, Labels }), volume('db'))
  const id = swarm.createService(db)
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'db:2'))
  await swarm.settle()
  swarm.updateService(id, (spec) => ({ ...spec, UpdateConfig: { Order: 'stop-first' } }))
  await swarm.settle()
  return id
}

test('after a change to stop-first, the old task runs until the new one is prepared', async (t) => {
  const swarm = new FakeSwarm()
  const id = await switchToStopFirst(swarm)
  const images = () =>
    swarm
      .tasks(id)
      .filter((task) => swarm.isRunning(task))
      .map((task) => task.spec.ContainerSpec.Image)
  t.deepEqual(images(), ['web:1'])
  swarm.behaviours.delete('db:2')
  swarm.afterEachStep.push(() => t.true(images().length <= 1, 'two tasks never use the volume'))
  await swarm.settle(1_000)
  t.deepEqual(images(), ['db:2'])
})

for (const { when, format, labels } of WITHOUT_HANDOVERS) {
  test(`${when}, a change to stop-first stops the old task immediately`, async (t) => {
    const swarm = new FakeSwarm(1, 24, format)
    const id = await switchToStopFirst(swarm, labels)
    t.deepEqual([swarm.tasks(id).length, swarm.running(id).length], [2, 0])
  })
}

test('a failing update pauses, and a new spec resumes it', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'fail')
  const id = swarm.createService(serviceSpec('web', 3, { UpdateConfig: { Parallelism: 1 } }))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'bad:1'))
  await swarm.settle(1_000)
  t.is(swarm.service(id).updateStatus?.state, 'paused')
  t.regex(swarm.service(id).updateStatus?.message ?? '', /^update paused due to failure/)
  t.is(swarm.running(id).length, 2, 'the other slots are not touched')
  swarm.updateService(id, (spec) => withImage(spec, 'web:3'))
  await swarm.settle(8_000)
  t.is(swarm.running(id).length, 3)
  t.is(swarm.service(id).updateStatus?.state, 'completed')
})

test('both a failing update and a manual rollback restore the previous spec', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'fail')
  const UpdateConfig = { Parallelism: 1, FailureAction: 'rollback' } as const
  const id = swarm.createService(serviceSpec('web', 3, { UpdateConfig }))
  await swarm.settle()
  const originalIds = swarm.running(id).map((task) => task.id)
  swarm.updateService(id, (spec) => withImage(spec, 'bad:1'))
  await swarm.settle(10_000)
  t.is(swarm.service(id).spec.TaskTemplate.ContainerSpec.Image, 'web:1')
  t.is(swarm.service(id).updateStatus?.state, 'rollback_completed')
  t.is(swarm.running(id).filter((task) => originalIds.includes(task.id)).length, 2)
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(10_000)
  swarm.updateService(id, (spec) => spec, true)
  await swarm.settle(10_000)
  t.true(swarm.running(id).every((task) => task.spec.ContainerSpec.Image === 'web:1'))
  t.is(swarm.service(id).updateStatus?.state, 'rollback_completed')
})

test('a constraint-only update keeps the tasks that match and moves the rest', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(serviceSpec('web', 4))
  await swarm.settle()
  const matching = swarm.running(id).filter((task) => task.nodeId === 'n1')
  const constraint = { Placement: { Constraints: ['node.id==n1'] } }
  swarm.updateService(id, (spec) => withTemplate(spec, constraint))
  await swarm.settle(10_000)
  t.deepEqual(perNode(swarm.running(id)), { n1: 4 })
  const runningIds = new Set(swarm.running(id).map((task) => task.id))
  t.true(matching.every((task) => runningIds.has(task.id)))
})

test('a template that only makes defaults explicit replaces no tasks', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(
    withTemplate(serviceSpec('web', 2), { LogDriver: { Options: { tag: '' } } }),
  )
  await swarm.settle()
  const before = swarm.running(id).map((task) => task.id)
  const withExplicitDefaults = (delay: number, tag: Labels) => (spec: ServiceSpec) =>
    withTemplate(
      { ...spec, Mode: { Replicated: { Replicas: 3 } } },
      {
        ContainerSpec: {
          ...spec.TaskTemplate.ContainerSpec,
          ...{ StopGracePeriod: 10 * SECOND_NS, TTY: false, Mounts: [], DNSConfig: {} },
        },
        RestartPolicy: { Condition: 'any', Delay: delay, MaxAttempts: 0, Window: 0 },
        Resources: { Limits: { NanoCPUs: 0 }, Reservations: {} },
        LogDriver: { Options: tag },
        ForceUpdate: 0,
        Runtime: 'container',
      },
    )
  swarm.updateService(id, withExplicitDefaults(5 * SECOND_NS, { tag: '' }))
  await swarm.settle(1_000)
  const after = swarm.running(id).map((task) => task.id)
  t.is(after.length, 3)
  t.true(before.every((task) => after.includes(task)))
  t.is(swarm.service(id).updateStatus, undefined)
  const changes = [withExplicitDefaults(0, { tag: '' }), withExplicitDefaults(0, {})]
  for (const change of changes) {
    const old = swarm.running(id).map((task) => task.id)
    swarm.updateService(id, change)
    await swarm.settle(10_000)
    t.false(swarm.running(id).some((task) => old.includes(task.id)))
  }
})

test('new credentials replace only tasks that are still waiting for their image', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const withCredentials = (SealedAccount: string) => (spec: ServiceSpec) =>
    withTemplate(spec, {
      ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, SealedAccount },
    })
  const id = swarm.createService(withCredentials('first')(serviceSpec('web', 2)))
  await swarm.settle()
  const before = swarm.running(id).map((task) => task.id)
  swarm.updateService(id, withCredentials('second'))
  await swarm.settle(1_000)
  t.deepEqual(
    swarm.running(id).map((task) => task.id),
    before,
  )
  t.is(swarm.service(id).updateStatus, undefined)

  swarm.behaviours.set('web:1', 'wait')
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 3 } } }))
  await swarm.settle()
  const credentials = () => {
    const live = swarm.tasks(id).filter((task) => task.desiredState === 'running')
    return live.map(({ spec }) => spec.ContainerSpec.SealedAccount ?? '').toSorted()
  }
  t.deepEqual(credentials(), ['first', 'first', 'second'])
  swarm.updateService(id, withCredentials('third'))
  await swarm.settle(1_000)
  t.deepEqual(credentials(), ['first', 'first', 'third'])
})

test('an update proceeds despite an unschedulable replica or resources held by an old task', async (t) => {
  for (const Order of ['stop-first', 'start-first'] as const) {
    const swarm = new FakeSwarm()
    await swarm.start(3)
    const UpdateConfig = { Parallelism: 1, Order, Monitor: SECOND_NS }
    const onePerNode = { Placement: { MaxReplicas: 1 } }
    const id = swarm.createService(
      withTemplate(serviceSpec('web', 4, { UpdateConfig }), onePerNode),
    )
    await swarm.settle()
    swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
    for (let step = 0; step < 200; step += 1) {
      await swarm.settle(10)
      t.true(swarm.running(id).length >= 2, 'replicas are replaced one at a time')
    }
    const images = swarm.running(id).map((task) => task.spec.ContainerSpec.Image)
    t.deepEqual(images, ['web:2', 'web:2', 'web:2'], Order)

    const unsatisfiable = { Placement: { Constraints: ['node.id==none'] } }
    swarm.updateService(id, (spec) => withTemplate(spec, unsatisfiable))
    await swarm.settle(5_000)
    t.is(swarm.running(id).length, 3, 'an unsatisfiable constraint stops no replica')
  }
})

for (const { when, format, labels: Labels } of WITHOUT_HANDOVERS) {
  test(`${when}, a spare slot shows that a spec fits nowhere, and no replica stops`, async (t) => {
    const swarm = new FakeSwarm(1, 24, format)
    await swarm.start(3)
    const UpdateConfig = { Parallelism: 1, Monitor: SECOND_NS }
    const spec = serviceSpec('web', 4, { UpdateConfig, Labels })
    const id = swarm.createService(withTemplate(spec, { Placement: { MaxReplicas: 1 } }))
    await swarm.settle()
    swarm.updateService(id, (old) => withImage(old, 'web:2'))
    await swarm.settle(2_000)
    const images = swarm.running(id).map((task) => task.spec.ContainerSpec.Image)
    t.deepEqual(images, ['web:2', 'web:2', 'web:2'])
    const unsatisfiable = { Placement: { Constraints: ['node.id==none'] } }
    swarm.updateService(id, (old) => withTemplate(old, unsatisfiable))
    await swarm.settle(5_000)
    t.is(swarm.running(id).length, 3)
  })

  test(`${when}, an unschedulable spec costs one replica, and its fix costs no more`, async (t) => {
    const swarm = new FakeSwarm(1, 24, format)
    await swarm.start(3)
    const spec = serviceSpec('web', 3, { UpdateConfig: { Parallelism: 1 }, Labels })
    const id = swarm.createService(spec)
    await swarm.settle()
    const unsatisfiable = { Placement: { Constraints: ['node.id==none'] } }
    swarm.updateService(id, (old) => withTemplate(old, unsatisfiable))
    await swarm.settle(1_000)
    let fewest = swarm.running(id).length
    t.is(fewest, 2)
    swarm.afterEachStep.push(() => (fewest = Math.min(fewest, swarm.running(id).length)))
    swarm.updateService(id, () => withImage(spec, 'web:3'))
    await swarm.settle(2_000)
    const images = swarm.running(id).map((task) => task.spec.ContainerSpec.Image)
    t.deepEqual({ fewest, images }, { fewest: 2, images: ['web:3', 'web:3', 'web:3'] })
  })
}

test('an update that tolerates failures continues past them and completes', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.behaviours.set('bad:1', 'fail')
  const UpdateConfig = { Parallelism: 1, FailureAction: 'continue', Monitor: 1_000_000 } as const
  const id = swarm.createService(serviceSpec('web', 3, { UpdateConfig }))
  await swarm.settle()
  swarm.updateService(id, (spec) => withImage(spec, 'bad:1'))
  await swarm.settle(1_000)
  t.is(swarm.running(id).length, 0)
  t.is(swarm.service(id).updateStatus?.state, 'completed')
})
