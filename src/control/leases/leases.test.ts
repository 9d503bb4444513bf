/* Tests partition contracts with the real planner and granter, and fake nodes that hold leases. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { partitionContract } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { removeService } from '../commands/commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withContract, withImage, withTemplate } from '../testing/specs.ts'

/** The leader is on `n0`, which runs no tasks. */
async function startSwarm(format?: number): Promise<FakeSwarm> {
  const swarm = new FakeSwarm(1, 24, format)
  await swarm.start(3)
  swarm.setAvailability('n0', 'drain')
  return swarm
}

function db(contract: string, fields: Partial<ServiceSpec> = {}): ServiceSpec {
  return withContract(serviceSpec('db', 1, fields), contract)
}

/** Starts a swarm with one running task, which is on `n1`. */
async function withHolder(contract: string, fields: Partial<ServiceSpec> = {}) {
  const swarm = await startSwarm()
  const id = swarm.createService(db(contract, fields))
  await swarm.settle(200)
  return { swarm, id, holder: defined(swarm.running(id)[0], 'running task') }
}

async function elect(swarm: FakeSwarm): Promise<void> {
  await swarm.depose()
  swarm.control.start()
}

function ask(swarm: FakeSwarm, task: Task, isHeld: boolean, nodeId = task.nodeId): string {
  const leaseId = task.partition?.leaseId ?? ''
  const [answer] = swarm.control.leases?.answer(nodeId, [{ leaseId, isHeld }]) ?? []
  return answer?.type === 'refused' ? answer.reason : String(answer?.type)
}

function ids(tasks: readonly Task[]): string[] {
  return tasks.map(({ id }) => id)
}

test('the label is parsed into a contract, and other values are refused', async (t) => {
  const parse = (value: string) => partitionContract({ 'skein.partition': value })
  t.is(parse('keep'), undefined)
  t.deepEqual(parse('single'), { mode: 'single', durationMs: 60_000 })
  t.deepEqual(parse('single:1m30s'), { mode: 'single', durationMs: 90_000 })
  t.deepEqual(parse('stop:168h'), { mode: 'stop', durationMs: 604_800_000 })
  const swarm = await startSwarm()
  const invalid = ['', 'stop', 'stop:', 'stop:5', 'stop:169h', 'single:4s', 'single:2h', 'keep:5s']
  for (const value of invalid) {
    const message = /label skein\.partition ".*" is not "keep", "stop:DURATION" \(5s to 168h\)/
    t.throws(() => swarm.createService(db(value)), { code: 'INVALID_ARGUMENT', message })
  }
})

test('single is refused with start-first, and for global services and jobs', async (t) => {
  const { swarm, id } = await withHolder('single')
  const conflicts: readonly (readonly [Partial<ServiceSpec>, RegExp])[] = [
    [{ UpdateConfig: { Order: 'start-first' } }, /use --update-order stop-first/],
    [{ RollbackConfig: { Order: 'start-first' } }, /use --rollback-order stop-first/],
    [{ Mode: { Global: {} } }, /cannot be used in global mode/],
    [{ Mode: { ReplicatedJob: {} } }, /cannot be used in replicated-job mode/],
  ]
  for (const [index, [fields, message]] of conflicts.entries()) {
    const labelled = (value: string) =>
      serviceSpec(`s${index}`, 1, { ...fields, Labels: { 'skein.partition': value } })
    t.throws(() => swarm.createService(labelled('single')), { message })
    t.notThrows(() => swarm.createService(labelled('stop:1m')))
    if (fields.Mode !== undefined) continue
    t.throws(() => swarm.updateService(id, (spec) => ({ ...spec, ...fields })), { message })
  }
})

test('tasks get no contract until every node understands it', async (t) => {
  const swarm = await startSwarm(2)
  const id = swarm.createService(db('single'))
  await swarm.settle(200)
  t.like(swarm.running(id), [{ partition: undefined }])
})

test('a single task waits for a node that can enforce leases', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1, { description: nodeDraft('n0').description })
  const id = swarm.createService(db('single'))
  await swarm.settle()
  t.regex(swarm.tasks(id)[0]?.status.err ?? '', /1 node cannot enforce skein\.partition=single/)
  swarm.addNode('n1')
  await swarm.settle(200)
  t.deepEqual(swarm.holders.runningOn, ['n1'])
})

