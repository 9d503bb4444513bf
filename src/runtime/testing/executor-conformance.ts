/** The conformance suite that every executor's tests run. */
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { WAIT_TIMEOUT_MS, timeoutSignal, until } from '../../base/testing/until.ts'
import { systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import type { DeclareTest } from '../../base/testing/needs.ts'
import type { CheckResult, Executor, InjectedFile, TaskPlan } from '../executor.ts'
import { replaceNameservers } from '../shared/resolver-file.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { readLines } from './log-lines.ts'
import { testPlan, type PlanFixture, type PlanOptions } from './test-plans.ts'
import { STAYS_UP, type Program, type Step } from './test-programs.ts'
import { requireCapability } from '../classes/runtimes.ts'

/** An executor under test, with its directories. */
export interface ExecutorFixture extends PlanFixture {
  readonly executor: Executor
}

/** What the tasks of a runtime cannot do. The tests that depend on it are left out. */
export type Limitations = readonly ('exec' | 'signal handlers' | 'resolv.conf')[]

/** Returns all of a task's output lines as `stream:text`. */
export async function readOutput(directory: string): Promise<string[]> {
  const components = { clock: systemClock, isFinished: () => Promise.resolve(true) }
  const lines: string[] = []
  for await (const { stream, line } of readLines(new TaskFiles(directory), {}, components)) {
    lines.push(`${stream}:${line}`)
  }
  return lines
}

/** Prepares and starts a task, which is removed when the test ends. */
export async function startTask(
  t: ExecutionContext,
  fixture: ExecutorFixture,
  options: PlanOptions,
): Promise<TaskPlan> {
  const plan = await testPlan(fixture, options)
  t.teardown(() => fixture.executor.remove(plan.directory))
  await fixture.executor.prepare(plan, { signal: timeoutSignal() })
  await fixture.executor.start(plan)
  return plan
}

/** Runs a task to completion and returns its output and exit code. */
export async function runTask(
  t: ExecutionContext,
  fixture: ExecutorFixture,
  options: PlanOptions,
): Promise<{ readonly output: string[]; readonly exitCode: number | undefined }> {
  const plan = await startTask(t, fixture, options)
  const { exitCode } = await fixture.executor.wait(plan.directory, { signal: timeoutSignal() })
  return { output: await readOutput(plan.directory), exitCode }
}

/** Resolves when the task has printed `line`. */
export async function untilOutput(directory: string, line: string): Promise<void> {
  const signal = timeoutSignal()
  const components = { clock: systemClock, isFinished: () => Promise.resolve(signal.aborted) }
  const query = { follow: true, signal }
  for await (const entry of readLines(new TaskFiles(directory), query, components)) {
    if (entry.line === line) return
  }
  throw new Error(`task in ${directory} ended without printing "${line}"`)
}

/**
 * Declares the suite's tests. `name` prefixes their titles, and `fixture` is called by each test.
 */
export function executorConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
  lacks: Limitations = [],
): void {
  lifecycleTests(test, name, fixture)
  waitTests(test, name, fixture)
  fileTests(test, name, fixture)
  if (!lacks.includes('signal handlers')) stopTests(test, name, fixture)
  if (lacks.includes('exec')) return
  if (!lacks.includes('resolv.conf')) resolverTests(test, name, fixture)
  checkTests(test, name, fixture)
  checkEndTests(test, name, fixture)
}

function lifecycleTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: the environment, output streams and exit code are passed through`, async (t) => {
    const program: Program = [
      ['print-variable', 'FROM_IMAGE'],
      ['print-variable', 'FROM_SPEC'],
      ['print-error', 'problem'],
      ['exit', 42],
    ]
    const { output, exitCode } = await runTask(t, fixture(), { program, env: ['FROM_SPEC=it is'] })
    t.deepEqual(output.toSorted(), ['stderr:problem', 'stdout:it is', 'stdout:yes'])
    t.is(exitCode, 42)
  })

  test(`${name}: inspect reports a task as absent, then running, then exited`, async (t) => {
    const { executor } = fixture()
    const plan = await testPlan(fixture(), { program: STAYS_UP })
    t.teardown(() => executor.remove(plan.directory))
    t.is((await executor.inspect(plan.directory)).state, 'absent')
    await executor.prepare(plan, { signal: timeoutSignal() })
    const { pid } = await executor.start(plan)
    await untilOutput(plan.directory, 'up')
    const presence = await executor.inspect(plan.directory)
    t.is(presence.state, 'running')
    t.is(presence.state === 'running' ? presence.pid : 0, pid)
    await executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    t.deepEqual(await executor.inspect(plan.directory), {
      state: 'exited',
      exit: { exitCode: 137, outOfMemory: false },
    })
  })

  test(`${name}: output outlives release; release and remove are idempotent`, async (t) => {
    const { executor } = fixture()
    const plan = await startTask(t, fixture(), { program: [['print', 'kept']] })
    await executor.wait(plan.directory, { signal: timeoutSignal() })
    await executor.release(plan.directory)
    await executor.release(plan.directory)
    t.deepEqual(await readOutput(plan.directory), ['stdout:kept'])
    t.is((await executor.inspect(plan.directory)).state, 'exited')
    await executor.remove(plan.directory)
    await executor.remove(plan.directory)
    t.is((await executor.inspect(plan.directory)).state, 'absent')
  })

  test(`${name}: prepare can be repeated after an interruption`, async (t) => {
    const { executor } = fixture()
    const plan = await testPlan(fixture(), { program: [['exit', 5]] })
    t.teardown(() => executor.remove(plan.directory))
    await executor.prepare(plan, { signal: timeoutSignal() })
    await executor.prepare(plan, { signal: timeoutSignal() })
    await executor.start(plan)
    t.is((await executor.wait(plan.directory, { signal: timeoutSignal() })).exitCode, 5)
  })
}

function waitTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: aborting a wait rejects all waiters and leaves the task running`, async (t) => {
    const plan = await startTask(t, fixture(), { program: STAYS_UP })
    await untilOutput(plan.directory, 'up')
    const controller = new AbortController()
    const waits = [1, 2].map(() =>
      fixture().executor.wait(plan.directory, { signal: controller.signal }),
    )
    controller.abort(new Error('enough'))
    for (const wait of waits) await t.throwsAsync(wait)
    t.is((await fixture().executor.inspect(plan.directory)).state, 'running')
  })
}

