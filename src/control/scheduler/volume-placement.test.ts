/* Tests that a service stays with its data, and reports when it cannot. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { FIRST_FORMAT, LATEST_FORMAT, releaseOf } from '../../store/format.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { removeService, updateCluster } from '../commands/commands.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { SECOND_NS, withImage, withMounts, volume, withTemplate } from '../testing/specs.ts'
import { homeAt, isHomeReady } from './home.ts'
import { acceptNotices } from '../volumes/volume-choices.ts'
import { startNotice } from '../volumes/volume-notices.ts'
import { locationOf } from '../volumes/volume-records.ts'
import { RELEASED_RECORDS_MAX } from '../services/record-starts.ts'

const PINNED = { Labels: { 'skein.volumes': 'pin' } }
const START_FIRST = { UpdateConfig: { Parallelism: 1, Order: 'start-first' } } as const
const NOT_ON_HDD = { Placement: { Constraints: ['node.labels.disk!=hdd'] } }
const DOWN_MS = 11_000

function database(fields: Partial<ServiceSpec> = {}, mount = volume('db')): ServiceSpec {
  return withMounts(serviceSpec('db', 1, fields), mount)
}

function onNode(spec: ServiceSpec, nodeId: string): ServiceSpec {
  return withTemplate(spec, { Placement: { Constraints: [`node.id==${nodeId}`] } })
}

function labelAsHdd(swarm: FakeSwarm, nodeId: string): void {
  swarm.updateNode(nodeId, ({ spec }) => ({ spec: { ...spec, Labels: { disk: 'hdd' } } }))
}

/** A service on `n1`, the busiest of three nodes, in a swarm that keeps no task history. */
class Fixture {
  readonly swarm: FakeSwarm
  id = ''

  private constructor(format: number) {
    this.swarm = new FakeSwarm(1, 24, format)
  }

  static async start(spec = database(), format: number = LATEST_FORMAT): Promise<Fixture> {
    const fixture = new Fixture(format)
    const { swarm } = fixture
    await swarm.start(3)
    if (format === LATEST_FORMAT) fixture.keepNoHistory()
    for (const id of ['n0', 'n2']) swarm.setAvailability(id, 'pause')
    fixture.id = swarm.createService(spec)
    swarm.createService(onNode(serviceSpec('other', 3), 'n1'))
    await swarm.settle(200)
    for (const id of ['n0', 'n2']) swarm.setAvailability(id, 'active')
    return fixture
  }

  keepNoHistory(): void {
    const cluster = defined(this.swarm.store.cluster(), 'cluster')
    const spec = { ...cluster.spec, Orchestration: { TaskHistoryRetentionLimit: 0 } }
    this.swarm.write(updateCluster(this.swarm.store, { version: versionOfSpec(cluster), spec }))
  }

  get nodes(): readonly string[] {
    const tasks = this.swarm.running(this.id).toSorted((a, b) => a.slot - b.slot)
    return tasks.map(({ nodeId }) => nodeId)
  }

  get task(): Task {
    return defined(this.swarm.running(this.id)[0], 'a running task')
  }

  get notice(): string | undefined {
    return startNotice(this.swarm.store, this.task)?.message
  }

  get waitingFor(): string | undefined {
    return this.swarm.tasks(this.id).find(({ status }) => status.state === 'pending')?.status.err
  }

  async update(change: (spec: ServiceSpec) => ServiceSpec, rollback = false): Promise<void> {
    this.swarm.updateService(this.id, change, rollback)
    await this.swarm.settle(500)
  }

