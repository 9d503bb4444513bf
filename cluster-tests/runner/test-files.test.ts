/** Checks how the runner handles test files that fail, and tests that are tagged as long. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { WITHOUT_LONG } from './file-sets.ts'

const ROOT = join(import.meta.dirname, '../..')
const CONFIGURATION = `export default { extensions: ['ts'], files: ['*.test.ts'], workerThreads: false }`

/** Fails on the first run and passes on the second. */
const FLAKY = `import { existsSync, writeFileSync } from 'node:fs'
import test from 'ava'
const marker = import.meta.filename + '.ran'
const isSecond = existsSync(marker)
writeFileSync(marker, '')
test('late', (t) => t.true(isSecond))`
const BROKEN = `import test from 'ava'
test('wrong', (t) => t.fail())`
const STABLE = `import test from 'ava'
test('right', (t) => t.pass())`
const CRASH = `${STABLE}\nprocess.kill(process.pid, 'SIGKILL')`
const TAGGED = `import test from 'ava'
import { LONG_TAG } from '${ROOT}/cluster-tests/runner/file-sets.ts'
import { testUnless } from '${ROOT}/src/base/testing/needs.ts'
test('takes a long walk', (t) => t.pass())
test('runs' + LONG_TAG, (t) => t.fail())
testUnless({ need: 'wings', reason: 'no feathers' })('flies' + LONG_TAG, (t) => t.fail())`

/** Runs these files in a new project. Those whose names start with "listed" may be retried. */
function run(t, sources: Record<string, string>, settings = {}) {
  const cwd = mkdtempSync(join(tmpdir(), 'skein-runner-'))
  t.teardown(() => rmSync(cwd, { recursive: true }))
  const files = Object.keys(sources).map((name) => `${name}.test.ts`)
  const set = { avaArguments: [], isolation: 'process', concurrency: 2, ...settings }
  const script = `import { runFiles } from '${ROOT}/cluster-tests/runner/test-files.ts'
    const set = { ...${JSON.stringify(set)}, files: () => ${JSON.stringify(files)} }
    process.exitCode = Number(!(await runFiles(set, (file) => file.startsWith('listed'))))`
  writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }')
  writeFileSync(join(cwd, 'ava.config.js'), CONFIGURATION)
  writeFileSync(join(cwd, 'run.js'), script)
  symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
  for (const [name, text] of Object.entries(sources))
    writeFileSync(join(cwd, `${name}.test.ts`), text)
  const env = { ...process.env, SKEIN_TEST_MAY_SKIP: '' }
  return spawnSync(process.execPath, ['run.js'], { cwd, env, encoding: 'utf8' })
}

test('a listed file is retried on its own, and only a second failure counts', (t) => {
  const flaky = run(t, { listed: FLAKY, stable: STABLE })
  t.is(flaky.status, 0, flaky.stdout)
  t.regex(flaky.stdout, /\nflaky: listed\.test\.ts passed alone, after: .*late.*\nall passed\n$/)
  const broken = run(t, { listed: BROKEN })
  t.is(broken.status, 1)
  t.regex(broken.stdout, /\nfailed: listed\.test\.ts\n$/)
})

test('a file that is not on the list is not retried', (t) => {
  const { status, stdout } = run(t, { unlisted: FLAKY })
  t.is(status, 1, stdout)
  t.regex(stdout, /\nfailed: unlisted\.test\.ts\n$/)
})

test('a flaky file does not hide a crash among files that share a run', (t) => {
  const sources = { listed: FLAKY, stable: STABLE, crash: CRASH }
  const { status, stdout } = run(t, sources, { isolation: 'none', concurrency: 1 })
  t.is(status, 1, stdout)
  t.regex(stdout, /\nfailed: a run of 2 files, listed\.test\.ts\n$/)
})

test('CI leaves out a long test even if its prerequisite is missing', (t) => {
  const { status, stdout } = run(t, { tagged: TAGGED }, { avaArguments: WITHOUT_LONG })
  t.is(status, 0, stdout)
  t.regex(stdout, /\b1 test passed/)
  t.notRegex(stdout, /flies/)
})

test('files that have not started within the window are left out', (t) => {
  const { status, stdout } = run(t, { broken: BROKEN, crash: CRASH }, { startWindowMs: 0 })
  t.is(status, 0, stdout)
  t.regex(stdout, /\n2 files are left for other runs\n/)
})
