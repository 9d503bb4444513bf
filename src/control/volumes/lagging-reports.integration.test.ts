/** What the leader does with a pair whose routine copies are missing from the log. */
import test from 'ava'
import { at, defined } from '../../base/assert.ts'
import { requiredFormat } from '../../store/features.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoredVolume } from '../../store/tables/volumes.ts'
import { STANDBY_BOOT_WAIT_MS } from '../../store/takeover-rule.ts'
import { removeNode, removeService, updateService } from '../commands/commands.ts'
import { isPending } from '../model/task-state.ts'
import { Prediction } from '../prediction/prediction.ts'
import { FakeSite, STANDBY } from '../testing/fake-site.ts'
import type { FakeVolume } from '../testing/fake-volumes.ts'
import { MOVE, database } from '../testing/volume-fixture.ts'
import { reportOf } from './claims.ts'
import { completeCopies } from './copy-records.ts'
import { copyText } from './move-text.ts'
import { checkStart } from './start-check.ts'
import { chooseVolumes } from './volume-choices.ts'

const COPY_MS = 61_000
const DOWN_MS = 20_000

/** `n1` is the primary. Its disk image is newer than both reports, and older than the copy. */
async function setUp(labels: Labels = {}, size = 2) {
  const site = await FakeSite.start(database({ ...STANDBY, ...labels }), size)
  await site.wait(2 * COPY_MS)
  const image = structuredClone(diskOf(site, 'n1'))
  await site.wait(2 * COPY_MS)
  return { site, swarm: site.swarm, rollBack: () => site.disks.volumes.set('n1/db', image) }
}

function diskOf(site: FakeSite, nodeId: string): FakeVolume {
  return defined(site.disks.volumes.get(`${nodeId}/db`), 'a volume')
}

function rowOf({ swarm }: FakeSite, nodeId: string): StoredVolume {
  return defined(reportOf(swarm.store, nodeId, 'db'), 'a report')
}

function recordOf({ swarm }: FakeSite): SlotVolumes {
  return at(swarm.store.list('slotVolumes'), 0)
}

function runningOn({ started }: FakeSite): string[] {
  return started.map(({ nodeId }) => nodeId)
}

function waitingReason({ swarm, id }: FakeSite): string {
  return swarm.tasks(id).find(isPending)?.status.err ?? ''
}

async function recreate(site: FakeSite, labels: Labels): Promise<void> {
  site.swarm.write(removeService(site.swarm.store, site.id))
  await site.wait(1_000)
  site.id = site.swarm.createService(database(labels))
  await site.wait(1_000)
}

test('routine copies add no entries, even under a new leader', async (t) => {
  const { site, swarm } = await setUp()
  await swarm.depose()
  swarm.control.start()
  await site.wait(DOWN_MS)
  const [{ index }, { report }] = [swarm.store, diskOf(site, 'n2')]
  await site.wait(5 * COPY_MS)
  t.is(swarm.store.index, index)
  t.true(
    (diskOf(site, 'n2').report?.version.generation ?? 0) >= (report?.version.generation ?? 0) + 5,
  )
  t.like(rowOf(site, 'n2'), { isLagging: true, takenMs: undefined })
  t.deepEqual(site.notices, [])
})

test('every copy is reported while the swarm may have older nodes', async (t) => {
  const site = await FakeSite.start(database(STANDBY), 2, requiredFormat('laggingReports') - 1)
  await site.wait(3 * COPY_MS)
  for (const id of ['n1', 'n2'])
    t.like(rowOf(site, id), { ...diskOf(site, id).report, isLagging: undefined })
})

test('both nodes answer when the label is removed, and the copy gets its real time', async (t) => {
  const { site } = await setUp()
  const before = site.started
  site.update((spec) => ({ ...spec, Labels: {} }))
  await site.wait(5_000)
  for (const id of ['n1', 'n2'])
    t.like(rowOf(site, id), { ...diskOf(site, id).report, isLagging: undefined })
  t.like(recordOf(site).copies, [{ nodeId: 'n2', takenMs: diskOf(site, 'n2').report?.takenMs }])
  t.like(site.started, [{ id: at(before, 0).id }])
})

test('a dry run does not wait for the nodes of a pair that it ends', async (t) => {
  const { site, swarm } = await setUp()
  const options = { failures: [], signal: new AbortController().signal }
  const { store, clock, random } = swarm
  const prediction = await Prediction.start(store, { clock, random }, options)
  const service = swarm.service(site.id)
  const TaskTemplate = { ...service.spec.TaskTemplate, Placement: { Constraints: ['node.id==n2'] } }
  const spec = { ...service.spec, Labels: MOVE, TaskTemplate }
  prediction.store.write(
    updateService(store, { id: site.id, version: versionOfSpec(service), spec }),
  )
  const changes = (await prediction.finish()).services.flatMap((each) => each.changes)
  t.like(changes, [{ action: 'move', to: 'n2', takenAlong: ['db'] }])
})

for (const id of ['n1', 'n2']) {
  test(`${id} runs the task if it returns alone after both nodes lost their power`, async (t) => {
    const { site } = await setUp()
    for (const each of ['n1', 'n2']) site.powerOff(each)
    await site.wait(DOWN_MS)
    site.powerOn(id)
    await site.wait(STANDBY_BOOT_WAIT_MS + DOWN_MS)
    t.deepEqual(runningOn(site), [id])
    t.is(rowOf(site, id).isLagging, undefined)
  })
}

