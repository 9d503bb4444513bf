/** Tests pulling: the choice of registry, credentials, and interrupted downloads. */
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { unlimitedClock } from '../../base/testing/until.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { hostPlatform } from '../oci/platform.ts'
import { Layout, dockerArchive, buildTar, type Blob } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { appLayer, baseLayer, load, rejectionOf } from '../testing/store-helpers.ts'
import { pull, registryFixture } from '../testing/registry-fixture.ts'
import { SparseLinks } from '../testing/sparse-links.ts'
import { TestRegistry, errorBody as refusalBody, send } from '../testing/test-registry.ts'
import type { ImageComponents } from '../image-store.ts'
import type { RegistryCredentials } from '../interfaces.ts'
import { isInsecure } from './endpoints.ts'
import { PEER_PULL_TIMEOUT_MS, ServiceImages } from './service-images.ts'
import type { ServiceImageComponents } from './service-images.ts'

const bigLayer = buildTar([{ path: 'big', content: Buffer.from(systemRandom.bytes(700_000)) }])

const gzipped = (tar: Uint8Array): { blob: Uint8Array; tar: Uint8Array; type: string } => ({
  blob: gzipSync(tar),
  tar,
  type: MEDIA_TYPES.gzipLayer,
})

function buildImage(...layers: readonly Uint8Array[]): { layout: Layout; root: Blob } {
  const layout = new Layout()
  return { layout, root: layout.image(layers.map(gzipped)) }
}

const credentialsFor = (username: string, password: string): RegistryCredentials => {
  return { username, password, identityToken: '', registryToken: '' }
}

test('a pulled image is stored on the node, with the same progress output as Docker', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(baseLayer, appLayer)
  registry.add('shop/web', '1', built)
  const store = await fixture.store()
  const name = `${registry.host}/shop/web:1`
  const steps = await pull(store, name)
  t.is(steps[0], '1: Pulling from shop/web')
  const layerSteps = steps.filter((step) => /^[0-9a-f]{12}: /.test(step))
  for (const status of [
    'Pulling fs layer',
    'Verifying Checksum',
    'Download complete',
    'Pull complete',
  ]) {
    t.is(layerSteps.filter((step) => step.endsWith(status)).length, 2, status)
  }
  const last = [`Digest: ${built.root.digest}`, `Status: Downloaded newer image for ${name}`]
  t.deepEqual(steps.slice(-2), last)
  t.deepEqual((await store.find(name))?.tags, [name])
  t.is((await store.ensure(name)).layerDirectories.length, 2)

  registry.requests.length = 0
  t.is((await pull(store, name)).at(-1), `Status: Image is up to date for ${name}`)
  t.is(registry.count(/blobs/), 0)
  const pinned = `${registry.host}/shop/web@${built.root.digest}`
  t.is((await pull(store, pinned)).at(-1), `Status: Image is up to date for ${pinned}`)
})

test('a pull from a manifest list selects the host platform or the requested one', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const layout = new Layout()
  const other = { os: 'linux', architecture: 'riscv64' }
  const native = { ...layout.image([gzipped(baseLayer)]), platform: hostPlatform() }
  const foreign = { ...layout.image([gzipped(appLayer)], { platform: other }), platform: other }
  registry.add('web', '1', { layout, root: layout.index([foreign, native]) })
  const store = await fixture.store()
  await pull(store, `${registry.host}/web:1`)
  t.is(registry.count(/manifests\/sha256:/), 1)
  t.is((await store.ensure(`${registry.host}/web:1`)).digest, native.digest)
  const second = await fixture.store()
  await pull(second, `${registry.host}/web:1`, { platform: 'linux/riscv64' })
  t.is((await second.find(`${registry.host}/web:1`))?.platform.architecture, 'riscv64')
  const error = await rejectionOf(pull(second, `${registry.host}/web:1`, { platform: 'toaster' }))
  t.deepEqual(error, {
    code: 'INVALID_ARGUMENT',
    message: 'platform "toaster": expected a form such as linux/arm64/v8',
  })
})

