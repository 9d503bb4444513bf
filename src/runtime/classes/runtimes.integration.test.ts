import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import type { TaskPlan } from '../executor.ts'
import { COMPONENTS, chooseTestExecutor, missingContainerSupport } from '../testing/executors.ts'
import { makeRootfs } from '../testing/rootfs.ts'
import { testPlan } from '../testing/test-plans.ts'
import { AddedRuntime } from './added-runtime.ts'
import { parseRuntimeFlags, type RuntimeOptions } from './runtime-definition.ts'
import { Runtimes } from './runtimes.ts'

const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-runtimes-'))
const rootfs = join(dataDirectory, 'rootfs')
const builtin = await chooseTestExecutor({ dataDirectory })
const missing = firstMissing('busybox') ?? missingContainerSupport(builtin)
const withContainers = testUnless(missing).serial
if (missing === undefined) await mkdir(rootfs).then(() => makeRootfs(rootfs))

test.after.always(async () => {
  await builtin.dispose()
  await rm(dataDirectory, { recursive: true, force: true })
})

const flags = (added: string[], more: { defaultName?: string; address?: string } = {}) =>
  parseRuntimeFlags({ added, defaultName: undefined, address: undefined, ...more })

test('the flags define OCI runtimes, shims and containerd', (t) => {
  const address = '/run/other.sock'
  t.deepEqual(
    flags([' gvisor = runsc  --platform=kvm', 'youki', 'kata=io.containerd.kata.v2'], { address })
      .added,
    [
      { kind: 'oci', name: 'gvisor', program: 'runsc', args: ['--platform=kvm'] },
      { kind: 'oci', name: 'youki', program: 'youki', args: [] },
      { kind: 'containerd', name: 'kata', address, shim: 'io.containerd.kata.v2' },
      { kind: 'containerd', name: 'containerd', address, shim: 'io.containerd.runc.v2' },
    ],
  )
  t.like(flags([], { defaultName: 'containerd' }).added, [
    { name: 'containerd', address: '/run/containerd/containerd.sock' },
  ])
  t.deepEqual(flags([]).added, [])
})