  scale(Replicas: number): Promise<void> {
    return this.update((spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }))
  }

  async setAvailability(nodeId: string, availability: 'active' | 'pause' | 'drain'): Promise<void> {
    this.swarm.setAvailability(nodeId, availability)
    await this.swarm.settle(300)
  }

  /**
   * Returns a function that reports whether two tasks were ever active on one node at the same
   * time.
   */
  watchOverlap(): () => boolean {
    let hasOverlapped = false
    this.swarm.store.onCommit(() => {
      const nodeIds = this.swarm
        .tasks(this.id)
        .filter(({ status: { state }, desiredState }) => {
          return state === 'running' || (state === 'assigned' && desiredState === 'running')
        })
        .map(({ nodeId }) => nodeId)
      hasOverlapped ||= new Set(nodeIds).size < nodeIds.length
    })
    return () => hasOverlapped
  }
}

const withCpuReservation = (spec: ServiceSpec): ServiceSpec =>
  withTemplate(spec, { Resources: { Reservations: { NanoCPUs: 3e9 } } })

for (const [name, spec] of Object.entries({
  'stop-first': database(),
  'start-first': database(START_FIRST),
  'stop-first without capacity for two': withCpuReservation(database()),
  'start-first without capacity for two': withCpuReservation(database(START_FIRST)),
})) {
  for (const format of [1, 2, LATEST_FORMAT]) {
    test(`updates and rollbacks keep the node: ${name}, format ${format}`, async (t) => {
      const fixture = await Fixture.start(spec, format)
      for (const rollback of [false, true]) {
        const before = fixture.task.id
        await fixture.update((old) => withImage(old, 'web:2'), rollback)
        t.deepEqual(fixture.nodes, ['n1'])
        t.not(fixture.task.id, before)
      }
      t.is(fixture.notice, undefined)
      t.is(fixture.swarm.store.list('slotVolumes').length, Number(format === LATEST_FORMAT))
    })
  }
}

for (const [name, [mount, stays]] of Object.entries<readonly [MountSpec, boolean]>({
  'a volume on a local disk': [volume('db', { type: 'ext4', device: '/dev/sdb' }), true],
  'a volume named after the node': [volume('db-{{.Node.Hostname}}'), true],
  'a volume named after the task': [volume('db-{{ .Task.Name }}'), false],
  'an NFS volume': [volume('db', { type: 'nfs', device: ':/db' }), false],
  'a CIFS volume': [volume('db', { type: 'cifs', device: '//nas/db' }), false],
  'a tmpfs volume': [volume('db', { type: 'tmpfs', device: 'tmpfs' }), false],
  'an anonymous volume': [{ Type: 'volume', Target: '/data' }, false],
  'a tmpfs mount': [{ Type: 'tmpfs', Target: '/data' }, false],
})) {
  test(`${name} ${stays ? 'ties' : 'does not tie'} a task to its node`, async (t) => {
    const fixture = await Fixture.start(database({}, mount))
    await fixture.setAvailability('n1', 'pause')
    await fixture.update((spec) => withImage(spec, 'web:2'))
    t.deepEqual(fixture.nodes, [stays ? 'n1' : 'n0'])
    t.is(fixture.notice, undefined)
  })
}

test('every slot returns to its node after scaling to zero and a change of leader', async (t) => {
  const fixture = await Fixture.start(database({}, volume('db-{{.Task.Slot}}')))
  await fixture.scale(3)
  const before = fixture.nodes
  await fixture.scale(0)
  t.deepEqual(fixture.swarm.tasks(fixture.id), [])
  await fixture.swarm.depose()
  fixture.swarm.control.start()
  await fixture.scale(3)
  t.deepEqual(fixture.nodes, before)
  await fixture.setAvailability('n1', 'drain')
  const first = defined(
    fixture.swarm.running(fixture.id).find(({ slot }) => slot === 1),
    'slot 1',
  )
  t.regex(startNotice(fixture.swarm.store, first)?.message ?? '', /host-n1 \(volume db-1\)$/)
})

test('scaling down keeps the first slot, even while it waits for its node', async (t) => {
  const fixture = await Fixture.start(database(PINNED))
  await fixture.setAvailability('n1', 'drain')
  await fixture.scale(2)
  await fixture.scale(1)
  await fixture.setAvailability('n1', 'active')
  t.deepEqual(fixture.nodes, ['n1'])
})

