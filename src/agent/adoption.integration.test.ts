/** Tests that tasks and local restarts survive a restart of the agent. */
import { spawn } from 'node:child_process'
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { chmod, chown, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { assert } from '../base/assert.ts'
import { until } from '../base/testing/until.ts'
import { NOBODY, testRequiring } from '../base/testing/needs.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { TaskSpec } from '../store/specs/spec.ts'
import { isTerminal } from '../store/tables/tasks.ts'
import { UNREPORTED_RESTARTS_MAX } from './local-restarts.ts'
import { identifyProcess } from '../host/process-identity.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import type { DaemonArguments } from './testing/agent-daemon.ts'
import { TestCluster } from './testing/test-cluster.ts'
import {
  AgentSuite,
  RESTART_IMMEDIATELY,
  NEVER,
  collect,
  countTasks,
} from './testing/agent-fixture.ts'

const suite = await AgentSuite.prepare('adoption', '10.213.44')
const taskTest = suite.test

taskTest('a restarted agent adopts running tasks without disturbing them', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600' })
  const { status } = await fixture.cluster.untilState(id, 'running')
  const identity = identifyProcess(status.container?.pid ?? 0)
  await fixture.agent.stop()
  t.is(countTasks(fixture.agent).running, 1, 'the network still follows a stopped agent')
  await fixture.restart()
  t.is(
    fixture.agent.tasks()[0]?.status.state,
    'running',
    'balancers never see the task as starting again',
  )
  await until('adoption', () => countTasks(fixture.agent).running === 1)
  t.deepEqual(identifyProcess(status.container?.pid ?? 0), identity)
  t.deepEqual(fixture.cluster.task(id).status, status)
})

taskTest('an exit while the agent was down is reported with its code', async (t) => {
  const fixture = await suite.createFixture(t)
  const script = 'echo up; while [ ! -e /tmp/go ]; do sleep 0.05; done; exit 23'
  const id = await fixture.run({ script, RestartPolicy: NEVER })
  const { status } = await fixture.cluster.untilState(id, 'running')
  await fixture.agent.stop()
  const pid = status.container?.pid ?? 0
  await writeFile(`/proc/${pid}/root/tmp/go`, '')
  await until('the task to exit', () => identifyProcess(pid) === undefined)
  await fixture.restart()
  const failed = await fixture.cluster.untilState(id, 'failed')
  t.is(failed.status.err, 'task: non-zero exit (23)')
})

taskTest(
  'after a reboot, a task that exited with 0 while the agent was down is complete if a job, otherwise shut down',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const Command = ['sh', '-c', 'while [ ! -e /tmp/go ]; do sleep 0.05; done']
    const spec = { ContainerSpec: { Image: 'busybox:1', Command }, RestartPolicy: NEVER }
    const assign = (fields: { jobIteration?: number }): Promise<string> =>
      fixture.cluster.assign(suite.nodeId, spec, { address: suite.nextAddress(), ...fields })
    const [job, service] = [await assign({ jobIteration: 0 }), await assign({})]
    for (const id of [job, service]) await fixture.cluster.untilState(id, 'running')
    await fixture.agent.stop()
    for (const id of [job, service]) {
      const files = new TaskFiles(join(fixture.dataDirectory, 'tasks', id))
      const identity = await files.readProcess()
      assert(identity !== undefined, 'a running task has a process')
      await writeFile(`/proc/${identity.pid}/root/tmp/go`, '')
      await until('the task to exit', async () => (await files.readExit()) !== undefined)
      await files.writeProcess({ ...identity, bootId: 'the last one' })
    }
    await fixture.restart()
    await until('the job to finish', () => isTerminal(fixture.cluster.task(job).status.state))
    t.is(fixture.cluster.task(job).status.state, 'complete')
    t.is(fixture.cluster.store.get('tasks', successorTaskId(job)), undefined)
    await fixture.cluster.untilState(service, 'shutdown')
  },
)

