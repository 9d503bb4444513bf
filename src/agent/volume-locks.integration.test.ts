/** Tests when real tasks get to touch and use their volumes, whatever the leader asks for. */
import type { Task } from '../store/tables/tasks.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { defined } from '../base/assert.ts'
import type { Draft } from '../store/transactions/transaction.ts'
import { AgentSuite, NEVER, type AgentFixture } from './testing/agent-fixture.ts'
import { timeoutSignal, until } from '../base/testing/until.ts'

const suite = await AgentSuite.prepare('volume-locks', '10.213.91')
const test = suite.containerTest

/** The IDs of the tasks whose volumes have been prepared. */
const prepared = new Set<string>()
/** The IDs of the tasks that have not released them since. */
const open = new Set<string>()
suite.volumes = {
  prepare: ({ task }) => {
    prepared.add(task.id)
    open.add(task.id)
    return Promise.resolve(undefined)
  },
  release: (id) => Promise.resolve(open.delete(id) ? ['db-1'] : []),
}

function assign(
  { cluster }: AgentFixture,
  fields: Partial<Draft<Task>> = {},
  Source = 'db-{{.Task.Slot}}',
): Promise<string> {
  const Mounts = [{ Type: 'volume', Source, Target: '/data' }] as const
  const ContainerSpec = { Image: 'busybox:1', Command: ['sleep', '600'], StopGracePeriod: 1e7 }
  const spec = { ContainerSpec: { ...ContainerSpec, Mounts }, RestartPolicy: NEVER }
  return cluster.assign(suite.nodeId, spec, { address: suite.nextAddress(), ...fields })
}

async function run(...args: Parameters<typeof assign>): Promise<string> {
  return (await args[0].cluster.untilState(await assign(...args), 'running')).id
}

async function waitingReason({ cluster }: AgentFixture, id: string): Promise<string | undefined> {
  const hasDecided = (): boolean => {
    const { err, state } = cluster.task(id).status
    return err !== undefined || state === 'running'
  }
  await cluster.until(hasDecided, 'the task to wait or run')
  return cluster.task(id).status.err
}

async function updateSpec({ cluster }: AgentFixture, changes: Partial<ServiceSpec>): Promise<void> {
  const { meta, ...service } = defined(cluster.store.get('services', 'service'), 'the service')
  const object = { ...service, spec: { ...service.spec, ...changes } }
  await cluster.propose([{ type: 'update', table: 'services', object, version: meta.version }])
}

test('a task waits for another task of its slot, also after a daemon restart', async (t) => {
  const fixture = await suite.createFixture(t)
  const first = await run(fixture)
  await fixture.agent.stop()
  const second = await assign(fixture)
  await fixture.restart()
  t.is(
    await waitingReason(fixture, second),
    `waiting for volume db-1: task ${first} of the same slot is still using it`,
  )
  t.false(prepared.has(second))
  await fixture.cluster.setDesiredState(first, 'shutdown')
  const { status } = await fixture.cluster.untilState(second, 'running')
  t.is(status.err, undefined)
  t.is(fixture.cluster.task(first).status.state, 'shutdown')
})

test('other slots, other services and other volumes are not held up', async (t) => {
  const fixture = await suite.createFixture(t)
  await run(fixture, {}, 'db')
  await run(fixture, { slot: 2 }, 'db')
  await run(fixture, { serviceId: 'other', serviceName: 'other' }, 'db')
  await run(fixture, {}, 'new')
  t.is(fixture.agent.tasks().filter(({ status }) => status.state === 'running').length, 4)
})

test('start-first allows an overlap, but not for a job or a recreated service', async (t) => {
  const fixture = await suite.createFixture(t)
  await run(fixture)
  const second = await assign(fixture)
  await updateSpec(fixture, { RollbackConfig: { Order: 'start-first' } })
  t.regex((await waitingReason(fixture, second)) ?? '', /^waiting for volume/)
  await updateSpec(fixture, { UpdateConfig: { Order: 'start-first' } })
  await fixture.cluster.untilState(second, 'running')
  const job = await assign(fixture, { jobIteration: 1 })
  t.regex((await waitingReason(fixture, job)) ?? '', /^waiting for volume/)
  await run(fixture, { slot: 2, serviceId: 'removed' })
  const recreated = await assign(fixture, { slot: 2 })
  t.regex((await waitingReason(fixture, recreated)) ?? '', /^waiting for volume db-2/)
})

test('a replacement is prepared in advance only on volumes that its slot is using', async (t) => {
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  await run(fixture)
  const update = await assign(fixture, { desiredState: 'ready' })
  const newcomer = await assign(fixture, { desiredState: 'ready', slot: 2 })
  for (const id of [update, newcomer]) await cluster.untilState(id, 'ready')
  t.deepEqual([prepared.has(update), prepared.has(newcomer)], [true, false])
  await cluster.setDesiredState(newcomer, 'running')
  await cluster.untilState(newcomer, 'running')
  t.true(prepared.has(newcomer))
})

test('a handover leaves the volumes alone at first, and then works offline', async (t) => {
  const fixture = await suite.createFixture(t)
  const { cluster, agent } = fixture
  const old = await run(fixture)
  // With another volume, only the handover keeps the two tasks apart.
  const next = await assign(
    fixture,
    { desiredState: 'ready', handover: {}, predecessor: old },
    'new',
  )
  await cluster.untilState(next, 'ready')
  t.false(prepared.has(next))
  const stateOf = (id: string) => agent.tasks().find((task) => task.id === id)?.status.state
  const committed = cluster.propose([
    { type: 'desireTask', id: old, desiredState: 'shutdown' },
    { type: 'desireTask', id: next, desiredState: 'running' },
  ])
  cluster.partitioned = true
  await committed
  await until(() => prepared.has(next))
  t.is(stateOf(old), 'shutdown')
  await until(() => stateOf(next) === 'running')
  cluster.partitioned = false
})

for (const isRestarted of [false, true]) {
  const when = isRestarted ? 'before a restart' : 'early'
  test(`a task that may not run closes the volumes that it opened ${when}`, async (t) => {
    const fixture = await suite.createFixture(t)
    const { cluster } = fixture
    const old = await run(fixture)
    const next = await assign(fixture, { desiredState: 'ready' })
    await cluster.untilState(next, 'ready')
    t.true(open.has(next))
    await fixture.agent.controls.hold(next, timeoutSignal())
    if (isRestarted) await fixture.restart()
    await cluster.setDesiredState(old, 'shutdown')
    await cluster.setDesiredState(next, 'running')
    await cluster.until(() => cluster.task(next).status.message === 'held', 'the hold')
    t.false(open.has(next))
    await fixture.agent.controls.release(next)
    await cluster.untilState(next, 'running')
    t.true(open.has(next))
  })
}
