import test from 'ava'
import { withReplicas } from '../../store/specs/replicas.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { moveToCurrentVersions, switchVersion } from './file-rotation.ts'
import { assertRotationKeepsTarget } from './rollback-target.ts'
import { createFile } from './secret-commands.ts'

const SITE = { table: 'configs', name: 'site' } as const

/** Starts three replicas of the image `good` with a config, and begins an update to `image`. */
async function updateTo(image: string, format?: number) {
  const swarm = new FakeSwarm(1, 24, format)
  swarm.behaviours.set('bad', 'fail').set('worse', 'fail').set('slow', 'wait')
  await swarm.start(1)
  const config = { id: 'v1', spec: { Name: 'site' }, content: Uint8Array.of(1) }
  swarm.write(createFile(swarm.store, 'configs', config))
  const Configs = [{ ConfigID: 'v1', ConfigName: 'site', File: { Name: '/site' } }]
  const templateOf = (Image: string) => ({ TaskTemplate: { ContainerSpec: { Image, Configs } } })
  const id = swarm.createService(serviceSpec('web', 3, templateOf('good')))
  const setImage = (next: string): void =>
    swarm.updateService(id, (spec) => ({ ...spec, ...templateOf(next) }))
  await swarm.settle(500)
  setImage(image)
  await swarm.settle(500)
  return {
    swarm,
    id,
    setImage,
    target: () => swarm.service(id).previousSpec?.TaskTemplate.ContainerSpec.Image,
    rotate: (version: number): void => {
      const target = { id: `v${version}`, content: Uint8Array.of(version) }
      swarm.write(switchVersion(swarm.store, SITE, target))
      swarm.write(moveToCurrentVersions(swarm.store, [SITE], id))
    },
  }
}

for (const [image, state] of [
  ['bad', 'paused'],
  ['slow', 'updating'],
] as const) {
  test(`rotations keep the rollback target and its config in the state ${state}`, async (t) => {
    const { swarm, id, rotate, target } = await updateTo(image)
    t.is(swarm.service(id).updateStatus?.state, state)
    for (const version of [2, 4]) {
      rotate(version)
      rotate(version + 1)
      await swarm.settle(500)
    }
    t.is(target(), 'good')
    t.true(swarm.running(id).length >= 2)
    t.false('amendsUpdate' in swarm.service(id))
    swarm.updateService(id, (spec) => spec, true)
    await swarm.settle(1_000)
    t.deepEqual(
      swarm.running(id).map(({ spec }) => spec.ContainerSpec.Image),
      ['good', 'good', 'good'],
    )
  })

  test(`scaling and labels keep the rollback target in the state ${state}`, async (t) => {
    const { swarm, id, target } = await updateTo(image)
    swarm.updateService(id, (spec) => withReplicas(spec, 4))
    await swarm.settle(500)
    t.true(swarm.running(id).length >= 2)
    swarm.updateService(id, (spec) => ({ ...spec, Labels: { team: 'a' } }))
    t.is(target(), 'good')
  })
}

test('a failed spec does not become the rollback target, but a completed one does', async (t) => {
  const { swarm, setImage, rotate, target } = await updateTo('bad')
  for (const image of ['worse', 'fixed']) {
    setImage(image)
    await swarm.settle(15_000, 100)
    t.is(target(), 'good')
  }
  rotate(2)
  t.is(target(), 'fixed')
})

test('format 3 refuses a rotation that would discard the rollback target', async (t) => {
  const { swarm, id } = await updateTo('bad', 3)
  t.throws(() => assertRotationKeepsTarget(swarm.store, swarm.service(id)), {
    message: /prevent a rollback of the unfinished update of service web/,
  })
})

test("a rotation keeps the version that a late slot's stopped fallback needs", async (t) => {
  const { swarm, id, rotate } = await updateTo('good')
  for (const version of [2, 3]) {
    rotate(version)
    await swarm.settle(15_000, 100)
  }
  const { meta, ...task } =
    swarm.tasks(id).find(({ spec }) => spec.ContainerSpec.Configs?.[0]?.ConfigID === 'v1') ??
    t.fail()
  t.is(task.status.state, 'shutdown')
  const object = { ...task, lateSince: 1 }
  swarm.write([{ type: 'update', table: 'tasks', object, version: meta.version }])
  rotate(4)
  t.truthy(swarm.store.get('configs', 'v1'))
})

test('rolling back an update keeps the scaling that was done during it', async (t) => {
  const { swarm, id } = await updateTo('bad')
  const scaleAndRollBack = async (replicas: number): Promise<number> => {
    swarm.updateService(id, (spec) => withReplicas(spec, replicas))
    swarm.updateService(id, (spec) => spec, true)
    await swarm.settle(10_000, 200)
    return swarm.running(id).length
  }
  t.is(await scaleAndRollBack(5), 5)
  t.is(await scaleAndRollBack(2), 5, 'at other times, scaling is the change that is undone')
})

test('scaling leaves a failed rollback paused', async (t) => {
  const { swarm, id } = await updateTo('fixed')
  swarm.behaviours.set('good', 'fail')
  swarm.updateService(id, (spec) => spec, true)
  await swarm.settle(300)
  const before = swarm.running(id)
  swarm.updateService(id, (spec) => withReplicas(spec, 4))
  await swarm.settle(300)
  t.deepEqual(
    [swarm.service(id).updateStatus?.state, swarm.running(id)],
    ['rollback_paused', before],
  )
})

test('repeating a deployment that broke the only replica keeps the rollback target', async (t) => {
  const { swarm, id, setImage, target } = await updateTo('good')
  swarm.updateService(id, (spec) => withReplicas(spec, 1))
  for (const image of ['good', 'bad', 'bad', 'worse']) {
    setImage(image)
    await swarm.settle(300)
  }
  t.is(target(), 'good')
})

for (const [behaviour, state] of [
  ['wait', 'rollback_started'],
  ['fail', 'rollback_paused'],
] as const) {
  test(`redeploying in the state ${state} does not make the failed spec the target`, async (t) => {
    const { swarm, id, setImage, target } = await updateTo('bad')
    swarm.behaviours.set('good', behaviour)
    swarm.updateService(id, (spec) => spec, true)
    await swarm.settle(500)
    t.is(swarm.service(id).updateStatus?.state, state)
    setImage('good')
    t.is(target(), 'good')
    t.is(swarm.service(id).updateStatus, undefined, 'clients would report a failed deployment')
  })
}
