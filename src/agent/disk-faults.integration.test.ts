/** Fails each step of a task's life cycle in turn. No failure may leave a task without a runner. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { defined } from '../base/assert.ts'
import { until } from '../base/testing/until.ts'
import { Runtimes } from '../runtime/classes/runtimes.ts'
import { TaskDirectories, type TaskRecord } from '../runtime/task-directory.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { Task } from '../store/tables/tasks.ts'
import { START_CONCURRENCY_DEFAULT } from './agent.ts'
import {
  AgentSuite,
  NEVER,
  RESTART_IMMEDIATELY,
  type AgentFixture,
} from './testing/agent-fixture.ts'
import { injectFault } from '../base/testing/disk-faults.ts'

const suite = await AgentSuite.prepare('faults', '10.213.117')
const SLEEPER = { script: 'exec sleep 600', RestartPolicy: RESTART_IMMEDIATELY }

function kill({ status }: Task): void {
  process.kill(defined(status.container?.pid, 'the PID'), 'SIGKILL')
}

async function removeTasks({ cluster, agent }: AgentFixture): Promise<void> {
  const tasks = cluster.store.list('tasks')
  await cluster.propose(tasks.map(({ id }) => ({ type: 'remove', table: 'tasks', id })))
  await until('the runners to end', () => agent.tasks().length === 0)
}

/** Starts a task, kills it, waits for its successor and removes both. */
async function assertLifeCycle(t: ExecutionContext, failures: () => number): Promise<void> {
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  await fixture.run(SLEEPER)
  const running = () => cluster.store.list('tasks').find(({ status }) => status.state === 'running')
  await cluster.until(() => running() !== undefined, 'a running task')
  const first = defined(running(), 'the task')
  kill(first)
  await cluster.untilState(successorTaskId(first.id), 'running')
  t.is(cluster.task(first.id).status.state, 'failed')
  await removeTasks(fixture)
  t.deepEqual(readdirSync(join(fixture.dataDirectory, 'tasks')), [])
  t.is(failures(), 1)
}

for (const nth of [1, 2, 3, 4, 5, 6]) {
  suite.test(`a task is restarted and removed although write ${nth} of a record fails`, (t) =>
    assertLifeCycle(
      t,
      injectFault(t, TaskDirectories.prototype, 'write', (call) => call === nth),
    ),
  )
}

for (const step of ['inspect', 'start', 'wait', 'release', 'remove'] as const) {
  suite.test(`a task is restarted and removed although the runtime fails to ${step} it`, (t) =>
    assertLifeCycle(
      t,
      injectFault(t, Runtimes.prototype, step, (call) => call === 1),
    ),
  )
}

suite.test(
  'an exit is reported while no record can be saved, and the successor waits',
  async (t) => {
    let isBroken = false
    injectFault(t, TaskDirectories.prototype, 'write', () => isBroken)
    const fixture = await suite.createFixture(t)
    const { cluster } = fixture
    const id = await fixture.run({ ...SLEEPER, RestartPolicy: { Delay: 0, MaxAttempts: 1 } })
    const task = await cluster.untilState(id, 'running')
    isBroken = true
    kill(task)
    await cluster.untilState(id, 'failed')
    const next = successorTaskId(id)
    await cluster.until(() => cluster.task(next).status.err !== undefined, 'the reason')
    t.regex(cluster.task(next).status.err ?? '', /^waiting to start: EIO/)
    isBroken = false
    t.is((await cluster.untilState(next, 'running')).status.err, undefined)
  },
)

suite.test('a task that is not yet healthy is checked and stopped on a failing disk', async (t) => {
  injectFault(t, TaskDirectories.prototype, 'write', (call) => call > 2)
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  const id = await cluster.assign(defined(cluster.store.list('nodes')[0], 'the node').id, {
    ContainerSpec: {
      Image: 'busybox:1',
      Command: ['sleep', '600'],
      StopGracePeriod: 1e8,
      Healthcheck: { Test: ['CMD-SHELL', 'true'], Interval: 1e8 },
    },
  })
  t.is((await cluster.untilState(id, 'running')).status.health, 'healthy')
  await cluster.setDesiredState(id, 'shutdown')
  await cluster.untilState(id, 'shutdown')
  await removeTasks(fixture)
})

suite.test('a task whose end cannot be saved can still be removed', async (t) => {
  injectFault(t, TaskDirectories.prototype, 'write', (call) => call > 2)
  const fixture = await suite.createFixture(t)
  await fixture.cluster.untilState(
    await fixture.run({ script: 'true', RestartPolicy: NEVER }),
    'complete',
  )
  await removeTasks(fixture)
  t.deepEqual(readdirSync(join(fixture.dataDirectory, 'tasks')), [])
})

suite.test('a directory that cannot be deleted does not keep a node in its swarm', async (t) => {
  injectFault(t, TaskDirectories.prototype, 'delete', () => true)
  const fixture = await suite.createFixture(t)
  await fixture.cluster.untilState(await fixture.run(SLEEPER), 'running')
  await fixture.agent.removeAll()
  t.deepEqual(fixture.agent.tasks(), [])
})

suite.test(
  'a node without a leader restarts a task that a disk error kept from starting',
  async (t) => {
    const failures = injectFault(
      t,
      Runtimes.prototype,
      'prepare',
      (call) => call === 2 || call === 3,
    )
    injectFault(t, Runtimes.prototype, 'stop', (call) => call === 1)
    const fixture = await suite.createFixture(t)
    const first = await fixture.cluster.untilState(await fixture.run(SLEEPER), 'running')
    fixture.cluster.partitioned = true
    kill(first)
    await until('a successor to run', () =>
      fixture.agent.tasks().some(({ id, status }) => id !== first.id && status.state === 'running'),
    )
    fixture.cluster.partitioned = false
    t.is(failures(), 2)
  },
)

suite.test('tasks that wait for the disk do not keep another task from starting', async (t) => {
  const stuck = new Set<string>()
  injectFault(t, TaskDirectories.prototype, 'write', (_call, { task, status }: TaskRecord) => {
    if (status.state !== 'starting') return false
    if (stuck.size < START_CONCURRENCY_DEFAULT) stuck.add(task.id)
    return stuck.has(task.id)
  })
  const fixture = await suite.createFixture(t)
  for (let count = 0; count < START_CONCURRENCY_DEFAULT; count++) await fixture.run(SLEEPER)
  await until('the tasks to wait', () => stuck.size === START_CONCURRENCY_DEFAULT)
  await t.notThrowsAsync(fixture.cluster.untilState(await fixture.run(SLEEPER), 'running'))
})

suite.test('a container that exists starts while others take long to be created', async (t) => {
  const prepare = Reflect.get(Runtimes.prototype, 'prepare')
  const [allQueued, unblocked] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  let calls = 0
  let firstId = ''
  Runtimes.prototype.prepare = async function (plan, options) {
    calls += 1
    firstId ||= plan.task.id
    await (plan.task.id === firstId ? allQueued : unblocked).promise
    return prepare.call(this, plan, options)
  }
  t.teardown(() => void (Runtimes.prototype.prepare = prepare))
  const fixture = await suite.createFixture(t)
  t.teardown(() => unblocked.resolve())
  for (let count = 0; count <= START_CONCURRENCY_DEFAULT; count++) await fixture.run(SLEEPER)
  await until('all slots to be taken', () => calls === START_CONCURRENCY_DEFAULT)
  allQueued.resolve()
  await t.notThrowsAsync(fixture.cluster.untilState(firstId, 'running'))
})
