/** Tests how pulls cope with outages, rate limits and failing mirrors. */
import { readdirSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { COLLECTION_INTERVAL_MS } from '../gc/image-collector.ts'
import { RETENTION_MS } from '../gc/retention.ts'
import { sha256 } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import type { TransferProgress } from '../interfaces.ts'
import { Layout, buildTar } from '../testing/image-fixtures.ts'
import { pull, registryFixture, skipRetryWaits } from '../testing/registry-fixture.ts'
import { rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'
import { parseRetryAfter } from './registry-errors.ts'
import { TRANSFER_RETRY_MS } from './retry.ts'
import { lazyTransport, type Fetcher } from './transport/fetcher.ts'

const layer = buildTar([{ path: 'file', content: Buffer.from(systemRandom.bytes(20_000)) }])
const LAYER_REQUEST = new RegExp(`^GET .*/blobs/${sha256(layer)}`)
const PART_BYTES = 1_000

const transport = lazyTransport(systemClock)
/** Keeps a failing test from falling back to the real Docker Hub. */
const loopbackOnly: Fetcher = (url, request) =>
  url.includes('//127.0.0.1:') ? transport(url, request) : Promise.reject(new Error('no route'))

async function startRegistry(): Promise<TestRegistry> {
  const registry = await TestRegistry.start()
  const layout = new Layout()
  const root = layout.image([{ blob: layer, tar: layer, type: MEDIA_TYPES.layer }])
  registry.add('library/web', '1', { layout, root })
  return registry
}

/** Makes `respond` answer the requests for the layer. It receives the number of the request. */
function onLayer(
  registry: TestRegistry,
  respond: (response: ServerResponse, attempt: number) => void,
): void {
  registry.intercept = (request, response) => {
    if (LAYER_REQUEST.test(request)) respond(response, registry.count(LAYER_REQUEST))
    return response.headersSent
  }
}

/** Sends the start of `content` as if it were the whole layer. */
function sendPart(response: ServerResponse, content: Uint8Array = layer): void {
  send(response, 200, content.subarray(0, PART_BYTES))
}

test('an outage does not make a pull from an insecure registry give up TLS', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  let failures = 0
  const protocols = new Set<string>()
  const fetch: Fetcher = (url, request) => {
    protocols.add(new URL(url).protocol)
    const isDown = failures === 1 || (failures === 0 && url.endsWith(sha256(layer)))
    if (!isDown) return transport(url.replace('https:', 'http:'), request)
    failures++
    return Promise.reject(new Error('no route'))
  }
  const store = await fixture.store({ clock, fetch })
  await pull(store, `${registry.host}/library/web:1`, { onStep: skipRetryWaits(clock) })
  t.is(failures, 2)
  t.deepEqual([...protocols], ['https:'])
})

function sendLoginPage(response: ServerResponse): void {
  send(response, 200, '<html><title>Guest network</title>', { 'content-type': 'text/html' })
}

test('a login page is not taken for a manifest, or for the success of a push', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  await pull(store, `${registry.host}/library/web:1`)
  registry.intercept = (_request, response) => (sendLoginPage(response), true)
  const expected = { code: 'UNAVAILABLE', message: /login page/ }
  await t.throwsAsync(pull(store, `${registry.host}/library/web:2`), expected)
  await t.throwsAsync(store.push(`${registry.host}/library/web:1`, { onStep: () => {} }), expected)
})

test('a login page does not replace the part of a layer that has arrived', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  const store = await fixture.store({ clock })
  const options = { onStep: skipRetryWaits(clock) }
  onLayer(registry, (response, attempt) => (attempt === 1 ? sendPart : sendLoginPage)(response))
  const reference = `${registry.host}/library/web:1`
  await t.throwsAsync(pull(store, reference, options), { message: /login page/ })
  const ranges: unknown[] = []
  onLayer(registry, (response) => ranges.push(response.req.headers.range))
  await pull(store, reference, options)
  t.deepEqual(ranges, [`bytes=${PART_BYTES}-`])
})

test("a problem with the node's own settings is reported once and not retried", async (t) => {
  await using fixture = await registryFixture()
  const fetch: Fetcher = () => Promise.reject(new SwarmError('UNAVAILABLE', 'ca.crt is damaged'))
  const error = await t.throwsAsync(pull(await fixture.store({ fetch }), 'a.test/web:1'))
  t.is(errorText(error), 'image "a.test/web:1": ca.crt is damaged')
})

test('a pull waits for as long as Retry-After says', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  const statuses = [429, 408, 502]
  const times: number[] = []
  registry.intercept = (_, response) => {
    times.push(clock.monotonicMs())
    const status = statuses.shift()
    if (status !== undefined) send(response, status, '', { 'retry-after': '19' })
    return response.headersSent
  }
  const store = await fixture.store({ clock })
  await store.pull(`${registry.host}/library/web:1`, { onStep: skipRetryWaits(clock) })
  t.deepEqual(times.slice(0, 4), [0, 19_000, 38_000, 57_000])
})

test("a date in Retry-After is compared with the server's clock", (t) => {
  const date = 'Wed, 21 Oct 2026 07:28:00 GMT'
  const later = 'Wed, 21 Oct 2026 07:28:30 GMT'
  t.is(parseRetryAfter(new Headers({ date, 'retry-after': later }), 0), 30_000)
  t.is(parseRetryAfter(new Headers({ date: later, 'retry-after': date }), 0), 0)
  t.is(parseRetryAfter(new Headers({ 'retry-after': 'soon' }), 0), 0)
})

