import { execFile } from 'node:child_process'
import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'

const AVA = fileURLToPath(new URL('cli.js', import.meta.resolve('ava')))
const CONFIGURATION = `import { countSkips } from '${resolve(import.meta.dirname, 'skip-count.ts')}'
export default { files: ['*.test.js'], environmentVariables: countSkips(), workerThreads: false }`
const TESTS = `import { testUnless } from '${resolve(import.meta.dirname, 'needs.ts')}'
const body = (t) => t.pass()
testUnless(undefined)('at home', body)
testUnless({ need: 'wings', reason: 'no feathers\\n here' })('in the air', body)
testUnless({ need: 'wings', reason: 'no feathers\\n here' }).serial('high in the air', body)
testUnless({ need: 'fins', reason: 'no sea' })('in the sea', body)`

/** Runs tests with missing prerequisites, with `maySkip` as `SKEIN_TEST_MAY_SKIP`. */
async function runTests(
  t: ExecutionContext,
  maySkip: string | undefined,
): Promise<{ readonly code: number; readonly output: string }> {
  const folder = await mkdtemp(join(tmpdir(), 'skein-needs-'))
  t.teardown(() => rm(folder, { recursive: true }))
  await writeFile(join(folder, 'package.json'), '{ "type": "module" }')
  await writeFile(join(folder, 'ava.config.js'), CONFIGURATION)
  await writeFile(join(folder, 'missing.test.js'), TESTS)
  await symlink(resolve('node_modules'), join(folder, 'node_modules'))
  const { SKEIN_TEST_MAY_SKIP: _, ...rest } = process.env
  const env = maySkip === undefined ? rest : { ...rest, SKEIN_TEST_MAY_SKIP: maySkip }
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [AVA], { cwd: folder, env })
    return { code: 0, output: stdout }
  } catch (error) {
    const { code, stdout } = error as { readonly code: number; readonly stdout: string }
    return { code, output: stdout }
  }
}

test('a test with a missing prerequisite is skipped with the reason, and counted', async (t) => {
  const { code, output } = await runTests(t, undefined)
  t.is(code, 0, output)
  t.regex(output, /\[skip\] in the air \(needs wings: no feathers here\)/)
  t.regex(output, /1 test passed\n\s+3 tests skipped/)
  t.regex(output, /3 skipped, .*\n +2 need wings: no feathers here\n +1 need fins: no sea\n/)
})

test('a missing prerequisite that SKEIN_TEST_MAY_SKIP does not name fails the run', async (t) => {
  const partlyAllowed = await runTests(t, 'hands,wings')
  t.is(partlyAllowed.code, 1)
  t.regex(partlyAllowed.output, /1 test failed/)
  t.regex(partlyAllowed.output, /does not name "fins"/)
  t.regex((await runTests(t, '')).output, /3 tests failed/)
  t.is((await runTests(t, 'fins,wings')).code, 0)
})
