/** Tests the requests that webhooks receive, with real servers and the real Alertmanager. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text as readAll } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock, wallTimeText, type Clock } from '../../base/clock.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { httpTransport } from '../../image/registry/transport/http-transport.ts'
import type { WebhookType } from '../../store/tables/webhooks.ts'
import { batchSize, buildBody } from './bodies.ts'
import type { Message, Notice } from './message.ts'
import { RETRY_AFTER_MAX_MS, requestedDelayMs } from './http-status-error.ts'
import { POST_TIMEOUT_MS, WebhookClient } from './webhook-client.ts'

const FIRING: Notice = {
  id: '0000000000000000012345678',
  status: 'firing',
  kind: 'node-down',
  subjectId: 'id3',
  subject: 'pump-3',
  state: 'down',
  reason: 'no heartbeat',
  advice: 'check its power',
  startedAt: '2026-01-01T00:00:00.000Z',
}
const RESOLVED: Notice = { ...FIRING, status: 'resolved', endedAt: '2026-01-01T00:05:00.000Z' }

function messageOf(...notices: readonly Notice[]): Message {
  return { notices, dropped: 0, reporter: '' }
}

interface PostOptions {
  readonly Type?: WebhookType
  readonly message?: Message
  readonly clock?: Clock
  readonly environment?: Readonly<Record<string, string>>
}

function post(url: string, options: PostOptions = {}): Promise<void> {
  const { Type = 'json', message = messageOf(FIRING), clock = systemClock } = options
  const settings = { environment: options.environment ?? {}, certsDirectory: '/nonexistent' }
  const client = new WebhookClient({ clock, fetch: httpTransport(systemClock, settings) })
  return client.post({ url, spec: { Name: 'ops', Type, ForMs: 1 }, swarmId: 'sw' }, message)
}

async function receiver(
  t: ExecutionContext,
  respond: (response: ServerResponse) => void = (response) => response.end(),
) {
  const requests: { readonly request: IncomingMessage; readonly body: string }[] = []
  const server = createServer((request, response) => {
    void readAll(request).then((body) => [requests.push({ request, body }), respond(response)])
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const close = (): void => server.close().closeAllConnections()
  t.teardown(close)
  return { host: `127.0.0.1:${(server.address() as AddressInfo).port}`, requests, close }
}

test('a receiver that answers every request with a web page gets a message once', async (t) => {
  const { host, requests } = await receiver(t, (response) => {
    response.writeHead(200, { 'Content-Type': 'text/html' }).end('<!doctype html><p>Sent')
  })
  await post(`http://${host}/hook`)
  t.is(requests.length, 1)
})

test('a JSON webhook gets the alerts, with credentials as basic authentication', async (t) => {
  const { host, requests } = await receiver(t)
  await post(`http://ann:p%40ss%@${host}/hook?token=1`, { message: messageOf(FIRING, RESOLVED) })
  const [{ request, body } = t.fail()] = requests
  t.is(request.url, '/hook?token=1')
  t.is(request.headers.authorization, `Basic ${btoa('ann:p@ss%')}`)
  t.deepEqual(JSON.parse(body), {
    swarmId: 'sw',
    webhook: 'ops',
    summary: '1 alert firing, 1 resolved',
    dropped: 0,
    alerts: [FIRING, RESOLVED].map((notice) => ({ ...notice, severity: 'critical' })),
  })
})

test('text stays text for Slack and in the headers for ntfy', async (t) => {
  const { host, requests } = await receiver(t)
  const subject = 'über\r\nX-Email: a@b'
  const message = messageOf({ ...FIRING, subject, reason: '<!channel> & @here' })
  await post(`http://${host}/`, { Type: 'slack', message: { ...message, dropped: 2 } })
  await post(`http://${host}/topic`, { Type: 'ntfy', message })
  const [slack = t.fail(), ntfy = t.fail()] = requests
  t.true(slack.body.includes('&lt;!channel&gt; &amp; @\u200Bhere'))
  t.regex(slack.body, /discarded 2 alerts.*"mrkdwn":false/)
  const title = Buffer.from(`Skein (ops): node-down: ${subject}`).toString('base64')
  t.like(ntfy.request.headers, { title: `=?UTF-8?B?${title}?=`, priority: 'high' })
  t.is(ntfy.request.headers['x-email'], undefined)
})

test('text stays text for Discord and Teams', async (t) => {
  const { host, requests } = await receiver(t)
  const message = messageOf({ ...FIRING, reason: '``` @everyone [a](b) <at>x</at> {{DATE(1)}}' })
  for (const Type of ['discord', 'teams'] as const) await post(`http://${host}/`, { Type, message })
  const [discord = t.fail(), teams = t.fail()] = requests
  t.regex(discord.body, /^\{"content":"```.*```","allowed_mentions":\{"parse":\[\]\},"flags":4\}$/)
  t.is(discord.body.match(/```/g)?.length, 2)
  const body = [{ inlines: [{ type: 'TextRun', text: 'Skein (ops): node-down: pump-3' }] }]
  const content = { type: 'AdaptiveCard', body }
  const attachments = [{ contentType: 'application/vnd.microsoft.card.adaptive', content }]
  t.like(JSON.parse(teams.body), { type: 'message', attachments })
  t.notRegex(teams.body, /"TextBlock"|<at>|\{\{/)
})

const fieldLength = (field: string) => (body: string) =>
  (JSON.parse(body) as Record<string, string>)[field]?.length ?? Infinity

for (const [Type, limit, sizeOf] of [
  ['ntfy', 4_096, (body: string) => Buffer.byteLength(body)],
  ['teams', 28_000, (body: string) => Buffer.byteLength(body)],
  ['slack', 4_000, fieldLength('text')],
  ['discord', 2_000, fieldLength('content')],
] as const) {
  test(`a batch for ${Type} stays within the size limit, and names all its alerts`, (t) => {
    const context = { spec: { Name: 'n'.repeat(64), Type, ForMs: 1 }, swarmId: 's', nowMs: 0 }
    for (const text of ['short', ...['語', '&', '`', '{'].map((each) => each.repeat(300))]) {
      const notice = { ...FIRING, subject: text, state: text, reason: text, advice: text }
      const notices = Array.from({ length: 400 }, (_, index) => {
        return { ...notice, status: index % 2 === 0 ? 'firing' : 'resolved' } as const
      })
      const batch = notices.slice(0, batchSize(Type, notices))
      const body = buildBody({ notices: batch, dropped: 9, reporter: 'a' }, context).text
      t.true(sizeOf(body) <= limit, text)
      if (batch.length > 1) t.is(body.match(/\[12345678\]/g)?.length, batch.length)
    }
  })
}

test('a redirect is not followed, and no error repeats the URL or the response', async (t) => {
  const { host, requests, close } = await receiver(t, (response) => {
    response.writeHead(307, { Location: '/token/moved' }).end('Cannot POST /token')
  })
  await t.throwsAsync(post(`http://${host}/token`), {
    code: 'FAILED_PRECONDITION',
    message: /^the receiver returned 307 Temporary Redirect; redirects are not followed[^/]*$/,
  })
  t.is(requests.length, 1)
  await t.throwsAsync(post(`https://${host}/token`), { message: 'the receiver does not speak TLS' })
  close()
  await t.throwsAsync(post(`http://${host}/token`), {
    code: 'UNAVAILABLE',
    message: 'the connection was refused; check the port',
  })
})

test('Retry-After counts for 429 and 503, up to a limit', async (t) => {
  for (const [status, value, expectedMs] of [
    [429, '120', 120_000],
    [503, '9'.repeat(400), RETRY_AFTER_MAX_MS],
    [429, '1.5', 1_500],
    [429, 'soon', 0],
    [500, '120', 0],
  ] as const) {
    const { host } = await receiver(t, (response) => {
      response.writeHead(status, { 'Retry-After': value }).end()
    })
    t.is(requestedDelayMs(await t.throwsAsync(post(`http://${host}/`))), expectedMs)
  }
})

test("the advice for an untrusted certificate includes the URL's port", async (t) => {
  const error = Object.assign(new Error('TLS'), { code: 'UNABLE_TO_VERIFY_LEAF_SIGNATURE' })
  const client = new WebhookClient({ clock: systemClock, fetch: () => Promise.reject(error) })
  const postTo = (url: string) =>
    client.post({ url, spec: { Name: 'ops', Type: 'json', ForMs: 1 }, swarmId: 's' }, messageOf())
  await t.throwsAsync(postTo('https://hooks.invalid:8443'), { message: /\/HOST:PORT\/ca\.crt$/ })
  await t.throwsAsync(postTo('https://hooks.invalid:443'), { message: /\/HOST\/ca\.crt$/ })
})

test('a text message shows the state of a firing alert, but not of a resolved one', (t) => {
  const context = { spec: { Name: 'ops', Type: 'ntfy', ForMs: 1 }, swarmId: 's', nowMs: 0 } as const
  const web = { kind: 'replicas-missing', subject: 'web', state: '9/10' }
  const { text } = buildBody(messageOf({ ...FIRING, ...web }, { ...RESOLVED, ...web }), context)
  t.regex(text, /^FIRING replicas-missing: web \(9\/10\) \[/)
  t.regex(text, /\nRESOLVED replicas-missing: web \[/)
})

test('an endless response is not read, and a missing one times out', async (t) => {
  const endless = await receiver(t, (response) => response.write('ok'))
  await post(`http://${endless.host}/`)
  const clock = new ManualClock()
  const silent = await receiver(t, () => void clock.advance(POST_TIMEOUT_MS))
  await t.throwsAsync(post(`http://${silent.host}/`, { clock }), { message: /^no response within/ })
})

test("requests use the daemon's proxy, whose gateway errors count as a lost uplink", async (t) => {
  const { host, requests } = await receiver(t, (response) => response.writeHead(502).end())
  const posting = post('http://hooks.invalid/token', { environment: { HTTP_PROXY: host } })
  await t.throwsAsync(posting, { code: 'UNAVAILABLE', message: /502 Bad Gateway/ })
  t.is(requests[0]?.request.url, 'http://hooks.invalid/token')
})

/** Starts Alertmanager on a free loopback port, and returns the URL of its alerts. */
async function startAlertmanager(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-alertmanager-'))
  const config = join(directory, 'config.yml')
  await writeFile(config, 'route: { receiver: none }\nreceivers: [{ name: none }]\n')
  const flags = [`--config.file=${config}`, `--storage.path=${directory}`]
  const listening = ['--web.listen-address=127.0.0.1:0', '--cluster.listen-address=']
  const child = spawn('prometheus-alertmanager', [...flags, ...listening])
  const closed = once(child, 'close')
  t.teardown(async () => {
    child.kill('SIGKILL')
    await closed
    await rm(directory, { recursive: true })
  })
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => (log += chunk.toString()))
  const address = (): string | undefined => /Listening on.*address=(\S+)/.exec(log)?.[1]
  await until('Alertmanager to listen', () => address() !== undefined)
  return `http://${address()}/api/v2/alerts`
}