suite.containerTest(
  'a container that dies along with its monitor fails and is restarted, as after a reboot',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const id = await fixture.run({ script: 'sleep 600', RestartPolicy: RESTART_IMMEDIATELY })
    const { status } = await fixture.cluster.untilState(id, 'running')
    await fixture.agent.stop()
    const directory = join(fixture.dataDirectory, 'tasks', id)
    const monitor = Number(readFileSync(join(directory, 'monitor.pid'), 'utf8'))
    process.kill(monitor, 'SIGKILL')
    process.kill(status.container?.pid ?? 0, 'SIGKILL')
    await until('the task to exit', () => identifyProcess(status.container?.pid ?? 0) === undefined)
    await fixture.restart()
    const failed = await fixture.cluster.untilState(id, 'failed')
    t.regex(failed.status.err ?? '', /exit code unknown/)
    await fixture.cluster.untilState(successorTaskId(id), 'running')
  },
)

taskTest(
  'a task is restarted repeatedly without a leader, and this is later reported in order',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const id = await fixture.run({ script: 'sleep 600', RestartPolicy: RESTART_IMMEDIATELY })
    await fixture.cluster.untilState(id, 'running')
    fixture.cluster.partitioned = true
    let current = id
    for (let round = 0; round < 3; round += 1) {
      const directory = join(fixture.dataDirectory, 'tasks', current)
      await until(`attempt ${round} to start`, () => existsSync(join(directory, 'started')))
      await until(`attempt ${round} to be running`, () => countTasks(fixture.agent).running === 1)
      process.kill(Number(readFileSync(join(directory, 'pid'), 'utf8')), 'SIGKILL')
      current = successorTaskId(current)
    }
    const last = join(fixture.dataDirectory, 'tasks', current, 'started')
    await until('the last successor to start', () => existsSync(last))
    t.is(fixture.cluster.store.list('tasks').length, 1)
    fixture.cluster.partitioned = false
    await until(
      'the restarts to be reported',
      () => fixture.cluster.store.get('tasks', current) !== undefined,
    )
    const task = await fixture.cluster.untilState(current, 'running')
    t.is(task.attempt, 3)
    const states = fixture.cluster.store.list('tasks').map((entry) => entry.status.state)
    t.deepEqual(states.toSorted(), ['failed', 'failed', 'failed', 'running'])
  },
)

suite.containerTest(
  'a crash loop during a partition keeps only a few attempts on disk',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const script = `cd /shared; echo x >> attempts
    [ -e well ] && echo up > recovered && exec sleep 600; exit 1`
    const Mounts = [{ Type: 'bind', Source: fixture.dataDirectory, Target: '/shared' }] as const
    const ContainerSpec = { Image: 'busybox:1', Command: ['sh', '-c', script], Mounts }
    const attempts = (): number =>
      readFileSync(join(fixture.dataDirectory, 'attempts'), 'utf8').split('\n').length - 1
    const directories = (): string[] => readdirSync(join(fixture.dataDirectory, 'tasks'))
    const id = await fixture.run({ script, ContainerSpec, RestartPolicy: RESTART_IMMEDIATELY })
    fixture.cluster.partitioned = true
    const chain = successorChain(id, UNREPORTED_RESTARTS_MAX)
    await until('seven attempts', () => directories().length === chain.length && attempts() >= 7)
    await fixture.restart()
    await until('nine attempts', () => attempts() >= 9)
    t.deepEqual(directories().toSorted(), chain.toSorted())
    await writeFile(join(fixture.dataDirectory, 'well'), '')
    await until('the task to recover', () => existsSync(join(fixture.dataDirectory, 'recovered')))
    fixture.cluster.partitioned = false
    await fixture.cluster.untilState(chain.at(-1) ?? '', 'running')
    t.deepEqual(
      chain.map((taskId) => fixture.cluster.task(taskId).status.state),
      ['failed', 'failed', 'failed', 'failed', 'failed', 'running'],
    )
  },
)

suite.containerTest(
  'a task that cannot be prepared is retried only after the restart delay',
  async (t) => {
    const fixture = await suite.createFixture(t)
    // Preparation fails because a directory cannot be created under a regular file.
    const Mounts = [{ Type: 'tmpfs', Target: '/bin/busybox/x' }] as const
    const ContainerSpec = { Image: 'busybox:1', Command: ['true'], Mounts }
    const RestartPolicy = { Delay: 1_500_000_000, MaxAttempts: 1 }
    const id = await fixture.run({ script: '', ContainerSpec, RestartPolicy })
    await fixture.cluster.untilState(successorTaskId(id), 'failed')
    const record = join(fixture.dataDirectory, 'tasks', successorTaskId(id), 'task.json')
    t.like(JSON.parse(readFileSync(record, 'utf8')), { isDelayedFirst: true })
  },
)

