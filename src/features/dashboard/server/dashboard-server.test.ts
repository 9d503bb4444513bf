import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type RequestListener, type ServerResponse } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { text as readText } from 'node:stream/consumers'
import { gunzipSync, gzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../../base/assert.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { until } from '../../../base/testing/until.ts'
import type { Endpoint } from '../../../client/connection.ts'
import { Assets } from './assets.ts'
import { KEY_LIFETIME_MS } from './one-time-keys.ts'
import { SESSION_IDLE_MS, SESSION_SOCKETS_MAX, USER_SESSIONS_MAX } from './sessions.ts'
import { FILES, serve } from './testing/served.ts'
import { PING_INTERVAL_MS } from './web-sockets.ts'

const CHANGES = '/stream/skein/changes'

/** Stands in for the API where a test must see the exact requests, or control the response. */
async function scriptedApi(t: ExecutionContext, handle: RequestListener): Promise<Endpoint> {
  const server = createServer(handle).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close().closeAllConnections())
  const { port } = server.address() as AddressInfo
  return () => connect(port, '127.0.0.1')
}

test('every view gets the page with a strict policy, and only bundles are cached', async (t) => {
  const anonymous = (await serve(t)).next()
  const page = await anonymous.get('/services/web.1?tab=logs')
  t.like(page, { status: 200, text: FILES['index.html'] })
  t.like(page.headers, { 'cache-control': 'no-store', 'x-content-type-options': 'nosniff' })
  const policy = String(page.headers['content-security-policy'])
  t.regex(policy, /^default-src 'none';.* frame-ancestors 'none'; require-trusted-types-for/)
  t.notRegex(policy, /unsafe|\*|data:/)
  const script = await anonymous.get('/assets/main-ABCD1234.js', { 'Accept-Encoding': 'br, gzip' })
  t.is(gunzipSync(script.bytes).toString(), FILES['main-ABCD1234.js'])
  t.regex(String(script.headers['cache-control']), /immutable/)
  for (const name of ['main-OLD00000.js', '../../package.json', 'constructor']) {
    t.like(await anonymous.get(`/assets/${name}`), { status: 404 })
  }
})

test('replies without compression share one copy of the file', (t) => {
  const assets = new Assets({ 'a.js': gzipSync('script()').toString('base64') })
  const body = (): unknown => Object(assets.reply('a.js', {})).body
  t.is(String(body()), 'script()')
  t.is(body(), body())
})

test('a key works once, and using it produces the next one', async (t) => {
  const { visitor, next } = await serve(t)
  const reused = await visitor.signIn()
  t.is(reused.status, 401)
  t.regex(reused.text, /already used; open the last link/)
  t.is(reused.headers['set-cookie'], undefined)
  t.like(await next().signIn(), { status: 200, json: { Role: 'full', User: 'ann' } })
  t.deepEqual((await visitor.get('/session')).json, { Role: 'full', User: 'ann' })
})

test('an expired key is refused and replaced, but a wrong key changes nothing', async (t) => {
  const clock = new ManualClock()
  const { next } = await serve(t, { clock })
  const late = next()
  t.like(await late.signIn('wrong'), { status: 401 })
  t.is(next().key, late.key)
  await clock.advance(KEY_LIFETIME_MS)
  t.regex((await late.signIn()).text, /has expired/)
  t.like(await next().signIn(), { status: 200 })
})

test('nothing but the page is available without a session', async (t) => {
  const anonymous = (await serve(t)).next()
  for (const token of ['', 'wrong', anonymous.key]) {
    anonymous.token = token
    for (const path of ['/session', '/api/info']) t.like(await anonymous.get(path), { status: 401 })
    for (const path of ['/actions', '/api/skein/stacks/shop/deploy']) {
      t.like(await anonymous.send('POST', path, {}), { status: 401 })
    }
    for (const path of [CHANGES, '/shell/web']) {
      t.like(await (await anonymous.open(path)).ended, { status: 401 })
    }
  }
})

