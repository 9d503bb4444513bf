/** Tests `skein ui`, `skein ui token` and the flags of the dashboard's port, without a daemon. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { DashboardEndpoint } from '../server/dashboard-port.ts'
import { DashboardTokens } from '../tokens.ts'
import { Lazy } from '../../../base/lazy.ts'
import { until } from '../../../base/testing/until.ts'
import { nodeDraft } from '../../../store/testing/fixtures.ts'
import { Visitor } from '../server/testing/visitor.ts'
import { parseUiPort } from '../../../cli/flags/ui-flags.ts'
import { run } from '../../../cli/run.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

const ENDPOINT: DashboardEndpoint = {
  url: 'https://10.0.0.1:9443',
  urls: ['https://10.0.0.1:9443', 'https://10.0.1.1:9443'],
  problem: undefined,
  fingerprint: 'AB:CD',
}

async function setUp(t: ExecutionContext, { isServed = true } = {}) {
  const open = (): Promise<DashboardTokens> => DashboardTokens.open(fixture.components, directory)
  const tokens = new Lazy(open)
  const dashboard = {
    tokens: () => tokens.get(),
    endpoint: () => (isServed ? ENDPOINT : undefined),
  }
  const fixture = await manager({ dashboard })
  t.teardown(() => fixture.close())
  const directory = fixture.components.dataDirectory
  const skein = (line: string) => runInProcess(line.split(' '), { SKEIN_HOST: fixture.socketPath })
  const create = async (name: string) => new Visitor((await skein(`ui token ${name}`)).out).key
  return { skein, create, open, tokens, directory }
}

test('a token is read-only by default, and only its hash is stored', async (t) => {
  const { skein, open, directory } = await setUp(t)
  const { out, err } = await skein('ui token')
  t.regex(out, /^https:\/\/10\.0\.0\.1:9443\/#key=[\da-f]{40}\n$/)
  t.regex(err, /^Created token read-only-\w{6} [^]*10\.0\.1\.1[^]*\nAB:CD\n$/)
  const { key } = new Visitor(out)
  t.false(readFileSync(join(directory, 'ui-tokens.json'), 'utf8').includes(key))
  t.is((await open()).find(key)?.record.role, 'read-only')
})

test('tokens are listed and revoked by name', async (t) => {
  const { skein, create, open } = await setUp(t)
  const [wall, ann] = [await create('wall'), await create('--role full ann')]
  t.regex(
    (await skein('ui token --list')).out,
    /^NAME +ROLE +CREATED.*\nann +full .*\nwall +read-only /,
  )
  t.like(await skein('ui token --revoke nobody ann'), { exitCode: 1, out: 'ann\n' })
  t.is((await skein('ui token --list --format {{.Name}}')).out, 'wall\n')
  const stored = await open()
  t.deepEqual([stored.find(wall)?.record.name, stored.find(ann)], ['wall', undefined])
})

test('mistakes create no token', async (t) => {
  const { skein, create, tokens } = await setUp(t)
  await create('ann')
  const cases = {
    'ui token ann': /name is taken/,
    'ui token a/b': /a name has up to 48/,
    'ui token ls': /use --list or --revoke/,
    'ui token delete': /use --list or --revoke/,
    'ui token full': /use --role full/,
    'ui token revoke ann': /use --list or --revoke/,
    'ui token --role admin': /must be one of read-only, full/,
    'ui token --revoke': /requires the name/,
    'ui token --list --revoke ann': /only one of/,
    'ui tokn': /unknown command[^]*skein ui token/,
  }
  for (const [line, message] of Object.entries(cases)) {
    const { exitCode, err } = await skein(line)
    t.not(exitCode, 0)
    t.regex(err, message)
  }
  t.is((await tokens.get()).list().length, 1)
})

test('without --ui-addr, tokens can be listed but not created', async (t) => {
  const { skein } = await setUp(t, { isServed: false })
  t.regex((await skein('ui token')).err, /start the daemon with --ui-addr/)
  t.like(await skein('ui token --list'), { exitCode: 0 })
})

test('a token stops working even if its revocation cannot be saved', async (t) => {
  const { skein, create, tokens, directory } = await setUp(t)
  const key = await create('ann')
  const obstacle = join(directory, '.ui-tokens.json.new')
  mkdirSync(obstacle)
  t.like(await skein('ui token --revoke ann'), { exitCode: 1 })
  t.is((await tokens.get()).find(key), undefined)
  rmdirSync(obstacle)
  t.like(await skein('ui token --revoke ann'), { exitCode: 0 })
})

test('a damaged token file is set aside, and new tokens can be created', async (t) => {
  const { skein, directory } = await setUp(t)
  writeFileSync(join(directory, 'ui-tokens.json'), '{"ver')
  t.like(await skein('ui token'), { exitCode: 0 })
  t.is(readFileSync(join(directory, 'ui-tokens.json.damaged'), 'utf8'), '{"ver')
})

test('help and completion know both the command and its subcommand', async (t) => {
  const { skein } = await setUp(t)
  t.regex((await skein('ui --help')).out, /--read-only[^]*Commands:\n {2}token /)
  t.regex((await skein('help ui token')).out, /^Usage: {2}skein ui token /)
  t.is((await skein('__complete -- ui t')).out, 'token\n')
  t.is((await skein('__complete -- ui --r')).out, '--read-only\n')
  t.is((await skein('__complete -- ui token --l')).out, '--list\n')
})

/** Runs `skein ui` until the test ends. Resolves to its link. */
async function serve(t: ExecutionContext, environment: Record<string, string>): Promise<string> {
  const interrupt = new AbortController()
  let link = ''
  const exited = run(['ui'], {
    console: {
      isTerminal: false,
      columns: 80,
      write: (text) => (link = text),
      writeError: () => {},
    },
    environment,
    now: () => Date.now(),
    interruption: () => interrupt.signal,
  })
  await Promise.race([exited, until(() => link !== '')])
  t.teardown(async () => {
    interrupt.abort()
    assert.equal(await exited, 0)
  })
  return link
}

