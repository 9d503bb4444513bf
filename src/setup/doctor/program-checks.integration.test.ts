/** Runs the check of programs against the real ones that this machine has. */
import test from 'ava'
import { findFile, readVersion } from '../../host/requirements/installed.ts'
import { ALL_PROGRAMS } from '../../host/requirements/programs.ts'
import { programChecks } from './program-checks.ts'

/** CI keeps its runc off the search path. */
const find = (file: string): string | undefined =>
  findFile(file) ?? findFile(`/usr/local/libexec/skein-tests/${file}`)

for (const program of ALL_PROGRAMS) {
  const { name, files, minimum, bug } = program
  if ((minimum ?? bug) === undefined || files.length === 0) continue
  const path = files.map(find).find(Boolean)
  const title = `the version of the real ${name} is understood`
  if (path === undefined) test.skip(`${title} (it is not installed)`, (t) => t.fail())
  else test(title, async (t) => t.regex(await readVersion(program, path), /^\d{1,2}\.\d+(\.\d+)?$/))
}

test('no real program is reported as broken or of unknown version', async (t) => {
  const checks = programChecks({ dataDirectory: '/nonexistent' }, find)
  const findings = (await Promise.all(checks.map((check) => check.run()))).flat()
  const messages = findings.map(({ message }) => message).join('\n')
  t.regex(messages, /^from this host: .*mount/m)
  t.notRegex(messages, /does not run|unknown version/)
})
