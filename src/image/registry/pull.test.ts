/** Images that come from a registry: who is asked, with which account, and what breaks off. */
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { hostPlatform } from '../oci/platform.ts'
import { Layout, dockerArchive, tarOf } from '../testing/image-fixtures.ts'
import type { Blob } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { appLayer, baseLayer, load, refusal } from '../testing/store-steps.ts'
import { pull, registryWorld } from '../testing/registry-world.ts'
import { TestRegistry, refusal as refusalBody, send } from '../testing/test-registry.ts'
import type { ImageComponents } from '../image-store.ts'
import type { RegistryCredentials } from '../ports.ts'
import { PULL_PATIENCE_MS, ServiceImages } from './service-images.ts'
import type { ServiceImageParts } from './service-images.ts'

const bigLayer = tarOf([{ path: 'big', content: Buffer.from(systemRandom.bytes(700_000)) }])

const gzipped = (tar: Uint8Array): { blob: Uint8Array; tar: Uint8Array; type: string } => ({
  blob: gzipSync(tar),
  tar,
  type: MEDIA_TYPES.gzipLayer,
})

function image(...layers: readonly Uint8Array[]): { layout: Layout; root: Blob } {
  const layout = new Layout()
  return { layout, root: layout.image(layers.map(gzipped)) }
}

const account = (username: string, password: string): RegistryCredentials => {
  return { username, password, identityToken: '', registryToken: '' }
}

test('a pulled image is one of this node, and its steps are those of docker', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const built = image(baseLayer, appLayer)
  registry.add('shop/web', '1', built)
  const store = await place.store()
  const name = `${registry.host}/shop/web:1`
  const steps = await pull(store, name)
  t.is(steps[0], '1: Pulling from shop/web')
  const ofLayers = steps.filter((step) => /^[0-9a-f]{12}: /.test(step))
  for (const status of [
    'Pulling fs layer',
    'Verifying Checksum',
    'Download complete',
    'Pull complete',
  ]) {
    t.is(ofLayers.filter((step) => step.endsWith(status)).length, 2, status)
  }
  const last = [`Digest: ${built.root.digest}`, `Status: Downloaded newer image for ${name}`]
  t.deepEqual(steps.slice(-2), last)
  t.deepEqual((await store.find(name))?.tags, [name])
  t.is((await store.ensure(name)).layerDirectories.length, 2)

  registry.asked.length = 0
  t.is((await pull(store, name)).at(-1), `Status: Image is up to date for ${name}`)
  t.is(registry.count(/blobs/), 0)
  const pinned = `${registry.host}/shop/web@${built.root.digest}`
  t.is((await pull(store, pinned)).at(-1), `Status: Image is up to date for ${pinned}`)
})

test('of a manifest list, the image for this host or the named platform is pulled', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const layout = new Layout()
  const other = { os: 'linux', architecture: 'riscv64' }
  const own = { ...layout.image([gzipped(baseLayer)]), platform: hostPlatform() }
  const foreign = { ...layout.image([gzipped(appLayer)], { platform: other }), platform: other }
  registry.add('web', '1', { layout, root: layout.index([foreign, own]) })
  const store = await place.store()
  await pull(store, `${registry.host}/web:1`)
  t.is(registry.count(/manifests\/sha256/), 1)
  t.is((await store.ensure(`${registry.host}/web:1`)).digest, own.digest)
  const second = await place.store()
  await pull(second, `${registry.host}/web:1`, { platform: 'linux/riscv64' })
  t.is((await second.find(`${registry.host}/web:1`))?.platform.architecture, 'riscv64')
  const refused = await refusal(pull(second, `${registry.host}/web:1`, { platform: 'toaster' }))
  t.deepEqual(refused, {
    code: 'INVALID_ARGUMENT',
    message: 'platform "toaster": must be like linux/arm64/v8',
  })
})

for (const type of ['basic', 'token'] as const) {
  test(`a registry that wants a ${type} gets the account of the docker CLI`, async (t) => {
    await using registry = await TestRegistry.start()
    await using place = await registryWorld()
    registry.add('web', '1', image(baseLayer))
    registry.account = { type, user: 'ann:secret' }
    const store = await place.store()
    const name = `${registry.host}/web:1`
    const without = await refusal(pull(store, name))
    t.is(without.code, 'PERMISSION_DENIED')
    t.true(without.message.endsWith(`log in: docker login ${registry.host}`), without.message)
    const alone = await refusal(store.ensure(name))
    t.true(alone.message.endsWith(', then create or update the service with --with-registry-auth'))
    const wrong = account('ann', 'guess')
    t.is((await refusal(pull(store, name, { credentials: wrong }))).code, 'PERMISSION_DENIED')
    const credentials = account('ann', 'secret')
    t.regex((await pull(store, name, { credentials })).at(-1) ?? '', /^Status: Downloaded/)
    await store.login(registry.host, { credentials })
    t.is(
      (await refusal(store.login(registry.host, { credentials: wrong }))).code,
      'PERMISSION_DENIED',
    )
  })
}