test('the replacement of a lost holder is prepared early and starts after the lease', async (t) => {
  const { swarm, id } = await withHolder('single:20s')
  swarm.unreachable.add('n1')
  await swarm.settle(19_000)
  t.deepEqual(swarm.holders.runningOn, ['n1'])
  const replacement = defined(
    swarm.tasks(id).find(({ nodeId }) => nodeId === 'n2'),
    'replacement',
  )
  t.is(replacement.status.state, 'ready')
  t.is(ask(swarm, replacement, false), 'the previous task may still be running')
  await swarm.settle(2_500)
  t.deepEqual(swarm.holders.runningOn, ['n2'])
  swarm.unreachable.clear()
  await swarm.settle(1_000)
  t.deepEqual(ids(swarm.running(id)), [replacement.id])
})

test('a holder that returns within its lease keeps running', async (t) => {
  const { swarm, id, holder } = await withHolder('single:20s')
  swarm.unreachable.add('n1')
  await swarm.settle(14_000)
  t.is(swarm.tasks(id).length, 2)
  swarm.unreachable.clear()
  await swarm.settle(8_000)
  t.deepEqual(ids(swarm.running(id)), [holder.id])
})

test('the slot is handed over if its holder returns with an outdated task', async (t) => {
  const UpdateConfig = { Parallelism: 1, Delay: 3_600e9 }
  const swarm = await startSwarm()
  const id = swarm.createService(withContract(serviceSpec('db', 2, { UpdateConfig }), 'single:20s'))
  await swarm.settle(200)
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(500)
  const outdated = swarm.running(id).find(({ spec }) => spec.ContainerSpec.Image === 'web:1')
  swarm.unreachable.add(defined(outdated, 'outdated task').nodeId)
  await swarm.settle(14_000)
  swarm.unreachable.clear()
  await swarm.settle(1_000)
  t.is(swarm.tasks(id).filter(({ desiredState }) => desiredState === 'running').length, 2)
  t.is(swarm.running(id).length, 2)
})

test('an election stops no holder, and other tasks wait one lease', async (t) => {
  const { swarm, id, holder } = await withHolder('single:5s')
  await elect(swarm)
  t.is(ask(swarm, holder, false), 'a new leader waits one full lease before it grants any')
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 2 } } }))
  await swarm.settle(5_000)
  t.deepEqual(swarm.holders.runningOn, ['n1'])
  await swarm.settle(1_000)
  t.deepEqual(swarm.holders.runningOn, ['n1', 'n2'])
  t.true(ids(swarm.running(id)).includes(holder.id))
})

test('a task that is shutting down is renewed only by a leader that renewed it before', async (t) => {
  const { swarm, id, holder } = await withHolder('single:5s')
  swarm.behaviours.set('web:1', 'hang')
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(500)
  t.is(ask(swarm, holder, true), 'granted')
  t.is(ask(swarm, holder, false), 'the task is being shut down')
  await elect(swarm)
  t.is(ask(swarm, holder, true), 'the task is being shut down')
})

test('a task that does not stop keeps its slot for its grace period and one lease', async (t) => {
  const ContainerSpec = { Image: 'web:1', StopGracePeriod: 70e9 }
  const { swarm, id } = await withHolder('single:5s', { TaskTemplate: { ContainerSpec } })
  swarm.behaviours.set('web:1', 'hang')
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  // The planner waits only a minute for the old task.
  await swarm.settle(70_000)
  t.deepEqual(swarm.running(id), [])
  await swarm.settle(8_000)
  t.is(swarm.running(id).length, 1)
})

test('a node cannot get the lease of a task of another node', async (t) => {
  const { swarm, holder } = await withHolder('single')
  t.is(ask(swarm, holder, true, 'n2'), 'the leader has no such task on this node')
})

