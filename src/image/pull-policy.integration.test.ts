/** Tests when a node asks a registry for an image on its own. */
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { defined } from '../base/assert.ts'
import { SwarmError } from '../base/errors.ts'
import { OFFLINE_ADVICE } from '../formats/missing-image.ts'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import type { ImageStore } from './image-store.ts'
import { MEDIA_TYPES } from './oci/oci-document.ts'
import { hostPlatform, type Platform } from './oci/platform.ts'
import { Layout, dockerArchive } from './testing/image-fixtures.ts'
import { PeerNetwork } from './testing/peer-network.ts'
import { pull, registryFixture } from './testing/registry-fixture.ts'
import { appLayer, baseLayer, load, rejectionOf } from './testing/store-helpers.ts'
import { TestRegistry } from './testing/test-registry.ts'

const RISCV = { os: 'linux', architecture: 'riscv64' }

/** Starts a mirror that has the tags 1 and 2 of `web`, each for this host and for RISC-V. */
async function startMirror(): Promise<TestRegistry> {
  const mirror = await TestRegistry.start()
  for (const tag of ['1', '2']) {
    const layout = new Layout()
    const variant = (tar: Uint8Array, platform: Platform): object => {
      const layer = { blob: gzipSync(tar), tar, type: MEDIA_TYPES.gzipLayer }
      return { ...layout.image([layer], { platform, config: { Cmd: [tag] } }), platform }
    }
    const root = layout.index([variant(baseLayer, hostPlatform()), variant(appLayer, RISCV)])
    mirror.add('library/web', tag, { layout, root })
  }
  return mirror
}

const settingsFor = ({ host }: TestRegistry): { mirrors: string[]; insecure: string[] } => ({
  mirrors: [`http://${host}`],
  insecure: [],
})

test('a loaded name is only looked up on a mirror for services of earlier releases', async (t) => {
  await using mirror = await startMirror()
  await using fixture = await registryFixture()
  const peers = new PeerNetwork().node('a')
  const store = await fixture.store({ registries: settingsFor(mirror), peers })
  await pull(store, 'web:1')
  t.is((await store.resolve('web:2', { lookup: 'hub' }))?.source, `the mirror ${mirror.host}`)

  await load(store, dockerArchive(['web:own'], [appLayer]))
  mirror.requests.length = 0
  for (const lookup of ['hub', 'swarm', undefined] as const) {
    const { message } = await rejectionOf(store.ensure('web:2', { lookup }))
    t.regex(message, /not found on any reachable node.*an image named web was loaded/)
  }
  t.deepEqual(mirror.requests, [])
  t.deepEqual((await store.ensure('web:2', { lookup: 'legacy' })).config.command, ['2'])
})

test('an offline node pulls only on request, and fetches what other nodes pulled', async (t) => {
  await using mirror = await startMirror()
  await using fixture = await registryFixture()
  const network = new PeerNetwork()
  const node = (name: string, isOffline: boolean): Promise<ImageStore> =>
    fixture.store({ registries: settingsFor(mirror), peers: network.node(name), isOffline })
  const [offline, online] = [await node('a', true), await node('b', false)]
  for (const name of ['web:1', `${mirror.host}/library/web:1`]) {
    t.is(await offline.resolve(name, { lookup: 'hub' }), undefined)
    t.regex(
      (await rejectionOf(offline.obtain(name))).message,
      /this node runs with --offline; .*image load/,
    )
  }
  t.deepEqual(mirror.requests, [])
  const { digest } = await online.ensure('web:1')
  mirror.requests.length = 0
  t.is((await offline.ensure('web:1')).digest, digest)
  t.deepEqual(mirror.requests, [])
  t.regex((await pull(offline, 'web:2')).at(-1) ?? '', /^Status: Downloaded/)
})

test('an image can be obtained for another platform without changing what runs here', async (t) => {
  await using mirror = await startMirror()
  await using fixture = await registryFixture()
  const network = new PeerNetwork()
  const store = await fixture.store({ registries: settingsFor(mirror), peers: network.node('a') })
  const peer = await fixture.store({ peers: network.node('b'), isOffline: true })
  const digest = await store.obtain('web:1', { platform: 'linux/riscv64' })
  t.is(await peer.obtain('web:1', { platform: 'linux/riscv64' }), digest)
  t.deepEqual(await peer.platformsOf(digest), [RISCV])
  await store.ensure('web:1')
  t.is((await store.platformsOf(digest)).length, 2)
})

test('a node that cannot reach the registry does not hold up one that can', async (t) => {
  await using mirror = await startMirror()
  await using fixture = await registryFixture()
  const network = new PeerNetwork()
  const registries = settingsFor(mirror)
  const online = await fixture.store({ registries, peers: network.node('a') })
  const { digest } = defined(await online.resolve('web:1'), 'the image')
  const pinned = `web:1@${digest}`
  let whileConnecting = (): Promise<unknown> => Promise.resolve()
  const fetch = async (): Promise<never> => {
    await whileConnecting()
    throw new Error('no route to host')
  }
  const isolated = await fixture.store({ registries, peers: network.node('b'), fetch })
  t.regex((await rejectionOf(isolated.ensure(pinned))).message, /cannot be reached/)

  // The other node gets the whole image while this one's next attempt to connect is pending.
  whileConnecting = () => online.ensure(pinned)
  t.deepEqual((await isolated.ensure(pinned)).config.command, ['1'])
})

