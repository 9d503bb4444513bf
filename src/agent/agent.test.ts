/** Tests how the agent starts, stops and restarts assigned tasks. */
import { existsSync, readdirSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { mock } from 'node:test'
import { at, defined } from '../base/assert.ts'
import { until } from '../base/testing/until.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { systemRandom } from '../base/random.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import { networkNamespacePath } from '../runtime/bridge-task-networks.ts'
import { TaskRunner } from './task-runner.ts'
import {
  AgentSuite,
  RESTART_IMMEDIATELY,
  NEVER,
  collect,
  readLogLines,
  countTasks,
} from './testing/agent-fixture.ts'

const suite = await AgentSuite.prepare('tasks', '10.213.42')
const taskTest = suite.test

taskTest('an assigned task is run, and its status identifies its container', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'echo hello; sleep 600' })
  const { status } = await fixture.cluster.untilState(id, 'running')
  t.is(status.message, 'started')
  t.is(status.container?.id, id)
  t.true(existsSync(`/proc/${status.container?.pid ?? 0}`))
  t.deepEqual(countTasks(fixture.agent), { running: 1, total: 1 })
  await until('the log', async () => (await readLogLines(fixture, id)).includes('hello'))
  const [line] = (await collect(fixture.agent.readLogs(id))).flat()
  t.regex(line?.time ?? '', /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}/)
})

taskTest('a task whose supervision has crashed is a failure of the node', async (t) => {
  const fixture = await suite.createFixture(t)
  const run = mock.method(TaskRunner.prototype, 'run', () => Promise.reject(new TypeError('bug')))
  t.teardown(() => run.mock.restore())
  await fixture.run({ script: 'sleep 600' })
  await until('the failure', () => suite.limitations.get('agent') !== undefined)
  t.like(suite.limitations.get('agent'), { message: 'tasks are no longer supervised' })
  await fixture.agent.stop()
  t.is(suite.limitations.get('agent'), undefined)
})

taskTest('the clean-up of a finished task is repeated until it succeeds', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600', RestartPolicy: NEVER })
  const { status } = await fixture.cluster.untilState(id, 'running')
  const release = mock.method(at(suite.executors, 0), 'release')
  t.teardown(() => release.mock.restore())
  for (const call of [0, 1])
    release.mock.mockImplementationOnce(() => Promise.reject(new Error('busy')), call)
  process.kill(defined(status.container?.pid, 'the PID'), 'SIGKILL')
  await fixture.cluster.untilState(id, 'failed')
  await until('the third attempt', () => release.mock.callCount() >= 3)
  await t.notThrowsAsync(at(release.mock.calls, 2).result ?? Promise.reject(new Error('no result')))
})

taskTest('a task completes on exit code 0 and fails otherwise', async (t) => {
  const fixture = await suite.createFixture(t)
  const good = await fixture.run({ script: 'exit 0', RestartPolicy: NEVER })
  const bad = await fixture.run({ script: 'exit 9', RestartPolicy: NEVER })
  await fixture.cluster.untilState(good, 'complete')
  const { status } = await fixture.cluster.untilState(bad, 'failed')
  t.is(status.err, 'task: non-zero exit (9)')
  t.is(status.container?.exitCode, 9)
})

suite.containerTest(
  'a missing image and a missing mount source reject the task with the reason',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const container = { Image: 'nothing:1' }
    const image = await fixture.run({
      script: '',
      ContainerSpec: container,
      RestartPolicy: RESTART_IMMEDIATELY,
    })
    const rejected = await fixture.cluster.untilState(image, 'rejected')
    t.is(rejected.status.err, 'No such image: nothing:1')
    const Mounts = [{ Type: 'bind', Source: '/no/such', Target: '/x' }] as const
    const ContainerSpec = { Image: 'busybox:1', Mounts }
    const mount = await fixture.run({ script: '', ContainerSpec })
    const { status } = await fixture.cluster.untilState(mount, 'rejected')
    t.regex(status.err ?? '', /bind source path does not exist: \/no\/such/)
    t.is(fixture.cluster.store.get('tasks', successorTaskId(image)), undefined)
    t.false(existsSync(networkNamespacePath(mount)))
  },
)

taskTest(
  'desired state "shutdown" stops the container, and removal deletes its directory',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const id = await fixture.run({ script: 'sleep 600' })
    const { status } = await fixture.cluster.untilState(id, 'running')
    await fixture.cluster.setDesiredState(id, 'shutdown')
    const ended = await fixture.cluster.untilState(id, 'shutdown')
    // A container's init process ignores signals for which it has no handler.
    const isContainer = suite.executors[0]?.isolation === 'container'
    t.is(ended.status.container?.exitCode, isContainer ? 137 : 143)
    t.false(existsSync(`/proc/${status.container?.pid ?? 0}`))
    t.true(existsSync(join(fixture.dataDirectory, 'tasks', id)))
    await fixture.cluster.propose([{ type: 'remove', table: 'tasks', id }])
    await until('the task to be forgotten', () => countTasks(fixture.agent).total === 0)
    t.false(existsSync(join(fixture.dataDirectory, 'tasks', id)))
  },
)

taskTest('a task removed while it runs is stopped and cleaned up', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600' })
  const { status } = await fixture.cluster.untilState(id, 'running')
  await fixture.cluster.propose([{ type: 'remove', table: 'tasks', id }])
  await until(
    'the task directory to be removed',
    () => !existsSync(join(fixture.dataDirectory, 'tasks', id)),
  )
  t.false(existsSync(`/proc/${status.container?.pid ?? 0}`))
})

