/** Runs generated groups with the settings of the unit tests. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import test from 'ava'

const ROOT = join(import.meta.dirname, '../..')
const AVA = fileURLToPath(new URL('cli.js', import.meta.resolve('ava')))
const CONFIGURATION = `import unit from '${ROOT}/cluster-tests/unit.config.js'
export default { ...unit, require: [], timeout: '60s' }`

/** Each group waits for the other one to start, and then fails a test that has a slow teardown. */
const firstFile = (name: string, other: string) => `import test from 'ava'
import { existsSync, writeFileSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { until } from '${ROOT}/src/base/testing/until.ts'
test('first', async (t) => {
  t.teardown(async () => (globalThis.isTornDown = await setImmediate(true)))
  writeFileSync('${name}', '')
  await until(() => existsSync('${other}'))
  t.fail()
})`
const SECOND_FILE = `import test from 'ava'
test('second', (t) => t.true(globalThis.isTornDown))`

test('groups run concurrently, and their tests one at a time, even after a failure', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'skein-groups-'))
  t.teardown(() => rmSync(cwd, { recursive: true }))
  writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }')
  writeFileSync(join(cwd, 'ava.config.js'), CONFIGURATION)
  symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
  for (const [name, other] of Object.entries({ left: 'right', right: 'left' })) {
    const folder = join(cwd, 'src', name)
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, 'a.test.ts'), firstFile(name, other))
    writeFileSync(join(folder, 'b.test.ts'), SECOND_FILE)
  }
  const { status, stdout } = spawnSync(process.execPath, [AVA, '--tap'], { cwd, encoding: 'utf8' })
  t.is(status, 1)
  t.deepEqual(stdout.match(/(?<=^ok \d+ - ).*/gm)?.toSorted(), ['left › second', 'right › second'])
  t.regex(stdout, /^# fail 2$/m)
})