testRequiring('alertmanager')(
  'Alertmanager fires and resolves alerts, whatever the time on the node',
  async (t) => {
    const url = await startAlertmanager(t)
    const active = async () => {
      const alerts = (await (await fetch(url)).json()) as readonly {
        readonly labels: Readonly<Record<string, string>>
        readonly endsAt: string
      }[]
      return alerts
    }
    const DAY_MS = 24 * 3_600_000
    for (const offsetMs of [0, -Date.now(), 400 * DAY_MS]) {
      const clock = { ...systemClock, wallMs: () => Date.now() + offsetMs }
      const startedAt = wallTimeText(clock.wallMs())
      const send = (...notices: readonly Notice[]): Promise<void> => {
        const message = messageOf(...notices.map((notice) => ({ ...notice, startedAt })))
        return post(url, { Type: 'alertmanager', message, clock })
      }
      await send(RESOLVED, FIRING)
      await send(FIRING)
      const [alert = t.fail(`no alert with an offset of ${offsetMs} ms`), ...others] =
        await active()
      t.deepEqual(others, [])
      t.like(alert.labels, { alertname: 'SkeinNodeDown', subject: 'pump-3', severity: 'critical' })
      t.true(Math.abs(Date.parse(alert.endsAt) - Date.now() - DAY_MS) < DAY_MS / 2, 'expiry')
      await send(RESOLVED)
      t.deepEqual(await active(), [], `offset of ${offsetMs} ms`)
    }
    await post(url, { Type: 'alertmanager', message: { ...messageOf(RESOLVED), dropped: 3 } })
    t.is((await active())[0]?.labels['alertname'], 'SkeinAlertsDropped')
  },
)