taskTest(
  'a locally started replacement task survives an agent restart during a partition',
  async (t) => {
    const fixture = await suite.createFixture(t)
    const id = await fixture.run({ script: 'sleep 600', RestartPolicy: RESTART_IMMEDIATELY })
    const { status } = await fixture.cluster.untilState(id, 'running')
    fixture.cluster.partitioned = true
    process.kill(status.container?.pid ?? 0, 'SIGKILL')
    const directory = join(fixture.dataDirectory, 'tasks', successorTaskId(id))
    await until('successor', () => existsSync(join(directory, 'started')))
    await until('the successor to be running', () => countTasks(fixture.agent).running === 1)
    const identity = identifyProcess(Number(readFileSync(join(directory, 'pid'), 'utf8')))
    await fixture.restart()
    await until('adopted', () => countTasks(fixture.agent).running === 1)
    fixture.cluster.partitioned = false
    await until(
      'the restart to be reported',
      () => fixture.cluster.store.get('tasks', successorTaskId(id)) !== undefined,
    )
    const task = await fixture.cluster.untilState(successorTaskId(id), 'running')
    t.is(task.status.container?.pid, identity?.pid)
    t.deepEqual(identifyProcess(identity?.pid ?? 0), identity)
  },
)

taskTest('a stale copy of the store does not cause a task to be removed', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600' })
  const { status } = await fixture.cluster.untilState(id, 'running')
  await fixture.agent.stop()
  const identity = identifyProcess(status.container?.pid ?? 0)
  const staleCluster = new TestCluster()
  await staleCluster.bootstrap(suite.nodeId, suite.subnet)
  const staleFixture = await suite.createFixture(t, staleCluster, fixture.dataDirectory)
  await until('adoption', () => countTasks(staleFixture.agent).running === 1)
  t.deepEqual(identifyProcess(status.container?.pid ?? 0), identity)
  // Once the stale store has caught up with the task's record on disk and still lacks the task, the
  // task is removed.
  while (staleCluster.store.index < fixture.cluster.store.index)
    staleCluster.store.skip(staleCluster.store.index + 1)
  staleCluster.store.load(staleCluster.store.image())
  await until(
    'the task directory to be removed',
    () => !existsSync(join(fixture.dataDirectory, 'tasks', id)),
  )
})

taskTest('a task is restarted although a stale store has not let it start yet', async (t) => {
  const fixture = await suite.createFixture(t)
  const ContainerSpec = { Image: 'busybox:1', Command: ['sleep', '600'], StopGracePeriod: 3e8 }
  const id = await fixture.cluster.assign(
    suite.nodeId,
    { ContainerSpec, RestartPolicy: RESTART_IMMEDIATELY },
    { address: suite.nextAddress(), desiredState: 'ready' },
  )
  await fixture.cluster.untilState(id, 'ready')
  const staleCluster = new TestCluster()
  staleCluster.store.load(fixture.cluster.store.image())
  await fixture.cluster.setDesiredState(id, 'running')
  const { container } = (await fixture.cluster.untilState(id, 'running')).status
  assert(container?.pid !== undefined, 'a running task has a process')
  await fixture.agent.stop()
  process.kill(container.pid, 'SIGKILL')

  staleCluster.partitioned = true
  const { agent } = await suite.createFixture(t, staleCluster, fixture.dataDirectory)
  const successor = () => agent.tasks().find((task) => task.id === successorTaskId(id))
  await until('the successor to run', () => successor()?.status.state === 'running')
  t.is(staleCluster.task(id).desiredState, 'ready')
  staleCluster.partitioned = false
})

