/** Runs the executors' conformance suites against gVisor and a registered runc. */
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless, type DeclareTest } from '../../src/base/testing/needs.ts'
import { timeoutSignal, until } from '../../src/base/testing/until.ts'
import { identifyProcess } from '../../src/host/process-identity.ts'
import { requireCapability } from '../../src/runtime/classes/runtimes.ts'
import {
  executorConformance,
  readOutput,
  runTask,
  startTask,
  untilOutput,
  type ExecutorFixture,
} from '../../src/runtime/testing/executor-conformance.ts'
import { capabilityConformance } from '../../src/runtime/testing/capability-conformance.ts'
import { operationsConformance } from '../../src/runtime/testing/operations-conformance.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { openRuntimeBench } from '../../src/runtime/testing/registered-runtimes.ts'
import { subpathConformance } from '../../src/runtime/testing/subpath-conformance.ts'
import type { PlanOptions } from '../../src/runtime/testing/test-plans.ts'

const MIB = 1024 * 1024
const SUITES = [
  executorConformance,
  operationsConformance,
  subpathConformance,
  capabilityConformance,
]

const bench = await openRuntimeBench()

interface TestedRuntime {
  readonly name: string
  readonly declare: DeclareTest
  readonly fixture: () => ExecutorFixture
}

async function register(name: 'runc' | 'runsc', command: string): Promise<TestedRuntime> {
  const missing = bench.missing ?? firstMissing('conmon', name)
  const registered = missing === undefined ? await bench.register(name, command) : undefined
  const fixture = (): ExecutorFixture => {
    if (registered === undefined) throw new Error(`${name} does not work on this host`)
    return registered
  }
  return { name, declare: testUnless(missing).serial, fixture }
}

const gvisor = await register('runsc', RUNSC)
for (const tested of [gvisor, await register('runc', 'runc')]) {
  for (const suite of SUITES) suite(tested.declare, tested.name, tested.fixture)
}

test.after.always(() => bench[Symbol.asyncDispose]())

const { declare: withGvisor, fixture } = gvisor

async function startUp(t: ExecutionContext, options: PlanOptions = {}): Promise<string> {
  const { directory } = await startTask(t, fixture(), { script: 'echo up; sleep 600', ...options })
  await untilOutput(directory, 'up')
  return directory
}

async function programsIn(directory: string): Promise<string[] | undefined> {
  const table = await requireCapability(fixture().executor, 'stats').processTable?.(directory)
  return table?.rows.map((row) => row.at(-1) ?? '')
}

async function shell(directory: string, script: string, user?: string): Promise<string> {
  const request = { argv: ['sh', '-c', script], env: [], isPrivileged: false, user }
  const operations = requireCapability(fixture().executor, 'exec')
  return text((await operations.exec(directory, { ...request, streams: 'output' })).output)
}

// The conformance suite looks for a check's processes on the host, where gVisor's do not show.
withGvisor('gVisor: no process of a check is left in the sandbox', async (t) => {
  const operations = requireCapability(fixture().executor, 'exec')
  const script = 'echo up; tail -f /dev/null & wait'
  const untilOnlyTask = (directory: string): Promise<void> =>
    until('the check to end', async () => (await programsIn(directory))?.join() === 'sh,tail')
  const finished = await startUp(t, { script, check: 'sleep 600 & sleep 0.2' })
  const options = { timeoutMs: 600_000, signal: timeoutSignal() }
  t.is((await operations.check(finished, options)).exitCode, 0)
  await untilOnlyTask(finished)

  const hanging = await startUp(t, { script, check: 'sleep 600 & sleep 600' })
  const cancel = new AbortController()
  const result = operations.check(hanging, { ...options, signal: cancel.signal })
  await until('the check to start', async () => (await programsIn(hanging))?.length === 4)
  cancel.abort()
  t.is((await result).exitCode, undefined)
  await untilOnlyTask(hanging)
})

