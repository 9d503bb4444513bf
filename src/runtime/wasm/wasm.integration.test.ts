import {
  chmod,
  copyFile,
  mkdir,
  mkdtemp,
  readFile,
  readdir,
  rename,
  rm,
  writeFile,
} from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { signalNumber } from '../../formats/signals.ts'
import { requireCapability } from '../classes/runtimes.ts'
import { handlesSignal } from '../shared/signal-handlers.ts'
import { capabilityConformance } from '../testing/capability-conformance.ts'
import {
  executorConformance,
  readOutput,
  runTask,
  startTask,
  untilOutput,
  type ExecutorFixture,
} from '../testing/executor-conformance.ts'
import {
  COMPONENTS,
  chooseTestExecutor,
  missingContainerSupport,
  runtimesOf,
} from '../testing/executors.ts'
import { outputConformance } from '../testing/output-conformance.ts'
import { makeRootfs } from '../testing/rootfs.ts'
import { subpathConformance } from '../testing/subpath-conformance.ts'
import { testPlan, type PlanOptions } from '../testing/test-plans.ts'
import { EMPTY_COMPONENT, TEST_MODULE } from '../testing/wasm-module.ts'
import { openWasmRuntime } from './wasm-runtime.ts'

const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-wasm-'))
const rootfs = join(dataDirectory, 'rootfs')
const builtin = await chooseTestExecutor({ dataDirectory })
const { executor } = openWasmRuntime({ ...COMPONENTS, builtin, dataDirectory })
const commandFor = (program: readonly (readonly unknown[])[]): string[] => [
  '/app.wasm',
  ...program.flat().map(String),
]
const fixture: ExecutorFixture = { executor, dataDirectory, rootfs, commandFor }

const missing = firstMissing('root', 'busybox') ?? missingContainerSupport(builtin)
const withContainers = testUnless(missing)
const noCgroups = { need: 'cgroups', reason: builtin.name }
const withLimits = testUnless(
  missing ?? (builtin.enforcedLimits === undefined ? noCgroups : undefined),
)
if (missing === undefined) {
  await mkdir(rootfs)
  await makeRootfs(rootfs)
  await writeFile(join(rootfs, 'app.wasm'), TEST_MODULE)
  await writeFile(join(rootfs, 'component.wasm'), EMPTY_COMPONENT)
}

