/* The leader's decisions about standbys, on a site of fake nodes that take over by themselves. */
import test from 'ava'
import { at, defined } from '../../base/assert.ts'
import { requiredFormat } from '../../store/features.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { DAEMON_GRACE_MS } from '../../store/takeover-rule.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { removeNode, removeService, updateNode } from '../commands/commands.ts'
import { Prediction } from '../prediction/prediction.ts'
import type { TaskChange } from '../prediction/task-changes.ts'
import { DATA_GRACE_MS } from '../volumes/returning-nodes.ts'
import { REPLACE_AFTER_MS, RETIRE_AFTER_MS } from './pair-facts.ts'
import { isPending, isStandby, withoutStandbys } from '../model/task-state.ts'
import { FakeSite, STANDBY } from '../testing/fake-site.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import {
  SECOND_NS,
  perNode,
  slots,
  volume,
  withImage,
  withMounts,
  withTemplate,
} from '../testing/specs.ts'
import { HOURLY, PIN, database } from '../testing/volume-fixture.ts'
import { reportOf } from '../volumes/claims.ts'
import { chooseVolumes } from '../volumes/volume-choices.ts'

const DB = database(STANDBY)
const WEB = serviceSpec('web', 1, { Labels: STANDBY })
const DUMP = { ...database({}, { name: 'dump' }), Mode: { ReplicatedJob: {} } }

/** A node has capacity for one such task. */
function large(spec: ServiceSpec): ServiceSpec {
  return withTemplate(spec, { Resources: { Reservations: { NanoCPUs: 3e9 } } })
}

function roles({ started, pair }: FakeSite): string {
  const running = started.map(({ nodeId }) => nodeId).join() || 'nothing'
  return `${running} runs, ${pair?.standbyNodeId ?? 'nothing'} stands by`
}

test('a standby stays at the site of its primary', async (t) => {
  const site = await FakeSite.start(DB, 3)
  t.is(roles(site), 'n1 runs, n2 stands by')
  t.truthy(site.standby?.address)
  site.label('n1', { 'skein.site': 'shop' })
  await site.wait(5_000)
  t.is(roles(site), 'n1 runs, nothing stands by')
  site.label('n3', { 'skein.site': 'shop' })
  await site.wait(5_000)
  t.is(roles(site), 'n1 runs, n3 stands by')
})

test('each slot has a standby for as long as it exists', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const id = swarm.createService(database(STANDBY, { replicas: 3, source: 'db-{{.Task.Slot}}' }))
  await swarm.settle(300)
  t.deepEqual(slots(swarm.tasks(id).filter(isStandby)), [1, 2, 3])
  swarm.updateService(id, (spec) => withReplicas(spec, 1))
  await swarm.settle(300)
  t.deepEqual(slots(swarm.tasks(id)), [1, 1])
})

test('a stored label that would be refused gives no standby', async (t) => {
  const site = await FakeSite.start(database(PIN))
  const { meta, ...service } = site.swarm.service(site.id)
  const object = { ...service, spec: database({ ...PIN, ...STANDBY }) }
  site.swarm.write([{ type: 'update', table: 'services', object, version: meta.version }])
  await site.wait(5_000)
  t.is(roles(site), 'n1 runs, nothing stands by')
})

test('a standby gives its capacity to an ordinary task, and takes it back', async (t) => {
  const site = await FakeSite.start(large(DB))
  const id = site.swarm.createService(large(serviceSpec('other', 1)))
  await site.wait(10_000)
  t.is(site.swarm.running(id).length, 1)
  t.is(roles(site), 'n1 runs, nothing stands by')
  site.swarm.write(removeService(site.swarm.store, id))
  await site.wait(5_000)
  t.is(roles(site), 'n1 runs, n2 stands by')
})

test('a job follows a takeover, and the diverged data is reported once', async (t) => {
  const site = await FakeSite.start(DB, 3)
  const jobId = site.swarm.createService(DUMP)
  await site.wait(5_000)
  site.powerOff('n1')
  await site.wait(40_000)
  t.is(roles(site), 'n2 runs, n1 stands by')
  t.deepEqual(perNode(site.swarm.running(jobId)), { n2: 1 })
  t.deepEqual(site.notices, [
    'volume db on node host-n2 lacks writes that were made on node host-n1',
  ])
  site.powerOn('n1')
  await site.wait(10_000)
  t.regex(
    site.notices.join(),
    /^earlier data was set aside on node host-n1 \(volume db-kept-[\d-]+\)$/,
  )
})

