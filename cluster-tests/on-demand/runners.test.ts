/** Checks how the two runners, `suite.ts` and `parallel.ts`, handle a test file that fails. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'

const CONFIGURATION = `export default {
  extensions: ['ts'], files: ['src/*.test.ts', 'cluster-tests/*/*.test.ts'], serial: false, workerThreads: false }`
/** Fails on the first run and passes on the second. */
const FLAKY = `import { existsSync, writeFileSync } from 'node:fs'
import test from 'ava'
const isSecond = existsSync('ran')
writeFileSync('ran', '')
test('late', (t) => t.true(isSecond))`
const BROKEN = `import test from 'ava'
test('wrong', (t) => t.fail())`

const STABLE = `import test from 'ava'
test('right', (t) => t.pass())`
const UNHANDLED_REJECTION = `import test from 'ava'
test('forgets a promise', (t) => { Promise.reject(new Error('lost')); t.pass() })`

/** Creates a project with one flaky and one stable file. `run` returns the runner's status and output. */
function createProject(t: ExecutionContext, runner: string) {
  const cwd = mkdtempSync(join(tmpdir(), 'skein-runner-'))
  t.teardown(() => rmSync(cwd, { recursive: true }))
  const write = (name: string, text: string): void => writeFileSync(join(cwd, name), text)
  for (const folder of ['cluster-tests/membership', 'src'])
    mkdirSync(join(cwd, folder), { recursive: true })
  write('package.json', '{ "type": "module" }')
  write('ava.config.js', CONFIGURATION)
  write('cluster-tests/membership/flaky.test.ts', FLAKY)
  write('src/stable.test.ts', STABLE)
  symlinkSync(join(import.meta.dirname, '../../node_modules'), join(cwd, 'node_modules'))
  const run = (): readonly [number | null, string] => {
    const args = [join(import.meta.dirname, '../runner', runner), 'ava.config.js']
    const { status, stdout } = spawnSync(process.execPath, args, { cwd, encoding: 'utf8' })
    return [status, stdout]
  }
  return { write, run }
}

for (const runner of ['parallel.ts', 'suite.ts']) {
  test(`${runner}: a listed file is retried on its own, and only a second failure counts`, (t) => {
    const { write, run } = createProject(t, runner)
    const [status, output] = run()
    t.is(status, 0, output)
    t.regex(output, /\nflaky: \S+\/flaky\.test\.ts passed alone, after: .*late.*\nall passed\n$/)
    write('cluster-tests/membership/broken.test.ts', BROKEN)
    const [secondStatus, secondOutput] = run()
    t.is(secondStatus, 1)
    t.regex(secondOutput, /\nfailed: cluster-tests\/membership\/broken\.test\.ts\n$/)
  })

  test(`${runner}: a file that is not on the list is not retried`, (t) => {
    const { write, run } = createProject(t, runner)
    write('src/unlisted.test.ts', FLAKY.replaceAll("'ran'", "'ran-unlisted'"))
    const [status, output] = run()
    t.is(status, 1, output)
    t.regex(output, /\nfailed: src\/unlisted\.test\.ts\n$/)
  })
}

for (const [problem, text] of [
  ['an unhandled rejection', UNHANDLED_REJECTION],
  ['a crash', `${STABLE}\nprocess.kill(process.pid, 'SIGKILL')`],
] as const) {
  test(`suite.ts: a flaky file does not hide ${problem} in another file`, (t) => {
    const { write, run } = createProject(t, 'suite.ts')
    write('cluster-tests/membership/other.test.ts', text)
    const [status, output] = run()
    t.is(status, 1, output)
  })
}
