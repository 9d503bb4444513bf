/** Tests that tasks and local restarts survive a restart of the agent. */
import { spawn } from 'node:child_process'
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { chmod, chown, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { assert } from '../base/assert.ts'
import { until } from '../base/testing/until.ts'
import { NOBODY, needing } from '../base/testing/needs.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { TaskSpec } from '../store/specs/spec.ts'
import { isTerminal } from '../store/tables/tasks.ts'
import { UNREPORTED_RESTARTS_MAX } from './local-restarts.ts'
import { identifyProcess } from '../host/process-identity.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import type { DaemonArguments } from './testing/agent-daemon.ts'
import { TestCluster } from './testing/test-cluster.ts'
import { AgentGround, AT_ONCE, NEVER, collect } from './testing/agent-world.ts'

const ground = await AgentGround.prepare('adoption', '10.213.44')
const real = ground.test

real('a restarted agent adopts running tasks without disturbing them', async (t) => {
  const world = await ground.world(t)
  const id = await world.run({ script: 'sleep 600' })
  const { status } = await world.cluster.untilState(id, 'running')
  const identity = identifyProcess(status.container?.pid ?? 0)
  await world.restart()
  t.is(
    world.agent.tasks()[0]?.status.state,
    'running',
    'balancers never see the task as starting again',
  )
  await until(() => world.agent.containerCounts().running === 1, 'adoption')
  t.deepEqual(identifyProcess(status.container?.pid ?? 0), identity)
  t.deepEqual(world.cluster.task(id).status, status)
})

real('an exit while the agent was down is reported with its code', async (t) => {
  const world = await ground.world(t)
  const script = 'echo up; while [ ! -e /tmp/go ]; do sleep 0.05; done; exit 23'
  const id = await world.run({ script, RestartPolicy: NEVER })
  const { status } = await world.cluster.untilState(id, 'running')
  await world.agent.stop()
  const pid = status.container?.pid ?? 0
  await writeFile(`/proc/${pid}/root/tmp/go`, '')
  await until(() => identifyProcess(pid) === undefined, 'the task to exit')
  await world.restart()
  const failed = await world.cluster.untilState(id, 'failed')
  t.is(failed.status.err, 'task: non-zero exit (23)')
})

real('after a reboot, an unobserved exit 0 completes a job but interrupts a service', async (t) => {
  const world = await ground.world(t)
  const Command = ['sh', '-c', 'while [ ! -e /tmp/go ]; do sleep 0.05; done']
  const spec = { ContainerSpec: { Image: 'busybox:1', Command }, RestartPolicy: NEVER }
  const assign = (fields: { jobIteration?: number }): Promise<string> =>
    world.cluster.assign(ground.nodeId, spec, { address: ground.nextAddress(), ...fields })
  const [job, service] = [await assign({ jobIteration: 0 }), await assign({})]
  for (const id of [job, service]) await world.cluster.untilState(id, 'running')
  await world.agent.stop()
  for (const id of [job, service]) {
    const files = new TaskFiles(join(world.dataDirectory, 'tasks', id))
    const identity = await files.readProcess()
    assert(identity !== undefined, 'a running task has a process')
    await writeFile(`/proc/${identity.pid}/root/tmp/go`, '')
    await until(async () => (await files.readExit()) !== undefined, 'the task to exit')
    await files.writeProcess({ ...identity, bootId: 'the last one' })
  }
  await world.restart()
  await until(() => isTerminal(world.cluster.task(job).status.state), 'the job to finish')
  t.is(world.cluster.task(job).status.state, 'complete')
  t.is(world.cluster.store.get('tasks', successorTaskId(job)), undefined)
  await world.cluster.untilState(service, 'shutdown')
})

ground.containerTest(
  'a container that was lost with its monitor is failed and restarted, as after a reboot',
  async (t) => {
    const world = await ground.world(t)
    const id = await world.run({ script: 'sleep 600', RestartPolicy: AT_ONCE })
    const { status } = await world.cluster.untilState(id, 'running')
    await world.agent.stop()
    const directory = join(world.dataDirectory, 'tasks', id)
    const monitor = Number(readFileSync(join(directory, 'monitor.pid'), 'utf8'))
    process.kill(monitor, 'SIGKILL')
    process.kill(status.container?.pid ?? 0, 'SIGKILL')
    await until(() => identifyProcess(status.container?.pid ?? 0) === undefined, 'the task to exit')
    await world.restart()
    const failed = await world.cluster.untilState(id, 'failed')
    t.regex(failed.status.err ?? '', /exit code unknown/)
    await world.cluster.untilState(successorTaskId(id), 'running')
  },
)

real('chained restarts happen without a leader and are later reported in order', async (t) => {
  const world = await ground.world(t)
  const id = await world.run({ script: 'sleep 600', RestartPolicy: AT_ONCE })
  await world.cluster.untilState(id, 'running')
  world.cluster.partitioned = true
  let current = id
  for (let round = 0; round < 3; round += 1) {
    const directory = join(world.dataDirectory, 'tasks', current)
    await until(() => existsSync(join(directory, 'started')), `round ${round} started`)
    await until(() => world.agent.containerCounts().running === 1, `round ${round} running`)
    process.kill(Number(readFileSync(join(directory, 'pid'), 'utf8')), 'SIGKILL')
    current = successorTaskId(current)
  }
  const last = join(world.dataDirectory, 'tasks', current, 'started')
  await until(() => existsSync(last), 'the last successor')
  t.is(world.cluster.store.list('tasks').length, 1)
  world.cluster.partitioned = false
  await until(() => world.cluster.store.get('tasks', current) !== undefined, 'the chain')
  const task = await world.cluster.untilState(current, 'running')
  t.is(task.attempt, 3)
  const states = world.cluster.store.list('tasks').map((entry) => entry.status.state)
  t.deepEqual(states.toSorted(), ['failed', 'failed', 'failed', 'running'])
})

ground.containerTest(
  'a crash loop during a partition keeps only a few attempts on disk',
  async (t) => {
    const world = await ground.world(t)
    const script = `cd /shared; echo x >> attempts
    [ -e well ] && echo up > recovered && exec sleep 600; exit 1`
    const Mounts = [{ Type: 'bind', Source: world.dataDirectory, Target: '/shared' }] as const
    const ContainerSpec = { Image: 'busybox:1', Command: ['sh', '-c', script], Mounts }
    const attempts = (): number =>
      readFileSync(join(world.dataDirectory, 'attempts'), 'utf8').split('\n').length - 1
    const directories = (): string[] => readdirSync(join(world.dataDirectory, 'tasks'))
    const id = await world.run({ script, ContainerSpec, RestartPolicy: AT_ONCE })
    world.cluster.partitioned = true
    const chain = chainOf(id, UNREPORTED_RESTARTS_MAX)
    await until(() => directories().length === chain.length && attempts() >= 7, 'seven attempts')
    await world.restart()
    await until(() => attempts() >= 9, 'nine attempts')
    t.deepEqual(directories().toSorted(), chain.toSorted())
    await writeFile(join(world.dataDirectory, 'well'), '')
    await until(() => existsSync(join(world.dataDirectory, 'recovered')), 'the task to recover')
    world.cluster.partitioned = false
    await world.cluster.untilState(chain.at(-1) ?? '', 'running')
    t.deepEqual(
      chain.map((taskId) => world.cluster.task(taskId).status.state),
      ['failed', 'failed', 'failed', 'failed', 'failed', 'running'],
    )
  },
)

ground.containerTest(
  'a task that cannot be prepared is retried only after the restart delay',
  async (t) => {
    const world = await ground.world(t)
    // A directory cannot be created below a file.
    const Mounts = [{ Type: 'tmpfs', Target: '/bin/busybox/x' }] as const
    const ContainerSpec = { Image: 'busybox:1', Command: ['true'], Mounts }
    const RestartPolicy = { Delay: 1_500_000_000, MaxAttempts: 1 }
    const id = await world.run({ script: '', ContainerSpec, RestartPolicy })
    await world.cluster.untilState(successorTaskId(id), 'failed')
    const record = join(world.dataDirectory, 'tasks', successorTaskId(id), 'task.json')
    t.like(JSON.parse(readFileSync(record, 'utf8')), { isDelayedFirst: true })
  },
)

real('a local successor survives a restart of the agent in a partition', async (t) => {
  const world = await ground.world(t)
  const id = await world.run({ script: 'sleep 600', RestartPolicy: AT_ONCE })
  const { status } = await world.cluster.untilState(id, 'running')
  world.cluster.partitioned = true
  process.kill(status.container?.pid ?? 0, 'SIGKILL')
  const directory = join(world.dataDirectory, 'tasks', successorTaskId(id))
  await until(() => existsSync(join(directory, 'started')), 'successor')
  await until(() => world.agent.containerCounts().running === 1, 'successor runs')
  const identity = identifyProcess(Number(readFileSync(join(directory, 'pid'), 'utf8')))
  await world.restart()
  await until(() => world.agent.containerCounts().running === 1, 'adopted')
  world.cluster.partitioned = false
  await until(() => world.cluster.store.get('tasks', successorTaskId(id)) !== undefined, 'told')
  const task = await world.cluster.untilState(successorTaskId(id), 'running')
  t.is(task.status.container?.pid, identity?.pid)
  t.deepEqual(identifyProcess(identity?.pid ?? 0), identity)
})

real('a stale replica does not cause a task to be removed', async (t) => {
  const world = await ground.world(t)
  const id = await world.run({ script: 'sleep 600' })
  const { status } = await world.cluster.untilState(id, 'running')
  await world.agent.stop()
  const identity = identifyProcess(status.container?.pid ?? 0)
  const behind = new TestCluster()
  await behind.begin(ground.nodeId, ground.subnet)
  const later = await ground.world(t, behind, world.dataDirectory)
  await until(() => later.agent.containerCounts().running === 1, 'adoption')
  t.deepEqual(identifyProcess(status.container?.pid ?? 0), identity)
  // Once the replica is as new as the record and still lacks the task, the task is removed.
  while (behind.store.index < world.cluster.store.index) behind.store.skip(behind.store.index + 1)
  behind.store.load(behind.store.image())
  await until(() => !existsSync(join(world.dataDirectory, 'tasks', id)), 'cleaned up')
})

for (const wanted of ['auto', 'process'] as const) {
  real(`a task survives SIGKILL of the daemon and is adopted (${wanted})`, async (t) => {
    const dataDirectory = await mkdtemp(join(ground.base, 'killed-'))
    const script = 'while [ ! -e /tmp/go ]; do sleep 0.05; done; exit 31'
    const spec: TaskSpec = {
      ContainerSpec: { Image: 'busybox:1', Command: ['sh', '-c', script] },
      RestartPolicy: NEVER,
    }
    const address = ground.nextAddress()
    const args: DaemonArguments = {
      nodeId: ground.nodeId,
      dataDirectory,
      rootfs: ground.rootfs,
      subnet: ground.subnet,
      address,
      wanted,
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
    const dead = new Promise((resolve) => {
      daemon.once('exit', resolve)
    })
    daemon.kill('SIGKILL')
    await dead

    const cluster = new TestCluster()
    await cluster.begin(ground.nodeId, ground.subnet)
    const again = await ground.chooseExecutor(dataDirectory, wanted)
    const agent = await ground.start(cluster, dataDirectory, again)
    t.teardown(() => agent.removeAll())
    await until(() => agent.containerCounts().running === 1, 'adoption')
    t.deepEqual(identifyProcess(pid), identity)
    await writeFile(`/proc/${pid}/root/tmp/go`, '')
    await until(() => agent.containerCounts().running === 0, 'the task to exit')
    const exits = join(dataDirectory, 'tasks', id, 'exits')
    t.true((await readdir(exits)).includes(id))
    t.is(Number(readFileSync(join(exits, id), 'utf8')), 31)
  })
}

needing('root', 'busybox', 'nobody').serial(
  'a daemon without root runs the image’s program as a process of its user',
  async (t) => {
    const home = await mkdtemp(join(tmpdir(), 'skein-agent-user-'))
    await chown(home, NOBODY, NOBODY)
    await chmod(ground.base, 0o755)
    const args: DaemonArguments = {
      nodeId: ground.nodeId,
      dataDirectory: home,
      rootfs: ground.rootfs,
      subnet: ground.subnet,
      address: ground.nextAddress(),
      wanted: 'auto',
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
      () => commandLine() === ['sleep', '600', ''].join('\0'),
      'the task’s program to start',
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
function chainOf(id: string, length: number): string[] {
  const chain = [id]
  while (chain.length <= length) chain.push(successorTaskId(chain.at(-1) ?? ''))
  return chain
}