test('signing out ends the streams of that session and of no other', async (t) => {
  const { visitor, next } = await serve(t)
  const other = next()
  await other.signIn()
  const stream = await visitor.open(CHANGES)
  await stream.waitFor('"Reset"')
  t.like(await visitor.send('DELETE', '/session'), { status: 204 })
  t.like(await stream.ended, { status: 401 })
  t.like(await visitor.get('/api/info'), { status: 401 })
  t.like(await other.get('/api/info'), { status: 200 })
})

test('sessions expire when idle, and the least recently used makes room for a new one', async (t) => {
  const clock = new ManualClock()
  const { visitor, next } = await serve(t, { clock })
  const unused = next()
  await unused.signIn()
  await clock.advance(1)
  await visitor.get('/session')
  for (let count = 2; count <= USER_SESSIONS_MAX; count += 1) await next().signIn()
  t.like(await unused.get('/session'), { status: 401 })
  t.like(await visitor.get('/session'), { status: 200 })
  await clock.advance(SESSION_IDLE_MS)
  t.like(await visitor.get('/session'), { status: 401 })
})

test('foreign origins and rebound names are refused, even with a valid session', async (t) => {
  const { visitor, next } = await serve(t)
  const { port } = new URL(visitor.origin)
  const foreign = [
    { Origin: 'http://evil.example' },
    { Origin: 'null' },
    { Origin: 'http://127.0.0.1:1' },
    { Origin: `https://127.0.0.1:${port}` },
    ...['evil.example', '127.0.0.1.evil.example', 'localhost.evil.example'].map((name) => ({
      Host: `${name}:${port}`,
      Origin: `http://${name}:${port}`,
    })),
  ]
  const { key } = next()
  for (const headers of foreign) {
    for (const path of ['/', '/api/info']) t.like(await visitor.get(path, headers), { status: 403 })
    t.like(await visitor.send('POST', '/session', { Key: key }, headers), { status: 403 })
    await t.throwsAsync(visitor.open(CHANGES, headers), { message: /403/ })
  }
  t.is(next().key, key)
  // A forwarded port has another number.
  for (const host of [`localhost:${port}`, '[::1]:8000']) {
    t.like(await visitor.get('/api/info', { Host: host, Origin: `http://${host}` }), {
      status: 200,
    })
  }
})

test('the full role reads with read-only access, so secrets are masked', async (t) => {
  const { visitor, skein } = await serve(t)
  await skein('service', 'create', '-d', '--name', 'web', '--env', 'PASSWORD=hunter2', 'web:1')
  await skein('swarm', 'update', '--autolock')
  for (const path of ['/services', '/tasks', '/swarm', '/swarm/unlockkey']) {
    const stream = await visitor.open(`/stream${path}`)
    t.deepEqual(await stream.ended, { code: 1000 })
    const { text } = await visitor.get(`/api${path}`, { 'Skein-Access': 'change' })
    t.is(stream.output, text)
    t.true(text.includes('******'), path)
    t.notRegex(text, /hunter2|SWMTKN|SWMKEY/)
  }
  for (const path of ['/images/web:1/get', '/skein/ui/tokens']) {
    t.like(await visitor.get(`/api${path}`), { status: 403 })
  }
})

test('queries and errors of the API are passed through', async (t) => {
  const { visitor } = await serve(t)
  const filters = encodeURIComponent('{"role":["worker"]}')
  t.deepEqual((await visitor.get(`/api/nodes?filters=${filters}`)).json, [])
  const message = 'service web not found'
  t.like(await visitor.get('/api/services/web'), { status: 404, json: { message } })
  t.like(await (await visitor.open('/stream/services/web')).ended, { status: 404, message })
})

test('the read-only role cannot act, deploy, plan or open a shell', async (t) => {
  const { visitor } = await serve(t, { role: 'read-only' })
  const rejection = { status: 403, json: { message: 'you are signed in with the read-only role' } }
  t.like(await visitor.send('POST', '/actions', { type: 'promote', node: 'self' }), rejection)
  t.like(await visitor.send('POST', '/api/skein/stacks/shop/plan', {}), rejection)
  t.like(await visitor.send('POST', '/api/skein/stacks/shop/deploy', {}), rejection)
  t.like(await (await visitor.open('/shell/web')).ended, { status: 403 })
})