for (const type of ['basic', 'token'] as const) {
  test(`a registry that requires ${type} authentication receives the credentials`, async (t) => {
    await using registry = await TestRegistry.start()
    await using fixture = await registryFixture()
    registry.add('web', '1', buildImage(baseLayer))
    registry.authentication = { type, user: 'ann:secret' }
    const store = await fixture.store()
    const name = `${registry.host}/web:1`
    const anonymous = await rejectionOf(pull(store, name))
    t.is(anonymous.code, 'PERMISSION_DENIED')
    t.true(
      anonymous.message.endsWith(`log in with: skein login ${registry.host} (or docker login)`),
      anonymous.message,
    )
    const forService = await rejectionOf(store.ensure(name))
    t.true(
      forService.message.endsWith(', then create or update the service with --with-registry-auth'),
    )
    const wrong = credentialsFor('ann', 'guess')
    t.is((await rejectionOf(pull(store, name, { credentials: wrong }))).code, 'PERMISSION_DENIED')
    const credentials = credentialsFor('ann', 'secret')
    t.regex((await pull(store, name, { credentials })).at(-1) ?? '', /^Status: Downloaded/)
    await store.login(registry.host, { credentials })
    t.is(
      (await rejectionOf(store.login(registry.host, { credentials: wrong }))).code,
      'PERMISSION_DENIED',
    )
  })
}

test('an interrupted blob download resumes, and a corrupted blob is discarded', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(bigLayer)
  registry.add('web', '1', built)
  const name = `${registry.host}/web:1`
  const [layer] = [...built.layout.blobs].find(([, content]) => content.length > 500_000) ?? []
  const content = registry.blobs.get(layer ?? built.root.digest) ?? Buffer.alloc(0)
  let interruptions = 0
  registry.intercept = (request, response) => {
    if (!request.includes(`blobs/${layer}`) || interruptions++ > 0) return false
    response.writeHead(200, { 'content-length': content.length })
    response.write(content.subarray(0, 300_000), () => setImmediate(() => response.destroy()))
    return true
  }
  await pull(await fixture.store(), name)
  const ranges = registry.requests.flatMap((request) => / bytes=(\d+)-$/.exec(request)?.[1] ?? [])
  t.is(ranges.length, 1)
  t.true(Number(ranges[0]) > 0 && Number(ranges[0]) <= 300_000)

  registry.intercept = (request, response) => {
    if (!request.includes(`blobs/${layer}`)) return false
    send(response, 200, Buffer.alloc(content.length))
    return true
  }
  const store = await fixture.store()
  t.regex((await rejectionOf(pull(store, name))).message, /sent the wrong content for blob sha256:/)
  t.deepEqual(await store.list(), [])
})

test('registry errors explain what happened and what to do', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  const name = `${registry.host}/web:1`
  const prefix = `image "${name}": ${registry.host}`
  const missing = await rejectionOf(pull(store, name))
  t.deepEqual(missing, {
    code: 'NOT_FOUND',
    message: `${prefix} does not have this image (manifest unknown); check the name and tag`,
  })
  const messages = new Map([
    [429, 'is rate limiting requests (slow down); try again in 3600 seconds'],
    [503, 'is unavailable: status 503 (slow down); try again in 3600 seconds'],
    [418, 'returned status 418 (slow down)'],
  ])
  for (const [status, text] of messages) {
    registry.intercept = (request, response) => {
      if (request.startsWith('HEAD')) return false
      send(response, status, refusalBody('X', 'slow down'), { 'retry-after': '3600' })
      return true
    }
    const { code, message } = await rejectionOf(pull(store, name))
    t.is(code, 'UNAVAILABLE')
    t.true(message.startsWith(`${prefix} ${text}`), message)
  }
  await registry[Symbol.asyncDispose]()
  t.regex((await rejectionOf(pull(store, name))).message, /cannot be reached: .*ECONNREFUSED/)
})

/** A fake `fetch` that records URLs, and fails unless `respond` returns a response. */
function recordingFetch(respond: (url: string) => Response | undefined): {
  readonly urls: string[]
  readonly fetch: NonNullable<ImageComponents['fetch']>
} {
  const urls: string[] = []
  const fetch = (url: string): Promise<Response> => {
    urls.push(url)
    const found = respond(url)
    return found === undefined
      ? Promise.reject(new Error('connection refused'))
      : Promise.resolve(found)
  }
  return { urls, fetch }
}

