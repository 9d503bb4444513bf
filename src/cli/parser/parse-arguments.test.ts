/** Tests that no flag is ignored silently. */
import test from 'ava'
import { ENTRIES } from '../testing/parse-command.ts'
import { manager, skein } from '../testing/skein.ts'

test('a flag that has no effect with the others is refused, or gets a warning', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const type = (line: string) => skein(fixture, ...line.split(' '))
  const refused = {
    'swarm update --backup-schedule off --backup-keep 3': '--backup-keep cannot be used with',
    'doctor node2 --data-dir /srv': '--data-dir is for this machine',
    'context create a --host ssh://a --docker host=ssh://b': '--docker cannot be used with --host',
  }
  for (const [line, message] of Object.entries(refused)) {
    const { exitCode, err } = await type(line)
    t.true(exitCode === 1 && err.startsWith(message), `${line}: ${err}`)
  }
  const warnings = {
    'service create --detach --timeout 1m --name web web:1':
      '--timeout has no effect with --detach',
    'service ls -q --json': '--format has no effect with --quiet',
    'service ls -q --format {{.Name}}': '--quiet has no effect with --format',
    'swarm ca --quiet': '--quiet has no effect without --rotate',
  }
  for (const [line, warning] of Object.entries(warnings)) {
    const { exitCode, err } = await type(line)
    t.deepEqual({ exitCode, err }, { exitCode: 0, err: `WARNING: ${warning}\n` }, line)
  }
  t.is((await type('swarm ca --quiet=false')).err, '')
})

test('a flag needs only flags that its command has', async (t) => {
  for (const [path, entry] of ENTRIES) {
    const command = await entry.load()
    const names = new Set(command.flags.map(({ name }) => name))
    const needed = new Set(command.flags.flatMap(({ needs = [] }) => needs))
    t.deepEqual(needed.difference(names), new Set(), path)
  }
})