function buildFile(path: string, text: string, isSecret = false): InjectedFile {
  return { path, uid: 0, gid: 0, mode: 0o440, content: new TextEncoder().encode(text), isSecret }
}

function fileTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: configs and secrets are files, and secrets stay off disk`, async (t) => {
    const marker = `secret-${systemRandom.integer(1e9)}`
    const config = buildFile('/link/new/app.conf', 'port 1\n')
    const files = [config, buildFile('/run/secrets/db', marker, true)]
    const printConfig: Step = ['print-file', '/etc/new/app.conf']
    if (name.endsWith('copy')) {
      const message = /^secrets: this node cannot mount/
      await t.throwsAsync(startTask(t, fixture(), { files }), { code: 'INVALID_ARGUMENT', message })
      const { output } = await runTask(t, fixture(), { program: [printConfig], files: [config] })
      t.deepEqual(output, ['stdout:port 1'])
      return
    }
    const program: Program = [printConfig, ['print-size', '/run/secrets/db'], ...STAYS_UP]
    const plan = await startTask(t, fixture(), { program, files })
    await untilOutput(plan.directory, 'up')
    const expected = ['stdout:port 1', `stdout:${marker.length}`, 'stdout:up']
    t.deepEqual(await readOutput(plan.directory), expected)
    const onDisk = readdirSync(plan.directory, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .filter((entry) => readFileSync(join(entry.parentPath, entry.name)).includes(marker))
    t.deepEqual(onDisk, [])
    const memory = readFileSync(join(plan.directory, 'memory'), 'utf8')
    t.true(existsSync(memory))
    await fixture().executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    await fixture().executor.release(plan.directory)
    t.false(existsSync(memory))
  })
}

function resolverTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a running task sees a change of its resolv.conf`, async (t) => {
    const find = 'grep 192.0.2.53 /etc/resolv.conf'
    const script = `${find}; echo up; until ${find}; do sleep 0.1; done`
    const { directory } = await startTask(t, fixture(), { script })
    await untilOutput(directory, 'up')
    await replaceNameservers(directory, ['192.0.2.53'])
    await fixture().executor.wait(directory, { signal: timeoutSignal() })
    t.deepEqual(await readOutput(directory), ['stdout:up', 'stdout:nameserver 192.0.2.53'])
  })
}

function stopTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: the stop signal is delivered and its handler’s exit code kept`, async (t) => {
    const script = 'trap "echo bye; exit 3" TERM; echo up; while :; do sleep 0.05; done'
    const plan = await startTask(t, fixture(), { script })
    await untilOutput(plan.directory, 'up')
    await fixture().executor.stop(plan.directory, { signalName: 'SIGTERM', graceMs: 10_000 })
    const exit = await fixture().executor.wait(plan.directory, { signal: timeoutSignal() })
    t.is(exit.exitCode, 3)
    t.deepEqual(await readOutput(plan.directory), ['stdout:up', 'stdout:bye'])
  })

  test(`${name}: ignoring the stop signal leads to SIGKILL after the grace period`, async (t) => {
    const script = 'trap "" TERM; echo up; while :; do sleep 0.05; done'
    const plan = await startTask(t, fixture(), { script })
    await untilOutput(plan.directory, 'up')
    const before = systemClock.monotonicMs()
    await fixture().executor.stop(plan.directory, { signalName: 'SIGTERM', graceMs: 300 })
    t.true(systemClock.monotonicMs() - before >= 290)
    const exit = await fixture().executor.wait(plan.directory, { signal: timeoutSignal() })
    t.is(exit.exitCode, 137)
  })
}

/** Starts a task, waits until it is up and runs its health check once. */
async function checkOnce(
  t: ExecutionContext,
  fixture: ExecutorFixture,
  options: PlanOptions & { readonly timeoutMs?: number; readonly signal?: AbortSignal },
): Promise<{ readonly plan: TaskPlan; readonly result: CheckResult }> {
  const { timeoutMs = WAIT_TIMEOUT_MS, signal, ...planOptions } = options
  const plan = await startTask(t, fixture, { script: 'echo up; sleep 600', ...planOptions })
  await untilOutput(plan.directory, 'up')
  const limits = { timeoutMs, signal: signal ?? timeoutSignal() }
  return {
    plan,
    result: await requireCapability(fixture.executor, 'exec').check(plan.directory, limits),
  }
}

/**
 * Waits until no process has `marker` as its last argument. A killed process takes a moment to
 * disappear.
 */
function untilProcessesExit(marker: string): Promise<void> {
  const hasArgument = (pid: string): boolean => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').endsWith(`${marker}\0`)
    } catch {
      // The entry is not a process, or the process has exited.
      return false
    }
  }
  return until(
    `all processes with the argument ${marker} to exit`,
    () => !readdirSync('/proc').some(hasArgument),
  )
}

function checkTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a check sees the task’s environment, directory, user and files`, async (t) => {
    const script = 'echo "$(pwd) $(id -u) $FROM_SPEC"; echo up; sleep 600'
    const printMode = 'stat -c "mode %a" /etc/app.conf'
    const check = `echo "$(pwd) $(id -u) $FROM_SPEC"; echo $FROM_IMAGE >&2; ${printMode}; exit 7`
    const files = [buildFile('/etc/app.conf', '')]
    const options = { script, check, files, env: ['FROM_SPEC=it is'] }
    const { plan, result } = await checkOnce(t, fixture(), options)
    t.is(result.exitCode, 7)
    const [taskLine = ''] = await readOutput(plan.directory)
    const lines = result.output.trim().split('\n')
    t.deepEqual(lines.toSorted(), [taskLine.replace('stdout:', ''), 'mode 440', 'yes'])
    t.true(result.hasExited())
  })
}

function checkEndTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a check that times out is killed together with its children`, async (t) => {
    const seconds = String(1e6 + systemRandom.integer(1e6))
    const check = `echo begun; sleep ${seconds} & sleep ${seconds}`
    let [timeoutMs, last] = [1_500, await checkOnce(t, fixture(), { check, timeoutMs: 1_500 })]
    // A busy machine may need longer to start the check.
    while (!last.result.output.endsWith('begun\n') && timeoutMs < WAIT_TIMEOUT_MS) {
      timeoutMs *= 4
      last = await checkOnce(t, fixture(), { check, timeoutMs })
    }
    const { plan, result } = last
    t.is(result.exitCode, undefined)
    t.is(result.output, `Health check exceeded timeout (${timeoutMs / 1000}s): begun\n`)
    t.true(result.hasExited())
    await untilProcessesExit(seconds)
    t.is((await fixture().executor.inspect(plan.directory)).state, 'running')
  })

  test(`${name}: a check’s background processes are killed and do not delay it`, async (t) => {
    const seconds = String(1e6 + systemRandom.integer(1e6))
    // runc itself waits until every process has closed the check's output.
    const redirection = fixture().executor.name.startsWith('runc') ? '>/dev/null 2>&1' : ''
    const check = `sleep ${seconds} ${redirection} & echo well`
    const { result } = await checkOnce(t, fixture(), { check })
    t.is(result.exitCode, 0)
    t.is(result.output, 'well\n')
    await untilProcessesExit(seconds)
  })

  test(`${name}: a check’s output is read to the end but truncated to the limit`, async (t) => {
    const { result } = await checkOnce(t, fixture(), { check: 'yes | head -n 500000; exit 3' })
    t.is(result.exitCode, 3)
    t.is(result.output, `${'y\n'.repeat(2048)}...`)
  })

  test(`${name}: a cancelled check ends promptly, and checking an exited task fails`, async (t) => {
    const seconds = String(1e6 + systemRandom.integer(1e6))
    // Only the cancellation can end this check within the test's duration.
    const options = {
      check: `sleep ${seconds}`,
      signal: AbortSignal.timeout(500),
      timeoutMs: 600_000,
    }
    const { plan, result } = await checkOnce(t, fixture(), options)
    t.is(result.exitCode, undefined)
    await untilProcessesExit(seconds)
    const { executor } = fixture()
    await executor.stop(plan.directory, { signalName: 'KILL', graceMs: 0 })
    const afterExit = await requireCapability(executor, 'exec').check(plan.directory, {
      timeoutMs: 5_000,
      signal: timeoutSignal(),
    })
    t.not(afterExit.exitCode, 0)
  })
}
