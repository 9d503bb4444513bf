/* Tests that a task starts only on the data that its slot claims, and that partners stay together. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { requiredFormat } from '../../store/features.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { newBranch } from '../../store/specs/volume-version.ts'
import { LEFT_MESSAGE } from '../../store/tables/nodes.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { removeService } from '../commands/commands.ts'
import { runJob } from '../commands/job-commands.ts'
import { MISSING_DATA_GRACE_MS } from '../slot/data-facts.ts'
import { shouldRun } from '../model/task-state.ts'
import { volume, withMounts, withTemplate } from '../testing/specs.ts'
import { Fixture, HOURLY, MOVE, PIN, database } from '../testing/volume-fixture.ts'
import { findNotice } from '../testing/notices.ts'
import { globalLosses, globalWaits } from './global-volumes.ts'
import { resumeService } from './restored-volumes.ts'
import { acceptNotices, chooseVolumes, distrustVolumes } from './volume-choices.ts'
import { sharingWarnings } from './volume-labels.ts'
import { startNotice } from './volume-notices.ts'
import type { VolumeNotice } from './volume-notices.ts'

const JOB: ServiceSpec = { ...database({}, { name: 'dump' }), Mode: { ReplicatedJob: {} } }

function on(spec: ServiceSpec, constraint: string): ServiceSpec {
  return withTemplate(spec, { Placement: { Constraints: [constraint] } })
}

function trouble(f: Fixture, kind: VolumeNotice['kind'], id = f.id) {
  const [record] = f.swarm.store.find('slotVolumes', 'serviceId', id)
  return record && findNotice(f.swarm.store, record, kind)
}

/** Returns why the service's task is not running. */
function reason(f: Fixture, id = f.id): string {
  return f.swarm.tasks(id).findLast(shouldRun)?.status.err ?? ''
}

async function replaceDisk(f: Fixture, nodeId: string): Promise<void> {
  f.disks.contents.swapDisk(nodeId)
  const tasks = f.ids.flatMap((id) => f.swarm.running(id))
  for (const task of tasks) if (task.nodeId === nodeId) f.swarm.endTask(task, 'failed')
  await f.wait(0)
}

async function choose(f: Fixture, nodeId = '', id = f.id): Promise<void> {
  const { store, random } = f.swarm
  const volumeId = newIdentifier(random)
  const choice = { slots: [], node: store.get('nodes', nodeId), newVolumeId: () => volumeId }
  f.swarm.write(chooseVolumes(store, f.swarm.service(id), choice))
  await f.wait(0)
}

async function recreate(f: Fixture, spec: ServiceSpec, between = async () => {}): Promise<void> {
  f.swarm.write(removeService(f.swarm.store, f.id))
  await f.wait(0)
  await between()
  f.ids[0] = f.swarm.createService(spec)
  await f.wait(0)
}

/** Removes `n1`, and adds a node with its disk. */
async function rejoin(f: Fixture): Promise<void> {
  f.swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  await f.wait(0)
  f.swarm.addNode('n7')
  f.disks.contents.swapDisk('n1', 'n7')
  await f.wait(0)
}

function finishJob(f: Fixture, id: string): Promise<void> {
  for (const task of f.swarm.running(id)) f.swarm.endTask(task, 'complete')
  return f.wait(0)
}

function rerun(f: Fixture, id: string): Promise<void> {
  f.swarm.write(runJob(f.swarm.store, f.swarm.service(id), { nowMs: 0, replace: false }))
  return f.wait(0)
}

function copyNodeOf(f: Fixture): string {
  return defined(f.copies[0], 'a copy')
}

test('a pinned task waits after its disk was replaced, until the operator chooses the copy', async (t) => {
  const f = await Fixture.start([database({ ...PIN, ...HOURLY })])
  await f.wait(1_000)
  const copyId = copyNodeOf(f)
  await replaceDisk(f, 'n1')
  await f.wait(3_600_000)
  t.deepEqual([f.nodes, f.copies], [[], [copyId]])
  t.is(reason(f), 'waiting for its data: node host-n1 does not have volume db')
  const { reason: text = '', advice = '', lastResort = '' } = trouble(f, 'volume-missing') ?? {}
  t.regex(text, new RegExp(`; node host-${copyId} has a copy from 2026`))
  t.regex(advice, new RegExp(`accept-volumes --node host-${copyId} db$`))
  t.regex(lastResort, /--start-empty db$/)
  await choose(f, copyId)
  t.deepEqual([f.nodes, f.notice, trouble(f, 'volume-missing')], [[copyId], undefined, undefined])
  t.true(f.disks.volumes.get(`${copyId}/db`)?.writes.has(f.firstId))
})

