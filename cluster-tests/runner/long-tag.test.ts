/** Checks that the `daemons` suite leaves out the tests that are tagged as too long for CI. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import test from 'ava'

const ROOT = join(import.meta.dirname, '../..')
const AVA = fileURLToPath(new URL('cli.js', import.meta.resolve('ava')))
const CONFIGURATION = `import daemons from '${ROOT}/cluster-tests/daemons.config.js'
export default { ...daemons, files: ['*.test.ts'] }`
const TESTS = `import test from 'ava'
import { LONG_TAG } from '${ROOT}/cluster-tests/on-demand.config.js'
import { testUnless } from '${ROOT}/src/base/testing/needs.ts'
test('takes a long walk', (t) => t.pass())
test('runs' + LONG_TAG, (t) => t.fail())
testUnless({ need: 'wings', reason: 'no feathers' })('flies' + LONG_TAG, (t) => t.fail())`

test('CI leaves out a long test even if its prerequisite is missing', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'skein-long-tag-'))
  t.teardown(() => rmSync(cwd, { recursive: true }))
  writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }')
  writeFileSync(join(cwd, 'ava.config.js'), CONFIGURATION)
  writeFileSync(join(cwd, 'tagged.test.ts'), TESTS)
  symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
  const env = { ...process.env, SKEIN_TEST_MAY_SKIP: '' }
  const { status, stdout } = spawnSync(process.execPath, [AVA], { cwd, env, encoding: 'utf8' })
  t.is(status, 0, stdout)
  t.regex(stdout, /\b1 test passed/)
  t.notRegex(stdout, /flies/)
})
