/** What every executor must let people do with a running task; part of its conformance suite. */
import { text } from 'node:stream/consumers'
import type { ExecProcess, ExecProcessRequest } from '../operations/process-session.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import type { Declare } from '../../base/testing/needs.ts'
import { startTask, untilOutput } from './executor-conformance.ts'
import type { ExecutorPlace } from './executor-conformance.ts'
import { outputConformance } from './output-conformance.ts'

const PLAIN = { env: [], isPrivileged: false, streams: 'all' } as const
const SIZE = { rows: 31, columns: 97 }

function shell(script: string, wishes: Partial<ExecProcessRequest> = {}): ExecProcessRequest {
  return { ...PLAIN, argv: ['sh', '-c', script], ...wishes }
}

/** Resolves when the terminal has shown `wanted`, with all that it has shown. */
async function untilShown({ output }: ExecProcess, wanted: string): Promise<string> {
  let shown = ''
  for await (const chunk of output.iterator({ destroyOnReturn: false })) {
    shown += String(chunk)
    if (shown.includes(wanted)) break
  }
  return shown
}

/** Adds the tests to `test`, as `executorConformance`. */
export function workConformance(test: Declare, name: string, place: () => ExecutorPlace): void {
  outputConformance(test, name, place)

  test(`${name}: a program beside the task has its files, streams and exit code`, async (t) => {
    const { operations } = place().executor
    const script = 'echo here >/tmp/note; echo up; sleep 600'
    const { directory } = await startTask(t, place(), { script, env: ['FROM_SPEC=spec'] })
    await untilOutput(directory, 'up')
    const asked = 'cat; echo "$FROM_SPEC $MORE $(pwd) $(cat note)"; echo bad >&2; exit 7'
    const program = await operations.run(
      directory,
      shell(asked, { env: ['MORE=more'], cwd: '/tmp' }),
    )
    program.input.end('typed ')
    const said = await Promise.all(
      [program.output, program.errors ?? program.output].map((each) => text(each)),
    )
    t.deepEqual(said, ['typed spec more /tmp here\n', 'bad\n'])
    t.is(await program.exitCode, 7)

    const missing = await operations.run(directory, { ...PLAIN, argv: ['no-such-program'] })
    t.true([126, 127].includes(await missing.exitCode))
    t.is(
      (
        await readTextInRoot(await operations.root(directory, { withMounts: true }), '/tmp/note')
      ).trim(),
      'here',
    )
    t.true((await operations.processes(directory)).length > 0)
    const usage = await operations.usage(directory)
    t.true(usage.memoryBytes > 0 && usage.processes > 0)
    await operations.signal(directory, 9)
    await place().executor.wait(directory, { signal: AbortSignal.timeout(60_000) })
    await t.throwsAsync(operations.run(directory, shell('true')), { code: 'FAILED_PRECONDITION' })
  })

  test(`${name}: a program beside the task has a terminal, and ends with it`, async (t) => {
    const { operations } = place().executor
    const { directory } = await startTask(t, place(), { script: 'echo up; sleep 600' })
    await untilOutput(directory, 'up')
    const program = await operations.run(directory, shell('stty size; exec sh', { terminal: SIZE }))
    t.regex(await untilShown(program, '31 97'), /31 97/)
    program.resize({ rows: 12, columns: 34 })
    // The size arrives when the kernel has told it: the shell asks until then.
    program.input.write("until [ \"$(stty size)\" = '12 34' ]; do sleep 0.05; done; echo new'ly'\n")
    t.regex(await untilShown(program, 'newly'), /newly/)
    // One process from its word on, which the signal reaches whatever it does then.
    program.input.write('sh -c \'echo sl"eeps"; exec sleep 600\'\n')
    await untilShown(program, 'sleeps')
    program.input.write('\u0003')
    program.input.write("echo an'swers'\n")
    t.regex(await untilShown(program, 'answers'), /answers/)
    program.hangUp()
  })
}
