/** Conformance tests for the operations that every executor must support on a running task. */
import { text } from 'node:stream/consumers'
import type { ExecProcess, ExecProcessRequest } from '../operations/process-session.ts'
import { startFailureExitCode } from '../../formats/start-failure.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import type { DeclareTest } from '../../base/testing/needs.ts'
import { startTask, untilOutput, type ExecutorFixture } from './executor-conformance.ts'
import { outputConformance } from './output-conformance.ts'
import { requireCapability } from '../classes/runtimes.ts'

const DEFAULT_REQUEST = { env: [], isPrivileged: false, streams: 'all' } as const
const SIZE = { rows: 31, columns: 97 }
/** Enough concurrent commands for some to exit before their output has been read. */
const QUICK_COMMANDS = 30

function shell(script: string, overrides: Partial<ExecProcessRequest> = {}): ExecProcessRequest {
  return { ...DEFAULT_REQUEST, argv: ['sh', '-c', script], ...overrides }
}

/** Waits until the terminal has printed `expected`, and returns everything it printed. */
async function untilPrinted({ output }: ExecProcess, expected: string): Promise<string> {
  let printedSoFar = ''
  for await (const chunk of output.iterator({ destroyOnReturn: false })) {
    printedSoFar += String(chunk)
    if (printedSoFar.includes(expected)) break
  }
  return printedSoFar
}

/** Declares the tests; see `executorConformance`. */
export function operationsConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
): void {
  outputConformance(test, name, fixture)
  terminalConformance(test, name, fixture)

  test(`${name}: an exec process has the task’s files, streams and an exit code`, async (t) => {
    const operations = requireCapability(fixture().executor, 'exec')
    const script = 'echo here >/tmp/note; echo up; sleep 600'
    const { directory } = await startTask(t, fixture(), { script, env: ['FROM_SPEC=spec'] })
    await untilOutput(directory, 'up')
    const command = 'cat; echo "$FROM_SPEC $MORE $(pwd) $(cat note)"; echo bad >&2; exit 7'
    const exec = await operations.exec(
      directory,
      shell(command, { env: ['MORE=more'], cwd: '/tmp' }),
    )
    exec.input.end('typed ')
    const printed = await Promise.all(
      [exec.output, exec.errors ?? exec.output].map((stream) => text(stream)),
    )
    t.deepEqual(printed, ['typed spec more /tmp here\n', 'bad\n'])
    t.is(await exec.exitCode, 7)

    const missing = operations.exec(directory, { ...DEFAULT_REQUEST, argv: ['no-such-program'] })
    const missingCode = missing.then(
      ({ exitCode }) => exitCode,
      (error: Error) => startFailureExitCode(error.message),
    )
    t.is(await missingCode, 127)
    t.is(
      (
        await readTextInRoot(
          await requireCapability(fixture().executor, 'copy').root(directory, { withMounts: true }),
          '/tmp/note',
        )
      ).trim(),
      'here',
    )
    const stats = requireCapability(fixture().executor, 'stats')
    t.true((await stats.processes(directory)).length > 0)
    const usage = await stats.usage(directory)
    t.true(usage.memoryBytes > 0 && usage.processes > 0)
    await fixture().executor.signal(directory, 9)
    await fixture().executor.wait(directory, { signal: AbortSignal.timeout(60_000) })
    await t.throwsAsync(operations.exec(directory, shell('true')), { code: 'FAILED_PRECONDITION' })
  })

  test(`${name}: an exec process can open its streams by path`, async (t) => {
    const operations = requireCapability(fixture().executor, 'exec')
    const { directory } = await startTask(t, fixture(), { script: 'echo up; sleep 600' })
    await untilOutput(directory, 'up')
    // The streams' paths lead through /proc, which a task in a copied root does not have.
    const script = '[ -d /proc/self ] || exit 9; cat /dev/stdin >/dev/stdout; echo bad >/dev/stderr'
    const exec = await operations.exec(directory, shell(script))
    exec.input.end('typed')
    const printed = await Promise.all([text(exec.output), text(exec.errors ?? exec.output)])
    t.deepEqual(printed, (await exec.exitCode) === 9 ? ['', ''] : ['typed', 'bad\n'])
  })
}

function terminalConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
): void {
  test(`${name}: an exec process’s terminal supports resizing and Ctrl-C`, async (t) => {
    const operations = requireCapability(fixture().executor, 'exec')
    const { directory } = await startTask(t, fixture(), { script: 'echo up; sleep 600' })
    await untilOutput(directory, 'up')
    // crun sets the size while the process is starting, but before any input can reach it.
    const script = 'read -r line; stty size; exec sh'
    const exec = await operations.exec(directory, shell(script, { terminal: SIZE }))
    exec.input.write('\n')
    t.regex(await untilPrinted(exec, '31 97'), /31 97/)
    exec.resize({ rows: 12, columns: 34 })
    // Resizing is asynchronous, so the shell polls until the new size arrives.
    exec.input.write("until [ \"$(stty size)\" = '12 34' ]; do sleep 0.05; done; echo new'ly'\n")
    t.regex(await untilPrinted(exec, 'newly'), /newly/)
    // After printing, the command is a single process, so Ctrl-C reaches it whether or not it has
    // run `exec` yet.
    exec.input.write('sh -c \'echo sl"eeps"; exec sleep 600\'\n')
    await untilPrinted(exec, 'sleeps')
    exec.input.write('\u0003')
    exec.input.write("echo an'swers'\n")
    t.regex(await untilPrinted(exec, 'answers'), /answers/)
    exec.hangUp()
  })

  test(`${name}: a terminal delivers the output of commands that exit immediately`, async (t) => {
    const operations = requireCapability(fixture().executor, 'exec')
    const { directory } = await startTask(t, fixture(), { script: 'sleep 600' })
    const outputs = Array.from({ length: QUICK_COMMANDS }, async () => {
      const { output } = await operations.exec(directory, shell('echo hi', { terminal: SIZE }))
      return (await text(output)).trim()
    })
    t.deepEqual(new Set(await Promise.all(outputs)), new Set(['hi']))
  })

  test(`${name}: a terminal session follows its process, not its descriptors`, async (t) => {
    const operations = requireCapability(fixture().executor, 'exec')
    const { directory } = await startTask(t, fixture(), { script: 'sleep 600' })
    const closesStreams = 'exec <&- >&- 2>&-; sleep 0.2'
    const leavesReader = 'trap "" HUP; cat <&1 & true'
    for (const script of [closesStreams, leavesReader]) {
      const exec = await operations.exec(directory, shell(`${script}; exit 5`, { terminal: SIZE }))
      t.deepEqual([await text(exec.output), await exec.exitCode], ['', 5], script)
    }
  })
}