test('invalid flags are refused with the reason', (t) => {
  for (const [parse, message] of [
    [() => flags(['/usr/bin/runsc']), /expected NAME=PROGRAM/],
    [() => flags(['a=']), /expected a program's name/],
    [() => flags(['a=bin/runsc']), /absolute path/],
    [() => flags(['a=x', 'a=y']), /used twice/],
    [() => flags(['wasm=x']), /already offers/],
    [() => flags(['a=io.containerd.kata.v2 --debug']), /takes no options/],
    [() => flags([], { defaultName: 'gvisor' }), /register it with --add-runtime gvisor=/],
    [() => flags([], { defaultName: 'wasm' }), /only WebAssembly images/],
    [() => flags([], { address: 'containerd.sock' }), /absolute path of a socket/],
  ] as const) {
    t.throws(parse, { code: 'INVALID_ARGUMENT', message })
  }
})

/** Every added runtime is the executor of plain processes, which lacks some capabilities. */
function open(t: ExecutionContext, options: RuntimeOptions, isInstalled = () => true): Runtimes {
  const runtimes = new Runtimes(
    {
      ...COMPONENTS,
      dataDirectory,
      builtin: () => builtin,
      async open() {
        if (!isInstalled()) throw new Error('it is not installed')
        return { executor: await chooseTestExecutor({ dataDirectory, kind: 'process' }) }
      },
    },
    options,
  )
  t.teardown(() => runtimes[Symbol.asyncDispose]())
  return runtimes
}

async function planFor(runtime: string | undefined): Promise<TaskPlan> {
  const plan = await testPlan({ dataDirectory, rootfs }, { script: 'sleep 600' })
  if (runtime === undefined) return plan
  return { ...plan, task: { ...plan.task, spec: { ...plan.task.spec, RunOptions: { runtime } } } }
}

withContainers(
  'a task stays with its runtime after the daemon has stopped offering it',
  async (t) => {
    const before = open(t, flags(['other'], { defaultName: 'other' }))
    const plan = await planFor(undefined)
    t.teardown(() => before.remove(plan.directory))
    await before.prepare(plan, { signal: timeoutSignal() })
    const { pid } = await before.start(plan)

    const after = open(t, flags([]))
    t.is(await after.nameOf(plan.directory), 'other')
    t.like(await after.inspect(plan.directory), { state: 'running', pid })
    await t.throwsAsync(after.require(plan.directory, 'pause'), { message: /cannot pause/ })
    await after.remove(plan.directory)
    t.false(existsSync(plan.directory))
  },
)

withContainers("a running task's truncated files are named, and it can be stopped", async (t) => {
  const runtimes = open(t, flags(['other']))
  const plan = await planFor('other')
  const { directory } = plan
  t.teardown(() => runtimes.remove(directory))
  await runtimes.prepare(plan, { signal: timeoutSignal() })
  await runtimes.start(plan)
  await writeFile(join(directory, 'userns.json'), '{')
  await t.throwsAsync(runtimes.idMappingOf(directory), {
    message: /userns.json is damaged; restart/,
  })
  await rm(join(directory, 'userns.json'))
  await writeFile(join(directory, 'runtime.json'), '{')
  await t.throwsAsync(runtimes.inspect(directory), { message: /runtime.json is damaged; restart/ })
  await runtimes.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
  t.like(await runtimes.inspect(directory), { state: 'exited' })
})

withContainers('a missing or broken runtime refuses tasks until it works', async (t) => {
  let isInstalled = false
  const runtimes = open(t, flags(['other'], { defaultName: 'other' }), () => isInstalled)
  const state = () => runtimes.describe().runtimes?.[0]?.state
  const prepare = async (name?: string) =>
    runtimes.prepare(await planFor(name), { signal: timeoutSignal() })
  await t.throwsAsync(prepare('kata'), { code: 'INVALID_ARGUMENT', message: /only .*other, wasm/ })
  t.is(state(), 'untried')
  await t.throwsAsync(prepare(), { code: 'UNAVAILABLE', message: /"other" .* not installed/ })
  t.is(state(), 'failed')
  let changes = 0
  runtimes.onChange(() => (changes += 1))
  isInstalled = true
  await until(() => state() === 'ready')
  t.is(changes, 1)
})

withContainers('a later default does not apply to a standalone container', async (t) => {
  const runtimes = open(t, flags(['other'], { defaultName: 'other' }))
  const plan = { ...(await planFor(undefined)), local: {} }
  t.teardown(() => runtimes.remove(plan.directory))
  await runtimes.prepare(plan, { signal: timeoutSignal() })
  t.is(await runtimes.of(plan.directory), builtin)
})

withContainers('the test task of a runtime that is no longer offered is removed', async (t) => {
  const plan = await planFor(undefined)
  const directory = join(dataDirectory, 'runtimes/former/probe', plan.task.id, plan.task.id)
  await mkdir(directory, { recursive: true })
  await builtin.prepare({ ...plan, directory }, { signal: timeoutSignal() })
  await open(t, flags([])).probe()
  t.false((await readdir(join(dataDirectory, 'runtimes'))).includes('former'))
})

/** A runtime that fails each test with the next of `problems`. */
function failing(t: ExecutionContext, problems: string[], onChange = () => {}): AddedRuntime {
  const runtime = new AddedRuntime(
    {
      ...COMPONENTS,
      dataDirectory,
      open: () => Promise.reject(new Error(problems.shift())),
      remove: () => Promise.resolve(),
      onChange,
    },
    { kind: 'oci', name: 'other', program: 'other', args: [] },
  )
  t.teardown(() => runtime.close())
  return runtime
}

test('a failure that only has a new timestamp or PID is not reported again', async (t) => {
  const reported: unknown[] = []
  const problems = ['time="10:00:01Z" pid 98: bad', 'time="10:00:12Z" pid 104: bad', 'worse']
  const runtime = failing(t, [...problems], () => void reported.push(runtime.report.problem))
  for (const _ of problems) await runtime.probe()
  t.deepEqual(reported, [problems[0], problems[2]])
})

test('a task that fails causes a test, unless its settings were refused', async (t) => {
  const runtime = failing(t, ['broken'])
  await runtime.recheck(new SwarmError('INVALID_ARGUMENT', 'no devices'))
  t.is(runtime.report.state, 'untried')
  await runtime.recheck(new SwarmError('RUNTIME_FAILED', 'cannot start'))
  t.is(runtime.report.state, 'failed')
})