test('a takeover that has yet to be adopted is not reported as diverged data', async (t) => {
  const site = await FakeSite.start(DB)
  const { store } = site.swarm
  const notices: string[][] = []
  store.onCommit(() => {
    const isWritten = reportOf(store, 'n2', 'db')?.state === 'live'
    if (isWritten && site.pair?.standbyNodeId === 'n2') notices.push(site.notices)
  })
  site.lagMs = 20_000
  site.powerOff('n1')
  await site.wait(40_000)
  t.not(notices.length, 0)
  t.deepEqual(notices.flat(), [])
})

for (const turns of [1, 2, 3]) {
  for (const firstId of ['n1', 'n2']) {
    test(`turn ${turns} is adopted without a restart if ${firstId} returns first`, async (t) => {
      const site = await FakeSite.start(DB)
      site.offline.add('n1').add('n2')
      for (let turn = 0; turn < turns; turn += 1) {
        const { nodeId } = at(site.started, 0)
        site.powerOff(nodeId)
        await site.wait(15_000)
        site.powerOn(nodeId)
        await site.wait(5_000)
      }
      const { id } = at(site.started, 0)
      site.offline.delete(firstId)
      await site.wait(30_000)
      site.offline.clear()
      await site.wait(20_000)
      t.like(site.started, [{ id }])
      t.is(site.pair?.turn, turns)
      t.like(withoutStandbys(site.swarm.running(site.id)), [{ id }])
    })
  }
}

for (const spec of [DB, WEB]) {
  test(`an update of ${spec.Name} keeps the pair, and replaces the standby last`, async (t) => {
    const site = await FakeSite.start(large(spec), 3)
    const { pair, standby } = site
    site.update((current) => withImage(current, 'new:1'))
    await site.wait(3_000)
    t.is(site.started[0]?.spec.ContainerSpec.Image, 'new:1')
    t.is(site.standby?.id, standby?.id)
    await site.wait(10_000)
    t.is(site.standby?.spec.ContainerSpec.Image, 'new:1')
    t.deepEqual(site.pair, pair)
    t.is(site.swarm.service(site.id).updateStatus?.state, 'completed')
  })

  for (const size of [2, 3]) {
    test(`a drain moves ${spec.Name} without a loss among ${size} full nodes`, async (t) => {
      const site = await FakeSite.start(large(spec), size)
      const { id } = at(site.started, 0)
      site.swarm.setAvailability('n1', 'drain')
      await site.wait(20_000)
      t.is(roles(site), `n2 runs, ${size === 2 ? 'nothing' : 'n3'} stands by`)
      t.true(site.disks.hasWritesOf(at(site.started, 0), id))
      t.deepEqual(site.notices, [])
    })
  }

  for (const action of ['drained', 'removed']) {
    test(`the standby of ${spec.Name} takes over from a dead node that is ${action}`, async (t) => {
      const site = await FakeSite.start({ ...spec, Labels: { 'skein.standby': 'on' } }, 3)
      const id = site.standby?.id
      site.powerOff('n1')
      await site.wait(2_000)
      if (action === 'drained') site.swarm.setAvailability('n1', 'drain')
      else site.remove('n1')
      await site.wait(50_000)
      t.is(roles(site), 'n2 runs, n3 stands by')
      t.is(site.started[0]?.id, id)
    })
  }

  test(`${spec.Name} moves to its standby's node if the constraints leave no other`, async (t) => {
    const site = await FakeSite.start(spec)
    site.update((current) => withTemplate(current, { Placement: { Constraints: ['node.id==n2'] } }))
    await site.wait(20_000)
    t.is(roles(site), 'n2 runs, nothing stands by')
    t.deepEqual(site.notices, [])
  })

  test(`${spec.Name} leaves a lost pair only if it has no data`, async (t) => {
    const site = await FakeSite.start(spec, 3)
    site.offline.add('n1').add('n2')
    await site.wait(30_000)
    site.offline.clear()
    await site.wait(10_000)
    t.regex(roles(site), spec === DB ? /^n1 runs, n2/ : /^n3 runs, n[12]/)
  })
}