test('a holder that reports its end hands the slot over immediately', async (t) => {
  const Placement = { Constraints: ['node.labels.disk!=hdd'] }
  const { swarm, id } = await withHolder('single:1h', { TaskTemplate: taskSpec({ Placement }) })
  swarm.setAvailability('n1', 'drain')
  await swarm.settle(500)
  t.deepEqual(swarm.holders.runningOn, ['n2'], 'after a drain')
  swarm.setAvailability('n1', 'active')
  swarm.updateNode('n2', ({ spec }) => ({ spec: { ...spec, Labels: { disk: 'hdd' } } }))
  await swarm.settle(500)
  t.deepEqual(swarm.holders.runningOn, ['n1'], 'after the node stopped meeting a constraint')
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(500)
  t.like(swarm.running(id), [{ spec: { ContainerSpec: { Image: 'web:2' } } }])
})

test('a local restart keeps the lease, even under a new leader', async (t) => {
  const { swarm, id, holder } = await withHolder('single:1h')
  await elect(swarm)
  swarm.crashTask(holder)
  await swarm.settle()
  t.like(swarm.running(id), [{ predecessor: holder.id, partition: { leaseId: holder.id } }])
  t.is(ask(swarm, holder, true), 'granted')
})

for (const contract of ['single:5s', 'stop:5s']) {
  test(`a ${contract} task stops without a quorum, and returns whatever its policy`, async (t) => {
    const TaskTemplate = taskSpec({ RestartPolicy: { Condition: 'none' } })
    const { swarm } = await withHolder(contract, { TaskTemplate })
    await swarm.depose()
    await swarm.settle(5_500)
    t.deepEqual(swarm.holders.runningOn, [])
    swarm.control.start()
    await swarm.settle(6_000)
    t.deepEqual(swarm.holders.runningOn, ['n1'])
  })
}

test('changing the contract replaces the tasks, and respelling it does not', async (t) => {
  const { swarm, id, holder } = await withHolder('keep')
  const change = async (value: string): Promise<Task> => {
    swarm.updateService(id, (spec) => withContract(spec, value))
    await swarm.settle(500)
    return defined(swarm.running(id)[0], 'running task')
  }
  const single = await change('single')
  t.not(single.id, holder.id)
  t.like(single.partition, { mode: 'single', durationMs: 60_000 })
  t.is((await change('single:1m')).id, single.id)
  t.like((await change('single:5s')).partition, { durationMs: 5_000 })
  t.is((await change('keep')).partition, undefined)
})

/** Ways to lose track of a holder on `n1`, and to ask for a shorter lease on its slot. */
const REMOVALS: Readonly<Record<string, (swarm: FakeSwarm, id: string) => Promise<void>>> = {
  async 'scaling down and up'(swarm, id) {
    swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
    await swarm.settle()
    swarm.updateService(id, () => db('single:5s'))
  },
  async 'removing and recreating the service'(swarm, id) {
    swarm.write(removeService(swarm.store, id))
    await swarm.settle()
    swarm.createService(db('single:5s'))
  },
  async 'removing the node without keeping task history'(swarm, id) {
    const { meta, ...cluster } = defined(swarm.store.cluster(), 'cluster')
    const spec = { ...cluster.spec, Orchestration: { TaskHistoryRetentionLimit: 0 } }
    const object = { ...cluster, spec }
    swarm.write([{ type: 'update', table: 'cluster', object, version: meta.version }])
    swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
    await swarm.settle()
    swarm.updateService(id, () => withTemplate(db('single:5s'), { ForceUpdate: 1 }))
  },
}

for (const [removal, remove] of Object.entries(REMOVALS)) {
  test(`the next leader respects a lease after ${removal}`, async (t) => {
    const { swarm, id, holder } = await withHolder('single:25s')
    swarm.unreachable.add('n1')
    await swarm.settle(11_000)
    await remove(swarm, id)
    await swarm.settle()
    await elect(swarm)
    await swarm.settle(13_000)
    t.deepEqual(swarm.holders.runningOn, ['n1'])
    await swarm.settle(14_000)
    t.deepEqual(swarm.holders.runningOn, ['n2'])
    t.is(swarm.store.get('tasks', holder.id), undefined)
  })
}

test('the fake swarm detects a granter that lets a slot run twice', async (t) => {
  const { swarm } = await withHolder('single:20s')
  defined(swarm.control.leases, 'granter').answer = () => [{ type: 'granted' }]
  swarm.unreachable.add('n1')
  await t.throwsAsync(swarm.settle(12_000), { message: /db\.1 runs twice, on n1 and on n2/ })
})