test('a registry that refuses connections or never answers is not retried', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  const store = await fixture.store({ clock })
  const name = `${registry.host}/library/web:1`
  registry.intercept = () => true
  const silent = rejectionOf(pull(store, name))
  await until(() => registry.requests.length > 0)
  await clock.advance(20_000)
  t.regex((await silent).message, /cannot be reached: timed out/)
  await registry[Symbol.asyncDispose]()
  t.regex((await rejectionOf(pull(store, name))).message, /cannot be reached: .*ECONNREFUSED/)
})

test('a download survives an outage of a minute and a stalled connection', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  onLayer(registry, (response, attempt) => {
    if (attempt === 1) {
      response.writeHead(200, { 'content-length': layer.length })
      response.write(layer.subarray(0, PART_BYTES))
    } else if (clock.monotonicMs() < 90_000) send(response, 503, '')
  })
  const skipWaits = skipRetryWaits(clock)
  const onStep = (step: TransferProgress): void => {
    if (step.progress?.current === PART_BYTES) void clock.advance(20_000)
    skipWaits(step)
  }
  await (await fixture.store({ clock })).pull(`${registry.host}/library/web:1`, { onStep })
  const lastDownload = registry.requests.findLast((line) => line.includes('/blobs/'))
  t.true(lastDownload?.endsWith(` bytes=${PART_BYTES}-`))
})

test('a registry without ranges that always breaks off does not keep a pull alive', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  onLayer(registry, (response) => sendPart(response))
  const store = await fixture.store({ clock })
  const pulling = store.pull(`${registry.host}/library/web:1`, { onStep: skipRetryWaits(clock) })
  t.regex((await rejectionOf(pulling)).message, /sent only part of blob/)
  t.true(clock.monotonicMs() >= TRANSFER_RETRY_MS)
})

for (const [title, part, ranges] of [
  ['a partial layer is resumed after a restart', layer, [`${PART_BYTES}`]],
  ['a corrupt partial layer is downloaded again', Buffer.alloc(PART_BYTES), [`${PART_BYTES}`, '0']],
] as const) {
  test(title, async (t) => {
    await using registry = await startRegistry()
    await using fixture = await registryFixture()
    const clock = new SimulatedClock()
    const name = `${registry.host}/library/web:1`
    onLayer(registry, (response, attempt) => {
      if (attempt === 1) sendPart(response, part)
      if (attempt === 2) send(response, 403, '')
    })
    const first = await fixture.store({ clock, name: 'node' })
    await rejectionOf(first.pull(name, { onStep: skipRetryWaits(clock) }))
    await first.close()
    await pull(await fixture.store({ name: 'node' }), name)
    const requests = registry.requests.filter((line) => LAYER_REQUEST.test(line)).slice(2)
    t.deepEqual(
      requests.map((line) => /bytes=(\d+)/.exec(line)?.[1] ?? '0'),
      [...ranges],
    )
    t.deepEqual(readdirSync(`${fixture.path}/node/downloads`), [])
  })
}

test('an abandoned partial layer is garbage-collected', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  onLayer(registry, (response, attempt) =>
    attempt === 1 ? sendPart(response) : send(response, 403, ''),
  )
  const store = await fixture.store({ clock, name: 'node' })
  await rejectionOf(store.pull(`${registry.host}/library/web:1`, { onStep: skipRetryWaits(clock) }))
  const parts = (): number => readdirSync(`${fixture.path}/node/downloads`).length
  t.is(parts(), 1)
  await until(async () => {
    await clock.advance(COLLECTION_INTERVAL_MS)
    return parts() === 0
  })
  t.true(clock.monotonicMs() > RETENTION_MS)
})

test('concurrent pulls download a layer once', async (t) => {
  await using registry = await startRegistry()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  await Promise.all([1, 2].map(() => pull(store, `${registry.host}/library/web:1`)))
  t.is(registry.count(LAYER_REQUEST), 1)
})

for (const status of [404, 503]) {
  test(`a layer for which a mirror returns ${status} comes from the next endpoint`, async (t) => {
    await using first = await startRegistry()
    await using second = await startRegistry()
    await using fixture = await registryFixture()
    onLayer(first, (response) => send(response, status, ''))
    const mirrors = [first, second].map(({ host }) => `http://${host}`)
    await pull(
      await fixture.store({ fetch: loopbackOnly, registries: { mirrors, insecure: [] } }),
      'web:1',
    )
    t.deepEqual(second.requests, [`GET /v2/library/web/blobs/${sha256(layer)}`])
  })
}

test('a mirror may have a path', async (t) => {
  await using fixture = await registryFixture()
  const urls: string[] = []
  const fetch = (url: string): Promise<Response> => {
    urls.push(url)
    return Promise.reject(new Error('connection refused'))
  }
  const registries = { mirrors: ['https://nexus.test/repository/hub/'], insecure: [] }
  await rejectionOf(pull(await fixture.store({ fetch, registries }), 'web:1'))
  t.is(urls[0], 'https://nexus.test/repository/hub/v2/library/web/manifests/1')
})