test('the label changes and ends without a restart', async (t) => {
  const site = await FakeSite.start(DB)
  const [{ pair }, { id }] = [site, at(site.started, 0)]
  site.update((spec) => ({ ...spec, Labels: { 'skein.standby': '9s' } }))
  await site.wait(2_000)
  t.like(site.pair, { ...pair, delayMs: 9_000 })
  site.update((spec) => ({ ...spec, Labels: {} }))
  await site.wait(2_000)
  t.is(site.pair, undefined)
  t.like(site.started, [{ id }])
})

test('a standby that is down is retired late, and only for another node', async (t) => {
  const site = await FakeSite.start(DB, 3)
  site.powerOff('n2')
  await site.wait(RETIRE_AFTER_MS)
  t.is(roles(site), 'n1 runs, n2 stands by')
  site.swarm.setAvailability('n3', 'pause')
  await site.wait(30_000)
  t.is(roles(site), 'n1 runs, n2 stands by')
  site.swarm.setAvailability('n3', 'active')
  await site.wait(2_000)
  t.is(roles(site), 'n1 runs, n3 stands by')
})

test('the period of a rollback outlasts its pair, which an old copy prolongs', async (t) => {
  const site = await FakeSite.start(DB, 3)
  const rollback = { takenMs: 0, ageMs: 7_200_000, isCopyOld: true }
  site.node('n2').reportFields = { rollback }
  site.powerOff('n1')
  await site.wait(2 * RETIRE_AFTER_MS)
  t.is(roles(site), 'n2 runs, n1 stands by')
  site.node('n2').reportFields = { rollback: { ...rollback, isCopyOld: false } }
  await site.wait(5_000)
  t.is(roles(site), 'n2 runs, n3 stands by')
  t.regex(site.notices.join(), /started on a copy from 1970-01-01 00:00:00 UTC, which was 2h/)
  t.regex(site.notices.join(), /lacks writes that were made on node host-n1/)
})

test('a rejected standby fails no update, and is retried before it moves', async (t) => {
  const site = await FakeSite.start(DB, 3)
  site.node('n2').defect = 'reject'
  site.update((spec) => withImage(spec, 'new:1'))
  await site.wait(REPLACE_AFTER_MS)
  t.like(site.standby, { nodeId: 'n2', status: { state: 'rejected' } })
  t.is(site.swarm.service(site.id).updateStatus?.state, 'completed')
  await site.wait(3 * REPLACE_AFTER_MS)
  t.is(roles(site), 'n1 runs, n3 stands by')
})

test("scheduled copies leave the standby's node to the pair", async (t) => {
  for (const size of [2, 3]) {
    const site = await FakeSite.start(database({ ...STANDBY, ...HOURLY }), size)
    await site.wait(10_000)
    const { copies = [], copyError } = at(site.swarm.store.list('slotVolumes'), 0)
    t.deepEqual(
      copies.map(({ nodeId }) => nodeId),
      size === 2 ? [] : ['n3'],
    )
    t.is(copyError, undefined)
  }
})

test('a failed update is rolled back without touching the standby', async (t) => {
  const site = await FakeSite.start({ ...DB, UpdateConfig: { FailureAction: 'rollback' } })
  const id = site.standby?.id
  site.swarm.behaviours.set('bad:1', 'fail')
  site.update((spec) => withImage(spec, 'bad:1'))
  await site.wait(20_000)
  t.is(site.swarm.service(site.id).updateStatus?.state, 'rollback_completed')
  t.is(roles(site), 'n1 runs, n2 stands by')
  t.is(site.standby?.id, id)
})

test('a service that becomes single loses its standby', async (t) => {
  const site = await FakeSite.start(DB)
  site.update((spec) => ({ ...spec, Labels: { 'skein.partition': 'single' } }))
  await site.wait(10_000)
  t.is(roles(site), 'n1 runs, nothing stands by')
})

test('a standby that cannot take over is kept until an operator chooses its data', async (t) => {
  const site = await FakeSite.start(DB, 3)
  const { swarm } = site
  for (const side of site.node('n2').sides.values()) side.copyTurn = undefined
  site.remove('n1')
  await site.wait(40_000)
  t.is(roles(site), 'nothing runs, n2 stands by')
  const choice = { slots: [], node: swarm.store.get('nodes', 'n2'), newVolumeId: () => 'unused' }
  swarm.write(chooseVolumes(swarm.store, swarm.service(site.id), choice))
  await site.wait(10_000)
  t.is(roles(site), 'n2 runs, n3 stands by')
})