test('a waiting task starts by itself when its disk comes back', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })])
  await f.wait(1_000)
  f.disks.contents.swapDisk('n1', 'shelf')
  await replaceDisk(f, 'n1')
  await f.wait(MISSING_DATA_GRACE_MS / 2)
  t.deepEqual(f.nodes, [])
  f.disks.contents.swapDisk('shelf', 'n1')
  await f.wait(0)
  t.deepEqual([f.nodes, f.notice, f.hasEveryWrite], [['n1'], undefined, true])
})

for (const [title, labels] of Object.entries({ move: MOVE, 'no label': {} })) {
  test(`with ${title}, a task whose disk was replaced fails over to its copy`, async (t) => {
    const f = await Fixture.start([database({ ...labels, ...HOURLY })])
    await f.wait(1_000)
    const copyId = copyNodeOf(f)
    await replaceDisk(f, 'n1')
    await f.wait(MISSING_DATA_GRACE_MS)
    t.deepEqual(f.nodes, [copyId])
    t.regex(f.notice ?? '', /^started on a copy from /)
  })
}

test('without a label or a copy, a task starts on the new disk and the loss is reported', async (t) => {
  const f = await Fixture.start([database({})])
  await replaceDisk(f, 'n1')
  t.is(f.notice, 'started on empty or older data after the loss of volume db')
  f.swarm.write(acceptNotices(f.swarm.store, f.id))
  await f.wait(0)
  t.is(f.notice, undefined)
})

test('a task does not start on an old image of its disk while a newer copy exists', async (t) => {
  const f = await Fixture.start([database({ ...PIN, ...HOURLY })])
  await f.wait(1_000)
  const old = structuredClone(defined(f.disks.volumes.get('n1/db'), 'the volume'))
  for (let hour = 0; hour < 2; hour += 1) await f.wait(3_600_000)
  const requests = f.disks.requests.length
  f.swarm.endTask(f.task, 'failed')
  f.disks.volumes.set('n1/db', old)
  await f.wait(3_600_000)
  t.regex(reason(f), /node host-n1 has an older version of volume db than node host-n[02]$/)
  t.is(f.disks.requests.length, requests)
})

test('starting empty keeps the old data, and works while the node is down', async (t) => {
  const f = await Fixture.start([database(PIN)])
  await t.throwsAsync(choose(f), { message: /slot 1 is using its volumes on node host-n1/ })
  await f.lose('n1')
  await choose(f)
  t.deepEqual([f.nodes.length, f.notice], [1, undefined])
  await f.reconnect('n1')
  t.notDeepEqual(f.nodes, ['n1'])
  f.scale(0)
  await f.wait(0)
  await choose(f)
  f.scale(1)
  await f.wait(0)
  t.is(f.disks.volumes.get(`${f.task.nodeId}/db`)?.writes.size, 1)
  t.deepEqual([f.disks.contents.keptCount, f.disks.lostWriters()], [1, []])
})

test('a recreated service waits for lost data, but not for a volume that a user removed', async (t) => {
  const f = await Fixture.start([database(PIN)])
  await recreate(f, database(PIN), () => replaceDisk(f, 'n1'))
  t.regex(reason(f), /does not have volume db$/)
  await choose(f)
  await recreate(f, database(PIN), () => {
    f.disks.contents.remove('n1/db')
    return f.wait(0)
  })
  t.deepEqual([f.nodes.length, f.notice], [1, undefined])
})

test('a recreated service waits for a removed node, or fails over to the copy that it had', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })])
  await f.wait(1_000)
  const copyId = copyNodeOf(f)
  await recreate(f, database(PIN), async () => {
    f.swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  })
  t.regex(trouble(f, 'volume-missing')?.reason ?? '', /which has volume db, has left the swarm; /)
  await recreate(f, database({ ...MOVE, ...HOURLY }))
  t.deepEqual(f.nodes, [copyId])
  t.regex(f.notice ?? '', /^started on a copy from /)
})

test('a service with a new name starts on the volume that a removed service has left', async (t) => {
  const f = await Fixture.start([database({})])
  await recreate(f, database({}, { name: 'renamed' }))
  t.deepEqual([f.nodes, f.hasEveryWrite, f.notice], [['n1'], true, undefined])
})