test('scaling up waits until the removed task has left the volume', async (t) => {
  const fixture = await Fixture.start()
  fixture.swarm.behaviours.set('web:1', 'hang')
  await fixture.scale(0)
  await fixture.scale(1)
  t.regex(
    fixture.waitingFor ?? '',
    /host-n1, which has volume db: a previous task is still stopping/,
  )
  fixture.swarm.behaviours.clear()
  await fixture.swarm.settle(200)
  t.deepEqual(fixture.nodes, ['n1'])
})

test('rejections and a paused node do not move a task', async (t) => {
  const Labels = { 'skein.download-first': 'off' }
  const fixture = await Fixture.start(
    withTemplate({ ...database(), Labels }, { RestartPolicy: { Delay: SECOND_NS / 10 } }),
  )
  await fixture.setAvailability('n1', 'pause')
  fixture.swarm.behaviours.set('web:2', 'reject')
  await fixture.update((spec) => withImage(spec, 'web:2'))
  await fixture.swarm.settle(2_000)
  fixture.swarm.behaviours.clear()
  await fixture.swarm.settle(500)
  t.deepEqual(fixture.nodes, ['n1'])
  t.true(fixture.task.attempt > 5)
})

test('another service cannot take the capacity that an update frees on the node with the data', async (t) => {
  const fixture = await Fixture.start(withCpuReservation(database()))
  for (const name of ['a', 'b', 'c']) {
    fixture.swarm.createService(onNode(withCpuReservation(serviceSpec(name)), 'n1'))
  }
  await fixture.swarm.settle()
  await fixture.update((spec) => withImage(spec, 'web:2'))
  t.deepEqual(fixture.nodes, ['n1'])
})

test('a task moves off a lost node for good, with a notice until the move is accepted', async (t) => {
  const fixture = await Fixture.start()
  const { swarm } = fixture
  const notice = 'started on a different volume; the old data is on node host-n1 (volume db)'
  swarm.unreachable.add('n1')
  await swarm.settle(DOWN_MS)
  t.deepEqual([fixture.nodes, fixture.notice], [['n0'], notice])
  swarm.unreachable.clear()
  await swarm.settle(3_000)
  await fixture.update((spec) => withImage(spec, 'web:2'))
  t.deepEqual([fixture.nodes, fixture.notice], [['n0'], notice])
  swarm.createService(onNode(serviceSpec('load', 9), 'n2'))
  await fixture.setAvailability('n0', 'drain')
  t.deepEqual([fixture.nodes, fixture.notice], [['n2'], `${notice} and node host-n0 (volume db)`])
  swarm.write(acceptNotices(swarm.store, fixture.id))
  await fixture.update((spec) => withImage(spec, 'web:3'))
  t.deepEqual([fixture.nodes, fixture.notice], [['n2'], undefined])
})

test('a constraint moves a task back, where it stays without the constraint', async (t) => {
  const fixture = await Fixture.start()
  await fixture.setAvailability('n1', 'drain')
  await fixture.setAvailability('n1', 'active')
  await fixture.update((spec) => onNode(spec, 'n1'))
  await fixture.update((spec) => withImage(withTemplate(spec, { Placement: {} }), 'web:2'))
  t.deepEqual(fixture.nodes, ['n1'])
  t.regex(fixture.notice ?? '', /is on node host-n0 \(volume db\)$/)
})

test('an attempt elsewhere that never started does not count as a move', async (t) => {
  const fixture = await Fixture.start()
  fixture.swarm.behaviours.set('web:2', 'reject')
  await fixture.update((spec) => onNode(withImage(spec, 'web:2'), 'n2'))
  await fixture.update((spec) => spec, true)
  t.deepEqual([fixture.nodes, fixture.notice], [['n1'], undefined])
})