test('the leader waits only so long for a standby that does not take over', async (t) => {
  const site = await FakeSite.start(WEB, 3)
  site.offline.add('n1')
  await site.wait(DAEMON_GRACE_MS)
  t.is(roles(site), 'n1 runs, n2 stands by')
  await site.wait(60_000)
  t.deepEqual(perNode(site.swarm.running(site.id)), { n3: 1 })
})

for (const field of ['isPrimaryServing', 'waitsLonger']) {
  test(`the leader creates no successor while the standby reports ${field}`, async (t) => {
    const site = await FakeSite.start(WEB, 3)
    site.node('n2').reportFields = { [field]: true }
    site.offline.add('n1')
    await site.wait(5 * DAEMON_GRACE_MS)
    t.is(roles(site), 'n1 runs, n2 stands by')
    site.node('n2').reportFields = {}
    await site.wait(10_000)
    t.deepEqual(perNode(site.swarm.running(site.id)), { n3: 1 })
  })
}

test('the claim follows a primary that has lost its turn and regained it', async (t) => {
  const site = await FakeSite.start(DB)
  // The restarted task claims a generation that the standby's copy lacks.
  site.node('n1').endTasks('failed')
  await site.wait(10_000)
  site.offline.add('n1').add('n2')
  for (const id of ['n1', 'n2']) {
    site.powerOff(id)
    await site.wait(15_000)
    site.powerOn(id)
    await site.wait(5_000)
  }
  site.offline.clear()
  await site.wait(10_000)
  t.is(site.disks.contents.admit(at(site.started, 0)).err, undefined)
  t.regex(site.notices.join(), /^earlier data was set aside on [^;]+$/)
})

test('a dry run predicts the move of a drain, and the takeover after a removal', async (t) => {
  const { swarm } = await FakeSite.start(DB, 3)
  const node = at(swarm.store.list('nodes'), 1)
  const drain = {
    id: 'n1',
    version: versionOfSpec(node),
    spec: { ...node.spec, Availability: 'drain' },
  } as const
  const changesOf = async (actions: readonly Action[]): Promise<readonly TaskChange[]> => {
    const options = { failures: [], signal: new AbortController().signal }
    const prediction = await Prediction.start(
      swarm.store,
      { clock: swarm.clock, random: swarm.random },
      options,
    )
    prediction.store.write(actions)
    return (await prediction.finish()).services.flatMap(({ changes }) => changes)
  }
  const move = { action: 'move', slot: 1, from: 'n1', to: 'n2' }
  t.deepEqual(await changesOf(updateNode(swarm.store, drain)), [{ ...move, takenAlong: ['db'] }])
  const [change] = await changesOf(removeNode(swarm.store, { id: 'n1', force: true }))
  t.like(change, { ...move, takenAlong: undefined, leftBehind: { nodeId: 'n1' } })
  t.true(change?.usesStandby)
  t.truthy(change?.copyTakenMs)
})

for (const spec of [WEB, DB]) {
  test(`a standby of ${spec.Name} keeps running if it lacks a volume that an update added`, async (t) => {
    const site = await FakeSite.start({ ...spec, UpdateConfig: { Monitor: 60 * SECOND_NS } })
    const id = site.standby?.id
    const { Mounts = [] } = spec.TaskTemplate.ContainerSpec
    site.update((current) => withMounts(current, ...Mounts, { ...volume('logs'), Target: '/logs' }))
    await site.wait(10_000)
    site.powerOff('n1')
    await site.wait(60_000)
    t.like(site.started, [{ id }])
    t.regex(site.swarm.tasks(site.id).find(isPending)?.status.err ?? '', /volume logs/)
    site.powerOn('n1')
    const { report, writes } = defined(site.disks.volumes.get('n1/logs'), 'a volume')
    if (spec === DB)
      site.disks.volumes.set('n2/logs', {
        writes: new Map(writes),
        report: report && { ...report, state: 'copy' },
      })
    await site.wait(40_000)
    t.is(site.started[0]?.specVersion, site.swarm.service(site.id).specVersion)
  })
}