test('a rollback to an earlier volume returns to the node that has it', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.swarm.updateService(f.id, (spec) => withMounts(spec, volume('next')))
  await f.wait(10_000)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  f.swarm.setAvailability('n1', 'active')
  t.notDeepEqual(f.nodes, ['n1'])
  f.swarm.updateService(f.id, (spec) => spec, true)
  await f.wait(10_000)
  t.deepEqual([f.nodes, f.hasEveryWrite, f.notice], [['n1'], true, undefined])
})

test('a node that joins again is recognised by its volumes, even before it is removed', async (t) => {
  const f = await Fixture.start([database(PIN)])
  await f.lose('n1')
  f.swarm.poweredOff.add('n1')
  f.swarm.addNode('n7')
  f.disks.contents.swapDisk('n1', 'n7')
  await f.wait(0)
  t.deepEqual(f.nodes, [], 'a node that is only down still claims the volume')
  f.swarm.updateNode('n1', () => ({ status: { state: 'down', message: LEFT_MESSAGE } }))
  await f.wait(0)
  t.deepEqual([f.nodes, f.hasEveryWrite, f.notice], [['n7'], true, undefined])
})

test('the operator decides if the node was revoked', async (t) => {
  const f = await Fixture.start([database(PIN)])
  f.swarm.write(distrustVolumes(f.swarm.store, 'n1'))
  await rejoin(f)
  t.deepEqual(f.nodes, [])
  t.regex(trouble(f, 'volume-missing')?.reason ?? '', /was revoked; node host-n7 has a version of/)
  await choose(f, 'n7')
  t.deepEqual([f.nodes, f.hasEveryWrite], [['n7'], true])
})

test('the operator decides if two members have the volume', async (t) => {
  const f = await Fixture.start([database(PIN)])
  f.disks.volumes.set('n2/db', structuredClone(defined(f.disks.volumes.get('n1/db'), 'db')))
  f.swarm.addNode('n7')
  f.disks.contents.swapDisk('n1', 'n7')
  f.swarm.poweredOff.add('n1')
  await f.wait(0)
  f.swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  await f.wait(0)
  t.deepEqual(f.nodes, [])
  t.regex(trouble(f, 'volume-missing')?.reason ?? '', /host-n[27] has a .*; node host-n[27] has a /)
})

test('a record from before a move, as after a forced new cluster, does not start on the leftover', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const { meta: _meta, ...stale } = f.record
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  const { nodeId } = f.task
  f.swarm.setAvailability('n1', 'active')
  f.scale(0)
  await f.wait(0)
  f.swarm.write([
    { type: 'remove', table: 'nodes', id: nodeId },
    { type: 'update', table: 'slotVolumes', object: stale, version: f.record.meta.version },
  ])
  f.scale(1)
  await f.wait(0)
  t.regex(reason(f), /has only the copy that volume db left when it moved to a node that is not/)
})

test('writes that a forgotten failover has made on another node are reported', async (t) => {
  const f = await Fixture.start([database(HOURLY)])
  await f.wait(1_000)
  const { meta: _meta, copies: _copies, ...stale } = f.record
  await f.lose('n1')
  const { nodeId } = f.task
  f.scale(0)
  await f.reconnect('n1')
  const { version } = f.record.meta
  f.swarm.write([{ type: 'update', table: 'slotVolumes', object: stale, version }])
  const expected = `volume db on node host-n1 lacks writes that were made on node host-${nodeId}`
  t.is(trouble(f, 'volume-diverged')?.reason, expected)
  f.swarm.write(acceptNotices(f.swarm.store, f.id))
  t.is(trouble(f, 'volume-diverged'), undefined)
})

test('a restored service resumes where its volume has moved to, and never on the leftover', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  f.swarm.setAvailability('n1', 'active')
  const { nodeId } = f.task
  const awaitedVolumes = [{ slot: 1, hostname: 'host-n1', volumes: ['db'] }]
  const restored = { ...f.swarm.service(f.id), id: 'restored', awaitedVolumes }
  const resume = () =>
    resumeService(f.swarm.store, restored, { bySlot: new Map(), others: undefined })
  t.like(resume()[0], { object: { current: { nodeId } } })
  f.swarm.write([{ type: 'remove', table: 'nodes', id: nodeId }])
  t.throws(resume, { message: /node host-n1 has only a copy, .* --node 1=NODE$/ })
})

