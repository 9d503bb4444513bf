/** Tests `skein alert` against a real socket and a real store. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { send } from '../../../api/testing/client.ts'
import { proposalFormat } from '../../../cluster/upgrade/format-checks.ts'
import {
  createWebhook,
  webhookFormat,
  webhookUrl,
} from '../../../control/commands/webhook-commands.ts'
import { WEBHOOKS_MAX } from '../../../store/tables/webhooks.ts'
import { clusterDraft } from '../../../store/testing/fixtures.ts'
import { Replica } from '../../../store/testing/replica.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

/** Nothing is sent to these URLs, because the fixture runs no loops. */
async function setUp(t: ExecutionContext) {
  const fixture = await manager({ alerts: () => ({ states: () => new Map() }) })
  t.teardown(() => fixture.close())
  const skein = (...args: readonly string[]) =>
    runInProcess(args, { SKEIN_HOST: `unix://${fixture.socketPath}` })
  const add = (url: string, ...flags: readonly string[]) =>
    skein('alert', 'add', '--webhook', url, ...flags)
  const urls = () => fixture.swarm.store.list('webhooks').map(webhookUrl).toSorted()
  return { fixture, skein, add, urls }
}

test('webhooks are added, listed without their secrets, audited and removed', async (t) => {
  const { skein, add } = await setUp(t)
  await add('https://hooks.slack.com/services/T/B/horse')
  await add('https://ntfy.sh/horse', '--for', '90s')
  await add('http://ann:horse@monitor.invalid:9093/api/v2/alerts', '--name', 'ops')
  await add('https://horse0123456789.hooks.invalid')
  const { out: id } = await add('https://hooks.invalid/?key=horse')
  const { out } = await skein('alert', 'ls', '--format', '{{.Name}} {{.Type}} {{.URL}} {{.For}}')
  t.deepEqual(out.trimEnd().split('\n'), [
    'json json https://******.hooks.invalid 1m0s',
    'json-2 json https://hooks.invalid/****** 1m0s',
    'ntfy ntfy https://ntfy.sh/****** 1m30s',
    'ops alertmanager http://monitor.invalid:9093/****** 1m0s',
    'slack slack https://hooks.slack.com/****** 1m0s',
  ])
  t.regex(
    (await skein('alert', 'ls')).out,
    /^ID +NAME +TYPE +URL +FOR +FIRING +QUEUED +LAST ERROR\n/,
  )
  const removal = await skein(
    'alert',
    'rm',
    'ops',
    'none',
    id.slice(0, 12),
    'https://ntfy.sh/horse',
  )
  t.is(removal.exitCode, 1)
  t.regex(removal.err, /webhook none not found\n.*give a name or ID instead of a URL/)
  t.is((await skein('alert', 'ls', '-q')).out.trimEnd().split('\n').length, 3)
  const audit = (await skein('audit')).out
  t.regex(audit, /alert add +webhook ops created[^]*alert rm +webhook ops removed/)
  t.notRegex(audit + removal.err + (await skein('alert', 'ls', '--json')).out, /horse/)
})

test('bad input is refused without repeating the URL', async (t) => {
  const { skein, add, urls } = await setUp(t)
  const valid = 'https://hooks.invalid/horse'
  const cases: readonly (readonly [RegExp, string, ...string[]])[] = [
    [/must start with http/, 'hooks.invalid/horse'],
    [/must start with http/, 'ftp://hooks.invalid/horse'],
    [/must start with http/, ''],
    [/is not valid/, 'https://ann:hor/se@hooks.invalid/horse'],
    [/contains a #/, `${valid}#1`],
    [/line break/, `${valid}\n${valid}`],
    [/longer than 2048/, valid.repeat(100)],
    [/no ntfy topic/, 'https://ntfy.sh'],
    [/one of json, slack, ntfy, alertmanager/, valid, '--type', 'pager'],
    [/between 1s and 24h/, valid, '--for', '0s'],
    [/letters, digits/, valid, '--name', 'a b'],
    [/either --webhook or --webhook-file/, valid, '--webhook-file', 'url.txt'],
  ]
  for (const [expected, ...args] of cases) {
    const { exitCode, err } = await add(...args)
    t.is(exitCode, 1, err)
    t.regex(err, expected)
    t.notRegex(err, /horse/)
  }
  t.deepEqual(urls(), [])
  t.regex((await skein('alert', 'test')).err, /there are no webhooks/)
})

test('names and URLs are unique, and the number of webhooks is limited', async (t) => {
  const { add, urls } = await setUp(t)
  await add('https://hooks.invalid/0')
  t.regex((await add('https://hooks.invalid/0')).err, /webhook json already has this URL/)
  t.regex((await add('https://hooks.invalid/1', '--name', 'json')).err, /json already exists/)
  for (let count = 1; count < WEBHOOKS_MAX; count += 1) await add(`https://hooks.invalid/${count}`)
  t.regex((await add('https://hooks.invalid/more')).err, /at most 8 webhooks/)
  t.is(urls().length, WEBHOOKS_MAX)
})

test('a URL file may be in UTF-16', async (t) => {
  const { fixture, skein, urls } = await setUp(t)
  const path = join(fixture.components.dataDirectory, 'url.txt')
  await writeFile(path, '\uFEFFhttps://hooks.invalid/horse\r\n', 'utf16le')
  await skein('alert', 'add', '--webhook-file', path)
  t.deepEqual(urls(), ['https://hooks.invalid/horse'])
})

test('a URL from a file is backed up and restored', async (t) => {
  const [original, fresh] = [await setUp(t), await setUp(t)]
  const path = join(original.fixture.components.dataDirectory, 'url.txt')
  await writeFile(path, '\uFEFFhttp://monitor.invalid:9093\r\n')
  await original.skein('alert', 'add', '--webhook-file', path, '--type', 'alertmanager')
  const { text } = await send(original.fixture.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const restore = () =>
    send(fresh.fixture.socketPath, { method: 'POST', path: '/skein/backup', body })
  t.regex((await restore()).text, /"Restored":\["webhook alertmanager"\]/)
  t.regex((await restore()).text, /"Kept":\["webhook alertmanager"\]/)
  t.deepEqual(fresh.urls(), ['http://monitor.invalid:9093/api/v2/alerts'])
})

test('a swarm of format 2 refuses webhooks and names the nodes to upgrade', (t) => {
  const replica = new Replica()
  replica.apply([{ type: 'create', table: 'cluster', object: clusterDraft({ format: 2 }) }])
  const spec = { Name: 'ops', Type: 'json', ForMs: 1 } as const
  const actions = createWebhook({ id: 'ops', spec, url: 'https://hooks.invalid' })
  const components = { store: replica.store, formats: { lacking: () => ['pump-3'] } }
  t.throws(() => proposalFormat(components, actions), { message: /0\.3\.0 .*: pump-3;/ })
})

test('Discord and Teams are recognised by their URLs, and need format 4', async (t) => {
  const { add, urls } = await setUp(t)
  t.regex((await add('https://discord.com/api/webhooks/1/x?thread_id=2')).err, /type discord/)
  t.deepEqual(urls(), ['https://discord.com/api/webhooks/1/x?thread_id=2&wait=true'])
  t.regex((await add('https://discord.com/api/webhooks/1/x/slack')).err, /type slack/)
  t.regex((await add('https://a.webhook.office.com/x')).err, /type teams/)
  t.regex((await add('https://a.api.powerplatform.com:443/x')).err, /type json[^]*--type teams/)
  t.deepEqual((['slack', 'discord', 'teams'] as const).map(webhookFormat), [3, 4, 4])
})