test('a blob goes on where it broke off, and what is corrupted is not kept', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const built = image(bigLayer)
  registry.add('web', '1', built)
  const name = `${registry.host}/web:1`
  const [layer] = [...built.layout.blobs].find(([, content]) => content.length > 500_000) ?? []
  const content = registry.blobs.get(layer ?? built.root.digest) ?? Buffer.alloc(0)
  let cuts = 0
  registry.interfere = (asked, response) => {
    if (!asked.includes(`blobs/${layer}`) || cuts++ > 0) return false
    response.writeHead(200, { 'content-length': content.length })
    response.write(content.subarray(0, 300_000), () => setImmediate(() => response.destroy()))
    return true
  }
  await pull(await place.store(), name)
  const ranges = registry.asked.flatMap((asked) => / bytes=(\d+)-$/.exec(asked)?.[1] ?? [])
  t.is(ranges.length, 1)
  t.true(Number(ranges[0]) > 0 && Number(ranges[0]) <= 300_000)

  registry.interfere = (asked, response) => {
    if (!asked.includes(`blobs/${layer}`)) return false
    send(response, 200, Buffer.alloc(content.length))
    return true
  }
  const store = await place.store()
  t.regex((await refusal(pull(store, name))).message, /sent other content for blob sha256:/)
  t.deepEqual(await store.list(), [])
})

test('refusals say what happened and what to do', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const store = await place.store()
  const name = `${registry.host}/web:1`
  const because = `image "${name}": ${registry.host}`
  const missing = await refusal(pull(store, name))
  t.deepEqual(missing, {
    code: 'NOT_FOUND',
    message: `${because} does not have it (manifest unknown); check name and tag`,
  })
  const texts = new Map([
    [429, 'allows no more requests for now (slow down); try again in 30 seconds'],
    [503, 'is out of order: status 503 (slow down); try again later'],
    [418, 'answers with status 418 (slow down)'],
  ])
  for (const [status, text] of texts) {
    registry.interfere = (_, response) => {
      send(response, status, refusalBody('X', 'slow down'), { 'retry-after': '30' })
      return true
    }
    const { code, message } = await refusal(pull(store, name))
    t.is(code, 'UNAVAILABLE')
    t.true(message.startsWith(`${because} ${text}`), message)
  }
  await registry[Symbol.asyncDispose]()
  t.regex((await refusal(pull(store, name))).message, /cannot be reached: .*ECONNREFUSED/)
})

/** A network in which nobody is: notes who would be asked. */
function nobody(answer: (url: string) => Response | undefined): {
  readonly asked: string[]
  readonly fetch: NonNullable<ImageComponents['fetch']>
} {
  const asked: string[] = []
  const fetch = (url: string): Promise<Response> => {
    asked.push(url)
    const found = answer(url)
    return found === undefined ? Promise.reject(new Error('nobody there')) : Promise.resolve(found)
  }
  return { asked, fetch }
}

test('a name without a registry is looked for on mirrors, then on Docker Hub', async (t) => {
  await using place = await registryWorld()
  const { asked, fetch } = nobody(() => undefined)
  const registries = { mirrors: ['http://mirror.test:5000'], insecure: [] }
  const store = await place.store({ fetch, registries })
  await refusal(pull(store, 'web:1'))
  t.deepEqual(asked.splice(0), [
    'http://mirror.test:5000/v2/library/web/manifests/1',
    'https://registry-1.docker.io/v2/library/web/manifests/1',
  ])
  await refusal(store.ensure('web:1'))
  t.deepEqual(asked, ['http://mirror.test:5000/v2/library/web/manifests/1'])
  const plain = nobody(() => undefined)
  const message = (await refusal((await place.store({ fetch: plain.fetch })).ensure('web:1')))
    .message
  t.regex(message, /not found on any reachable node/)
  t.deepEqual(plain.asked, [])
})

test('only what the operator named is asked without encryption', async (t) => {
  await using place = await registryWorld()
  const { asked, fetch } = nobody(() => undefined)
  const registries = { mirrors: [], insecure: ['plain.test:5000'] }
  const store = await place.store({ fetch, registries })
  await refusal(pull(store, 'safe.test:5000/web:1'))
  t.deepEqual(asked.splice(0), ['https://safe.test:5000/v2/web/manifests/1'])
  await refusal(pull(store, 'plain.test:5000/web:1'))
  t.deepEqual(asked, ['https://plain.test:5000/v2/', 'http://plain.test:5000/v2/web/manifests/1'])
})