test('a failover waits for its delay, and not at all if the node returns', async (t) => {
  const f = await Fixture.start([database({ ...HOURLY, 'skein.volumes.failover-delay': '10m' })])
  await f.wait(1_000)
  const copyId = copyNodeOf(f)
  await f.lose('n1')
  await f.wait(540_000)
  t.regex(f.waiting ?? '', /\(skein.volumes.failover-delay=10m0s\): the node is down$/)
  await f.reconnect('n1')
  t.is(f.task.id, f.firstId)
  await f.lose('n1')
  await f.wait(540_000)
  t.deepEqual(f.nodes, [])
  await f.wait(61_000)
  t.deepEqual(f.nodes, [copyId])
})

test('a copy that is too old is not used, and the task does not start empty either', async (t) => {
  const limit = { 'skein.volumes.max-copy-age': '30m', 'skein.volumes.failover-delay': '20m' }
  const outcomeAfter = async (ageMs: number) => {
    const f = await Fixture.start([database({ ...HOURLY, ...limit })])
    await f.wait(1_000)
    await f.wait(ageMs)
    await f.lose('n1')
    await f.wait(1_300_000)
    return f.waiting ?? f.notice ?? ''
  }
  t.regex(await outcomeAfter(1_500_000), /^started on a copy/, 'the delay does not count')
  t.regex(await outcomeAfter(1_900_000), /down, and the copy .* exceeds .*max-copy-age=30m0s$/)
})

test('with the swarm setting, a task without a label waits instead of starting empty', async (t) => {
  const f = await Fixture.start([database({})])
  const { meta, ...cluster } = defined(f.swarm.store.cluster(), 'the cluster')
  const object = { ...cluster, spec: { ...cluster.spec, WaitForVolumes: true } }
  f.swarm.write([{ type: 'update', table: 'cluster', object, version: meta.version }])
  await f.lose('n1')
  t.regex(f.waiting ?? '', /\(--wait-for-volumes\): the node is down$/)
  await f.reconnect('n1')
  await replaceDisk(f, 'n1')
  t.regex(reason(f), /does not have volume db$/)
})

test('partners that are created together or later start on one node', async (t) => {
  const f = await Fixture.start([database({}, { name: 'other', source: 'other' })])
  const specs = [database({}), on(database({}, { name: 'app' }), 'node.id!=n0')]
  f.ids = specs.map((spec) => f.swarm.createService(spec))
  await f.wait(0)
  f.ids.push(f.swarm.createService(JOB))
  await f.wait(0)
  t.deepEqual(f.nodes, ['n2', 'n2', 'n2'])
})

test('partners move together if one has the label, also an idle job', async (t) => {
  const f = await Fixture.start([database(MOVE), database({}, { name: 'app' }), JOB])
  const jobId = defined(f.ids[2], 'the job')
  await finishJob(f, jobId)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  await rerun(f, jobId)
  t.deepEqual([f.nodes.length, new Set(f.nodes).size, f.hasEveryWrite], [3, 1, true])
  t.deepEqual([f.notice, trouble(f, 'volume-moved', jobId)], [undefined, undefined])
})

for (const [title, labels] of Object.entries({ 'a copy': HOURLY, 'an empty volume': {} })) {
  test(`partners fail over to ${title} together, and one command accepts that`, async (t) => {
    const f = await Fixture.start([database(labels), database({}, { name: 'app' }), JOB], 4)
    const jobId = defined(f.ids[2], 'the job')
    await finishJob(f, jobId)
    await f.lose('n1')
    await f.reconnect('n1')
    await rerun(f, jobId)
    t.deepEqual([f.nodes.length, new Set(f.nodes).size, f.nodes.includes('n1')], [3, 1, false])
    const notices = () =>
      f.ids.map(
        (id) =>
          startNotice(f.swarm.store, defined(f.swarm.running(id)[0], id))?.message.split(';')[0],
      )
    t.deepEqual(new Set(notices()), new Set([defined(f.notice, 'a notice').split(';')[0]]))
    f.swarm.write(acceptNotices(f.swarm.store, f.id))
    t.deepEqual(new Set(notices()), new Set([undefined]))
  })
}