test('a name without a registry is looked up on mirrors, then on Docker Hub', async (t) => {
  await using fixture = await registryFixture()
  const { urls, fetch } = recordingFetch(() => undefined)
  const registries = { mirrors: ['http://mirror.test:5000'], insecure: [] }
  const store = await fixture.store({ fetch, registries })
  await rejectionOf(pull(store, 'web:1'))
  t.deepEqual(urls.splice(0), [
    'http://mirror.test:5000/v2/library/web/manifests/1',
    'https://registry-1.docker.io/v2/library/web/manifests/1',
  ])
  await rejectionOf(store.ensure('web:1'))
  t.deepEqual(urls, ['http://mirror.test:5000/v2/library/web/manifests/1'])
  const withoutMirrors = recordingFetch(() => undefined)
  const message = (
    await rejectionOf((await fixture.store({ fetch: withoutMirrors.fetch })).ensure('web:1'))
  ).message
  t.regex(message, /not found on any reachable node/)
  t.deepEqual(withoutMirrors.urls, [])
})

test('only registries configured as insecure are contacted over plain HTTP', async (t) => {
  await using fixture = await registryFixture()
  const { urls, fetch } = recordingFetch(() => undefined)
  const registries = { mirrors: [], insecure: ['plain.test:5000'] }
  const store = await fixture.store({ fetch, registries })
  await rejectionOf(pull(store, 'safe.test:5000/web:1'))
  t.deepEqual(urls.splice(0), ['https://safe.test:5000/v2/web/manifests/1'])
  await rejectionOf(pull(store, 'plain.test:5000/web:1'))
  t.deepEqual(urls, ['https://plain.test:5000/v2/', 'http://plain.test:5000/v2/web/manifests/1'])
})

test('a registry is insecure if its name, port or network is listed', async (t) => {
  const insecure = ['Any.test', 'one.test:5000', 'web.test:443', '10.0.0.0/8', 'fd00::/8']
  const listed = ['any.test:1', 'one.test:5000', 'web.test', '10.1.2.3:5000', '[fd00::1]:5000']
  for (const host of [...listed, 'localhost:5000', '127.0.0.2', '[::1]']) {
    t.true(await isInsecure(host, { insecure }), host)
  }
  for (const host of ['11.0.0.1', '[fe00::1]', 'registry-1.docker.io']) {
    t.false(await isInsecure(host, { insecure }), host)
  }
  t.false(await isInsecure('one.test:5001', { insecure: ['one.test:5000'] }))
})

test('an HTTPS registry cannot redirect to plain HTTP', async (t) => {
  const redirect = { status: 307, headers: { location: 'http://127.0.0.1:1/secret' } }
  const realm = { 'www-authenticate': 'Bearer realm="http://tokens.test/"' }
  for (const init of [redirect, { status: 401, headers: realm }]) {
    await using fixture = await registryFixture()
    const { urls, fetch } = recordingFetch(() => new Response(null, init))
    const credentials = credentialsFor('ann', 'secret')
    const store = await fixture.store({ fetch })
    const error = await rejectionOf(pull(store, 'safe.test/web:1', { credentials }))
    t.is(error.code, 'PERMISSION_DENIED')
    t.regex(error.message, /safe\.test redirects to http:\/\/.*, which is not encrypted/)
    t.deepEqual(urls, ['https://safe.test/v2/web/manifests/1'])
  }
})

test('one node pulls a missing image, and the others fetch it from that node', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(bigLayer)
  registry.add('web', '1', built)
  const network = new PeerNetwork()
  const names = ['a', 'b', 'c']
  const stores = await Promise.all(
    names.map((name) => fixture.store({ peers: network.node(name), clock: unlimitedClock })),
  )
  const name = `${registry.host}/web:1`
  const resolved = await stores[0]?.resolve(name)
  t.is(resolved?.digest, built.root.digest)
  t.is(resolved?.manifest?.mediaType, MEDIA_TYPES.manifest)
  const pinned = `${name}@${built.root.digest}`
  const ready = await Promise.all(stores.map((store) => store.ensure(pinned)))
  t.deepEqual(new Set(ready.map(({ digest }) => digest)), new Set([built.root.digest]))
  const layer = [...built.layout.blobs].find(([, content]) => content.length > 500_000)?.[0]
  t.is(registry.count(new RegExp(`blobs/${layer}`)), 1)

  const newer = buildImage(appLayer)
  registry.add('web', '1', newer)
  t.is((await stores[1]?.resolve(name))?.digest, newer.root.digest)
  await registry[Symbol.asyncDispose]()
  t.is((await stores[1]?.resolve(name))?.digest, built.root.digest)
})