test.after.always(async () => {
  await builtin.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

const LACKS = ['exec', 'signal handlers'] as const
executorConformance(withContainers, 'wasm', () => fixture, LACKS)
outputConformance(withContainers, 'wasm', () => fixture, LACKS)
subpathConformance(withContainers, 'wasm', () => fixture)
capabilityConformance(withLimits, 'wasm', () => fixture)

/** Returns the options that run the test module with these space-separated arguments. */
function running(steps: string, container: PlanOptions['container'] = {}): PlanOptions {
  return { container: { Command: ['/app.wasm', ...steps.split(' ')], ...container } }
}

withContainers(
  'the runtime is tried on first use, and offers neither exec nor reload',
  async (t) => {
    await using runtimes = runtimesOf(builtin, dataDirectory)
    t.like(runtimes.describe().runtimes, [{ name: 'wasm', state: 'untried' }])
    const { capabilities } = await runtimes.select({ RunOptions: { runtime: 'wasm' } })
    t.like(runtimes.describe().runtimes, [{ name: 'wasm', state: 'ready', canReload: false }])
    t.is(capabilities.exec, undefined)
  },
)

withContainers('the module’s arguments and environment do not affect its host', async (t) => {
  const env = [
    'NODE_OPTIONS=--require=/none',
    'LD_PRELOAD=/none.so',
    'SKEIN_WASM_EXIT=9',
    'A=`${b}`="',
    'HOME',
  ]
  const names = [...env.map((entry) => entry.split('=')[0]), 'HOSTNAME']
  const steps = `print --version print --env-file=x ${names.map((name) => `print-variable ${name}`).join(' ')}`
  const { output, exitCode } = await runTask(t, fixture, { ...running(steps), env })
  const expected = [
    '--version',
    '--env-file=x',
    '--require=/none',
    '/none.so',
    '9',
    '`${b}`="',
    '',
    'testhost',
  ]
  t.deepEqual(
    output,
    expected.map((line) => `stdout:${line}`),
  )
  t.is(exitCode, 0)
})

withContainers(
  'a user other than root has a working directory, and sees only the image',
  async (t) => {
    const work = await mkdtemp(join(dataDirectory, 'work-'))
    await chmod(work, 0o777)
    const steps =
      'append note relative print-file /work/note print-file /link/hostname append /etc/passwd x'
    const Mounts = [{ Type: 'bind', Source: work, Target: '/work' }] as const
    const options = running(steps, { User: 'web', Dir: '/work', Mounts, ReadOnly: true })
    const { output } = await runTask(t, fixture, options)
    t.deepEqual(output, ['stdout:relative', 'stdout:testhost', 'stdout:cannot write'])
    t.is(await readFile(join(work, 'note'), 'utf8'), 'relative\n')
    const listed = await runTask(t, fixture, { container: { Command: ['app.wasm', 'list', '/'] } })
    t.deepEqual(
      listed.output.toSorted(),
      (await readdir(rootfs)).map((name) => `stdout:${name}`).toSorted(),
    )
  },
)

testUnless(
  missing ?? (builtin.supportsLeases ? undefined : { need: 'conmon', reason: builtin.name }),
)('a module reads its standard input', async (t) => {
  const plan = await testPlan(fixture, {
    ...running('print-input', { OpenStdin: true }),
    local: { endsInput: true },
  })
  t.teardown(() => executor.remove(plan.directory))
  await executor.prepare(plan, { signal: timeoutSignal() })
  const attached = requireCapability(executor, 'attach').attachAtStart(
    plan.directory,
    timeoutSignal(),
  )
  await executor.start(plan)
  const { input, output, errors } = await attached
  errors?.resume()
  input.end('typed')
  const [printed] = await Promise.all([
    text(output),
    executor.wait(plan.directory, { signal: timeoutSignal() }),
  ])
  t.is(printed, 'typed')
})

for (const [steps, signalName, exitCode] of [
  ['spin', 'SIGTERM', 143],
  ['sleep 600000', 'SIGINT', 130],
] as const) {
  withContainers(
    `${signalName} ends a module during "${steps}" without the grace period`,
    async (t) => {
      const { directory } = await startTask(t, fixture, running(`print up ${steps}`))
      await untilOutput(directory, 'up')
      await executor.stop(directory, { signalName, graceMs: 600_000 })
      t.like(await executor.wait(directory, { signal: timeoutSignal() }), { exitCode })
      t.deepEqual(await readOutput(directory), ['stdout:up'])
    },
  )
}

withContainers('a stop signal is not lost while the host is starting', async (t) => {
  const { directory } = await startTask(t, fixture, running('spin'))
  await executor.stop(directory, { signalName: 'SIGTERM', graceMs: 600_000 })
  t.like(await executor.wait(directory, { signal: timeoutSignal() }), { exitCode: 143 })
})

withContainers('an init process does not hide the host’s signal handlers', async (t) => {
  const { directory } = await startTask(t, fixture, running('print up spin', { Init: true }))
  await untilOutput(directory, 'up')
  const found = await executor.inspect(directory)
  t.true(found.state === 'running' && (await handlesSignal(found.pid, signalNumber('SIGPWR'))))
})

withContainers('a trap and a missing module are explained in the log', async (t) => {
  const { output, exitCode } = await runTask(t, fixture, running('trap'))
  t.is(exitCode, 134)
  t.regex(
    output.join('\n'),
    /^stderr:skein: \/app.wasm trapped: unreachable(\n.*wasm-function.*)+$/,
  )
  t.deepEqual(await runTask(t, fixture, { container: { Command: ['/none.wasm'] } }), {
    output: ['stderr:skein: /none.wasm: no such file or directory'],
    exitCode: 127,
  })
})

withContainers('a mounted module that imports more than WASI is refused', async (t) => {
  const content = Buffer.from(
    TEST_MODULE.toString('latin1').replace('path_open', 'sock_open'),
    'latin1',
  )
  const files = [{ path: '/component.wasm', content, uid: 0, gid: 0, mode: 0o444, isSecret: false }]
  const { output, exitCode } = await runTask(t, fixture, {
    files,
    container: { Command: ['/component.wasm'] },
  })
  t.is(exitCode, 126)
  t.regex(output.join('\n'), /imports wasi_snapshot_preview1.sock_open, .* cannot open sockets$/)
})

withContainers('what the runtime cannot do is refused before the task starts', async (t) => {
  for (const [options, message] of [
    [
      { container: { Command: ['/component.wasm'] } },
      /^\/component.wasm: this is a WebAssembly component/,
    ],
    [{ script: 'true' }, /^\/bin\/sh: not a WebAssembly module/],
    [{ ...running('exit 0'), check: 'true' }, /^health check: /],
    [{ ...running('exit 0'), resources: { Limits: { Pids: 1 } } }, /needs at least 16/],
  ] as const) {
    await t.throwsAsync(startTask(t, fixture, options), { code: 'INVALID_ARGUMENT', message })
  }
})

withLimits(
  'a module runs within small limits, and is killed if it needs more memory',
  async (t) => {
    const resources = { Limits: { MemoryBytes: 64 * 2 ** 20, Pids: 16 } }
    const steps = 'allocate 8000000 print fits allocate 500000000'
    const { directory } = await startTask(t, fixture, { ...running(steps), resources })
    t.deepEqual(await executor.wait(directory, { signal: timeoutSignal() }), {
      exitCode: 137,
      outOfMemory: true,
    })
    t.deepEqual(await readOutput(directory), ['stdout:fits'])
  },
)

withContainers(
  'a task outlives the replacement of an executable that only root may read',
  async (t) => {
    const directory = await mkdtemp(join(dataDirectory, 'installed-'))
    const installed = join(directory, 'node')
    await copyFile(process.execPath, installed)
    await chmod(installed, 0o700)
    const own = openWasmRuntime({ ...COMPONENTS, builtin, dataDirectory: directory }, installed)
    const plan = await startTask(
      t,
      { ...fixture, ...own },
      running('print up spin', { User: 'web' }),
    )
    await untilOutput(plan.directory, 'up')
    for (const path of [installed, join(directory, 'wasm/executable')]) {
      await writeFile(`${path}.new`, '')
      await rename(`${path}.new`, path)
    }
    // Handling the signal executes the mounted program again.
    await executor.stop(plan.directory, { signalName: 'SIGTERM', graceMs: 600_000 })
    t.like(await executor.wait(plan.directory, { signal: timeoutSignal() }), { exitCode: 143 })
  },
)