test('a job waits with its pinned partner instead of running on an empty volume', async (t) => {
  const f = await Fixture.start([database(PIN)])
  await f.lose('n1')
  const jobId = f.swarm.createService(JOB)
  await f.wait(0)
  t.regex(reason(f, jobId), /\(skein.volumes=pin on service db\): the node is down$/)
})

test('constraints and replicas that keep services apart cause a warning and a problem', async (t) => {
  const f = await Fixture.start([on(database({}), 'node.id==n1')])
  const warnings = (spec: ServiceSpec) => sharingWarnings(f.swarm.store, spec).join()
  t.is(warnings(JOB), '')
  t.regex(warnings(database({}, { name: 'web', replicas: 2 })), /web can have several tasks$/)
  const apart = on(database({}, { name: 'app' }), 'node.id==n2')
  t.regex(warnings(apart), /no node meets the constraints of both$/)
  const appId = f.swarm.createService(apart)
  await f.wait(0)
  t.regex(trouble(f, 'volume-split', appId)?.reason ?? '', /service db has other files .* host-n1$/)
  f.swarm.write(acceptNotices(f.swarm.store, appId))
  t.deepEqual([trouble(f, 'volume-split', appId), warnings(apart)], [undefined, ''])
})

test('services that were split before the upgrade stay where they are, and are reported', async (t) => {
  const format = requiredFormat('volumeIdentities')
  const f = await Fixture.start([database({})], 3, format - 1)
  const appId = f.swarm.createService(database({}, { name: 'app' }))
  f.ids.push(appId)
  await f.wait(0)
  const { nodes } = f
  t.is(new Set(nodes).size, 2)
  f.swarm.write([{ type: 'raiseFormat', cluster: 'cluster', format, release: '0.4.0' }])
  for (const id of f.ids) f.swarm.endTask(defined(f.swarm.running(id)[0], 'a task'), 'failed')
  await f.wait(0)
  t.deepEqual([f.nodes, f.notice], [nodes, undefined])
  t.truthy(trouble(f, 'volume-split', appId))
})

test('before the switch to identities, a drain and a failover work as they did', async (t) => {
  const format = requiredFormat('volumeIdentities') - 1
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })], 4, format)
  f.swarm.setAvailability('n0', 'pause')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  t.true(f.hasEveryWrite)
  await f.wait(1_000)
  await f.lose(f.task.nodeId)
  t.regex(f.notice ?? '', /^started on a copy/)
  t.deepEqual([f.record.claims, f.swarm.store.list('volumes')], [undefined, []])
})

test('a task that cannot run on the node takes no running partner away from its data', async (t) => {
  const f = await Fixture.start([database({}), JOB])
  const jobId = defined(f.ids[1], 'the job')
  await finishJob(f, jobId)
  const Platforms = [{ OS: 'linux', Architecture: 'riscv64' }]
  f.swarm.updateNode('n2', ({ description }) => ({
    description: { ...description, platform: { os: 'linux', architecture: 'riscv64' } },
  }))
  const web = withTemplate(database({}, { name: 'web' }), { Placement: { Platforms } })
  f.ids.push(f.swarm.createService(web))
  await f.wait(0)
  await rerun(f, jobId)
  t.deepEqual([f.nodes, f.task.id], [['n1', 'n1', 'n2'], f.firstId])
})

test('a job that is created again goes to its service, which has moved in the meantime', async (t) => {
  const f = await Fixture.start([database(MOVE), JOB])
  f.swarm.write(removeService(f.swarm.store, defined(f.ids.pop(), 'the job')))
  await f.wait(0)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  f.ids.push(f.swarm.createService(JOB))
  await f.wait(0)
  t.deepEqual(f.nodes, [f.task.nodeId, f.task.nodeId])
})

test('the volume that a rejected first task has created does not tie the slot to its node', async (t) => {
  const f = await Fixture.start([database({}, { name: 'other', source: 'other' })])
  const admit = defined(f.swarm.admit, 'the check')
  const rejectedOn = new Set<string>()
  f.swarm.admit = (task) => {
    if (rejectedOn.size === 0) rejectedOn.add(task.nodeId)
    return admit(task)
  }
  f.swarm.afterEachStep.push(() => {
    for (const { id, nodeId, status } of f.swarm.store.list('tasks')) {
      if (status.state !== 'starting' || !rejectedOn.has(nodeId)) continue
      f.swarm.write([{ type: 'observeTask', id, nodeId, status: { ...status, state: 'rejected' } }])
    }
  })
  f.ids = [f.swarm.createService(database({}))]
  for (let attempt = 0; attempt < 10 && f.nodes.length === 0; attempt += 1) await f.wait(6_000)
  t.false(rejectedOn.has(f.task.nodeId))
})

