/** Tests that every executor delivers all of a task's output, however slowly it is read. */
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import type { ProcessSession } from '../operations/process-session.ts'
import type { DeclareTest } from '../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { logLimits } from '../output/log-limits.ts'
import { LogRotation } from '../output/log-rotation.ts'
import { TaskFiles } from '../shared/task-files.ts'
import type { LogLine } from '../output/task-log.ts'
import { readLines } from './log-lines.ts'
import { readOutput, startTask } from './executor-conformance.ts'
import type { ExecutorFixture, Limitations } from './executor-conformance.ts'
import { testPlan, type PlanOptions } from './test-plans.ts'
import { IDLE, type Program } from './test-programs.ts'
import { requireCapability } from '../classes/runtimes.ts'

const KILL = { signalName: 'SIGKILL', graceMs: 0 }
const TERMINAL = {
  env: [],
  isPrivileged: false,
  streams: 'output',
  terminal: { rows: 24, columns: 80 },
} as const

/** Declares the tests; see `executorConformance`. */
export function outputConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
  lacks: Limitations = [],
): void {
  attachTests(test, name, fixture)
  if (!lacks.includes('exec')) terminalTests(test, name, fixture)
  rotationTests(test, name, fixture)
}

function attachTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a slow client gets every byte, even if the task ignores its input`, async (t) => {
    const program: Program = [
      ['write-zeros', 9_000_000],
      ['write-byte', 255],
    ]
    const session = await startAttached(t, fixture(), { program, container: { OpenStdin: true } })
    session.input.on('error', () => {}).write(Buffer.alloc(1_000_000))
    await untilFull(session.output)
    const bytes = await readAll(session.output)
    t.is(bytes.length, 9_000_001)
    t.is(bytes.toString('latin1', 9_000_000), '\u00FF')
  })

  test(`${name}: a task can be killed and removed while its client is not reading`, async (t) => {
    const { executor } = fixture()
    const program: Program = [['write-zeros', 9_000_000], IDLE]
    const { directory, output } = await startAttached(t, fixture(), { program })
    await untilFull(output)
    await executor.stop(directory, KILL)
    t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 137)
    const logged = (await readOutput(directory)).join('').replaceAll(/[^\0]/g, '')
    await executor.remove(directory)
    t.is((await readAll(output)).length, logged.length)
  })
}

function terminalTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a terminal exec delivers its last bytes and never blocks a kill`, async (t) => {
    const { executor } = fixture()
    const { directory } = await startTask(t, fixture(), { script: 'sleep 600' })
    const finite = ['head', '-c', '500000', '/dev/zero']
    const { output } = await requireCapability(executor, 'exec').exec(directory, {
      ...TERMINAL,
      argv: finite,
    })
    await untilFull(output)
    t.is((await buffer(output)).length, 500_000)
    const endless = await requireCapability(executor, 'exec').exec(directory, {
      ...TERMINAL,
      argv: ['cat', '/dev/zero'],
    })
    await untilFull(endless.output)
    await executor.stop(directory, KILL)
    t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 137)
    endless.hangUp()
  })
}

function rotationTests(test: DeclareTest, name: string, fixture: () => ExecutorFixture): void {
  test(`${name}: a log keeps its newest lines, and a follower sees each line once`, async (t) => {
    const { executor } = fixture()
    const program = [0, 10_000, 20_000, 30_000, 40_000].flatMap((first): Program => [
      ['print-numbers', first, first + 9999],
      ['sleep', 30],
    ])
    const plan = await testPlan(fixture(), { program })
    t.teardown(() => executor.remove(plan.directory))
    await executor.prepare(plan, { signal: timeoutSignal() })
    const files = new TaskFiles(plan.directory)
    const components = {
      clock: systemClock,
      log: silentLogger,
      readers: executor.logs.readers,
    }
    const limits = logLimits({ Options: { 'max-size': '4k', 'max-file': '3' } })
    const rotation = new LogRotation(components, files, limits)
    const isFinished = async (): Promise<boolean> => (await files.readExit()) !== undefined
    const follower = readLines(files, { follow: true }, { ...components, isFinished })
    const followed: Promise<LogLine[]> = Readable.from(follower).toArray()
    await rotation.rotateWhile(async () => {
      await executor.start(plan)
      await executor.wait(plan.directory, { signal: timeoutSignal() })
    })
    const all = Array.from({ length: 50_000 }, (_, index) => String(index).padStart(5, '0'))
    t.true((await followed).map(({ line }) => line).join() === all.join())

    await rotation.finish()
    await executor.release(plan.directory)
    const retained = (await readOutput(plan.directory)).map((line) => line.slice('stdout:'.length))
    // The oldest line may have lost its beginning.
    t.deepEqual(retained.slice(1), all.slice(1 - retained.length))
    // conmon adds 45 bytes to each line; raw logs add nothing.
    t.true(retained.length > 7000 / 51 && retained.length < 13_500 / 6, `${retained.length} lines`)
    t.true(diskBytes(files) < 290_000, `${diskBytes(files)} bytes`)
  })
}

async function startAttached(
  t: ExecutionContext,
  fixture: ExecutorFixture,
  options: PlanOptions,
): Promise<ProcessSession & { readonly directory: string }> {
  const { executor } = fixture
  const plan = await testPlan(fixture, options)
  t.teardown(() => executor.remove(plan.directory))
  await executor.prepare(plan, { signal: timeoutSignal() })
  const attached = requireCapability(executor, 'attach').attachAtStart(
    plan.directory,
    timeoutSignal(),
  )
  await executor.start(plan)
  const session = await attached
  t.teardown(() => session.hangUp())
  session.errors?.resume()
  return { ...session, directory: plan.directory }
}

/** Resolves when the stream's buffer is full, without consuming any of it. */
async function untilFull(stream: Readable): Promise<void> {
  stream.read(0)
  await until('a full buffer', () => stream.readableLength >= stream.readableHighWaterMark)
}

/**
 * Reads a stream to its end. It also polls with a timer, because conmon's socket does not keep the
 * test process alive.
 */
async function readAll(stream: Readable): Promise<Buffer> {
  const [bytes] = await Promise.all([
    buffer(stream),
    until('the end of the stream', () => !stream.readable),
  ])
  return bytes
}

function diskBytes(files: TaskFiles): number {
  const numbered = readdirSync(files.logDirectory).map((name) => join(files.logDirectory, name))
  return [...numbered, files.rawLog('stdout')]
    .map((path) => statSync(path, { throwIfNoEntry: false })?.blocks ?? 0)
    .reduce((sum, blocks) => sum + blocks * 512, 0)
}