test('a user with read-only access on the node gets the read-only role', async (t) => {
  const fixture = await manager({ callers: { identify: () => ({ user: 'bob', access: 'read' }) } })
  t.teardown(() => fixture.close())
  const link = await serve(t, { SKEIN_HOST: fixture.socketPath })
  t.like((await new Visitor(link).signIn()).json, { Role: 'read-only', User: 'bob' })
})

test('with several contexts, each request names its swarm and gets the role there', async (t) => {
  const own = await manager()
  const other = await manager({ callers: { identify: () => ({ user: 'bob', access: 'read' }) } })
  t.teardown(() => Promise.all([own.close(), other.close()]).then(() => undefined))
  const status = { state: 'down', message: 'unhealthy container: hunter2' } as const
  const object = nodeDraft('lost', { status })
  await own.swarm.proposer.propose([{ type: 'create', table: 'nodes', object }])
  const environment = { XDG_CONFIG_HOME: own.components.dataDirectory }
  for (const [name, { socketPath }] of Object.entries({ own, other })) {
    await runInProcess(['context', 'create', name, '--host', socketPath], environment)
  }
  const visitor = await Visitor.signedIn(await serve(t, environment))
  t.like((await visitor.get('/contexts/own/session')).json, { Role: 'full', Context: 'own' })
  const restart = { type: 'restart', service: 'web' }
  t.is((await visitor.send('POST', '/contexts/other/actions', restart)).status, 403)
  t.regex((await visitor.send('POST', '/actions', restart)).text, /does not name a context/)
  t.regex((await visitor.get('/contexts/new/api/info')).text, /did not exist/)
  const { text } = await visitor.get('/swarms')
  t.regex(text, /unhealthy container: /)
  t.notRegex(text, /hunter2/)

  const single = await Visitor.signedIn(await serve(t, { ...environment, SKEIN_CONTEXT: 'own' }))
  t.like((await single.get('/session')).json, { Context: 'own', Contexts: undefined })
  t.is((await single.get('/contexts/other/api/info')).status, 404)
})

test('an older daemon, a missing daemon and an unusable port are explained', async (t) => {
  const { skein, directory } = await setUp(t)
  const old = createServer((_request, response) =>
    response.writeHead(404).end('{"message":"page not found"}'),
  )
  const taken = createServer()
  t.teardown(() => [old, taken].forEach((server) => server.close().closeAllConnections()))
  await once(old.listen(join(directory, 'old.sock')), 'listening')
  await once(taken.listen(0, '127.0.0.1'), 'listening')
  t.regex((await skein(`-H ${directory}/old.sock ui`)).err, /too old for "skein ui"; upgrade/)
  t.regex((await skein(`-H ${directory}/none.sock ui`)).err, /Is it running\?/)
  t.regex(
    (await skein(`ui --port ${(taken.address() as AddressInfo).port}`)).err,
    /in use; choose another/,
  )
  t.like(await skein('ui --port 65536'), { exitCode: 125 })
})

test('the flags of the port are validated', (t) => {
  const parse = (flags: Record<string, string>) => parseUiPort((name) => flags[name])
  const files = { 'ui-tls-cert': 'c.pem', 'ui-tls-key': 'k.pem' }
  t.is(parse({}), undefined)
  t.is(parse({ 'ui-addr': 'off', ...files }), undefined)
  t.deepEqual(parse({ 'ui-addr': ':9443' }), { host: undefined, port: 9443, tls: undefined })
  t.like(parse({ 'ui-addr': '[::1]:1', ...files }), { host: '::1', tls: { keyFile: 'k.pem' } })
  t.throws(() => parse({ 'ui-addr': '9443' }), { message: /such as 127\.0\.0\.1:9443/ })
  t.throws(() => parse(files), { message: /--ui-tls-cert requires --ui-addr/ })
  t.throws(() => parse({ 'ui-addr': ':1', 'ui-tls-key': 'k' }), {
    message: /requires --ui-tls-cert/,
  })
})
