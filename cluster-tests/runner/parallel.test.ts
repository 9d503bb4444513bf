/** What `npm test` and the proofs of many files make of a file that fails. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'

const CONFIGURATION = `export default {
  extensions: ['ts'], files: ['src/*.test.ts', 'cluster-tests/*/*.test.ts'], serial: false, workerThreads: false }`
/** Passes when it is run again. */
const UNSTEADY = `import { existsSync, writeFileSync } from 'node:fs'
import test from 'ava'
const isSecond = existsSync('ran')
writeFileSync('ran', '')
test('late', (t) => t.true(isSecond))`
const BROKEN = `import test from 'ava'
test('wrong', (t) => t.fail())`

const STEADY = `import test from 'ava'
test('right', (t) => t.pass())`
const CARELESS = `import test from 'ava'
test('forgets a promise', (t) => { Promise.reject(new Error('lost')); t.pass() })`

/** A folder with an unsteady and a steady file; `run` gives the status and output of a runner. */
function project(t: ExecutionContext, runner: string) {
  const cwd = mkdtempSync(join(tmpdir(), 'skein-side-by-side-'))
  t.teardown(() => rmSync(cwd, { recursive: true }))
  const write = (name: string, text: string): void => writeFileSync(join(cwd, name), text)
  for (const folder of ['cluster-tests/membership', 'src'])
    mkdirSync(join(cwd, folder), { recursive: true })
  write('package.json', '{ "type": "module" }')
  write('ava.config.js', CONFIGURATION)
  write('cluster-tests/membership/unsteady.test.ts', UNSTEADY)
  write('src/steady.test.ts', STEADY)
  symlinkSync(join(import.meta.dirname, '../../node_modules'), join(cwd, 'node_modules'))
  const run = (): readonly [number | null, string] => {
    const words = [join(import.meta.dirname, runner), 'ava.config.js']
    const { status, stdout } = spawnSync(process.execPath, words, { cwd, encoding: 'utf8' })
    return [status, stdout]
  }
  return { write, run }
}

for (const runner of ['parallel.ts', 'suite.ts']) {
  test(`${runner}: a listed file runs again alone, and only a second failure counts`, (t) => {
    const { write, run } = project(t, runner)
    const [status, output] = run()
    t.is(status, 0, output)
    t.regex(
      output,
      /\nunsteady: \S+\/unsteady\.test\.ts passed alone, after: .*late.*\nall passed\n$/,
    )
    write('cluster-tests/membership/broken.test.ts', BROKEN)
    const [second, whole] = run()
    t.is(second, 1)
    t.regex(whole, /\nfailed: cluster-tests\/membership\/broken\.test\.ts\n$/)
  })

  test(`${runner}: a file that is not on the list gets no second run`, (t) => {
    const { write, run } = project(t, runner)
    write('src/unlisted.test.ts', UNSTEADY.replaceAll("'ran'", "'ran-unlisted'"))
    const [status, output] = run()
    t.is(status, 1, output)
    t.regex(output, /\nfailed: src\/unlisted\.test\.ts\n$/)
  })
}

for (const [what, text] of [
  ['a lost rejection', CARELESS],
  ['a crash', `${STEADY}\nprocess.kill(process.pid, 'SIGKILL')`],
] as const) {
  test(`suite.ts: an unsteady file does not hide ${what} in another`, (t) => {
    const { write, run } = project(t, 'suite.ts')
    write('cluster-tests/membership/other.test.ts', text)
    const [status, output] = run()
    t.is(status, 1, output)
  })
}
