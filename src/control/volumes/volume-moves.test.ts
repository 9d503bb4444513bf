/* Tests that volumes are copied on schedule, follow a drain, and outlive their node. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { removeService, updateNode } from '../commands/commands.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { predict } from '../testing/predict.ts'
import { volume, withImage, withMounts, withTemplate } from '../testing/specs.ts'
import { Fixture, HOURLY, MOVE, database } from '../testing/volume-fixture.ts'
import { recordCopy } from './copy-records.ts'
import { VERIFY_INTERVAL_MS } from '../transfers/volume-loop.ts'
import { volumeLabelProblem, volumeLabelWarnings } from './volume-labels.ts'
import { acceptNotices } from './volume-choices.ts'

test('a drain copies while the task runs, and starts the next task on the final copy', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  await f.drainUntil('first-copy')
  t.deepEqual(f.nodes, ['n1'])
  t.is(f.waiting, 'moving volume db from host-n1 to host-n0 (first copy)')
  await f.wait(0)
  t.deepEqual([f.nodes, f.hasEveryWrite, f.notice], [['n0'], true, undefined])
  t.deepEqual(
    f.disks.requests.map(({ containers }) => containers),
    ['pause', 'stopped'],
  )

  f.swarm.setAvailability('n1', 'active')
  f.swarm.setAvailability('n0', 'drain')
  await f.wait(0)
  t.deepEqual(
    [f.nodes, f.notice],
    [['n1'], undefined],
    'it returns to the node that needs only the changes',
  )
})

test('the final copy waits until the task has really ended', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.swarm.behaviours.set(f.task.spec.ContainerSpec.Image, 'hang')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(90_000)
  t.is(f.disks.requests.length, 1)
  f.swarm.behaviours.clear()
  await f.wait(0)
  t.true(f.hasEveryWrite)
})

test('a leader whose clock is behind the floor makes one copy, and then follows the schedule', async (t) => {
  const f = await Fixture.start([database(HOURLY)])
  const { swarm, disks } = f
  const copiesAfterElection = async (): Promise<number> => {
    const before = disks.requests.length
    await swarm.depose()
    swarm.control.start()
    await f.wait(120_000)
    return disks.requests.length - before
  }
  await f.wait(1_000)
  t.is(await copiesAfterElection(), 0)
  Object.assign(swarm.clock, { floorMs: () => Date.UTC(2030, 0) })
  t.is(await copiesAfterElection(), 1)
  const before = disks.requests.length
  await f.wait(3_600_000)
  t.is(disks.requests.length, before + 1)
})

const INTERRUPTIONS: Record<string, [(f: Fixture) => unknown, string]> = {
  'a leader change': [(f) => f.swarm.depose().then(() => f.swarm.control.start()), 'n0'],
  'an update': [(f) => f.swarm.updateService(f.id, (spec) => withImage(spec, 'db:2')), 'n0'],
  'a cancelled drain': [(f) => f.swarm.setAvailability('n1', 'active'), 'n1'],
  'a drain of the destination': [(f) => f.swarm.setAvailability('n0', 'drain'), 'n2'],
  'an outage of the source': [(f) => f.lose('n1').then(() => f.reconnect('n1')), 'n0'],
  'scaling to 0 and back': [
    async (f) => {
      f.scale(0)
      await f.wait(0)
      f.scale(1)
    },
    'n0',
  ],
  'recreating the service': [
    async (f) => {
      f.swarm.write(removeService(f.swarm.store, f.id))
      await f.wait(0)
      f.ids = [f.swarm.createService(database(MOVE))]
    },
    'n0',
  ],
}

for (const [title, [interrupt, nodeId]] of Object.entries(INTERRUPTIONS)) {
  for (const phase of ['first-copy', 'final-copy']) {
    test(`no write is lost by ${title} in the phase ${phase}`, async (t) => {
      const f = await Fixture.start([database(MOVE)])
      await f.drainUntil(phase)
      await interrupt(f)
      await f.wait(0)
      t.deepEqual([f.nodes, f.hasEveryWrite, f.record.move], [[nodeId], true, undefined])
    })
  }
}

test('a task that mounts no volume does not hold up the move for its successor', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const scratch = { Type: 'tmpfs', Target: '/tmp' } as const
  f.swarm.updateService(f.id, (spec) => withMounts(spec, scratch))
  await f.wait(0)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  f.swarm.updateService(f.id, (spec) => withMounts(spec, scratch, volume('db')))
  await f.wait(60_000)
  t.deepEqual([f.waiting, f.record.move, f.hasEveryWrite], [undefined, undefined, true])
})

test('a move passes over a node that would reject the task, without copying to it', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.disks.checks.rejections.set('n0', 'no such image')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(1_000)
  t.deepEqual([f.nodes, f.hasEveryWrite, f.trouble], [['n2'], true, undefined])
  t.true(f.disks.requests.every(({ toNodeId }) => toNodeId === 'n2'))
})

test('the task keeps running while all nodes would reject it, and each is asked again', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const { rejections } = f.disks.checks
  for (const nodeId of ['n0', 'n2']) rejections.set(nodeId, 'refused by policy:\n  no limit')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(5_000)
  t.is(f.task.id, f.firstId)
  t.regex(f.trouble ?? '', /to host-n2: node host-n2 cannot run the task: .* policy: no limit$/)
  rejections.delete('n0')
  await f.wait(120_000)
  t.deepEqual([f.nodes, f.hasEveryWrite], [['n0'], true])
})

test('the task keeps running if a check fails only after the first copy', async (t) => {
  const containers = [{ id: 'standalone', name: 'shell' }]
  for (const [nodeId, use, trouble] of [
    ['n1', { containers }, /container shell on node host-n1 is using volume db; stop it$/],
    ['n0', { containers }, /container shell on node host-n0 is using volume db; stop it$/],
    ['n0', { freeBytes: 1_000 }, /node host-n0 lacks disk space for the final copy/],
  ] as const) {
    const f = await Fixture.start([database(MOVE)], 2)
    await f.drainUntil('first-copy')
    f.disks.checks.uses.set(nodeId, use)
    await f.wait(0)
    t.is(f.task.id, f.firstId)
    t.regex(f.trouble ?? '', trouble)
    f.disks.checks.uses.clear()
    await f.wait(5_000)
    t.deepEqual([f.nodes, f.hasEveryWrite], [['n0'], true])
  }
})

test('the data of a job or an idle slot does not go to a node that rejects the task', async (t) => {
  for (const isJob of [true, false]) {
    const spec = { ...database(MOVE), ...(isJob && { Mode: { ReplicatedJob: {} } }) }
    const f = await Fixture.start([spec], 2)
    if (!isJob) f.scale(0)
    await f.wait(1_000)
    f.disks.checks.rejections.set('n0', 'no such image')
    f.swarm.setAvailability('n1', 'drain')
    await f.wait(5_000)
    t.deepEqual([f.record.current.nodeId, f.disks.requests], ['n1', []])
    t.regex(f.trouble ?? '', /node host-n0 cannot run the task: no such image$/)
    f.swarm.addNode('n2')
    await f.wait(5_000)
    t.is(f.record.current.nodeId, 'n2')
  }
})

test('the task keeps running while the first copy fails, also through a crash and an update', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.disks.failure = 'the disk is full'
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  f.swarm.crashTask(f.task)
  await f.wait(0)
  f.swarm.updateService(f.id, (spec) => withImage(spec, 'db:2'))
  await f.wait(20_000)
  t.deepEqual(f.nodes, ['n1'])
  t.is(
    f.trouble,
    'cannot move volume db from host-n1 to host-n2: the first copy failed: the disk is full',
  )
  t.is(f.disks.requests.length, 6, 'the other node is tried once, and then the delay doubles')
  f.disks.failure = undefined
  await f.wait(20_000)
  t.deepEqual([f.nodes, f.hasEveryWrite, f.task.spec.ContainerSpec.Image], [['n2'], true, 'db:2'])
})

test('a single task keeps its lease during the first copy, and hands it over afterwards', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, 'skein.partition': 'single:5s' })])
  f.disks.durationMs = 6_000
  await f.drainUntil('first-copy')
  f.disks.durationMs = 50
  await f.swarm.settle(5_500)
  t.is(f.task.id, f.firstId)
  await f.swarm.settle(2_000)
  t.deepEqual([f.nodes, f.hasEveryWrite], [['n0'], true])
})

test('a move passes over nodes with other data, and waits if all have some', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  for (const nodeId of ['n0', 'n2']) f.putOtherData(nodeId)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  t.deepEqual(f.nodes, ['n1'])
  t.regex(f.trouble ?? '', /node host-n2 has other data in volume db$/)
  f.disks.volumes.delete('n2/db')
  await f.wait(2_000)
  t.deepEqual(f.nodes, ['n2'])
  t.is(f.disks.volumes.get('n0/db')?.writes.get('other'), 1)
})

test('a replica does not move onto another replica with the same volume name', async (t) => {
  const f = await Fixture.start([database(MOVE)], 2)
  f.scale(2)
  await f.wait(0)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  t.deepEqual(f.nodes.toSorted(), ['n0', 'n1'])
  t.is(
    f.waiting,
    'cannot move volume db from host-n1: every suitable node already uses volume db for other data',
  )
})

test('a new replica waits rather than use the volume of another one, or its copy', async (t) => {
  const f = await Fixture.start([database(HOURLY)])
  await f.wait(0)
  f.scale(3)
  await f.wait(0)
  t.deepEqual(f.nodes.toSorted(), ['n1', 'n2'])
  t.is(f.waiting, 'no suitable node (node host-n0 has a copy of volume db of db.1)')
})

test('a new replica waits until the volume that a move left behind has been removed', async (t) => {
  const f = await Fixture.start([database(MOVE)], 2)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  f.swarm.setAvailability('n1', 'active')
  f.scale(2)
  await f.wait(0)
  t.deepEqual(f.nodes, ['n0'])
  f.disks.volumes.delete('n1/db')
  await f.wait(VERIFY_INTERVAL_MS)
  t.deepEqual(f.nodes.toSorted(), ['n0', 'n1'])
})

test('services that share a volume move together, and other slots on their own', async (t) => {
  const slots = database(MOVE, { name: 'queue', replicas: 3, source: 'queue-{{.Task.Slot}}' })
  const f = await Fixture.start([database(MOVE), database(MOVE, { name: 'backup' }), slots])
  await f.drainUntil('first-copy')
  t.is(f.disks.runningCopies, 2)
  await f.wait(0)
  const [db, backup, ...queue] = f.nodes
  t.deepEqual([db, f.hasEveryWrite, f.disks.lostWriters()], [backup, true, []])
  t.deepEqual(new Set(queue), new Set(['n0', 'n2']))
  t.is(f.disks.requests.length, 8)
})

test('a new constraint moves the volume, unless replicas without the label are using it', async (t) => {
  const f = await Fixture.start([database(MOVE), database({}, { name: 'backup', replicas: 2 })])
  f.swarm.updateService(f.id, (spec) =>
    withTemplate(spec, { Placement: { Constraints: ['node.id==n2'] } }),
  )
  await f.wait(0)
  t.deepEqual(f.nodes, ['n1', 'n1', 'n1'])
  t.is(f.waiting, 'cannot move volume db from host-n1: service backup also uses volume db')
  f.swarm.write(removeService(f.swarm.store, defined(f.ids.pop(), 'backup')))
  await f.wait(0)
  t.deepEqual([f.nodes, f.hasEveryWrite], [['n2'], true])
})

test('a new constraint moves the volume of a service that has a single lease', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, 'skein.partition': 'single:5s' })])
  f.swarm.latencyMs = 7
  f.swarm.updateService(f.id, (spec) =>
    withTemplate(spec, { Placement: { Constraints: ['node.id==n2'] } }),
  )
  const successors = new Set<string>()
  f.swarm.store.onCommit(() => {
    for (const { id } of f.swarm.tasks(f.id)) if (id !== f.firstId) successors.add(id)
  })
  await f.swarm.settle(10_000, 100)
  t.deepEqual([f.nodes, f.hasEveryWrite, successors.size], [['n2'], true, 1])
})

test('a drain takes along the volume of a slot without tasks, and forgets a deleted one', async (t) => {
  const f = await Fixture.start([database(MOVE, { replicas: 2, source: 'db-{{.Task.Slot}}' })])
  f.scale(0)
  await f.wait(0)
  f.disks.volumes.delete('n1/db-2')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  t.deepEqual(
    f.swarm.store.list('slotVolumes').map(({ slot }) => slot),
    [1],
  )
  t.not(f.record.current.nodeId, 'n1')
})

test('a dry run predicts that a drain takes the volume along', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  const node = defined(f.swarm.store.get('nodes', 'n1'), 'n1')
  const spec = { ...node.spec, Availability: 'drain' } as const
  const { services } = await predict(
    f.swarm,
    updateNode(f.swarm.store, { id: 'n1', version: versionOfSpec(node), spec }),
  )
  t.deepEqual(services[0]?.changes, [
    { action: 'move', slot: 1, from: 'n1', to: 'n0', takenAlong: ['db'] },
  ])
})

test('a dry run predicts a drain to a node that has an older copy', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })])
  await f.wait(2_000)
  t.deepEqual(f.copies, ['n0'])
  const node = defined(f.swarm.store.get('nodes', 'n1'), 'n1')
  const spec = { ...node.spec, Availability: 'drain' } as const
  const { services } = await predict(
    f.swarm,
    updateNode(f.swarm.store, { id: 'n1', version: versionOfSpec(node), spec }),
  )
  t.like(services[0]?.changes, [{ action: 'move', to: 'n0', takenAlong: ['db'] }])
})

test('with move, a task waits for a lost node rather than use what a move has left behind', async (t) => {
  const f = await Fixture.start([database(MOVE)])
  f.swarm.setAvailability('n0', 'pause')
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  f.swarm.setAvailability('n1', 'active')
  await f.lose('n2')
  t.is(
    f.waiting,
    'waiting for node host-n2, which has volume db (skein.volumes=move): the node is down, ' +
      'and there is no scheduled copy to fail over to',
  )
})

test('a node that goes down during its drain is awaited, even if there is a copy', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })])
  await f.wait(0)
  await f.drainUntil('first-copy')
  await f.lose('n1')
  t.deepEqual(f.nodes, [])
  f.swarm.setAvailability('n1', 'active')
  await f.wait(0)
  t.regex(f.notice ?? '', /^started on a copy/)
})

test('the first copy is made immediately at another site, and later ones go to the same node', async (t) => {
  const f = await Fixture.start([database({})])
  for (const id of ['n0', 'n1']) f.label(id, { 'skein.site': 'a' })
  f.swarm.updateService(f.id, () => database({ 'skein.volumes.copy': '"* * * * *"' }))
  await f.wait(0)
  t.deepEqual(f.copies, ['n2'])
  f.label('n0', { 'skein.site': 'b' })
  await f.wait(60_000)
  t.is(f.disks.requests.length, 2)
  await f.swarm.depose()
  await f.wait(600_000)
  f.swarm.control.start()
  await f.wait(0)
  t.deepEqual(
    f.disks.requests.map(({ toNodeId }) => toNodeId),
    ['n2', 'n2', 'n2'],
    'missed times count once',
  )
})

test('a lost node is replaced by the one with the newest copy, and its volume is kept', async (t) => {
  const f = await Fixture.start([database(HOURLY)], 2)
  await f.wait(0)
  await f.lose('n1')
  t.deepEqual(f.nodes, ['n0'])
  t.is(
    f.notice,
    'started on a copy from 2026-01-01 00:00:01 UTC, which was 11s old; ' +
      'the original data is on node host-n1 (volume db)',
  )
  t.regex(
    f.trouble ?? '',
    /^cannot copy volume db from host-n0: no suitable node .*; there is no copy$/,
  )
  await f.wait(120_000)
  await f.reconnect('n1')
  t.regex(f.notice ?? '', /old; earlier data was set aside on node host-n1 \(volume db-kept-\d+\)$/)
  t.deepEqual([f.copies, f.trouble, f.disks.lostWriters()], [['n1'], undefined, []])
  f.swarm.write(acceptNotices(f.swarm.store, f.id))
  t.is(f.notice, undefined)
})

test('copies resume as soon as a drained node is active again', async (t) => {
  const f = await Fixture.start([database({ ...MOVE, ...HOURLY })], 2)
  await f.wait(0)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  t.regex(f.trouble ?? '', /no suitable node/)
  f.swarm.setAvailability('n1', 'active')
  await f.wait(0)
  t.deepEqual([f.copies, f.trouble], [['n1'], undefined])
})

test('copies continue while a canary fits on no node', async (t) => {
  const f = await Fixture.start([database({ ...HOURLY, 'skein.update.first': 'node.id==n1' })])
  await f.wait(0)
  f.swarm.updateService(f.id, (spec) =>
    withTemplate(spec, { Placement: { Constraints: ['node.id!=n1'] } }),
  )
  await f.wait(0)
  t.regex(f.waiting ?? '', /not promoted/)
  await f.wait(3_600_000)
  t.deepEqual([f.nodes, f.disks.requests.length, f.trouble], [['n1'], 2, undefined])
})

test('a pinned task waits for its node although there is a copy', async (t) => {
  const f = await Fixture.start([database({ ...HOURLY, 'skein.volumes': 'pin' })])
  await f.wait(0)
  await f.lose('n1')
  t.deepEqual([f.nodes, f.copies], [[], ['n0']])
})

test('manual copies count, and a deleted one is passed over', async (t) => {
  const f = await Fixture.start([database({})], 4)
  for (const toNodeId of ['n2', 'n3', 'n0']) {
    f.disks.volumes.set(`${toNodeId}/db`, { writes: new Map(), copyOf: 'n1' })
    const { store, clock } = f.swarm
    const route = { volumes: ['db'], fromNodeId: 'n1', toNodeId }
    await recordCopy({ store, clock, proposer: f.swarm }, route, { ageMs: 0, keptAs: [] })
  }
  await f.wait(0)
  f.disks.volumes.delete('n0/db')
  await f.lose('n1')
  t.deepEqual([f.nodes, f.copies], [['n3'], ['n2']])
})

test('a copy of a copy counts, with the age of the original, unless that was changed', async (t) => {
  const f = await Fixture.start([database(HOURLY)])
  await f.wait(0)
  const { store, clock } = f.swarm
  const takenMs = f.record.copies?.[0]?.takenMs
  await f.wait(60_000)
  f.disks.volumes.set('n2/db', { writes: new Map(), copyOf: 'n0' })
  for (const isFromCopy of [false, true]) {
    const route = { volumes: ['db'], fromNodeId: 'n0', toNodeId: 'n2', isFromCopy }
    await recordCopy({ store, clock, proposer: f.swarm }, route, { ageMs: 0, keptAs: [] })
    t.deepEqual(f.copies, isFromCopy ? ['n0', 'n2'] : ['n0'])
  }
  f.disks.volumes.delete('n0/db')
  await f.lose('n1')
  t.deepEqual([f.nodes, f.record.usedCopy?.takenMs], [['n2'], takenMs])
})

test('a copy on a node that the constraints exclude is made again elsewhere', async (t) => {
  const Placement = { Constraints: ['node.labels.retired!=yes'] }
  const f = await Fixture.start([withTemplate(database(HOURLY), { Placement })])
  await f.wait(0)
  f.label('n0', { retired: 'yes' })
  await f.wait(1_000)
  t.deepEqual(f.copies, ['n0', 'n2'])
})

test('a failover passes over a copy that was replaced with the data of another node', async (t) => {
  const f = await Fixture.start([database({ ...HOURLY, 'skein.volumes': 'move' })])
  await f.wait(0)
  f.disks.volumes.set('n0/db', { writes: new Map([['other', 1]]), copyOf: 'n2' })
  await f.lose('n1')
  t.deepEqual([f.nodes, f.copies], [[], []])
})

test('a copy that was used on its node is kept there, and made again elsewhere', async (t) => {
  const f = await Fixture.start([database(HOURLY)])
  await f.wait(0)
  f.putOtherData('n0')
  await f.wait(VERIFY_INTERVAL_MS + 2_000)
  t.deepEqual([f.copies, f.trouble], [['n2'], undefined])
  t.is(f.disks.volumes.get('n0/db')?.writes.get('other'), 1)
})

test('a copy that was unreachable during the failover is not replaced by the empty volume', async (t) => {
  const f = await Fixture.start([database({})])
  f.swarm.setAvailability('n0', 'pause')
  f.swarm.updateService(f.id, () => database(HOURLY))
  await f.wait(0)
  f.swarm.setAvailability('n0', 'active')
  await f.lose('n1', 'n2')
  await f.reconnect('n2')
  t.regex(f.notice ?? '', /and node host-n2 \(a copy of volume db\)$/)
  t.true(f.disks.volumes.get('n2/db')?.writes.has(f.firstId))
})

test('a slow copy is reported as overdue, and is aborted when its source is lost', async (t) => {
  const f = await Fixture.start([database({ 'skein.volumes.copy': '* * * * *' })])
  await f.wait(0)
  f.disks.durationMs = 3_600_000
  await f.wait(670_000)
  t.regex(
    f.trouble ?? '',
    /overdue, because it is still running; the newest is the copy of volume db on node host-n0/,
  )
  f.disks.durationMs = 50
  await f.lose('n1')
  t.deepEqual([f.nodes, f.disks.runningCopies, f.copies], [['n0'], 0, ['n2']])
})

test('labels that cannot work are refused, and those without effect cause a warning', async (t) => {
  const problem = (spec: ServiceSpec): string => volumeLabelProblem(spec) ?? ''
  t.regex(problem({ ...database(HOURLY), Mode: { Global: {} } }), /needs a replicated service/)
  t.regex(problem(database(MOVE, { source: 'db-{{.Node.Hostname}}' })), /different on each node/)
  t.regex(
    problem(withMounts(database(MOVE), volume('db', { type: 'ext4', device: '/dev/sdb' }))),
    /its options/,
  )
  const { store } = (await Fixture.start([database({})], 2)).swarm
  t.regex(volumeLabelWarnings(store, withMounts(database(HOURLY))).join(), /no named local volume/)
  t.regex(
    volumeLabelWarnings(store, database(MOVE, { name: 'app', replicas: 2 })).join(),
    /service db would not follow/,
  )
  const alone = new FakeSwarm()
  await alone.start(1)
  t.regex(
    volumeLabelWarnings(alone.store, database(HOURLY)).join(),
    /until the swarm has a second node/,
  )
})

test('a failover delay causes a warning if the task would have no copy to fail over to', async (t) => {
  const { store } = (await Fixture.start([database(HOURLY, { name: 'app', source: 'shared' })]))
    .swarm
  const delay = { 'skein.volumes.failover-delay': '20s' }
  const warnings = (labels: ServiceSpec['Labels'], source = 'db') =>
    volumeLabelWarnings(store, database({ ...delay, ...labels }, { source })).filter((text) =>
      text.includes('failover-delay has no effect without a copy to fail over to'),
    )
  t.regex(warnings(MOVE).join(), /add the label skein.volumes.copy$/)
  t.deepEqual(warnings(MOVE, 'shared'), [], 'a partner has a schedule')
  const others = [
    {},
    { 'skein.volumes': 'pin' },
    { ...MOVE, ...HOURLY },
    { ...MOVE, 'skein.standby': '5s' },
  ]
  for (const labels of others) t.deepEqual(warnings(labels), [])
})