test('removing the copy of a volume whose disk is missing does not end the wait', async (t) => {
  const f = await Fixture.start([database({ ...PIN, ...HOURLY })])
  await f.wait(1_000)
  const copyId = copyNodeOf(f)
  await replaceDisk(f, 'n1')
  f.disks.contents.remove(`${copyId}/db`)
  await f.wait(0)
  t.regex(reason(f), /does not have volume db$/)
})

test('starting empty leaves the volumes that only a partner mounts alone', async (t) => {
  const both = withMounts(database({}), volume('db'), volume('shared'))
  const f = await Fixture.start([both, database({}, { name: 'web', source: 'shared' })])
  const scale = (Replicas: number): Promise<void> => {
    for (const id of f.ids)
      f.swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }))
    return f.wait(0)
  }
  await scale(0)
  await choose(f, '', defined(f.ids[1], 'web'))
  await scale(1)
  const hasOldWrites = (name: string) => f.disks.volumes.get(`n1/${name}`)?.writes.has(f.firstId)
  t.deepEqual([f.nodes, hasOldWrites('db'), hasOldWrites('shared')], [['n1', 'n1'], true, false])
})

test('creating a service again does not dismiss the notice of its failover', async (t) => {
  const f = await Fixture.start([database({})])
  await f.lose('n1')
  await recreate(f, database({}))
  t.regex(f.notice ?? '', /the old data is on node host-n1/)
})

test('a pinned service waits for an unused volume that is on a node it cannot use', async (t) => {
  const f = await Fixture.start([database({})])
  await recreate(f, on(database(PIN, { name: 'renamed' }), 'node.id==n2'))
  t.regex(reason(f), /^waiting for node host-n1, which has volume db/)
  await recreate(f, on(database(PIN, { name: 'app', source: 'app' }), 'node.id==n2'))
  f.swarm.updateService(f.id, (spec) => withMounts(spec, volume('app'), volume('db')))
  await f.wait(0)
  t.regex(reason(f), /node host-n2 does not have volume db$/)
})

test('malformed reports about volumes are refused or ignored', async (t) => {
  const f = await Fixture.start([database({})])
  const { meta, ...report } = defined(f.swarm.store.list('volumes')[0], 'a report')
  for (const field of [{ takenMs: 9e15 }, { takenMs: null }, { otherNodeId: null }]) {
    const object = { ...report, ...field } as typeof report
    t.throws(() =>
      f.swarm.write([{ type: 'update', table: 'volumes', object, version: meta.version }]),
    )
  }
  const { id, nodeId, status } = f.task
  for (const value of [null, 5, [null]]) {
    const junk = { ...status, volumes: value, missingVolumes: value } as never
    f.swarm.write([{ type: 'observeTask', id, nodeId, status: junk }])
    await f.wait(0)
  }
  t.deepEqual([f.task.id, f.notice, f.swarm.warnings], [id, undefined, []])
})

test('a global task waits for its data if it is pinned, and otherwise the loss is reported', async (t) => {
  const global = (spec: ServiceSpec): ServiceSpec => ({ ...spec, Mode: { Global: {} } })
  const specs = [database(PIN), database({}, { name: 'cache', source: 'cache' })].map(global)
  const f = await Fixture.start(specs)
  await f.wait(0)
  await replaceDisk(f, 'n1')
  const { store } = f.swarm
  const [db, cache] = [f.swarm.service(f.id), f.swarm.service(defined(f.ids[1], 'cache'))]
  t.is(f.nodes.length, 5)
  t.regex(globalWaits(store, db)[0]?.reason ?? '', /node host-n1 does not have volume db$/)
  t.regex(globalLosses(store, cache)[0]?.reason ?? '', /loss of volume cache on node host-n1$/)
  await t.throwsAsync(choose(f, 'n2'), { message: /no task on that node is waiting/ })
  await choose(f)
  f.swarm.write(acceptNotices(store, cache.id))
  t.deepEqual([f.nodes.length, globalLosses(store, db), globalLosses(store, cache)], [6, [], []])
})

