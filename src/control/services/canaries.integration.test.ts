/* Tests the canary phase. The fixture fails a test that puts an unpromoted image outside the north. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { CanaryFixture, NORTH_FIRST } from '../testing/canary-fixture.ts'
import { volume, withImage, withTemplate } from '../testing/specs.ts'
import { unfinishedUpdates } from '../state/unfinished-updates.ts'
import { parseDefinitions, restoreDefinition, saveDefinitions } from '../commands/backup.ts'
import { moveToCurrentVersions, switchVersion } from '../commands/file-rotation.ts'
import { createFile } from '../commands/secret-commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { canaryWarnings } from '../commands/canary-commands.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { dataOfRecord } from '../volumes/slot-data.ts'

const TIMED = { 'skein.update.wait': '20s' }
const MODES = {
  replicated: {},
  global: { Mode: { Global: {} } },
  'start-first': { UpdateConfig: { Order: 'start-first', FailureAction: 'continue' } },
} as const

const start = (labels?: Labels, fields?: Partial<ServiceSpec>) =>
  new CanaryFixture().start(labels, fields)
const others = (web: CanaryFixture) => web.running('elsewhere').map(({ id }) => id)
const scaled = (Replicas: number) => (spec: ServiceSpec) => ({
  ...spec,
  Mode: { Replicated: { Replicas } },
})

for (const [mode, fields] of Object.entries(MODES)) {
  test(`${mode}: only the canaries are updated until the promotion`, async (t) => {
    const web = await start({}, fields)
    const before = others(web)
    await web.deploy('web:2', 0)
    t.throws(() => web.promote(), { message: /not all running yet.*--force/ })
    await web.run(8)
    await web.swarm.restartLeader()
    await web.run(8)
    t.is(web.state, 'canary waiting')
    t.deepEqual([web.images('north'), others(web)], [['web:2'], before])
    web.promote()
    await web.run(10)
    t.deepEqual([web.state, web.images('elsewhere')], ['completed', ['web:2']])
    t.throws(() => web.promote(true), { message: /no update that is waiting/ })
  })

  for (const failure of ['reject', 'fail', 'complete'] as const) {
    test(`${mode}: a canary's "${failure}" rolls back only the canaries`, async (t) => {
      const web = await start({}, fields)
      const before = others(web)
      web.swarm.behaviours.set('web:2', failure)
      await web.deploy('web:2', 9)
      t.deepEqual([web.state, web.images('north')], ['rollback_completed', ['web:1']])
      t.deepEqual(others(web), before)
    })
  }
}

test('a late crash rolls back, even if its node restarts it during an election', async (t) => {
  const web = await start()
  const before = others(web)
  await web.deploy('web:2', 12)
  await web.swarm.depose()
  web.swarm.crashTask(at(web.running('north'), 0))
  await web.run(1)
  web.swarm.control.start()
  await web.run(9)
  t.deepEqual([web.state, web.images('north')], ['rollback_completed', ['web:1']])
  t.deepEqual(others(web), before)
})

test('a timed wait survives scaling down, and starts over under a new leader', async (t) => {
  const web = await start(TIMED)
  await web.deploy('web:2', 15)
  await web.swarm.restartLeader()
  await web.run(10)
  await web.change(scaled(5), 9)
  t.is(web.state, 'canary waiting')
  web.promoted.add('web:2')
  await web.run(2)
  t.is(web.state, 'updating')
})

test('an unreachable canary holds the wait, even before its node is marked as down', async (t) => {
  const web = await start(TIMED, MODES.global)
  await web.deploy('web:2', 17)
  web.swarm.unreachable.add('n2')
  t.throws(() => web.promote(), { message: /node .* is unreachable/ })
  await web.run(6)
  t.is(web.state, 'canary offline')
  await web.run(25)
  t.throws(() => web.promote(), { message: /offline or paused canary nodes/ })
  web.swarm.unreachable.clear()
  await web.run(19)
  t.is(web.state, 'canary waiting')
  web.promoted.add('web:2')
  await web.run(15)
  t.is(web.state, 'completed')
})

test('the replicas of a lost canary site fail over with the old version', async (t) => {
  const web = await start(TIMED)
  await web.deploy('web:2')
  for (const id of ['n2', 'n3']) web.swarm.unreachable.add(id)
  await web.run(40)
  t.deepEqual([web.state, others(web).length], ['canary unmatched', 6])
  t.throws(() => web.promote(), { message: /there are no canaries/ })
  web.promote(true)
  await web.run(12)
  t.deepEqual(web.images('elsewhere'), ['web:2'])
})

test('crashes, drains, outages and scaling outside the canaries keep the old version', async (t) => {
  const web = await start()
  await web.deploy('web:2')
  web.swarm.crashTask(at(web.running('elsewhere'), 0))
  web.swarm.setAvailability('n1', 'drain')
  web.swarm.unreachable.add('n4')
  await web.change(scaled(12), 20)
  t.deepEqual([web.images('north'), web.images('elsewhere')], [['web:2'], ['web:1']])
  t.deepEqual([web.state, web.swarm.running(web.id).length], ['canary waiting', 12])
  const before = others(web)
  web.swarm.updateService(web.id, (spec) => spec, true)
  await web.run(10)
  t.deepEqual([web.state, web.swarm.running(web.id).length], ['rollback_completed', 12])
  t.deepEqual(web.images('north'), ['web:1'])
  t.true(new Set(before).isSubsetOf(new Set(others(web))))
})

test('new constraints and new nodes of a global service follow the phase', async (t) => {
  const web = await start({}, MODES.global)
  const Placement = { Constraints: ['node.labels.skein.site!=west'] }
  await web.change((spec) => withTemplate(withImage(spec, 'web:2'), { Placement }))
  for (const [id, site] of Object.entries({ n6: 'west', n7: 'north' })) {
    web.swarm.addNode(id)
    web.setSite(id, site)
  }
  web.setSite('n4', 'west')
  await web.run(3)
  t.deepEqual([web.running('north').length, others(web).length], [3, 5])
  t.deepEqual(web.images('north'), ['web:2'])
  web.promote()
  await web.run(10)
  t.deepEqual([web.state, others(web).length], ['completed', 2])
})

test('a rollback keeps the number of replicas per site', async (t) => {
  const web = await start({ [PER_SITE_LABEL]: '1' })
  await web.deploy('web:2')
  await web.change((spec) => ({ ...spec, Labels: { ...spec.Labels, [PER_SITE_LABEL]: '2' } }))
  const before = others(web)
  web.swarm.crashTask(at(web.running('north'), 0))
  await web.run(9)
  t.deepEqual([web.state, web.images('north')], ['rollback_completed', ['web:1']])
  t.deepEqual([others(web), before.length], [before, 4])
})

test('a second rollback does not spread the version whose canary has failed', async (t) => {
  const web = await start()
  web.swarm.behaviours.set('web:2', 'fail')
  await web.deploy('web:2', 9)
  t.throws(() => web.swarm.updateService(web.id, (spec) => spec, true), {
    message: /has already been rolled back/,
  })
})

test('constraints that exclude the canary nodes do not evict the old version', async (t) => {
  const web = await start()
  const before = web.running('north').map(({ id }) => id)
  const Placement = { Constraints: ['node.labels.skein.site!=north'] }
  await web.change((spec) => withTemplate(spec, { Placement }))
  await web.swarm.restartLeader()
  await web.run(3)
  t.deepEqual([web.state, web.running('north').map(({ id }) => id)], ['canary updating', before])
})

test('a volume that the new version drops is still moved for the old one', async (t) => {
  const Mounts = [volume('data-{{.Task.Slot}}')]
  const TaskTemplate = { ContainerSpec: { Image: '', Mounts } }
  const web = await start({ 'skein.volumes': 'move' }, { TaskTemplate })
  await web.change((spec) => withTemplate(spec, { ContainerSpec: { Image: 'web:2' } }))
  const { store } = web.swarm
  t.is(
    store.list('slotVolumes').filter((record) => dataOfRecord(store, record)?.isMovable).length,
    6,
  )
})

test('a second update starts over, and the last promoted version stays the target', async (t) => {
  const web = await start(TIMED)
  const before = others(web)
  await web.deploy('web:2', 15)
  await web.change((spec) => withTemplate(spec, { ForceUpdate: 1 }), 15)
  await web.deploy('web:3', 15)
  t.deepEqual([web.state, web.images('north')], ['canary waiting', ['web:3']])
  const { rollbackSpec } = at(unfinishedUpdates(web.swarm.store), 0)
  t.is(rollbackSpec?.TaskTemplate.ContainerSpec.Image, 'web:1')
  web.swarm.crashTask(at(web.running('north'), 0))
  await web.run(9)
  t.deepEqual([web.images('north'), others(web)], [['web:1'], before])
})

test('deploying the promoted version again, or removing the label, ends the phase', async (t) => {
  const web = await start()
  await web.deploy('web:2')
  await web.deploy('web:1', 9)
  t.deepEqual([web.state, web.images('north')], ['completed', ['web:1']])
  await web.deploy('web:3')
  web.promoted.add('web:3')
  await web.change((spec) => ({ ...spec, Labels: {} }), 10)
  t.deepEqual([web.state, web.images('elsewhere')], ['completed', ['web:3']])
  t.is(web.swarm.service(web.id).previousSpec?.TaskTemplate.ContainerSpec.Image, 'web:1')
})

test('only the standbys of the canaries are updated', async (t) => {
  const web = await start({ 'skein.standby': 'on' }, { Mode: { Replicated: { Replicas: 3 } } })
  await web.change(scaled(6), 5)
  await web.deploy('web:2', 30)
  const standbys = web.swarm
    .tasks(web.id)
    .filter((task) => task.standby && task.desiredState === 'running')
  const updated = standbys.filter(({ spec }) => spec.ContainerSpec.Image === 'web:2')
  t.deepEqual([web.state, standbys.length], ['canary waiting', 6])
  t.is(updated.length, web.running('north').length)
})

test('a rotated config is reloaded only by the canaries, and the old one is kept', async (t) => {
  const web = await start({ 'skein.config-update': 'signal:HUP' })
  const { swarm, id } = web
  for (const node of swarm.store.list('nodes')) {
    const executor = { ...node.description.executor, canReload: true }
    swarm.updateNode(node.id, ({ description }) => ({ description: { ...description, executor } }))
  }
  const file = { table: 'configs', name: 'site' } as const
  const first = { id: 'one', spec: { Name: 'site' }, content: Uint8Array.of(1) }
  swarm.write(createFile(swarm.store, 'configs', first))
  const Configs = [{ ConfigID: 'one', ConfigName: 'site', File: { Name: '/site' } }]
  await web.change((spec) => withTemplate(spec, { ContainerSpec: { Image: 'web:1', Configs } }))
  web.promote()
  await web.run(10)
  const rotate = async (version: string, byte: number) => {
    swarm.write(switchVersion(swarm.store, file, { id: version, content: Uint8Array.of(byte) }))
    swarm.write(moveToCurrentVersions(swarm.store, [file], id))
    await web.run(3)
  }
  const configs = (where: 'north' | 'elsewhere') =>
    new Set(web.running(where).map(({ spec }) => spec.ContainerSpec.Configs?.[0]?.ConfigID))
  const canaries = web.running('north').map((task) => task.id)
  await rotate('two', 2)
  await rotate('three', 3)
  swarm.setAvailability('n1', 'drain')
  await web.run(3)
  t.deepEqual([configs('north'), configs('elsewhere')], [new Set(['three']), new Set(['one'])])
  t.true(canaries.every((task) => swarm.store.get('tasks', task)?.status.state === 'running'))
  t.truthy(swarm.store.get('configs', 'one'))
  swarm.badConfigs.set('four', 'rejected')
  await rotate('four', 4)
  await web.run(6)
  t.deepEqual([web.state, configs('north')], ['rollback_completed', new Set(['one'])])
})

test('a backup has the promoted version', async (t) => {
  const web = await start({}, MODES.global)
  await web.deploy('web:2')
  const { store } = web.swarm
  const copy = new FakeSwarm(2)
  for (const saved of parseDefinitions(saveDefinitions(store)).objects)
    copy.write(restoreDefinition(copy.store, saved, { ids: new Map(), at: '' })?.actions ?? [])
  t.is(copy.service(web.id).spec.TaskTemplate.ContainerSpec.Image, 'web:1')
})

test('labels and changes that cannot work are refused', async (t) => {
  const { swarm, id } = await start()
  const refused = (Labels: Labels, message: RegExp, fields = {}) =>
    t.throws(() => swarm.createService(serviceSpec('x', 1, { Labels, ...fields })), { message })
  refused({ 'skein.update.first': 'north' }, /is not a constraint/)
  refused({ 'skein.update.first': 'site==north' }, /write node\.labels\.site/)
  refused({ 'skein.update.first': 'node.label.site==north' }, /write node\.labels\.site/)
  t.regex(canaryWarnings(swarm.store, serviceSpec('x', 1, { Labels: TIMED })).join(), /no effect/)
  refused({ ...NORTH_FIRST, 'skein.update.wait': 'soon' }, /is not a duration/)
  refused(NORTH_FIRST, /cannot be used on a job/, { Mode: { ReplicatedJob: {} } })
  const EndpointSpec = { Ports: [{ TargetPort: 80 }] }
  t.throws(() => swarm.updateService(id, (spec) => ({ ...spec, EndpointSpec })), {
    message: /a change of its ports affects all of its tasks/,
  })
})
