import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiComponents } from '../../api/components.ts'
import { open, send } from '../../api/testing/client.ts'
import { DESCRIPTION, startFixture } from '../../api/testing/fixture.ts'
import type { Metrics } from './interfaces.ts'

/** Reports the arguments of a remote scrape in its result. */
const metrics: Metrics = {
  scrape: (encode) => Promise.resolve(encode(Buffer.from('local 1\n'))),
  scrapeNode: (id, { timeoutMs }) => Promise.resolve(Buffer.from(`${id} ${timeoutMs}\n`)),
}

async function start(t: ExecutionContext, extra: Partial<ApiComponents> = {}) {
  const fixture = await startFixture({ metrics, ...extra })
  t.teardown(() => fixture.close())
  return {
    ...fixture,
    init: () =>
      send(fixture.socketPath, {
        method: 'POST',
        path: '/swarm/init',
        body: { ListenAddr: '0.0.0.0:2377' },
      }),
    get: (path: string, headers = {}) => send(fixture.socketPath, { path, headers }),
  }
}

test('metrics are compressed only if the client accepts gzip', async (t) => {
  const { get, socketPath } = await start(t)
  for (const accepted of ['', 'br', 'gzip;q=0', 'x-gzipped']) {
    const { text, headers } = await get('/metrics', { 'Accept-Encoding': accepted })
    t.is(text, 'local 1\n')
    t.is(headers['content-type'], 'text/plain; version=0.0.4; charset=utf-8')
  }
  for (const accepted of ['gzip', 'br, GZIP; q=0.5']) {
    const reply = await open(socketPath, {
      path: '/metrics',
      headers: { 'Accept-Encoding': accepted },
    })
    t.is(reply.headers['content-encoding'], 'gzip')
    t.is(gunzipSync(await buffer(reply)).toString(), 'local 1\n')
  }
  t.like(await send(socketPath, { method: 'HEAD', path: '/metrics' }), { status: 200, text: '' })
})

test('a node outside a swarm is healthy but not ready', async (t) => {
  const { get, init } = await start(t)
  t.like(await get('/healthz'), { status: 200, text: 'ok\n' })
  t.like(await get('/readyz'), { status: 503, text: 'failing\n' })
  t.regex((await get('/readyz?verbose')).text, /^swarm: failing: this node is not in a swarm; run/m)
  t.notRegex((await get('/readyz?verbose')).text, /keeps its tasks/)
  await init()
  const text = 'ok\nswarm: ok\nleader: ok\nruntime: ok\nnetwork: ok\n'
  t.like(await get('/readyz?verbose'), { status: 200, text })
})

test('a node without a leader or with a network problem is degraded but ready', async (t) => {
  const { get, init, swarm } = await start(t, { networkFaults: () => ['port 80\nis in use'] })
  await init()
  swarm.leaderId = () => undefined
  const { status, text } = await get('/readyz?verbose')
  t.is(status, 200)
  t.regex(text, /^degraded\nswarm: ok\nleader: degraded: no leader is reachable/)
  t.true(text.endsWith('network: degraded: port 80\\nis in use\n'))
})

test('a node that cannot run tasks is not ready', async (t) => {
  const executor = { name: 'none', isolation: 'none', reason: 'crun is missing' }
  const { get, init } = await start(t, { describe: () => ({ ...DESCRIPTION, executor }) })
  await init()
  const { status, text } = await get('/readyz?verbose')
  t.is(status, 503)
  t.regex(text, /^runtime: failing: cannot run tasks: crun is missing$/m)
})

test('discovery lists every node, even one that is down, at the address that the client used', async (t) => {
  const { get, init, swarm, socketPath } = await start(t)
  await init()
  const id = await swarm.addNode({ role: 'worker', host: '192.0.2.2', state: 'down' })
  const version = swarm.store.get('nodes', id)?.meta.version ?? 0
  const body = { Role: 'worker', Availability: 'drain', Labels: { 'skein.link': 'metered' } }
  await send(socketPath, { method: 'POST', path: `/nodes/${id}/update?version=${version}`, body })

  const reply = await get('/skein/metrics/targets', { Host: 'managers.test:9323' })
  const groups = reply.json() as readonly { readonly labels: { readonly instance: string } }[]
  t.is(groups.length, 2)
  t.deepEqual(
    groups.find(({ labels }) => labels.instance === id),
    {
      targets: ['managers.test:9323'],
      labels: {
        __metrics_path__: `/skein/metrics/nodes/${id}`,
        instance: id,
        hostname: 'goose',
        __meta_skein_node_id: id,
        __meta_skein_node_role: 'worker',
        __meta_skein_node_availability: 'drain',
        __meta_skein_node_state: 'down',
        __meta_skein_node_metered: 'true',
        __meta_skein_node_version: '0.1.0',
        __meta_skein_node_label_skein_link: 'metered',
      },
    },
  )
  t.like(await get('/skein/metrics/targets', { Host: 'a/b' }), { status: 400 })
})

test("a manager serves a node's metrics by ID or name, within the client's timeout", async (t) => {
  const { get, init, swarm } = await start(t)
  await init()
  const id = await swarm.addNode({ role: 'worker', host: '192.0.2.2', hostname: 'far' })
  const withTimeout = (seconds: string) =>
    get('/skein/metrics/nodes/far', { 'X-Prometheus-Scrape-Timeout-Seconds': seconds })
  t.like(await get('/skein/metrics/nodes/goose'), { text: 'local 1\n' })
  t.like(await get(`/skein/metrics/nodes/${id}`), { text: `${id} 9000\n` })
  t.like(await withTimeout('2.5'), { text: `${id} 2250\n` })
  t.like(await withTimeout('1e99'), { text: `${id} 270000\n` })
  for (const bad of ['soon', '0', '-1']) t.like(await withTimeout(bad), { status: 400 })
  t.like(await get('/skein/metrics/nodes/nowhere'), { status: 404 })
})

test('a worker serves only its own metrics', async (t) => {
  const { get, init, swarm } = await start(t)
  await init()
  swarm.setControlAvailable(false)
  t.like(await get('/metrics'), { status: 200 })
  for (const path of ['/skein/metrics/targets', '/skein/metrics/nodes/goose']) {
    const { status, text } = await get(path)
    t.is(status, 503)
    t.regex(text, /not a swarm manager/)
  }
})