test('a pinned task waits for its node, says why, and moves once it is unpinned', async (t) => {
  const fixture = await Fixture.start(database(PINNED))
  const { swarm } = fixture
  const waiting = 'waiting for node host-n1, which has volume db (skein.volumes=pin)'
  const { id } = fixture.task
  swarm.unreachable.add('n1')
  await swarm.settle(DOWN_MS)
  t.deepEqual([fixture.nodes, fixture.waitingFor], [[], `${waiting}: the node is down`])
  swarm.unreachable.clear()
  await swarm.settle(1_000)
  t.deepEqual([fixture.task.id, fixture.waitingFor], [id, undefined])
  await fixture.update((spec) => onNode(spec, 'n2'))
  t.is(fixture.waitingFor, `${waiting}: scheduling constraints not satisfied on 1 node`)
  await fixture.setAvailability('n1', 'drain')
  t.is(fixture.waitingFor, `${waiting}: the node is drained`)
  swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  await swarm.settle()
  t.is(fixture.waitingFor, `${waiting}: the node has been removed`)
  await fixture.update((spec) => ({ ...spec, Labels: {} }))
  t.deepEqual(fixture.nodes, ['n2'])
  t.regex(fixture.notice ?? '', /is on removed node host-n1/)
})

for (const when of ['before', 'after'] as const) {
  test(`an update ${when} a pinned node is lost never runs two tasks on its volume`, async (t) => {
    const fixture = await Fixture.start(database(PINNED))
    const hasOverlapped = fixture.watchOverlap()
    fixture.swarm.unreachable.add('n1')
    if (when === 'after') await fixture.swarm.settle(DOWN_MS)
    await fixture.update((spec) => withImage(spec, 'web:2'))
    await fixture.swarm.settle(DOWN_MS)
    fixture.swarm.unreachable.clear()
    await fixture.swarm.settle(1_000)
    t.deepEqual([fixture.nodes, fixture.task.spec.ContainerSpec.Image], [['n1'], 'web:2'])
    t.false(hasOverlapped())
  })
}

test('a service created before the upgrade gets volume records, including for an earlier move', async (t) => {
  const fixture = await Fixture.start(database(), 2)
  const { swarm } = fixture
  await fixture.setAvailability('n1', 'drain')
  await fixture.setAvailability('n1', 'active')
  t.regex(fixture.notice ?? '', /host-n1/)
  const { id: cluster } = defined(swarm.store.cluster(), 'cluster')
  const format = LATEST_FORMAT
  swarm.write([{ type: 'raiseFormat', cluster, format, release: releaseOf(format) }])
  fixture.keepNoHistory()
  await fixture.scale(0)
  swarm.createService(onNode(serviceSpec('load', 9), 'n0'))
  await fixture.scale(1)
  t.deepEqual(fixture.nodes, ['n0'])
  t.regex(fixture.notice ?? '', /host-n1/)
})

test('a service that is removed and created again finds its volume', async (t) => {
  const fixture = await Fixture.start()
  const { swarm } = fixture
  for (const [name, nodeId] of [
    ['db', 'n1'],
    ['fresh', 'n0'],
  ] as const) {
    swarm.write(removeService(swarm.store, fixture.id))
    await swarm.settle()
    fixture.id = swarm.createService(database({}, volume(name)))
    await swarm.settle(200)
    t.deepEqual([fixture.nodes, fixture.notice], [[nodeId], undefined])
  }
})

test('records of removed services are limited in number, and the oldest are dropped first', async (t) => {
  const fixture = await Fixture.start()
  const { swarm } = fixture
  const current = { nodeId: 'n0', hostname: 'host-n0', volumes: ['old'] }
  for (let slot = 0; slot < RELEASED_RECORDS_MAX; slot += 1) {
    const object = { id: `r${slot}`, serviceId: '', slot, current, abandoned: [] }
    swarm.write([{ type: 'create', table: 'slotVolumes', object }])
  }
  swarm.write(removeService(swarm.store, fixture.id))
  await swarm.settle()
  t.is(swarm.store.list('slotVolumes').length, RELEASED_RECORDS_MAX)
  t.is(swarm.store.get('slotVolumes', 'r0'), undefined)
})