test("a silent primary's writes are reported as missing after a takeover", async (t) => {
  const { site } = await setUp()
  site.powerOff('n1')
  await site.wait(60_000)
  t.true(rowOf(site, 'n1').isLagging)
  t.regex(site.notices.join(), /on node host-n2 lacks writes that were made on node host-n1/)
})

test('a recreated service waits for the standby, and then rejects an old disk', async (t) => {
  const { site, rollBack } = await setUp()
  site.offline.add('n2')
  site.split.add('n2')
  site.node('n1').endTasks('shutdown')
  site.swarm.write(removeService(site.swarm.store, site.id))
  rollBack()
  await site.wait(1_000)
  site.id = site.swarm.createService(database(MOVE))
  await site.wait(1_000)
  t.is(waitingReason(site), 'waiting for node host-n2 to report its version of volume db')
  site.offline.clear()
  await site.wait(5_000)
  t.deepEqual(site.started, [])
  t.regex(
    site.swarm.tasks(site.id).at(-1)?.status.err ?? '',
    /node host-n1 has an older version of volume db than node host-n2/,
  )
})

const ENDS_OF_SILENCE: Record<string, (site: FakeSite) => void> = {
  'is marked as down': () => undefined,
  'is removed': ({ swarm }) => swarm.write(removeNode(swarm.store, { id: 'n2', force: true })),
}

for (const [title, end] of Object.entries(ENDS_OF_SILENCE)) {
  test(`a recreated service starts on the primary's data once the standby ${title}`, async (t) => {
    const { site } = await setUp()
    site.powerOff('n2')
    await recreate(site, MOVE)
    t.regex(waitingReason(site), /to report its version/)
    end(site)
    await site.wait(DOWN_MS)
    t.deepEqual(runningOn(site), ['n1'])
  })

  test(`a move waits for the former standby until it ${title}`, async (t) => {
    const { site, swarm } = await setUp({}, 3)
    swarm.setAvailability('n2', 'pause')
    site.powerOff('n2')
    await recreate(site, MOVE)
    swarm.setAvailability('n1', 'drain')
    await site.wait(2_000)
    t.like(recordOf(site), { move: { toNodeId: 'n3' } })
    t.deepEqual(site.disks.requests, [])
    end(site)
    await site.wait(DOWN_MS)
    t.deepEqual(runningOn(site), ['n3'])
    t.deepEqual(site.disks.lostWriters(), [])
  })
}

test('an old disk is rejected although the standby was lost while it lagged', async (t) => {
  const { site, swarm, rollBack } = await setUp()
  const task = at(site.started, 0)
  site.powerOff('n2')
  await site.wait(DOWN_MS)
  site.powerOff('n1')
  rollBack()
  site.swarm.unreachable.delete('n1')
  site.disks.contents.report()
  const found = new Map([['db', diskOf(site, 'n1').report]])
  t.deepEqual(rowOf(site, 'n1').version, found.get('db')?.version)
  for (const verified of [['db'], undefined])
    t.like(checkStart(swarm.store, task, found, verified), { type: 'wait', volumes: ['db'] })
})

test("an operator's choice of old data starts a branch, which protects the silent copy", async (t) => {
  const { site, swarm, rollBack } = await setUp()
  site.powerOff('n2')
  await site.wait(DOWN_MS)
  site.swarm.write(removeService(swarm.store, site.id))
  await site.wait(1_000)
  rollBack()
  site.id = swarm.createService(database(MOVE))
  await site.wait(5_000)
  t.deepEqual(site.started, [])
  const choice = { slots: [], node: swarm.store.get('nodes', 'n1'), newVolumeId: () => 'unused' }
  swarm.write(chooseVolumes(swarm.store, swarm.service(site.id), choice))
  await site.wait(5_000)
  t.deepEqual(runningOn(site), ['n1'])
  t.not(rowOf(site, 'n1').version.branch, rowOf(site, 'n2').version.branch)
})

test("a scheduled copy that is ahead of the primary's report stops no later one", async (t) => {
  const { site } = await setUp({ 'skein.volumes.copy': '* * * * *' }, 3)
  t.true(rowOf(site, 'n3').version.generation > rowOf(site, 'n1').version.generation)
  t.is(recordOf(site).copyError, undefined)
})

test("a lost standby's copy has no age until its node answers, and is then ranked", async (t) => {
  const { site, swarm } = await setUp({ 'skein.volumes.copy': '* * * * *' }, 3)
  const ranking = (): string[] => completeCopies(recordOf(site)).map(({ nodeId }) => nodeId)
  site.powerOff('n2')
  await site.wait(2 * COPY_MS)
  site.update((spec) => ({ ...spec, Labels: {} }))
  await site.wait(DOWN_MS)
  t.deepEqual(ranking(), ['n2', 'n3'])
  t.is(copyText(swarm.store, recordOf(site), 'n2'), 'the copy of volume db on node host-n2')
  site.powerOn('n2')
  await site.wait(DOWN_MS)
  t.deepEqual(ranking(), ['n3', 'n2'])
  t.regex(copyText(swarm.store, recordOf(site), 'n2'), / from \d{4}-/)
})