test('a name that Docker Hub denies may be a typo', async (t) => {
  await using fixture = await registryFixture()
  const store = await fixture.store({
    fetch: () => Promise.resolve(new Response(undefined, { status: 401 })),
  })
  const { code, message } = await rejectionOf(store.ensure('ngnix', { lookup: 'hub' }))
  t.is(code, 'NOT_FOUND')
  t.regex(message, /^image "ngnix": not found on Docker Hub, or private; check the name/)
})

test('a task whose image does not exist asks the registry less and less often', async (t) => {
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  let lookups = 0
  const store = await fixture.store({
    clock,
    fetch: (_, { method }) => {
      if (method === 'HEAD') lookups += 1
      return Promise.resolve(new Response(undefined, { status: 404 }))
    },
  })
  const options = { lookup: 'hub', isRepeated: true } as const
  for (let seconds = 0; seconds < 600; seconds += 5) {
    t.is((await rejectionOf(store.ensure('ngnix', options))).code, 'NOT_FOUND')
    await clock.advance(5_000)
  }
  t.is(lookups, 15)
  await rejectionOf(store.obtain('ngnix', {}))
  t.is(lookups, 16, 'a build asks immediately')
  await clock.advance(60_000)
  await rejectionOf(store.ensure('ngnix', options))
  t.is(lookups, 17, 'a task that has backed off always asks')
})

const HUB = { lookup: 'hub' } as const
const noRoute = (): Promise<never> => Promise.reject(new Error('no route to host'))

test('every way to get an image names the alternatives to an unreachable registry', async (t) => {
  await using fixture = await registryFixture()
  const store = await fixture.store({ fetch: noRoute, peers: new PeerNetwork().node('a') })
  const problem =
    'registry-1.docker.io cannot be reached: no route to host; ' +
    `check the name and the network; ${OFFLINE_ADVICE}`
  for (const name of ['web:1', `web:1@sha256:${'a'.repeat(64)}`]) {
    const message = `image "${name}": not found on any reachable node, and ${problem}`
    t.is((await rejectionOf(store.ensure(name, HUB))).message, message)
    t.is((await rejectionOf(store.obtain(name))).message, message)
    t.is(await store.whyUnobtainable(name, HUB), message)
    t.is((await rejectionOf(pull(store, name))).message, `image "${name}": ${problem}`)
  }
  t.notRegex((await rejectionOf(store.login('', {}))).message, /image load/)
  t.is(await store.resolve('web:1', { ...HUB, needsHolder: true }), undefined)
})

test('an image is unobtainable only if every node says that it cannot get it', async (t) => {
  await using fixture = await registryFixture()
  const network = new PeerNetwork()
  const manager = await fixture.store({ fetch: noRoute, peers: network.node('a') })
  const offline = await fixture.store({ isOffline: true, peers: network.node('b') })
  t.regex((await manager.whyUnobtainable('web:1', HUB)) ?? '', /cannot be reached/)
  t.regex((await offline.whyUnobtainable('web:1', HUB)) ?? '', /runs with --offline/)
  await load(offline, dockerArchive(['own:1'], [appLayer]))
  t.is(await manager.whyUnobtainable('own:1', HUB), undefined)

  const fetch = () => Promise.resolve(new Response(undefined, { status: 401 }))
  await fixture.store({ fetch, peers: network.node('c') })
  t.is(await manager.whyUnobtainable('web:1', HUB), undefined, 'a worker reaches the registry')
  t.truthy(await manager.whyUnobtainable('own:2', { lookup: 'swarm' }))
  network.fail('c', new SwarmError('TIMED_OUT', 'no answer'))
  t.is(await manager.whyUnobtainable('own:2', { lookup: 'swarm' }), undefined)
})

test('a mirror makes an image obtainable only if it has the image', async (t) => {
  await using mirror = await startMirror()
  await using fixture = await registryFixture()
  const store = await fixture.store({
    registries: settingsFor(mirror),
    fetch: (url, { method }) => (url.includes(mirror.host) ? fetch(url, { method }) : noRoute()),
  })
  t.is(await store.whyUnobtainable('web:1', HUB), undefined)
  t.regex((await store.whyUnobtainable('web:3', HUB)) ?? '', /docker\.io cannot be reached/)
})

test('a slow registry is waited for, and only its first connection has a time limit', async (t) => {
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  const limits: unknown[] = []
  const store = await fixture.store({
    clock,
    async fetch(_, { connectTimeoutMs }) {
      limits.push(connectTimeoutMs)
      await clock.advance(15_000)
      return new Response(undefined, { status: 404 })
    },
  })
  t.is((await rejectionOf(pull(store, 'web:1'))).code, 'NOT_FOUND')
  t.deepEqual(limits, [10_000, undefined])
  t.is(await store.whyUnobtainable('web:1', HUB), undefined)
})
