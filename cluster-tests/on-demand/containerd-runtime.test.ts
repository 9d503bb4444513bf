/** Runs the conformance suites against containerd, and checks what happens while it is down. */
import { once } from 'node:events'
import { existsSync, readFileSync, readdirSync, symlinkSync, watch, writeFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { createConnection } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../src/base/clock.ts'
import { newIdentifier } from '../../src/base/identifiers.ts'
import { systemRandom } from '../../src/base/random.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { timeoutSignal, until } from '../../src/base/testing/until.ts'
import { identifyProcess } from '../../src/host/process-identity.ts'
import { parseRuntimeFlags } from '../../src/runtime/classes/runtime-definition.ts'
import { requireCapability, type Runtimes } from '../../src/runtime/classes/runtimes.ts'
import { ContainerdClient } from '../../src/runtime/containerd/client.ts'
import { createFifos } from '../../src/runtime/containerd/fifos.ts'
import { ociDocument } from '../../src/runtime/containerd/messages.ts'
import type { Executor, TaskPlan } from '../../src/runtime/executor.ts'
import {
  executorConformance,
  readOutput,
  startTask,
  untilOutput,
  type ExecutorFixture,
} from '../../src/runtime/testing/executor-conformance.ts'
import {
  chooseTestExecutor,
  missingContainerSupport,
  runtimesOf,
} from '../../src/runtime/testing/executors.ts'
import { capabilityConformance } from '../../src/runtime/testing/capability-conformance.ts'
import { operationsConformance } from '../../src/runtime/testing/operations-conformance.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import {
  HOST_UID,
  missingUserNamespaces,
  withRemapping,
} from '../../src/runtime/testing/remapped-fixture.ts'
import { makeRootfs } from '../../src/runtime/testing/rootfs.ts'
import { subpathConformance } from '../../src/runtime/testing/subpath-conformance.ts'
import { testPlan, type PlanOptions } from '../../src/runtime/testing/test-plans.ts'

const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-ctd-'))
const rootfs = join(dataDirectory, 'rootfs')
const builtin = await chooseTestExecutor({ dataDirectory }, newIdentifier(systemRandom))
const missing = firstMissing('root', 'busybox', 'containerd') ?? missingContainerSupport(builtin)
const withContainerd = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let containerd: PrivateContainerd
let shared: ExecutorFixture
const fixture = (): ExecutorFixture => shared

/** Opens the runtimes that a newly started daemon would have. */
function openNode(directory = dataDirectory): Runtimes {
  const added = ['other=io.containerd.other.v1', 'absent=io.containerd.absent.v1']
  const options = parseRuntimeFlags({
    added,
    defaultName: 'containerd',
    address: containerd.address,
  })
  return resources.use(runtimesOf(builtin, directory, options))
}

async function open(node: Runtimes, runtime = 'containerd'): Promise<ExecutorFixture> {
  return { dataDirectory, rootfs, executor: await node.select({ RunOptions: { runtime } }) }
}

test.before(async () => {
  if (missing !== undefined) return
  await mkdir(rootfs)
  await makeRootfs(rootfs)
  containerd = resources.use(await PrivateContainerd.start())
  shared = await open(openNode())
})

