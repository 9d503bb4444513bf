/** Tests `skein audit` against a real socket and a real store. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import type { AuditEventJson } from '../api/swarm/audit-text.ts'
import { send } from '../api/testing/client.ts'
import { REFUSAL_EVENTS_MAX } from '../store/audit/audit-event.ts'
import { violationAction } from '../store/testing/fixtures.ts'
import { run } from './run.ts'
import { SKEIN, manager, runInProcess, skein } from './testing/skein.ts'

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
  t.is((await send(socketPath, { path: '/skein/audit?tail=x' })).status, 400)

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

function parseLines(text: string): readonly AuditEventJson[] {
  return text
    .split('\n')
    .filter(Boolean)
    .map((line) => JSON.parse(line) as AuditEventJson)
}

test('--after continues exactly after an event, and marks the events that were lost', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { nodeId } = fixture.swarm.status()
  const audit = (...args: readonly string[]) =>
    runInProcess(['audit', ...args], { SKEIN_HOST: `unix://${fixture.socketPath}` })
  const refuse = async (name: string): Promise<number> =>
    (await fixture.swarm.proposer.propose([violationAction(nodeId, name)])).index
  const [a, b, c] = [await refuse('a'), await refuse('b'), await refuse('c')]
  const after = async (index: number) => parseLines((await audit('--json', `--after=${index}`)).out)
  t.deepEqual(
    (await after(a)).map(({ Index }) => Index),
    [b, c],
  )
  t.deepEqual(await after(c), [])
  const { out } = await audit('-f', 'type=refusal', '-f', 'rule=privileged', '-f', 'name=b')
  t.regex(
    out,
    /CHANGE\n.* ann +goose +run +container b refused by privileged \(HostConfig.Privileged\)\n$/,
  )

  for (let count = 1; count < REFUSAL_EVENTS_MAX; count += 1) await refuse('filler')
  t.like(await after(a), [{ Index: b, Lost: { After: a } }, { Index: c }])
  t.like(await after(b), [{ Index: c, Lost: undefined }])
  t.regex((await audit(`--after=${a}`, '-f', 'name=none')).err, /WARNING: .* no longer kept/)
  t.regex((await audit('--after=1', '--tail=1')).err, /cannot be used together/)
})

test('--follow prints new events, and says how to continue when the daemon stops', async (t) => {
  const fixture = await manager()
  const { proposer } = fixture.swarm
  await proposer.propose([violationAction('n1', 'old')])
  const child = spawn(SKEIN, ['-H', `unix://${fixture.socketPath}`, 'audit', '--follow', '--json'])
  t.teardown(() => child.kill())
  const ended = Promise.all([once(child, 'exit'), child.stderr.toArray()])
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  const next = async () => parseLines(String((await lines.next()).value))
  t.like(await next(), [{ Violation: { Name: 'old' } }])
  const { index } = await proposer.propose([violationAction('n1', 'new')])
  t.like(await next(), [{ Index: index, Violation: { Name: 'new' } }])
  await fixture.close()
  const [[exitCode], errors] = await ended
  t.is(exitCode, 1)
  t.regex(errors.join(''), new RegExp(`stream ended.*use --after ${index}\n`))
})

test('--follow prints the next event only when its reader has room for it', async (t) => {
  const fixture = await manager()
  const { proposer } = fixture.swarm
  for (const name of ['a', 'b']) await proposer.propose([violationAction('n1', name)])
  const steps: string[] = []
  const { promise: printedBoth, resolve } = Promise.withResolvers<void>()
  const write = (): void => {
    if (steps.includes('write')) resolve()
    steps.push('write')
  }
  const drained = async (): Promise<void> => void steps.push(await setImmediate('drained'))
  const exited = run(['audit', '--follow', '--json'], {
    console: { isTerminal: false, columns: 80, write, drained, writeError: () => undefined },
    environment: { SKEIN_HOST: `unix://${fixture.socketPath}` },
    now: () => 0,
    interruption: () => new AbortController().signal,
  })
  await printedBoth
  await fixture.close()
  await exited
  t.deepEqual(steps, ['write', 'drained', 'write', 'drained'])
})