test('a job that finished during the outage follows the takeover, and does not run again', async (t) => {
  const site = await FakeSite.start(DB)
  const { swarm } = site
  const jobId = swarm.createService(DUMP)
  await site.wait(5_000)
  await swarm.depose()
  swarm.endTask(at(swarm.running(jobId), 0), 'complete')
  site.powerOff('n1')
  await site.wait(15_000)
  swarm.control.start()
  await site.wait(20_000)
  t.like(swarm.store.find('slotVolumes', 'serviceId', jobId), [{ current: { nodeId: 'n2' } }])
  t.deepEqual(
    swarm.tasks(jobId).map((task) => task.desiredState),
    ['complete'],
  )
})

const INTERRUPTIONS: Record<string, (site: FakeSite) => Promise<void>> = {
  async 'scaled to zero'(site) {
    site.update((spec) => withReplicas(spec, 0))
    await site.wait(3_000)
    site.update((spec) => withReplicas(spec, 1))
  },
  async 'created again'(site) {
    site.swarm.write(removeService(site.swarm.store, site.id))
    await site.wait(3_000)
    site.id = site.swarm.createService(DB)
  },
}

/** Returns the task with which `n2` has taken over, while neither node reaches the leader. */
async function takeOverOffline(site: FakeSite): Promise<Task> {
  site.offline.add('n1').add('n2')
  site.powerOff('n1')
  // Its branch must be used more, or `n1` would take the task back.
  await site.wait(90_000)
  return at(site.started, 0)
}

for (const [title, interrupt] of Object.entries(INTERRUPTIONS)) {
  for (const firstId of ['n1', 'n2']) {
    test(`a service that was ${title} follows a missed takeover if ${firstId} returns first`, async (t) => {
      const site = await FakeSite.start(DB)
      const jobId = site.swarm.createService(DUMP)
      await site.wait(5_000)
      site.swarm.write(removeService(site.swarm.store, jobId))
      await site.wait(5_000)
      const { id } = await takeOverOffline(site)
      site.powerOn('n1')
      await site.wait(10_000)
      await interrupt(site)
      site.swarm.createService(DUMP)
      site.offline.delete(firstId)
      await site.wait(30_000)
      site.offline.clear()
      await site.wait(20_000)
      t.is(roles(site), 'n2 runs, n1 stands by')
      t.deepEqual(perNode(site.containers), { n2: 2 })
      t.true(site.disks.hasWritesOf(at(site.started, 0), id))
      t.regex(site.notices.join(), /^earlier data was set aside on node host-n1/)
    })
  }
}

test('a missed takeover is followed and reported while the old primary stays away', async (t) => {
  const site = await FakeSite.start(DB)
  site.offline.add('n1').add('n2')
  await site.wait(70_000)
  const { id } = await takeOverOffline(site)
  await INTERRUPTIONS['created again']?.(site)
  site.offline.clear()
  await site.wait(20_000)
  t.is(roles(site), 'n2 runs, nothing stands by')
  t.true(site.disks.hasWritesOf(at(site.started, 0), id))
  t.regex(site.notices.join(), /the old data is on node host-n1/)
})

test('the copy from a missed takeover is used if its source never returns', async (t) => {
  const site = await FakeSite.start(DB)
  await takeOverOffline(site)
  site.powerOn('n1')
  await site.wait(10_000)
  await INTERRUPTIONS['scaled to zero']?.(site)
  site.powerOff('n2')
  site.offline.clear()
  await site.wait(20_000)
  t.deepEqual(site.started, [])
  await site.swarm.clock.advance(DATA_GRACE_MS)
  await site.wait(20_000)
  t.is(roles(site), 'n1 runs, nothing stands by')
  t.regex(site.notices.join(), /^started on a copy from /)
})

test('a drain hands the slot and its job to the standby, and leaves only a copy behind', async (t) => {
  const site = await FakeSite.start(DB)
  site.swarm.createService(DUMP)
  await site.wait(5_000)
  const [writers, id] = [site.containers, site.standby?.id]
  site.swarm.setAvailability('n1', 'drain')
  await site.wait(5_000)
  t.like(site.started, [{ id }])
  t.deepEqual([perNode(site.containers), site.pair], [{ n2: 2 }, undefined])
  t.true(writers.every((writer) => site.disks.hasWritesOf(at(site.started, 0), writer.id)))
  t.is(reportOf(site.swarm.store, 'n1', 'db')?.state, 'copy')
  t.deepEqual([site.notices, site.disks.requests], [[], []])
})