test.after.always(async () => {
  await resources.disposeAsync()
  await builtin.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

executorConformance(withContainerd, 'containerd', fixture)
operationsConformance(withContainerd, 'containerd', fixture)
subpathConformance(withContainerd, 'containerd', fixture)
capabilityConformance(withContainerd, 'containerd', fixture)

const KILL = { signalName: 'SIGKILL', graceMs: 0 }
const EXEC = { env: [], isPrivileged: false, streams: 'output' } as const
/** Writes far more than the pipes hold, and exits with 3, when it receives SIGUSR1. */
const FLOODS_AND_EXITS = 'trap "seq 100000; echo bad >&2; exit 3" USR1; echo up; sleep 600 & wait'

async function startUp(
  t: ExecutionContext,
  options: PlanOptions,
  using = fixture(),
): Promise<TaskPlan> {
  const plan = await startTask(t, using, { script: 'echo up; sleep 600', ...options })
  await untilOutput(plan.directory, 'up')
  return plan
}

async function pidOf(executor: Executor, { directory }: TaskPlan): Promise<number> {
  const found = await executor.inspect(directory)
  if (found.state !== 'running') throw new Error(`the task is ${found.state}`)
  return found.pid
}

function exitOf(executor: Executor, { directory }: TaskPlan): ReturnType<Executor['wait']> {
  return executor.wait(directory, { signal: timeoutSignal() })
}

async function whileDown(work: () => Promise<void>): Promise<void> {
  await containerd.kill()
  try {
    await work()
  } finally {
    await containerd.restart()
  }
}

async function untilContainers(...expected: readonly TaskPlan[]): Promise<void> {
  const ids = expected.map(({ task }) => task.id).toSorted()
  await until(async () => (await containerd.list('containers')).join() === ids.join())
}

withContainerd('containerd stores no environment, image or snapshot', async (t) => {
  const marker = newIdentifier(systemRandom)
  const script = 'echo $PASSWORD; echo up; sleep 600'
  const { directory, task } = await startUp(t, { script, env: [`PASSWORD=${marker}`] })
  t.deepEqual(await readOutput(directory), [`stdout:${marker}`, 'stdout:up'])
  t.deepEqual(await containerd.list('tasks'), [task.id])
  const database = readFileSync(
    join(containerd.directory, 'root/io.containerd.metadata.v1.bolt/meta.db'),
  )
  t.deepEqual([database.includes(task.id), database.includes(marker)], [true, false])
  t.is(await containerd.ctr('images', 'list', '--quiet'), '')
  t.like(JSON.parse(await containerd.ctr('containers', 'info', task.id)), {
    Image: '',
    SnapshotKey: '',
  })
})

withContainerd(
  'a new daemon finds the output and exit code of a task that has ended',
  async (t) => {
    const first = openNode()
    const old = await open(first)
    const plan = await testPlan(old, { script: FLOODS_AND_EXITS })
    const { executor } = fixture()
    t.teardown(() => executor.remove(plan.directory))
    await old.executor.prepare(plan, { signal: timeoutSignal() })
    const { pid } = await old.executor.start(plan)
    await untilOutput(plan.directory, 'up')
    await first[Symbol.asyncDispose]()
    await whileDown(async () => {
      t.is(await pidOf(executor, plan), pid)
      process.kill(pid, 'SIGUSR1')
      await until(() => identifyProcess(pid) === undefined)
      const exit = { exitCode: 3, outOfMemory: false }
      t.deepEqual(await executor.inspect(plan.directory), { state: 'exited', exit })
    })
    const output = await readOutput(plan.directory)
    t.is(output.length, 100_002)
    t.true(output.includes('stderr:bad'))
  },
)

withContainerd(
  'a task can be checked, entered, stopped and removed while containerd is down',
  async (t) => {
    const { executor } = fixture()
    const [removed, kept] = [await startUp(t, { check: 'echo well' }), await startUp(t, {})]
    const operations = requireCapability(executor, 'exec')
    await whileDown(async () => {
      const limits = { timeoutMs: 60_000, signal: timeoutSignal() }
      t.like(await operations.check(removed.directory, limits), { exitCode: 0, output: 'well\n' })
      const exec = await operations.exec(removed.directory, { ...EXEC, argv: ['echo', 'in'] })
      t.deepEqual([await text(exec.output), await exec.exitCode], ['in\n', 0])
      await requireCapability(executor, 'pause').setFrozen(removed.directory, true)
      await executor.stop(removed.directory, KILL)
      t.is((await exitOf(executor, removed)).exitCode, 137)
      await executor.remove(removed.directory)
      await t.throwsAsync(startTask(t, fixture(), {}), {
        code: 'UNAVAILABLE',
        message: /^cannot reach containerd at /,
      })
    })
    await untilContainers(kept)
    t.deepEqual(await containerd.list('tasks'), [kept.task.id])
  },
)

withContainerd(
  'a new daemon deletes its own leftovers, and no container of another node',
  async (t) => {
    const neighbourDirectory = join(dataDirectory, 'neighbour')
    const neighbour = await open(openNode(neighbourDirectory))
    const foreign = await startUp(t, {}, { ...neighbour, dataDirectory: neighbourDirectory })
    const first = openNode()
    const old = await open(first)
    const [leftover, kept] = [await startUp(t, {}, old), await startUp(t, {})]
    await whileDown(async () => {
      await old.executor.remove(leftover.directory)
      await first[Symbol.asyncDispose]()
    })
    t.true((await containerd.list('containers')).includes(leftover.task.id))
    await open(openNode())
    await untilContainers(kept, foreign)
    t.true((await pidOf(neighbour.executor, foreign)) > 1)
  },
)

withContainerd('a container starts again before its leftover has been deleted', async (t) => {
  const first = openNode()
  const old = await open(first)
  const plan = await testPlan(old, { script: 'exit 4' })
  const { executor } = fixture()
  t.teardown(() => executor.remove(plan.directory))
  await old.executor.prepare(plan, { signal: timeoutSignal() })
  await whileDown(async () => {
    await old.executor.stop(plan.directory, KILL)
    await old.executor.release(plan.directory)
    await first[Symbol.asyncDispose]()
  })
  t.true((await containerd.list('containers')).includes(plan.task.id))
  await executor.prepare(plan, { signal: timeoutSignal() })
  await executor.start(plan)
  t.is((await exitOf(executor, plan)).exitCode, 4)
})

withContainerd('health checks pass while containerd is killed in the middle of them', async (t) => {
  const { executor } = fixture()
  const plan = await startUp(t, { check: 'echo well' })
  const bundle = readFileSync(join(plan.directory, 'shim-bundle'), 'utf8')
  const limits = { timeoutMs: 60_000, signal: timeoutSignal() }
  const check = () => requireCapability(executor, 'exec').check(plan.directory, limits)
  // The shim writes this file while it is starting the check.
  const watcher = watch(bundle, (_event, name) => {
    if (name?.includes('health-check.pid') !== true) return
    watcher.close()
    process.kill(containerd.pid ?? Number.NaN, 'SIGKILL')
  })
  t.teardown(() => containerd.restart())
  for (const result of [await check(), await check()])
    t.like(result, { exitCode: 0, output: 'well\n' })
  await t.throwsAsync(once(createConnection(containerd.address), 'connect'), {
    code: 'ECONNREFUSED',
  })
})

withContainerd('a health check passes after runc was killed while starting one', async (t) => {
  const plan = await startUp(t, { check: 'echo well' })
  const bundle = readFileSync(join(plan.directory, 'shim-bundle'), 'utf8')
  writeFileSync(join(bundle, '.health-check.pid'), '')
  const limits = { timeoutMs: 60_000, signal: timeoutSignal() }
  const result = await requireCapability(fixture().executor, 'exec').check(plan.directory, limits)
  t.like(result, { exitCode: 0, output: 'well\n' })
})

withContainerd(
  'a new daemon frees a shim that is waiting to start a check for the old one',
  async (t) => {
    const { directory, task } = await startUp(t, { check: 'true' })
    const fifos = join(readFileSync(join(directory, 'memory'), 'utf8'), 'exec-old')
    await mkdir(fifos)
    const paths = await createFifos(fifos, { hasInput: false, hasTerminal: false })
    const spec = ociDocument('Process', readFileSync(join(directory, 'check.json'), 'utf8'))
    const client = new ContainerdClient(systemClock, containerd.address)
    t.teardown(() => client.close())
    const name = { id: task.id, execId: 'old' }
    await client.callTask('Exec', name, { ...paths, spec })
    // Without a reader, the shim would fail this call after 30 seconds.
    const started = client.start(name)
    const node = openNode()
    t.is((await (await open(node)).executor.inspect(directory)).state, 'running')
    t.true((await started) > 1)
    await node[Symbol.asyncDispose]()
  },
)

withContainerd('a task whose shim is killed ends, and leaves nothing behind', async (t) => {
  const { executor } = fixture()
  const plan = await startUp(t, {})
  const status = readFileSync(`/proc/${await pidOf(executor, plan)}/status`, 'utf8')
  process.kill(Number(/^PPid:\s*(\d+)/m.exec(status)?.[1]), 'SIGKILL')
  t.not((await exitOf(executor, plan)).exitCode, 0)
  await executor.release(plan.directory)
  t.deepEqual(await containerd.list('containers'), [])
})

withContainerd('an OOM kill is reported, whether or not it ends the task', async (t) => {
  const { executor } = fixture()
  const limits = { Limits: { MemoryBytes: 16 * 1024 * 1024 }, MemorySwappiness: 0 }
  const plan = await startUp(t, { resources: limits })
  const reported = Promise.withResolvers<void>()
  const exit = executor.wait(plan.directory, {
    signal: timeoutSignal(),
    onOutOfMemory: reported.resolve,
  })
  const greedy = ['dd', 'if=/dev/zero', 'of=/dev/null', 'bs=200M', 'count=1']
  await requireCapability(executor, 'exec').exec(plan.directory, {
    ...EXEC,
    argv: greedy,
    streams: 'none',
  })
  await reported.promise
  await executor.stop(plan.directory, KILL)
  t.true((await exit).outOfMemory)
  const killed = await startTask(t, fixture(), {
    script: `exec ${greedy.join(' ')}`,
    resources: limits,
  })
  t.deepEqual(await exitOf(executor, killed), { exitCode: 137, outOfMemory: true })
})

testUnless(missing ?? missingUserNamespaces()).serial(
  'a task can run in a user namespace',
  async (t) => {
    const remapped = { ...fixture(), executor: withRemapping(fixture().executor) }
    const script = 'cat /proc/self/uid_map >/dev/stdout; echo up; sleep 600'
    const { directory } = await startUp(t, { script }, remapped)
    t.regex((await readOutput(directory)).join(), new RegExp(`^stdout: *0 +${HOST_UID} `))
    const argv = ['sh', '-c', 'id -u >/dev/stdout']
    const exec = await requireCapability(remapped.executor, 'exec').exec(directory, {
      ...EXEC,
      argv,
    })
    t.is(await text(exec.output), '0\n')
  },
)

withContainerd('limits can be changed while a task runs', async (t) => {
  const { executor } = fixture()
  const { directory } = await startUp(t, {})
  const limits = { resources: { Limits: { MemoryBytes: 64 * 1024 * 1024 } }, kernel: {} }
  await requireCapability(executor, 'update').updateLimits(directory, limits)
  t.is(
    (await requireCapability(executor, 'stats').usage(directory)).memoryLimitBytes,
    64 * 1024 * 1024,
  )
})

withContainerd(
  'a main process gets its input, the end of that input, and a terminal',
  async (t) => {
    const { executor } = fixture()
    const attach = requireCapability(executor, 'attach')
    const piped = await startUp(t, {
      script: 'echo up; wc -c',
      container: { OpenStdin: true },
      local: { endsInput: true },
    })
    const session = await attach.attach(piped.directory)
    session.input.end(Buffer.alloc(300_000))
    t.is((await exitOf(executor, piped)).exitCode, 0)
    t.deepEqual(await readOutput(piped.directory), ['stdout:up', 'stdout:300000'])

    const script = 'read line; stty size'
    const terminal = await startTask(t, fixture(), {
      script,
      container: { OpenStdin: true, TTY: true },
    })
    await attach.resize(terminal.directory, { rows: 12, columns: 34 })
    const typing = await attach.attach(terminal.directory)
    typing.input.write('hi\n')
    await exitOf(executor, terminal)
    t.deepEqual(await readOutput(terminal.directory), ['stdout:hi\r', 'stdout:12 34\r'])
  },
)

withContainerd(
  'a task that cannot be created says why, and leaves no process behind',
  async (t) => {
    const { executor } = fixture()
    const plan = await testPlan(fixture(), { container: { Command: ['no-such-program'] } })
    const message = /"no-such-program": executable file not found in \$PATH$/
    await t.throwsAsync(executor.prepare(plan, { signal: timeoutSignal() }), {
      code: 'RUNTIME_FAILED',
      message,
    })
    const relay = Number(readFileSync(join(plan.directory, 'relay/pid'), 'utf8'))
    await executor.remove(plan.directory)
    t.is(identifyProcess(relay), undefined)
    t.deepEqual(await containerd.list('containers'), [])
    t.deepEqual(readdirSync(join(dataDirectory, 'containerd/tasks')), [])
    await t.throwsAsync(open(openNode(), 'absent'), {
      message: /containerd-shim-absent-v1 is not installed/,
    })
  },
)

withContainerd(
  'any other shim is treated as a sandbox, and is controlled through the API',
  async (t) => {
    // runc's shim under another name stands in for the shims that Debian does not package.
    const real = ['/usr/local/bin', '/usr/bin']
      .map((path) => join(path, 'containerd-shim-runc-v2'))
      .find(existsSync)
    symlinkSync(real ?? '', join(containerd.programs, 'containerd-shim-other-v1'))
    const other = await open(openNode(), 'other')
    const { executor } = other
    t.like(executor, { isolation: 'sandbox', supportsLeases: false })
    t.deepEqual(Object.keys(executor.capabilities).toSorted(), ['attach', 'exec', 'pause'])
    await t.throwsAsync(startTask(t, other, { local: { isPrivileged: true } }), {
      message: /privileged mode/,
    })
    const plan = await startUp(t, { script: FLOODS_AND_EXITS }, other)
    const exec = await requireCapability(executor, 'exec').exec(plan.directory, {
      ...EXEC,
      argv: ['id', '-u'],
      user: 'web',
    })
    t.is(await text(exec.output), '1000\n')
    const pause = requireCapability(executor, 'pause')
    await pause.setFrozen(plan.directory, true)
    t.regex(await containerd.ctr('tasks', 'list'), /PAUSED/)
    await whileDown(async () => {
      t.true(await pause.isFrozen(plan.directory))
      await executor.stop(plan.directory, { signalName: 'SIGUSR1', graceMs: 60_000 })
    })
    t.is((await exitOf(executor, plan)).exitCode, 3)
  },
)