test('every run of a job uses the same node', async (t) => {
  const fixture = await Fixture.start(database({ Mode: { ReplicatedJob: {} } }))
  fixture.swarm.endTask(fixture.task, 'complete')
  await fixture.update((spec) => withImage(spec, 'web:2'))
  t.deepEqual(fixture.nodes, ['n1'])
})

test('a task that is evicted before the leader has seen it run still leaves a record', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const id = swarm.createService(withTemplate(database(), NOT_ON_HDD))
  await swarm.settle(20)
  await swarm.depose()
  await swarm.settle()
  labelAsHdd(swarm, 'n0')
  swarm.control.start()
  await swarm.settle(200)
  const task = defined(swarm.running(id)[0], 'a running task')
  t.regex(startNotice(swarm.store, task)?.message ?? '', /is on node host-n0/)
})

test('a task that is evicted in a pass with no room for its record still leaves one', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.setAvailability('n1', 'pause')
  const id = swarm.createService(withTemplate(database(), NOT_ON_HDD))
  swarm.createService(withTemplate(serviceSpec('other', 3), NOT_ON_HDD))
  await swarm.settle(20)
  await swarm.depose()
  await swarm.settle()
  swarm.setAvailability('n1', 'active')
  labelAsHdd(swarm, 'n0')
  // The four evictions fill a pass.
  swarm.options.limits = { actions: 4, nodes: 2, services: 2, slots: 4, rankedNodes: 2 }
  swarm.control.start()
  await swarm.settle(300)
  const task = defined(swarm.running(id)[0], 'a running task')
  t.regex(startNotice(swarm.store, task)?.message ?? '', /is on node host-n0/)
})

test('without volume records, the move of an evicted task is reported', async (t) => {
  const fixture = await Fixture.start(withTemplate(database(), NOT_ON_HDD), FIRST_FORMAT)
  labelAsHdd(fixture.swarm, 'n1')
  await fixture.swarm.settle(300)
  t.regex(fixture.notice ?? '', /is on node host-n1/)
})

test('without volume records, the move of an orphaned task is reported', async (t) => {
  const fixture = await Fixture.start(database(), FIRST_FORMAT)
  fixture.swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
  await fixture.swarm.settle(300)
  t.regex(fixture.notice ?? '', /is on removed node n1/)
})

test('a new slot cannot displace a slot that is waiting for its previous task to stop', async (t) => {
  const Placement = { Constraints: ['node.id==n1'], MaxReplicas: 1 }
  const fixture = await Fixture.start(withTemplate(database(), { Placement }))
  fixture.swarm.behaviours.set('web:1', 'hang')
  await fixture.scale(0)
  await fixture.scale(2)
  fixture.swarm.behaviours.clear()
  await fixture.swarm.settle(200)
  t.deepEqual([fixture.nodes, fixture.task.slot], [['n1'], 1])
})

test('only with start-first is a successor assigned before its predecessor is told to stop', async (t) => {
  for (const [spec, expected] of [
    [database(), false],
    [database(START_FIRST), true],
  ] as const) {
    const { swarm, id } = await Fixture.start(spec)
    const running = defined(swarm.running(id)[0], 'a task')
    const next = { ...running, id: 'next', nodeId: '', specVersion: running.specVersion + 1 }
    const plan = defined(swarm.control.planner, 'a leader').emptyPlan()
    const home = homeAt(plan, swarm.service(id), next, locationOf(plan, running))
    t.is(isHomeReady(plan, next, home), expected)
  }
})