test('only one of several workers without links to each other pulls an image', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(baseLayer)
  registry.add('web', '1', built)
  const [network, links] = [new PeerNetwork(), new SparseLinks(['hub'])]
  const names = ['hub', 'idle', 'a', 'b', 'c']
  const stores = await Promise.all(
    names.map((name) => fixture.store({ peers: links.wrap(name, network.node(name)) })),
  )
  const pinned = `${registry.host}/web:1@${built.root.digest}`
  await Promise.all(stores.slice(2).map((store) => store.ensure(pinned)))
  t.is(registry.count(/blobs/), 2, 'the config and the layer, once each')
  t.false(names.flatMap((name) => links.dialledBy(name)).includes('idle'))
})

test('an image is not pulled again when a peer finishes its pull between two requests', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(bigLayer)
  registry.add('web', '1', built)
  const pinned = `${registry.host}/web:1@${built.root.digest}`
  const network = new PeerNetwork()
  const first = await fixture.store({ peers: network.node('a') })
  const peers = network.node('b')
  const request = peers.request.bind(peers)
  // The first node pulls the image right after responding that it does not have it.
  peers.request = async (...args) => {
    peers.request = request
    const response = await request(...args)
    await first.ensure(pinned)
    return response
  }
  await (await fixture.store({ peers })).ensure(pinned)
  t.is(registry.count(/blobs/), 2, 'the config and the layer, once each')
})

test("a service's credentials are used even if an anonymous pull is running concurrently", async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const built = buildImage(baseLayer)
  registry.add('web', '1', built)
  registry.authentication = { type: 'basic', user: 'ann:secret' }
  const store = await fixture.store({ peers: new PeerNetwork().node('a') })
  const name = `${registry.host}/web:1`
  const pinned = `${name}@${built.root.digest}`
  const credentials = credentialsFor('ann', 'secret')
  const [anonymous, wrong, ready] = await Promise.allSettled([
    store.ensure(pinned),
    store.ensure(pinned, { credentials: credentialsFor('ann', 'guess') }),
    store.ensure(pinned, { credentials }),
  ])
  t.is(anonymous.status, 'rejected')
  t.is(wrong.status, 'rejected')
  t.is(ready.status, 'fulfilled')
  const other = await fixture.store({ peers: new PeerNetwork().node('a') })
  t.is((await other.ensure(name, { credentials })).digest, built.root.digest)
})

test('a name assigned on the node takes precedence over the registry', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  registry.add('web', '1', buildImage(baseLayer))
  const store = await fixture.store()
  const name = `${registry.host}/web:1`
  await load(store, dockerArchive([name], [appLayer]))
  await store.ensure(name)
  await store.resolve(name)
  t.deepEqual(registry.requests, [])
})

test('a node that claims to be pulling forever does not block the others', async (t) => {
  const clock = new SimulatedClock()
  const pulled = { atMs: 0 }
  const registries = {
    findForService: () => {
      pulled.atMs = clock.monotonicMs()
      return Promise.reject(new SwarmError('PERMISSION_DENIED', 'denied'))
    },
  }
  const fetcher = {
    fetchDocument: () => Promise.resolve(false),
    isPulledElsewhere: () => Promise.resolve(true),
    joinPermit: () => undefined,
  }
  const images = new ServiceImages({
    ...{ clock, log: silentLogger, random: systemRandom, peers: undefined },
    ...({ registries, fetcher } as unknown as Pick<
      ServiceImageComponents,
      'registries' | 'fetcher'
    >),
    policy: { decide: () => ({ sources: 'all' }) },
    parts: {} as ServiceImageComponents['parts'],
    lookup: {} as ServiceImageComponents['lookup'],
  })
  const fetch = {
    subject: 'image',
    signal: new AbortController().signal,
    content: { has: () => false },
    host: hostPlatform(),
  }
  const name = 'registry.example/web:1'
  const fetching = images.fetch(name, sha256(Buffer.from('')), fetch as never)
  const failed = t.throwsAsync(fetching, { code: 'PERMISSION_DENIED' })
  await clock.advance(2 * PEER_PULL_TIMEOUT_MS)
  await failed
  t.true(pulled.atMs >= PEER_PULL_TIMEOUT_MS && pulled.atMs < 1.1 * PEER_PULL_TIMEOUT_MS)
})