for (const kind of ['auto', 'process'] as const) {
  taskTest(`a task survives SIGKILL of the daemon and is adopted (${kind})`, async (t) => {
    const dataDirectory = await mkdtemp(join(suite.base, 'killed-'))
    const script = 'while [ ! -e /tmp/go ]; do sleep 0.05; done; exit 31'
    const spec: TaskSpec = {
      ContainerSpec: { Image: 'busybox:1', Command: ['sh', '-c', script] },
      RestartPolicy: NEVER,
    }
    const address = suite.nextAddress()
    const args: DaemonArguments = {
      nodeId: suite.nodeId,
      dataDirectory,
      rootfs: suite.rootfs,
      subnet: suite.subnet,
      address,
      kind,
      spec,
    }
    const program = join(import.meta.dirname, 'testing/agent-daemon.ts')
    const daemon = spawn(process.execPath, [program, JSON.stringify(args)], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    t.teardown(() => daemon.kill('SIGKILL'))
    const [line = ''] = await collect(firstLine(daemon.stdout))
    const { id, pid } = JSON.parse(line) as { id: string; pid: number }
    const identity = identifyProcess(pid)
    t.truthy(identity)
    const exited = new Promise((resolve) => {
      daemon.once('exit', resolve)
    })
    daemon.kill('SIGKILL')
    await exited

    const cluster = new TestCluster()
    await cluster.bootstrap(suite.nodeId, suite.subnet)
    const executor = await suite.chooseExecutor(dataDirectory, kind)
    const agent = await suite.start(cluster, dataDirectory, executor)
    t.teardown(() => agent.removeAll())
    await until('adoption', () => countTasks(agent).running === 1)
    t.deepEqual(identifyProcess(pid), identity)
    await writeFile(`/proc/${pid}/root/tmp/go`, '')
    await until('the task to exit', () => countTasks(agent).running === 0)
    const exits = join(dataDirectory, 'tasks', id, 'exits')
    t.true((await readdir(exits)).includes(id))
    t.is(Number(readFileSync(join(exits, id), 'utf8')), 31)
  })
}

testRequiring('root', 'busybox', 'nobody').serial(
  'a daemon without root runs the image’s program as a process of its user',
  async (t) => {
    const home = await mkdtemp(join(tmpdir(), 'skein-agent-user-'))
    await chown(home, NOBODY, NOBODY)
    await chmod(suite.base, 0o755)
    const args: DaemonArguments = {
      nodeId: suite.nodeId,
      dataDirectory: home,
      rootfs: suite.rootfs,
      subnet: suite.subnet,
      address: suite.nextAddress(),
      kind: 'auto',
      spec: { ContainerSpec: { Image: 'busybox:1', Command: ['sleep', '600'] } },
    }
    const program = join(import.meta.dirname, 'testing/agent-daemon.ts')
    const daemon = spawn(process.execPath, [program, JSON.stringify(args)], {
      stdio: ['ignore', 'pipe', 'inherit'],
      uid: NOBODY,
      gid: NOBODY,
    })
    let pid = 0
    t.teardown(async () => {
      daemon.kill('SIGKILL')
      if (identifyProcess(pid) !== undefined) process.kill(pid, 'SIGKILL')
      // The task's monitor may still be writing the exit file.
      await rm(home, { recursive: true, force: true, maxRetries: 20, retryDelay: 50 })
    })
    const [line = ''] = await collect(firstLine(daemon.stdout))
    pid = (JSON.parse(line) as { pid: number }).pid
    const uids = /^Uid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))
    t.is(Number(uids?.[1]), NOBODY)
    // During an exec, the kernel shows an empty command line.
    const commandLine = (): string => readFileSync(`/proc/${pid}/cmdline`, 'utf8')
    await until(
      'the task’s program to start',
      () => commandLine() === ['sleep', '600', ''].join('\0'),
    )
    t.pass()
  },
)

async function* firstLine(stream: NodeJS.ReadableStream): AsyncGenerator<string> {
  for await (const line of createInterface({ input: stream })) {
    yield line
    return
  }
}

/** Returns the IDs of a task and its next `length` successors. */
function successorChain(id: string, length: number): string[] {
  const chain = [id]
  while (chain.length <= length) chain.push(successorTaskId(chain.at(-1) ?? ''))
  return chain
}