taskTest('a task with desired state "ready" is prepared but not started', async (t) => {
  const fixture = await suite.createFixture(t)
  const ContainerSpec = { Image: 'busybox:1', Command: ['sleep', '600'], StopGracePeriod: 0 }
  const fields = { desiredState: 'ready', address: suite.nextAddress() } as const
  const id = await fixture.cluster.assign(suite.nodeId, { ContainerSpec }, fields)
  await fixture.cluster.untilState(id, 'ready')
  t.deepEqual(countTasks(fixture.agent), { running: 0, total: 1 })
  await fixture.cluster.setDesiredState(id, 'running')
  await fixture.cluster.untilState(id, 'running')
  t.pass()
})

taskTest('concurrent task statuses are batched into few proposals', async (t) => {
  const fixture = await suite.createFixture(t)
  const before = fixture.cluster.proposals.length
  const script = 'trap "exit 0" TERM; while :; do sleep 0.1; done'
  const ids = await Promise.all(Array.from({ length: 8 }, () => fixture.run({ script })))
  await Promise.all(ids.map((id) => fixture.cluster.untilState(id, 'running')))
  const reports = fixture.cluster.proposals.length - before - ids.length
  t.true(reports < ids.length * 5, `${reports} proposals for ${ids.length} tasks`)
})

suite.containerTest(
  'a task that exits is restarted locally at once, with the same address',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const script = 'ip -o -4 address show eth0 | grep -o "10[.0-9]*/24"; sleep 600'
    const id = await fixture.run({ script, RestartPolicy: RESTART_IMMEDIATELY })
    const { status, address } = await fixture.cluster.untilState(id, 'running')
    process.kill(status.container?.pid ?? 0, 'SIGKILL')
    const successor = successorTaskId(id)
    const hasSuccessor = (): boolean => fixture.cluster.store.get('tasks', successor) !== undefined
    await fixture.cluster.until(hasSuccessor, 'a successor')
    const next = await fixture.cluster.untilState(successor, 'running')
    t.is(next.predecessor, id)
    t.is(next.attempt, 1)
    t.is(next.address, address)
    await until('address', async () =>
      (await readLogLines(fixture, successor)).includes(`${address}/24`),
    )
    const ended = fixture.cluster.task(id)
    t.is(ended.status.err, 'task: non-zero exit (137)')
    t.is(ended.desiredState, 'shutdown')
  },
)

taskTest('a rejected restart stops the successor and leaves no trace of it', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600', RestartPolicy: RESTART_IMMEDIATELY })
  const { status } = await fixture.cluster.untilState(id, 'running')
  fixture.cluster.partitioned = true
  process.kill(status.container?.pid ?? 0, 'SIGKILL')
  const successor = join(fixture.dataDirectory, 'tasks', successorTaskId(id))
  await until('successor', () => existsSync(join(successor, 'started')))
  // In the meantime, the other side of the partition has decided to shut the task down.
  const { meta, ...object } = fixture.cluster.task(id)
  const action = {
    type: 'update',
    table: 'tasks',
    object: { ...object, desiredState: 'shutdown' },
    version: meta.version,
  } as const
  const transaction = { requestId: newIdentifier(systemRandom), at: '', actions: [action] }
  fixture.cluster.store.applyTransaction(transaction, fixture.cluster.store.index + 1)
  fixture.cluster.partitioned = false
  await until('the successor to be removed', () => !existsSync(successor))
  await fixture.cluster.untilState(id, 'failed')
  t.is(fixture.cluster.store.get('tasks', successorTaskId(id)), undefined)
})

taskTest('a node that leaves reports how its last tasks ended', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'exec sleep 60' })
  await fixture.cluster.untilState(id, 'running')
  fixture.cluster.partitioned = true
  const removed = fixture.agent.removeAll()
  await until(
    'all tasks to be removed',
    () => readdirSync(join(fixture.dataDirectory, 'tasks')).length === 0,
  )
  fixture.cluster.partitioned = false
  await removed
  t.is(fixture.cluster.store.get('tasks', id)?.status.state, 'shutdown')
})

taskTest('a node that leaves while its tasks are restarting removes them all', async (t) => {
  for (let round = 0; round < 4; round += 1) {
    const fixture = await suite.createFixture(t)
    const ids = await Promise.all(
      Array.from({ length: 4 }, () =>
        fixture.run({ script: 'exit 1', RestartPolicy: RESTART_IMMEDIATELY }),
      ),
    )
    await Promise.all(ids.map((id) => fixture.cluster.untilState(id, 'failed')))
    await fixture.agent.removeAll()
    t.deepEqual(await readdir(join(fixture.dataDirectory, 'tasks')), [])
  }
})

taskTest('a hook can delay a task and show the reason in its status', async (t) => {
  const released = Promise.withResolvers<void>()
  suite.taskHooks.push({
    async complete(plan, _record, _signal, onWaiting) {
      await onWaiting('waiting for the test')
      await released.promise
      return plan
    },
  })
  t.teardown(() => void suite.taskHooks.pop())
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  const id = await fixture.run({ script: 'sleep 600' })
  await cluster.until(() => cluster.task(id).status.err === 'waiting for the test', 'the reason')
  t.is(cluster.task(id).status.state, 'preparing')
  released.resolve()
  t.is((await cluster.untilState(id, 'running')).status.err, undefined)
})
