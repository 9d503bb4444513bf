/** Tests `skein audit` against a real socket and a real store. */
import test from 'ava'
import { send } from '../api/testing/client.ts'
import { manager, skein } from './testing/skein.ts'

test('skein audit shows who changed what, on which node and with which command', async (t) => {
  let user = 'ann'
  const callers = { identify: () => ({ user, access: 'change' as const }) }
  const fixture = await manager({ callers })
  t.teardown(() => fixture.close())
  const { socketPath } = fixture
  const create = ['service', 'create', '--detach', '--env', 'PASSWORD=horse']
  t.is((await skein(fixture, ...create, '--name', 'web', 'web:1')).exitCode, 0)
  t.is((await skein(fixture, ...create, '--name', 'web', 'web:1')).exitCode, 1)
  user = 'bob as root'
  t.is((await skein(fixture, 'service', 'scale', '--detach', 'web=3')).exitCode, 0)
  const headers = { 'Skein-Command': 'no\tcommand' }
  const request = { method: 'POST', path: '/v1.44/networks/create', body: { Name: 'back' } }
  t.is((await send(socketPath, { ...request, headers })).status, 201)

  const all = await skein(fixture, 'audit')
  t.is(all.err, '')
  const [header = '', ...lines] = all.out.trimEnd().split('\n')
  t.regex(header, /^TIME +USER +NODE +COMMAND +CHANGE$/)
  const expected = [
    /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d +ann +\S+ +service create +service web created$/,
    / bob as root +\S+ +service scale +service web changed \(Replicas\)$/,
    / bob as root +\S+ +POST \/networks\/create +network back created$/,
  ]
  t.is(lines.length, expected.length, all.out)
  for (const [index, pattern] of expected.entries()) t.regex(lines[index] ?? '', pattern)
  t.false(all.out.includes('horse'))

  const auditedCommands = async (...args: readonly string[]): Promise<readonly string[]> => {
    const { out, err } = await skein(fixture, 'audit', '--json', ...args)
    t.is(err, '')
    const events = out.split('\n').filter(Boolean)
    return events.map((line) => (JSON.parse(line) as { readonly Command: string }).Command)
  }
  t.deepEqual(await auditedCommands('--filter', 'user=ann'), ['service create'])
  t.deepEqual(await auditedCommands('--filter', 'user=root', '--filter', 'type=service'), [
    'service scale',
  ])
  t.deepEqual(await auditedCommands('--filter', 'name=back'), ['POST /networks/create'])
  t.deepEqual(await auditedCommands('--tail', '1'), ['POST /networks/create'])
  t.is((await auditedCommands('--since', '10m')).length, 3)
  t.is((await auditedCommands('--until', '10m')).length, 0)
  t.regex((await skein(fixture, 'audit', '--filter', 'who=ann')).err, /Invalid filter 'who'/)
})