withGvisor('gVisor: a paused sandbox is reported as such, and can be stopped', async (t) => {
  const { executor } = fixture()
  const pause = requireCapability(executor, 'pause')
  const directory = await startUp(t, { script: 'trap "exit 3" TERM; echo up; sleep 600 & wait' })
  for (const isFrozen of [true, false, true]) {
    await pause.setFrozen(directory, isFrozen)
    t.is(await pause.isFrozen(directory), isFrozen)
    t.like(await requireCapability(executor, 'stats').usage(directory), { isFrozen, processes: 2 })
    t.is((await executor.inspect(directory)).state, 'running')
  }
  await t.throwsAsync(shell(directory, 'true'), { message: /is paused/ })
  await executor.stop(directory, { signalName: 'SIGTERM', graceMs: 60_000 })
  t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 3)
})

withGvisor('gVisor: signals reach the program, and real-time ones are refused', async (t) => {
  const { executor } = fixture()
  const script = 'trap "echo got it" USR1; echo up; sleep 600 & wait; wait'
  const directory = await startUp(t, { script })
  await t.throwsAsync(executor.signal(directory, 37), { code: 'INVALID_ARGUMENT' })
  await executor.signal(directory, 10)
  await untilOutput(directory, 'got it')
  t.deepEqual(await readOutput(directory), ['stdout:up', 'stdout:got it'])
})

withGvisor('gVisor: the host and the sandbox see each other’s changes to files', async (t) => {
  const Source = join(bench.dataDirectory, 'bound')
  await mkdir(Source)
  const container = { Mounts: [{ Type: 'bind', Source, Target: '/data' }] } as const
  const script = 'echo old >/etc/note; echo bound >/data/note; cat /etc/new; echo up; sleep 600'
  const directory = await startUp(t, { script, container })
  const copy = requireCapability(fixture().executor, 'copy')
  const root = await copy.root(directory, { withMounts: true })
  t.is(await readFile(join(root, 'data/note'), 'utf8'), 'bound\n')
  await writeFile(join(root, 'etc/note'), 'replaced\n')
  await writeFile(join(root, 'etc/new'), 'added\n')
  t.is(await shell(directory, 'cat /etc/note /etc/new; id -u', 'web'), 'replaced\nadded\n1000\n')
})

withGvisor('gVisor: the terminal of the main process can be resized', async (t) => {
  const script = 'until [ "$(stty size)" = "33 99" ]; do sleep 0.1; done; exit 4'
  const { executor } = fixture()
  const { directory } = await startTask(t, fixture(), { script, container: { TTY: true } })
  await requireCapability(executor, 'attach').resize(directory, { rows: 33, columns: 99 })
  t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 4)
})

withGvisor('gVisor: a read-only root includes /tmp', async (t) => {
  const script = 'touch /x 2>/dev/null; echo $?; touch /tmp/x 2>/dev/null; echo $?'
  const { output } = await runTask(t, fixture(), { script, container: { ReadOnly: true } })
  t.deepEqual(output, ['stdout:1', 'stdout:1'])
})

withGvisor('gVisor: limits apply, and running out of memory is reported', async (t) => {
  const { executor } = fixture()
  const resources = { Limits: { MemoryBytes: 96 * MIB, NanoCPUs: 1e9 }, SwapBytes: 0 }
  const script = 'trap "exec tail /dev/zero" USR1; echo up; sleep 600 & wait'
  const directory = await startUp(t, { script, resources })
  const usage = await requireCapability(executor, 'stats').usage(directory)
  t.like(usage, { memoryLimitBytes: 96 * MIB, cpuLimit: { quotaUs: 100_000 } })
  await executor.signal(directory, 10)
  const exit = await executor.wait(directory, { signal: timeoutSignal() })
  t.deepEqual(exit, { exitCode: 137, outOfMemory: true })
})

withGvisor('gVisor: killing the reported process, as a lease does, ends them all', async (t) => {
  const { executor } = fixture()
  const directory = await startUp(t, { script: 'sleep 600 & echo up; sleep 600' })
  const pids = await requireCapability(executor, 'stats').processes(directory)
  t.true(pids.length > 2)
  await executor.signal(directory, 9)
  await until('all to exit', () => pids.every((pid) => identifyProcess(pid) === undefined))
})
