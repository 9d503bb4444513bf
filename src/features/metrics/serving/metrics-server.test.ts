import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { request as httpsRequest, type RequestOptions } from 'node:https'
import { connect, createServer, type AddressInfo, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { allRoutes } from '../../../api/routes.ts'
import { startFixture } from '../../../api/testing/fixture.ts'
import { firstMissing, testRequiring } from '../../../base/testing/needs.ts'
import { until } from '../../../base/testing/until.ts'
import type { Limitation } from '../../../store/tables/node-limitations.ts'
import { openMetricsPort } from './metrics-port.ts'
import type { Metrics } from '../interfaces.ts'
import type { MetricsPortOptions } from '../../../http/port-settings.ts'

const HOST = '127.54.0.1'
const TOKEN = '0123456789abcdef0123456789abcdef'
const BEARER = { headers: { Authorization: `Bearer ${TOKEN}` } }

const directory = mkdtempSync(join(tmpdir(), 'skein-metrics-'))
const pathOf = (name: string): string => join(directory, name)
const tokenFile = writeFile('token', `\uFEFF${TOKEN}\r\n`)
const TLS = { certificateFile: pathOf('server.pem'), keyFile: pathOf('server.key') }

function writeFile(name: string, text: string): string {
  writeFileSync(pathOf(name), text)
  return pathOf(name)
}

test.before(() => {
  if (firstMissing('openssl') !== undefined) return
  const signed = `-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:${HOST}`
  const request = 'req -x509 -nodes -newkey ed25519'
  for (const [name, issuer] of Object.entries({
    ca: '',
    other: '',
    server: signed,
    client: signed,
  })) {
    const line = `${request} -subj /CN=${name} -out ${name}.pem -keyout ${name}.key ${issuer}`
    execFileSync('openssl', line.trim().split(' '), { cwd: directory, stdio: 'pipe' })
  }
})

test.after.always(() => rmSync(directory, { recursive: true }))

async function occupyPort(): Promise<{ readonly holder: Server; readonly port: number }> {
  const holder = createServer()
  await once(holder.listen(0, HOST), 'listening')
  return { holder, port: (holder.address() as AddressInfo).port }
}

async function freePort(): Promise<number> {
  const { holder, port } = await occupyPort()
  await once(holder.close(), 'close')
  return port
}

async function start(t: ExecutionContext, options: Partial<MetricsPortOptions> = {}) {
  const metrics: Metrics = {
    scrape: (encode) => Promise.resolve(encode(Buffer.from('local 1\n'))),
    scrapeNode: () => t.fail('no such node'),
  }
  const fixture = await startFixture({ metrics })
  t.teardown(() => fixture.close())
  const port = options.port ?? (await freePort())
  const limitations = new Map<string, Limitation | undefined>()
  const components = { ...fixture.components, metrics, limitations }
  const server = await openMetricsPort(components, {
    host: HOST,
    port,
    isLoopback: true,
    ...options,
  })
  t.teardown(() => server[Symbol.asyncDispose]())
  const get = async (path: string, extra: RequestOptions = {}) => {
    const settings = { host: HOST, port, path, agent: false, ...extra }
    const request =
      options.tls === undefined
        ? httpRequest(settings)
        : httpsRequest({ ...settings, ca: readFileSync(pathOf('ca.pem')) })
    const [reply] = (await once(request.end(), 'response')) as [IncomingMessage]
    return { status: reply.statusCode, headers: reply.headers, text: await readText(reply) }
  }
  return { server, components, port, get }
}

function clientCertificate(name: string): RequestOptions {
  return { cert: readFileSync(pathOf(`${name}.pem`)), key: readFileSync(pathOf(`${name}.key`)) }
}

test('the port serves metrics and health checks, and no other route of the API', async (t) => {
  const { get, components } = await start(t)
  const served: string[] = []
  for (const { method, pattern } of await allRoutes(components)) {
    const { status } = await get(pattern.replaceAll(/\{.*?\}/g, 'x'), { method })
    if (status !== 404) served.push(`${method} ${pattern}`)
  }
  t.deepEqual(served.toSorted(), [
    'GET /healthz',
    'GET /metrics',
    'GET /readyz',
    'GET /skein/metrics/nodes/{id}',
    'GET /skein/metrics/targets',
  ])
  t.like(await get('/metrics'), { status: 200, text: 'local 1\n' })
})

test('an open loopback port refuses host names, which a web page could have rebound', async (t) => {
  const { get, port } = await start(t)
  const statusFor = async (host: string) =>
    (await get('/metrics', { headers: { Host: `${host}:${port}` } })).status
  for (const host of ['localhost', '127.0.0.1', '[::1]']) t.is(await statusFor(host), 200)
  for (const host of ['page.test', 'localhost.page.test', '127.0.0.1.page.test']) {
    t.is(await statusFor(host), 403)
  }
})

test('with a token, only the one-word health checks are open', async (t) => {
  const { get } = await start(t, { tokenFile })
  for (const path of [
    '/metrics',
    '/readyz?verbose',
    '/skein/metrics/targets',
    '/skein/metrics/nodes/x',
  ]) {
    t.like(await get(path), {
      status: 401,
      headers: { 'www-authenticate': 'Bearer realm="skein"' },
    })
  }
  for (const Authorization of ['Bearer', `Bearer ${TOKEN}0`, `Bearer ${TOKEN.slice(1)}`, TOKEN]) {
    t.like(await get('/metrics', { headers: { Authorization } }), { status: 401 })
  }
  t.like(await get('/metrics', { headers: { ...BEARER.headers, Host: 'managers.test' } }), {
    status: 200,
  })
  t.like(await get('/healthz'), { status: 200, text: 'ok\n' })
  t.like(await get('/readyz'), { status: 503, text: 'failing\n' })
})

test('an unusable token file keeps the port closed, and the reason is reported', async (t) => {
  const cases = [
    [pathOf('missing'), /^--metrics-token-file .*missing: ENOENT/],
    [directory, /not a regular file/],
    [writeFile('empty', '\n'), /must be 16 to 1024 ASCII characters/],
    [writeFile('short', 'secret'), /openssl rand -hex 32/],
    [writeFile('two', `${TOKEN}\n${TOKEN}\n`), /without spaces/],
  ] as const
  for (const [path, message] of cases) {
    const { server, get } = await start(t, { tokenFile: path })
    t.regex(server.problem ?? '', message)
    await t.throwsAsync(get('/metrics'), { code: 'ECONNREFUSED' })
  }
})

test('the port opens once its token file exists', async (t) => {
  const { server, get } = await start(t, { tokenFile: pathOf('late') })
  writeFile('late', TOKEN)
  await until(() => server.problem === undefined)
  t.like(await get('/metrics'), { status: 401 })
  t.like(await get('/metrics', BEARER), { status: 200 })
})

testRequiring('openssl')('TLS can be combined with a token', async (t) => {
  const { get, server, port } = await start(t, { tokenFile, tls: TLS })
  t.is(server.url, `https://${HOST}:${port}`)
  t.like(await get('/metrics'), { status: 401 })
  t.like(await get('/metrics', BEARER), { status: 200 })
})

testRequiring('openssl')('mutual TLS admits only clients of the given authority', async (t) => {
  const { get } = await start(t, { tls: { ...TLS, clientCaFile: pathOf('ca.pem') } })
  await t.throwsAsync(get('/healthz'))
  await t.throwsAsync(get('/metrics', clientCertificate('other')))
  t.like(await get('/metrics', clientCertificate('client')), { status: 200 })
})

testRequiring('openssl')(
  'an unusable TLS file is reported with its flag and the reason',
  async (t) => {
    const cases = [
      [{ certificateFile: tokenFile }, /^--metrics-tls-cert .*must contain a certificate/],
      [
        { keyFile: TLS.certificateFile },
        /^--metrics-tls-key .*must contain an unencrypted private key/,
      ],
      [{ keyFile: pathOf('other.key') }, /^--metrics-tls-key .*does not match the certificate/],
      [{ clientCaFile: tokenFile }, /^--metrics-tls-client-ca .*must contain a certificate/],
    ] as const
    for (const [files, message] of cases) {
      const { server } = await start(t, { tls: { ...TLS, ...files } })
      t.regex(server.problem ?? '', message)
    }
  },
)

testRequiring('openssl')(
  'stopping closes a connection that has not begun its handshake',
  async (t) => {
    const { server, port, get } = await start(t, { tls: TLS })
    const silent = connect(port, HOST).resume()
    await once(silent, 'connect')
    // Connections are accepted in order, so the server now has the silent one.
    await get('/healthz')
    await t.notThrowsAsync(Promise.all([once(silent, 'close'), server[Symbol.asyncDispose]()]))
  },
)

test('a port in use is reported, and opened once it is free', async (t) => {
  const { holder, port } = await occupyPort()
  const { server, components, get } = await start(t, { port })
  t.regex(
    server.problem ?? '',
    /in use by another program; choose another address with --metrics-addr$/,
  )
  t.like(components.limitations.get('metrics port'), { isFailure: true, affects: [] })
  holder.close()
  await until(() => server.problem === undefined)
  t.is(components.limitations.get('metrics port'), undefined)
  t.like(await get('/healthz'), { status: 200 })
})