test('an encrypted registry cannot lead anybody to plain HTTP', async (t) => {
  const redirect = { status: 307, headers: { location: 'http://127.0.0.1:1/secret' } }
  const realm = { 'www-authenticate': 'Bearer realm="http://tokens.test/"' }
  for (const init of [redirect, { status: 401, headers: realm }]) {
    await using place = await registryWorld()
    const { asked, fetch } = nobody(() => new Response(null, init))
    const credentials = account('ann', 'secret')
    const store = await place.store({ fetch })
    const refused = await refusal(pull(store, 'safe.test/web:1', { credentials }))
    t.is(refused.code, 'PERMISSION_DENIED')
    t.regex(refused.message, /safe\.test leads to http:\/\/.*, which is not encrypted/)
    t.deepEqual(asked, ['https://safe.test/v2/web/manifests/1'])
  }
})

test('an image that no node has is pulled by one node, and fetched by the others', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const built = image(bigLayer)
  registry.add('web', '1', built)
  const network = new PeerNetwork()
  const names = ['a', 'b', 'c']
  const stores = await Promise.all(names.map((name) => place.store({ peers: network.node(name) })))
  const name = `${registry.host}/web:1`
  const resolved = await stores[0]?.resolve(name)
  t.is(resolved?.digest, built.root.digest)
  t.is(resolved?.manifest?.mediaType, MEDIA_TYPES.manifest)
  const pinned = `${name}@${built.root.digest}`
  const ready = await Promise.all(stores.map((store) => store.ensure(pinned)))
  t.deepEqual(new Set(ready.map(({ digest }) => digest)), new Set([built.root.digest]))
  const layer = [...built.layout.blobs].find(([, content]) => content.length > 500_000)?.[0]
  t.is(registry.count(new RegExp(`blobs/${layer}`)), 1)

  const newer = image(appLayer)
  registry.add('web', '1', newer)
  t.is((await stores[1]?.resolve(name))?.digest, newer.root.digest)
  await registry[Symbol.asyncDispose]()
  t.is((await stores[1]?.resolve(name))?.digest, built.root.digest)
})

test('an image is not pulled again when a peer finishes its pull between two requests', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const built = image(bigLayer)
  registry.add('web', '1', built)
  const pinned = `${registry.host}/web:1@${built.root.digest}`
  const network = new PeerNetwork()
  const first = await place.store({ peers: network.node('a') })
  const peers = network.node('b')
  const request = peers.request.bind(peers)
  // The first node pulls the image right after it answered that it does not have it.
  peers.request = async (...question) => {
    peers.request = request
    const answer = await request(...question)
    await first.ensure(pinned)
    return answer
  }
  await (await place.store({ peers })).ensure(pinned)
  t.is(registry.count(/blobs/), 2, 'the config and the layer, once each')
})

test('a service’s account is shown to the registry, also beside one that has none', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  const built = image(baseLayer)
  registry.add('web', '1', built)
  registry.account = { type: 'basic', user: 'ann:secret' }
  const store = await place.store({ peers: new PeerNetwork().node('a') })
  const name = `${registry.host}/web:1`
  const pinned = `${name}@${built.root.digest}`
  const credentials = account('ann', 'secret')
  const [without, wrong, ready] = await Promise.allSettled([
    store.ensure(pinned),
    store.ensure(pinned, { credentials: account('ann', 'guess') }),
    store.ensure(pinned, { credentials }),
  ])
  t.is(without.status, 'rejected')
  t.is(wrong.status, 'rejected')
  t.is(ready.status, 'fulfilled')
  const other = await place.store({ peers: new PeerNetwork().node('a') })
  t.is((await other.ensure(name, { credentials })).digest, built.root.digest)
})

test('a node that was given the name knows better than the registry', async (t) => {
  await using registry = await TestRegistry.start()
  await using place = await registryWorld()
  registry.add('web', '1', image(baseLayer))
  const store = await place.store()
  const name = `${registry.host}/web:1`
  await load(store, dockerArchive([name], [appLayer]))
  await store.ensure(name)
  await store.resolve(name)
  t.deepEqual(registry.asked, [])
})

test('a node that says for ever that it pulls an image does not keep it from the others', async (t) => {
  const clock = new SimulatedClock()
  const asked = { atMs: 0 }
  const registries = {
    serves: () => true,
    findForService: () => {
      asked.atMs = clock.monotonicMs()
      return Promise.reject(new SwarmError('PERMISSION_DENIED', 'asked'))
    },
  }
  const fetcher = {
    fetchDocument: () => Promise.resolve(false),
    isPulledElsewhere: () => Promise.resolve(true),
  }
  const images = new ServiceImages({
    ...{ clock, log: silentLogger, random: systemRandom, peers: undefined },
    ...({ registries, fetcher } as unknown as Pick<ServiceImageParts, 'registries' | 'fetcher'>),
    lookup: {} as ServiceImageParts['lookup'],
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
  while (asked.atMs === 0) await clock.advance(1_000)
  await failed
  t.true(asked.atMs >= PULL_PATIENCE_MS && asked.atMs < 1.1 * PULL_PATIENCE_MS)
})
