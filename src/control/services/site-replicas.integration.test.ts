/* The leader's decisions about services that have replicas at each site. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { assignBackups } from '../../features/backups/assignments.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { readSnapshot, writeSnapshot } from '../../store/snapshot.ts'
import { Store } from '../../store/store.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { parseDefinitions, restoreDefinition, saveDefinitions } from '../commands/backup.ts'
import { removeNode, removeService, serviceCounts } from '../commands/commands.ts'
import { assertSiteCountApplies, siteWarnings } from '../commands/site-rules.ts'
import { isPending, isStandby, shouldRun } from '../model/task-state.ts'
import { censusNote, siteCensus } from '../state/site-state.ts'
import { FakeSite, STANDBY } from '../testing/fake-site.ts'
import { Shops, perSite } from '../testing/shop-fixture.ts'
import { perNode, volume, withImage, withMounts, withTemplate } from '../testing/specs.ts'
import { Fixture, HOURLY, MOVE, PIN, database } from '../testing/volume-fixture.ts'
import { resumeService } from '../volumes/restored-volumes.ts'
import { acceptNotices, chooseVolumes } from '../volumes/volume-choices.ts'
import { findNotice } from '../testing/notices.ts'

const WEB = perSite(serviceSpec('web', 1), 1)
const JOB = { Mode: { ReplicatedJob: {} } }

function ids(shops: Shops, id: string): string[] {
  return shops.running(id).map((task) => task.id)
}

function counts({ swarm }: Shops, id: string): string {
  const { runningTasks, desiredTasks } = serviceCounts(swarm.store, swarm.service(id))
  return `${runningTasks}/${desiredTasks}`
}

test('each site gets its replicas, and keeps its slot numbers through every change', async (t) => {
  const shops = await Shops.start()
  const id = await shops.create(perSite(WEB, 2))
  t.is(shops.layout(id), '1@a1 2@a2 3@b1 4@b2')
  await shops.update(id, (spec) => perSite(spec, 1))
  shops.addNode('c1')
  await shops.wait()
  t.is(shops.layout(id), '1@a1 3@b1 5@c1')
  shops.swarm.updateService(id, (spec) => spec, true)
  await shops.wait()
  t.is(shops.layout(id), '1@a1 2@a2 3@b1 4@b2 5@c1 6@c1')
  shops.swarm.write(removeNode(shops.swarm.store, { id: 'c1', force: true }))
  shops.addNode('d1')
  await shops.wait()
  t.is(shops.layout(id), '1@a1 2@a2 3@b1 4@b2 7@d1 8@d1')
  t.is(shops.swarm.tasks(id).length, 6)
  shops.addNode('c2')
  await shops.wait()
  t.regex(shops.layout(id), / 5@c2 6@c2 /)
  t.is(counts(shops, id), '8/8')
})

test('only the sites with a node that meets the constraints get replicas', async (t) => {
  const shops = await Shops.start()
  const Placement = { Constraints: ['node.id!=a1', 'node.labels.skein.site!=b'] }
  const id = await shops.create(withTemplate(WEB, { Placement }))
  t.is(shops.layout(id), '1@a2')
  const nowhere = withTemplate(WEB, { Placement: { Constraints: ['node.id==n0'] } })
  t.regex(siteWarnings(shops.swarm.store, { next: nowhere }).join(), /gets no replicas until/)
})

test('a lost node is replaced within its site, and a lost site is not replaced', async (t) => {
  const shops = await Shops.start()
  const id = await shops.create(WEB)
  await shops.lose('a1')
  t.is(shops.layout(id), '1@a2 2@b1')
  const before = ids(shops, id)
  await shops.lose('b1', 'b2')
  t.is(counts(shops, id), '1/1')
  const census = siteCensus(shops.swarm.store, shops.swarm.service(id))
  t.regex((census && censusNote(census)) ?? '', /^waiting for site b,/)
  await shops.reconnect()
  t.deepEqual(ids(shops, id), before)
})

for (const outage of ['down', 'drained']) {
  test(`an update completes without a site that is ${outage}, and reaches it later`, async (t) => {
    const shops = await Shops.start()
    const { swarm } = shops
    const id = await shops.create(WEB)
    if (outage === 'down') await shops.lose('b1', 'b2')
    else for (const node of ['b1', 'b2']) swarm.setAvailability(node, 'drain')
    await shops.update(id, (spec) => withImage(spec, 'web:2'))
    await shops.wait(6_000)
    t.is(swarm.service(id).updateStatus?.state, 'completed')
    for (const node of ['b1', 'b2']) swarm.setAvailability(node, 'active')
    await shops.reconnect()
    const versions = shops
      .running(id)
      .map(({ site, spec }) => `${site} ${spec.ContainerSpec.Image}`)
    t.deepEqual(versions, ['a web:2', 'b web:2'])
  })
}

test('until canaries are promoted, the other sites keep their replicas and their version', async (t) => {
  const shops = await Shops.start()
  const Labels = { ...WEB.Labels, 'skein.update.first': 'node.labels.skein.site==a' }
  const id = await shops.create({ ...WEB, Labels })
  const Placement = { Constraints: ['node.id!=b1', 'node.id!=b2'] }
  await shops.update(id, (spec) => withTemplate(withImage(spec, 'web:2'), { Placement }))
  shops.addNode('c1')
  await shops.wait(6_000)
  const updated = shops
    .running(id)
    .map(({ site, spec }) => [site, spec.ContainerSpec.Image === 'web:2'])
  t.deepEqual(updated, [
    ['a', true],
    ['b', false],
    ['c', false],
  ])
})

test('adding and removing the label keeps the tasks that can stay', async (t) => {
  const shops = await Shops.start(['a1', 'b1'])
  const id = await shops.create(database({}, { replicas: 3 }))
  t.is(shops.layout(id), '1@a1 2@b1 3@n0')
  const kept = ids(shops, id).slice(0, 2)
  shops.addNode('c1')
  await shops.update(id, (spec) => perSite(spec, 1))
  t.is(shops.layout(id), '1@a1 2@b1 4@c1')
  t.deepEqual(
    shops.running(id).map(({ site }) => site),
    ['a', 'b', 'c'],
  )
  await shops.update(id, (spec) => withReplicas(perSite(spec, undefined), 2))
  t.deepEqual(ids(shops, id), kept)
  t.true(shops.running(id).every(({ site }) => site === undefined))
})

test('a service that is created again gives each site its old slot and data', async (t) => {
  const shops = await Shops.start(['b1', 'b2', 'c1'])
  const spec = perSite(database(PIN), 1)
  const old = await shops.create(spec)
  shops.swarm.write(removeService(shops.swarm.store, old))
  shops.addNode('a1')
  await shops.wait()
  t.is(shops.layout(await shops.create(spec)), '1@b1 2@c1 3@a1')
})

test('a backup of the swarm keeps the sites of the slots', async (t) => {
  const shops = await Shops.start(['b1', 'c1'])
  const id = await shops.create(perSite(database(PIN), 1))
  const saved = at(parseDefinitions(saveDefinitions(shops.swarm.store)).objects, 0)
  const next = await Shops.start(['a1', 'c1'])
  const { store } = next.swarm
  next.swarm.write(restoreDefinition(store, saved, { ids: new Map(), at: '' })?.actions ?? [])
  const resume = () =>
    resumeService(store, next.swarm.service(id), { bySlot: new Map(), others: undefined })
  next.label('c1', 'x')
  t.throws(resume, { message: /node host-c1 is not at site c/ })
  next.label('c1', 'c')
  next.swarm.write(resume())
  await next.wait()
  const slots = next.swarm.tasks(id).map(({ slot, site }) => `${slot}${site}`)
  t.deepEqual(slots.toSorted(), ['2c', '3a'])
})

test('copies, failovers and moves stay within the site', async (t) => {
  const shops = await Shops.start(['a1', 'a2', 'b1', 'b2', 'c1'])
  const id = await shops.create(perSite(database({ ...MOVE, ...HOURLY }), 1))
  const routes = shops.disks.requests.map(({ fromNodeId, toNodeId }) => `${fromNodeId}>${toNodeId}`)
  t.deepEqual(routes.toSorted(), ['a1>a2', 'b1>b2'])
  const { store } = shops.swarm
  t.regex(store.find('slotVolumes', 'nodeId', 'c1')[0]?.copyError ?? '', /site c has no other node/)
  shops.swarm.setAvailability('b1', 'drain')
  await shops.lose('a1', 'c1')
  await shops.wait()
  t.is(shops.layout(id), '1@a2 2@b2')
})

test("a relabelled node's data is reported, and never serves its new site", async (t) => {
  const shops = await Shops.start(['a1', 'a2', 'b1'])
  const { swarm } = shops
  const id = await shops.create(perSite(database({}), 1))
  shops.label('a1', 'b')
  await shops.wait()
  t.is(shops.layout(id), '1@a2 2@b1')
  const record = at(swarm.store.find('slotVolumes', 'nodeId', 'a2'), 0)
  t.is(
    findNotice(swarm.store, record, 'volume-off-site')?.reason,
    'node host-a1 is now at site b, but has the data of site a in volume db',
  )
  swarm.write(acceptNotices(swarm.store, id))
  await shops.lose('b1')
  t.regex(swarm.tasks(id).find(isPending)?.status.err ?? '', /another site's data is in volume db/)
  const choose = (nodeId: string) => () =>
    chooseVolumes(swarm.store, swarm.service(id), {
      slots: [2],
      node: swarm.store.get('nodes', nodeId),
      newVolumeId: String,
    })
  t.throws(choose('a1'), { message: /belongs to another site/ })
  t.throws(choose('a2'), { message: /slot 2 belongs to site b/ })
  shops.disks.contents.remove('a1/db')
  await shops.wait(2_000)
  t.is(shops.layout(id), '1@a2 2@a1')
})

test('a renamed site continues with a volume that has been restored on its node', async (t) => {
  const shops = await Shops.start(['a1', 'a2'])
  const { swarm, disks } = shops
  const backups = { 'skein.backup': '@hourly', 'skein.backup.repository': 'repo' }
  const id = await shops.create(perSite(database({ ...HOURLY, ...backups }), 1))
  for (const node of ['a1', 'a2']) swarm.setAvailability(node, 'pause')
  for (const node of ['a1', 'a2']) shops.label(node, 'z')
  await shops.wait()
  disks.contents.remove('a1/db')
  await shops.wait()
  disks.volumes.set('a1/db', { writes: new Map([['restored', 1]]) })
  disks.contents.identify('a1/db')
  await shops.wait()
  swarm.setAvailability('a2', 'active')
  await shops.wait()
  t.is(shops.layout(id), '2@a1')
  t.true(disks.volumes.get('a1/db')?.writes.has('restored'))
  const { store } = swarm
  swarm.write(assignBackups({ store, leaderId: 'n0', nowMs: 0, grant: () => '' }, id))
  t.like(store.list('backups'), [{ nodeId: 'a1', slot: 2 }], "the new site's slot is backed up")
})

test('each site has its own standby, and a job follows the data of its site', async (t) => {
  const shops = await Shops.start(['b1', 'b2', 'b3'])
  const id = await shops.create(perSite(database(STANDBY), 1))
  for (const node of ['a1', 'a2', 'a3']) shops.addNode(node)
  await shops.wait()
  t.is(shops.layout(id), '1@b1 2@a1')
  const standbys = shops.swarm.tasks(id).filter(isStandby)
  t.deepEqual(standbys.map(({ site, nodeId }) => `${site}@${nodeId}`).toSorted(), ['a@a2', 'b@b2'])
  const job = await shops.create(perSite({ ...database({}, { name: 'dump' }), ...JOB }, 1))
  await shops.wait(20_000)
  t.is(shops.layout(job), '1@a1 2@b1')
})

test('a host port is used once on each node, and a replica waits at its own site', async (t) => {
  const shops = await Shops.start(['a1', 'b1', 'b2', 'b3'])
  const Ports = [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' } as const]
  const id = await shops.create(perSite({ ...WEB, EndpointSpec: { Ports } }, 2))
  t.is(shops.layout(id), '1@a1 3@b1 4@b2')
  shops.addNode('a2')
  await shops.wait()
  t.is(shops.layout(id), '1@a1 2@a2 3@b1 4@b2')
})

test('the sites of slots and tasks survive a snapshot', async (t) => {
  const shops = await Shops.start()
  const id = await shops.create(perSite(WEB, 2))
  const copy = new Store()
  copy.load(await readSnapshot(writeSnapshot(shops.swarm.store.image())))
  t.deepEqual(copy.get('services', id)?.siteSlots, [
    { site: 'a', slots: [1, 2] },
    { site: 'b', slots: [3, 4] },
  ])
  const slots = copy.list('tasks').map(({ slot, site }) => `${slot}${site}`)
  t.deepEqual(slots.toSorted(), ['1a', '2a', '3b', '4b'])
})

for (const contract of ['stop:30s', 'single']) {
  test(`with skein.partition=${contract}, a site restarts its replica after a cut`, async (t) => {
    const shops = await Shops.start()
    const Labels = { ...WEB.Labels, 'skein.partition': contract }
    const id = await shops.create({ ...WEB, Labels })
    await shops.lose('b1', 'b2')
    await shops.wait(120_000)
    t.is(counts(shops, id), '1/1')
    await shops.reconnect()
    await shops.wait(120_000)
    t.regex(shops.layout(id), /^1@a1 2@b\d$/)
  })
}

test("a standby takes over while its site is offline, and keeps the site's slot", async (t) => {
  const site = await FakeSite.start(perSite(database(STANDBY), 1), 4)
  for (const [index, name] of ['a', 'a', 'b', 'b'].entries())
    site.label(`n${index + 1}`, { 'skein.site': name })
  await site.wait(20_000)
  for (const node of ['n3', 'n4']) site.offline.add(node)
  site.powerOff('n3')
  await site.wait(30_000)
  site.offline.clear()
  site.powerOn('n3')
  await site.wait(30_000)
  const roles = site.swarm
    .tasks(site.id)
    .filter(shouldRun)
    .map((task) => {
      return `${task.slot}${task.site}@${task.nodeId}${isStandby(task) ? ' standby' : ''}`
    })
  t.deepEqual(roles.toSorted(), ['1a@n1', '1a@n2 standby', '2b@n3 standby', '2b@n4'])
  t.like(site.swarm.store.find('slotVolumes', 'nodeId', 'n4'), [{ slot: 2, site: 'b' }])
  t.deepEqual(
    site.started.map(({ nodeId }) => nodeId),
    ['n1', 'n4'],
  )
})

test('a job completes at each site, and at an offline one when it returns', async (t) => {
  const shops = await Shops.start()
  const { swarm } = shops
  await shops.lose('b1', 'b2')
  const id = await shops.create(perSite({ ...WEB, ...JOB }, 2))
  const progress = () => {
    const [store, job] = [swarm.store, swarm.service(id)]
    return `${serviceCounts(store, job).completedTasks}/${siteCensus(store, job)?.total}`
  }
  t.is(shops.layout(id), '1@a1')
  swarm.behaviours.set(WEB.TaskTemplate.ContainerSpec.Image, 'complete')
  await shops.wait()
  t.is(progress(), '2/2')
  await shops.reconnect()
  await shops.lose('a1', 'a2')
  t.is(progress(), '4/4')
  t.is(swarm.tasks(id).filter(shouldRun).length, 0)
})

test('replicas are rebalanced within each site', async (t) => {
  const shops = await Shops.start(['a1', 'b1'])
  const id = await shops.create(perSite(WEB, 2))
  for (const node of ['a2', 'b2']) shops.addNode(node)
  const { meta, ...service } = shops.swarm.service(id)
  const object = { ...service, rebalanceRequest: meta.updatedAt }
  shops.swarm.write([{ type: 'update', table: 'services', object, version: meta.version }])
  for (let round = 0; round < 5; round += 1) await shops.wait(6_000)
  t.deepEqual(perNode(shops.running(id)), { a1: 1, a2: 1, b1: 1, b2: 1 })
  t.is(shops.swarm.service(id).rebalanceStatus?.state, 'completed')
})

test('whatever contradicts the label is refused or reported', async (t) => {
  const shops = await Shops.start()
  const { swarm } = shops
  const create = (spec: ServiceSpec) => () => swarm.createService(spec)
  t.throws(create({ ...WEB, Mode: { Global: {} } }), { message: /in global mode/ })
  const Labels = { ...WEB.Labels, 'skein.autoscale': 'cpu:70%,min:1,max:3' }
  t.throws(create({ ...WEB, Labels }), { message: /with skein\.autoscale/ })
  t.throws(create(perSite(WEB, -1)), { message: /is not a whole number/ })
  t.throws(create(perSite(WEB, 6_000)), { message: /at each of 2 sites exceed the limit/ })
  const service = swarm.service(await shops.create(WEB))
  const scaled = (count: number) => ({ next: withReplicas(WEB, count), service })
  t.throws(() => assertSiteCountApplies(swarm.store, scaled(1)), { message: /does not apply/ })
  t.is(siteWarnings(swarm.store, scaled(5)).length, 1)
  t.deepEqual(siteWarnings(swarm.store, scaled(2)), [])
})

test('a rollback to a network volume does not return to the slot of an earlier local one', async (t) => {
  const f = await Fixture.start([database({})])
  const { swarm } = f
  f.label('n2', { 'skein.site': 'a' })
  const shared = volume('shared', { type: 'nfs', device: ':/data' })
  for (const change of [(spec) => withMounts(spec, shared), (spec) => perSite(spec, 1)]) {
    swarm.updateService(f.id, change)
    await swarm.settle(9_000, 100)
  }
  const { id, slot } = f.task
  t.is(slot, 2)
  swarm.updateService(f.id, (spec) => spec, true)
  await swarm.settle(9_000, 100)
  const { index } = swarm.store
  await swarm.settle(1_000, 100)
  t.is(swarm.store.index, index)
  t.is(f.task.id, id)
})