for (const delayMs of [10, 1_000]) {
  test(`a volume moves to a node that suits a partner created ${delayMs} ms later`, async (t) => {
    const f = await Fixture.start([database({}, { name: 'other', source: 'other' })])
    f.ids = [f.swarm.createService(database({}, { name: 'app' }))]
    await f.swarm.settle(delayMs)
    const { id: firstId, nodeId: firstNodeId } = defined(f.swarm.tasks(f.id)[0], 'a task')
    const nodeId = firstNodeId === 'n2' ? 'n0' : 'n2'
    const db = on(database(PIN), `node.id==${nodeId}`)
    t.deepEqual(sharingWarnings(f.swarm.store, db), [])
    f.ids.push(f.swarm.createService(db))
    await f.wait(1_000)
    await f.wait(1_000)
    t.deepEqual([f.nodes, f.notice], [[nodeId, nodeId], undefined])
    t.true(f.disks.hasWritesOf(f.task, firstId))
  })
}

test('a pinned volume does not move for a new partner, which waits', async (t) => {
  const f = await Fixture.start([database(PIN)])
  const job = on(JOB, 'node.id==n2')
  t.regex(sharingWarnings(f.swarm.store, job).join(), /constraints of dump exclude node host-n1/)
  const jobId = f.swarm.createService(job)
  await f.wait(1_000)
  t.deepEqual([f.task.id, f.swarm.running(jobId)], [f.firstId, []])
})

test('a job has a notice between its runs', async (t) => {
  const f = await Fixture.start([JOB])
  await f.lose('n1')
  await finishJob(f, f.id)
  t.regex(trouble(f, 'volume-moved')?.reason ?? '', /the old data is on node host-n1/)
})

test('the label of a restored partner applies before that partner is resumed', async (t) => {
  const f = await Fixture.start([database({}, { name: 'app' })])
  const awaitedVolumes = [{ slot: 1, hostname: 'host-n1', volumes: ['db'] }]
  const object = { id: 'restored', spec: database(MOVE), specVersion: 0, awaitedVolumes }
  f.swarm.write([{ type: 'create', table: 'services', object }])
  await replaceDisk(f, 'n1')
  t.regex(reason(f), /does not have volume db$/)
})

test('choosing a node whose old data has been set aside says how to get it back', async (t) => {
  const f = await Fixture.start([database(HOURLY)], 2)
  await f.wait(1_000)
  await f.lose('n1')
  await f.reconnect('n1')
  await f.wait(1_000)
  f.scale(0)
  await f.wait(0)
  await t.throwsAsync(choose(f, 'n1'), { message: /the old data is in db-kept-1; to return to it/ })
})

/** Moves the data off `n1`, stops the service, and restores the record from before the move. */
async function forgetMove(f: Fixture, fields: Partial<SlotVolumes> = {}) {
  const { meta: _meta, ...stale } = f.record
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  const { id, nodeId } = f.task
  f.swarm.setAvailability('n1', 'active')
  f.scale(0)
  await f.wait(0)
  const object = { ...stale, ...fields }
  f.swarm.write([{ type: 'update', table: 'slotVolumes', object, version: f.record.meta.version }])
  await f.wait(0)
  return { id, nodeId }
}

test('a record that has missed a move follows the data without an operator', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const { id, nodeId } = await forgetMove(f)
  f.scale(1)
  await f.wait(0)
  t.deepEqual([f.nodes, f.notice, f.disks.hasWritesOf(f.task, id)], [[nodeId], undefined, true])
})

test('a record follows no newer data from a revoked node, or to another site', async (t) => {
  for (const fields of [{ isNodeRevoked: true }, { site: 'shop' }] as const) {
    const f = await Fixture.start([database(MOVE)])
    await forgetMove(f, fields)
    t.is(f.record.current.nodeId, 'n1')
  }
})

test('a node that was never given the data cannot attract it by reporting a newer version', async (t) => {
  const f = await Fixture.start([database(PIN)])
  f.scale(0)
  await f.wait(0)
  const { version } = defined(f.disks.volumes.get('n1/db')?.report, 'an identity')
  const report = { version: newBranch(version, f.swarm.random), state: 'live' } as const
  f.disks.volumes.set('n2/db', { writes: new Map(), report })
  await f.wait(0)
  f.scale(1)
  await f.wait(0)
  t.deepEqual([f.nodes, f.hasEveryWrite], [['n1'], true])
  t.regex(
    trouble(f, 'volume-diverged')?.reason ?? '',
    /lacks writes that were made on node host-n2/,
  )
})
