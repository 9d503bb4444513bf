/** Tests the command line for systemd-run. A plain directory stands in for the scope's cgroup. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { inScope } from './task-scope.ts'

const SCOPE = { taskId: 't', description: 'web', directory: '/', graceMs: 0 }
const WORDS = ['$$', '$HOME', 'a${PATH}b', 'pa$$word']

for (const [version, help, expected] of [
  ['253 and older', '     --scope\n', []],
  ['254 and later', '     --expand-environment=BOOL\n', ['--expand-environment=no']],
] as const) {
  test(`dollar signs reach the task under systemd ${version}`, async (t) => {
    await using directory = await temporaryDirectory()
    const argv = inScope(SCOPE, ['printf', '%s\n', ...WORDS], () => help)
    const options = argv.slice(0, argv.indexOf('sh'))
    t.deepEqual(
      options.filter((option) => option.startsWith('--expand')),
      [...expected],
    )
    const [, , script = '', , ...command] = argv.slice(options.length)
    const cgroup = join(directory.path, 'monitor')
    const output = execFileSync('sh', ['-c', script, cgroup, ...command], { encoding: 'utf8' })
    t.deepEqual(output.trimEnd().split('\n'), WORDS)
    t.is(readFileSync(join(cgroup, 'cgroup.procs'), 'utf8'), '0\n')
  })
}