test('the service survives a power cut at any point of a drain', async (t) => {
  for (let afterMs = 0; afterMs <= 200; afterMs += 20) {
    const site = await FakeSite.start(DB)
    await site.wait(10_000)
    site.swarm.setAvailability('n1', 'drain')
    await site.wait(afterMs)
    site.powerOff('n1')
    await site.wait(30_000)
    t.deepEqual(perNode(site.started), { n2: 1 }, `after ${afterMs} ms`)
  }
})

const OBSTACLES: Record<string, (site: FakeSite) => unknown> = {
  'is not ready': (site) => (site.node('n2').reportFields = { isReady: false }),
  'is down': (site) => site.powerOff('n2'),
  'is paused': (site) => site.swarm.setAvailability('n2', 'pause'),
  'is drained too': (site) => site.swarm.setAvailability('n2', 'drain'),
  'has an older image': (site) => site.update((spec) => withImage(spec, 'new:1')),
}

for (const [title, obstruct] of Object.entries(OBSTACLES)) {
  test(`a drain moves the data by itself if the standby ${title}`, async (t) => {
    const site = await FakeSite.start({ ...DB, UpdateConfig: { Monitor: 60 * SECOND_NS } }, 3)
    const id = site.standby?.id
    obstruct(site)
    await site.wait(2_000)
    const writer = at(site.started, 0)
    site.swarm.setAvailability('n1', 'drain')
    await site.wait(40_000)
    const task = at(site.started, 0)
    t.true(task.id !== id && task.nodeId !== 'n1' && site.disks.hasWritesOf(task, writer.id))
    t.deepEqual(site.notices, [])
  })
}

test('a drain falls back to a move if the final copy fails, and the primary resumes', async (t) => {
  const site = await FakeSite.start(DB)
  await site.wait(10_000)
  site.disks.failure = 'the disk is full'
  site.swarm.setAvailability('n1', 'drain')
  await site.wait(5_000)
  t.is(roles(site), 'n1 runs, nothing stands by')
  const { id } = at(site.started, 0)
  site.disks.failure = undefined
  await site.wait(20_000)
  t.is(roles(site), 'n2 runs, nothing stands by')
  t.true(site.disks.hasWritesOf(at(site.started, 0), id))
})

test('a drain falls back to a move if the standby fails to start', async (t) => {
  const site = await FakeSite.start(DB, 3)
  const { id } = at(site.started, 0)
  site.node('n2').defect = 'fail'
  site.swarm.setAvailability('n1', 'drain')
  while (site.pair !== undefined) await site.wait(10)
  site.node('n2').defect = undefined
  await site.wait(20_000)
  const task = at(site.started, 0)
  t.true(task.nodeId !== 'n1' && site.disks.hasWritesOf(task, id))
})

test('a standby that is drained during its takeover is not retired before it has answered', async (t) => {
  const site = await FakeSite.start(DB, 3)
  await site.wait(10_000)
  site.lagMs = 3_000
  site.swarm.setAvailability('n1', 'drain')
  while (site.started[0]?.nodeId !== 'n2') await site.wait(10)
  const { id } = at(site.started, 0)
  site.swarm.setAvailability('n2', 'drain')
  await site.wait(60_000)
  t.is(roles(site), 'n3 runs, nothing stands by')
  t.true(site.disks.hasWritesOf(at(site.started, 0), id))
  t.deepEqual(site.notices, [])
})

test('a drain asks no standby to take over while the swarm may have older nodes', async (t) => {
  const site = await FakeSite.start(DB, 2, requiredFormat('requestedTakeovers') - 1)
  const [{ id }, standbyId] = [at(site.started, 0), site.standby?.id]
  site.swarm.setAvailability('n1', 'drain')
  await site.wait(20_000)
  const task = at(site.started, 0)
  t.true(task.id !== standbyId && task.nodeId === 'n2' && site.disks.hasWritesOf(task, id))
})

test('diverged data is reported throughout a move of the data that has continued', async (t) => {
  const site = await FakeSite.start(DB, 3)
  site.powerOff('n1')
  await site.wait(40_000)
  const notices = new Set<boolean>()
  site.swarm.store.onCommit(() => {
    notices.add(site.notices.join().includes('lacks writes that were made on node host-n1'))
  })
  site.swarm.setAvailability('n2', 'drain')
  await site.wait(20_000)
  t.deepEqual([perNode(site.started), [...notices]], [{ n3: 1 }, [true]])
})