test('no path turns the stack routes into another write', async (t) => {
  const seen: string[] = []
  const endpoint = await scriptedApi(t, (request, response) => {
    void readText(request).then((body) => {
      seen.push(`${request.method} ${request.url} ${body}`)
      return response.end()
    })
  })
  const { visitor } = await serve(t, { endpoint })
  const refused = [
    '/api/services/create',
    '/api/v1.41/skein/stacks/shop/deploy',
    '/api/skein/stacks/../../swarm/leave',
    '/api/skein/stacks/shop/deploy/../../../../swarm/leave',
    '/api/swarm/leave?/api/skein/stacks/shop/deploy',
    '/api//skein/stacks/shop/deploy',
    '/api/skein/stacks/shop/remove',
  ]
  for (const path of refused) t.like(await visitor.send('POST', path, {}), { status: 404 }, path)
  for (const method of ['PUT', 'DELETE', 'PATCH']) {
    t.like(await visitor.send(method, '/api/skein/stacks/shop/deploy'), { status: 404 })
  }
  const tooLarge = ' '.repeat(4 * 1024 * 1024 + 1)
  const keepAlive = { Connection: 'keep-alive' }
  t.like(await visitor.send('POST', '/api/skein/stacks/a/plan', tooLarge, keepAlive), {
    status: 400,
  })
  t.deepEqual(seen, [])
  for (const name of ['shop', '..%2f..%2fswarm%2fleave%3f', 'a#']) {
    await visitor.send('POST', `/api/skein/stacks/${name}/deploy?prune=1`, { a: 1 })
  }
  t.deepEqual(
    seen,
    ['shop', '..%2F..%2Fswarm%2Fleave%3F', 'a%23'].map(
      (name) => `POST /v1.50/skein/stacks/${name}/deploy?prune=1 {"a":1}`,
    ),
  )
})

test('failures of the API do not sign the user out', async (t) => {
  const endpoint = await scriptedApi(t, (request, response) => {
    if (request.url?.endsWith('/denied') === true)
      response.writeHead(401).end('{"message":"registry"}')
    else response.write('part', () => response.destroy())
  })
  const { visitor } = await serve(t, { endpoint })
  t.like(await visitor.get('/api/denied'), { status: 403 })
  t.like(await (await visitor.open('/stream/cut')).ended, { code: 1011, status: 502 })
  await t.throwsAsync(visitor.get('/api/cut'))
})

test('a browser that does not read holds back its stream, and is dropped after a ping', async (t) => {
  const chunk = randomBytes(64 * 1024)
  let source: ServerResponse | undefined
  let sentBytes = 0
  const endpoint = await scriptedApi(t, (_request, response) => {
    source = response
    const write = (): void => {
      sentBytes += chunk.length
      response.write(chunk)
    }
    response.on('drain', write)
    write()
  })
  const clock = new ManualClock()
  const { visitor } = await serve(t, { endpoint, clock })
  const { socket } = await visitor.open('/stream/endless')
  t.teardown(() => socket.terminate())
  socket.pause()
  // Without backpressure, the stream would advance during every one of these round trips.
  const limitBytes = 128 * 1024 * 1024
  await until(async () => {
    const before = sentBytes
    for (let trip = 0; trip < 20; trip += 1) await visitor.get('/session')
    return (before > 0 && sentBytes === before) || sentBytes > limitBytes
  })
  t.true(sentBytes < limitBytes)
  await clock.advance(2 * PING_INTERVAL_MS)
  await until(() => defined(source, 'response').destroyed)
})

test('a session can have only so many WebSockets, and a closed one frees its slot', async (t) => {
  const { visitor } = await serve(t)
  const opening = Array.from({ length: SESSION_SOCKETS_MAX }, () => visitor.open(CHANGES))
  const streams = await Promise.all(opening)
  t.like(await (await visitor.open(CHANGES)).ended, { status: 503 })
  for (const { socket } of streams) socket.close()
  await until(async () => (await (await visitor.open('/stream/_ping')).ended)['code'] === 1000)
})
