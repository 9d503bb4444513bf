/** Tests whole images at sites: pulls, platforms, blobs and access to shared layers. */
import { randomBytes } from 'node:crypto'
import { gzipSync } from 'node:zlib'
import test, { type ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { systemRandom } from '../../base/random.ts'
import { unlimitedClock, until } from '../../base/testing/until.ts'
import { CHUNK_METHODS } from '../chunks/transfer/chunk-protocol.ts'
import type { ImagePeers } from '../interfaces.ts'
import { sha256 } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { PEER_PULL_TIMEOUT_MS } from '../registry/service-images.ts'
import { OPEN_ACCESS, type ImageAccess } from '../swarm-interfaces.ts'
import { Layout, buildTar, dockerArchive, temporaryDirectory } from '../testing/image-fixtures.ts'
import { registryFixture } from '../testing/registry-fixture.ts'
import { SiteNetwork } from '../testing/site-network.ts'
import { appLayer, baseLayer, load, open } from '../testing/store-helpers.ts'
import { TestRegistry } from '../testing/test-registry.ts'
import { METHODS } from '../peers/peer-protocol.ts'
import { PERMIT_METHOD, PERMIT_STALL_MS, PermitArbiter } from './permit-arbiter.ts'

const LAYER_BYTES = 300_000
const randomLayer = () => buildTar([{ path: 'big', content: randomBytes(LAYER_BYTES) }])
const gzipped = (tar: Uint8Array) => ({ blob: gzipSync(tar), tar, type: MEDIA_TYPES.gzipLayer })

/** Rounds away the indexes and the small layers. */
function copies(network: SiteNetwork, site: string): number[] {
  const { down, up } = network.uplinkBytes(site)
  return [down, up].map((bytes) => Math.round((10 * bytes) / LAYER_BYTES) / 10)
}

/** Returns nodes that compare tickets only once all have one. Otherwise the first to draw wins. */
function drawingTogether(network: SiteNetwork, names: readonly string[]): ImagePeers[] {
  const drawn = new Set<string>()
  return names.map((name) => {
    const peers = network.node(name)
    const request: ImagePeers['request'] = async (to, method, ...rest) => {
      if (method === METHODS.pulling) {
        drawn.add(name)
        await until(() => drawn.size === names.length)
      }
      return await peers.request(to, method, ...rest)
    }
    return { ...peers, request }
  })
}

async function openStores(
  t: ExecutionContext,
  names: readonly string[],
  access: Partial<ImageAccess>,
) {
  const directory = await temporaryDirectory()
  t.teardown(() => directory[Symbol.asyncDispose]())
  const network = new SiteNetwork()
  const overrides = { access: { ...OPEN_ACCESS, ...access }, clock: unlimitedClock }
  const stores = await Promise.all(
    names.map((name) => open(`${directory.path}/${name}`, network.node(name), overrides)),
  )
  for (const store of stores) t.teardown(() => store.close())
  return { network, store: (name: string) => at(stores, names.indexOf(name)) }
}

test('a node outside the sites pulls, and a site fetches one copy from it', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const layout = new Layout()
  const root = layout.image([gzipped(randomLayer()), gzipped(appLayer)])
  registry.add('web', '1', { layout, root })
  const network = new SiteNetwork()
  const nodes = drawingTogether(network, ['hub1', 'north1', 'north2'])
  // The hub wins even with its highest possible ticket.
  const highest = { ...systemRandom, integer: (bound: number) => bound - 1 }
  const stores = await Promise.all(
    nodes.map((peers, index) => fixture.store({ peers, ...(index === 0 && { random: highest }) })),
  )
  await Promise.all(stores.map((store) => store.ensure(`${registry.host}/web:1@${root.digest}`)))
  t.is(registry.count(/blobs/), 3, 'the config and the layers, once each')
  t.deepEqual(copies(network, 'north'), [1, 0])
})

test('a site pulls once when its nodes have given up on a slow pull elsewhere', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const layout = new Layout()
  const root = layout.image([gzipped(randomLayer())])
  registry.add('web', '1', { layout, root })
  const network = new SiteNetwork()
  const [waiting, claimants] = [new Set<string>(), new Set<string>()]
  let slowMs = 0
  // Time jumps past the timeout once both nodes have been told to wait.
  const monotonicMs = () => slowMs + (waiting.size < 2 ? 0 : PEER_PULL_TIMEOUT_MS)
  const clock = { ...unlimitedClock, monotonicMs }
  const hub = network.node('hub1')
  hub.handle(METHODS.pulling, (_, from) => waiting.add(from).size > 0)
  hub.handle(CHUNK_METHODS.layer, () => null)
  hub.handle(METHODS.resolve, () => null)
  // The node with the permit spends a long time on the hub before it tries the registry.
  hub.handle(METHODS.manifest, async (_, from) => {
    if (!claimants.has(from) || slowMs > 0) return null
    const hasPulled = () => registry.count(/blobs/) > 0
    while (slowMs < 1.5 * PERMIT_STALL_MS) {
      slowMs += 8_000
      claimants.clear()
      await until(() => claimants.size === 2 || hasPulled())
    }
    t.false(hasPulled(), 'the other node is still waiting')
    return null
  })
  const peers = network.node('north0')
  const arbiter = new PermitArbiter({ clock, peers })
  peers.handle(PERMIT_METHOD, (claim, from) => {
    claimants.add(from)
    return arbiter.claim(claim, from)
  })
  const stores = await Promise.all(
    ['north1', 'north2'].map((name) => fixture.store({ peers: network.node(name), clock })),
  )
  await Promise.all(stores.map((store) => store.ensure(`${registry.host}/web:1@${root.digest}`)))
  t.true(slowMs > 0)
  t.is(registry.count(/blobs/), 2, 'the config and the layer, once each')
})

test('a site with two platforms fetches each variant once', async (t) => {
  const names = ['north1', 'north2', 'north3']
  const { network, store } = await openStores(t, ['hub1', ...names], {})
  const layout = new Layout()
  const variants = ['amd64', 'arm64'].map((architecture) => {
    const platform = { os: 'linux', architecture }
    return { ...layout.image([gzipped(randomLayer())], { platform }), platform }
  })
  const annotations = { 'io.containerd.image.name': 'docker.io/library/web:1' }
  await load(store('hub1'), layout.tar([{ ...layout.index(variants), annotations }]))
  const platformOf = (index: number) => `linux/${index % 2 === 0 ? 'amd64' : 'arm64'}`
  await Promise.all(
    names.map((name, index) => store(name).obtain('web:1', { platform: platformOf(index) })),
  )
  t.deepEqual(copies(network, 'north'), [2, 0])
})

test('a layer that travels as a blob crosses the uplink once', async (t) => {
  const names = ['north1', 'north2', 'south1']
  const { network, store } = await openStores(t, ['hub1', ...names], { needsBlobs: true })
  await load(store('hub1'), dockerArchive(['web:1'], [randomLayer()]))
  await Promise.all(names.map((name) => store(name).ensure('web:1')))
  t.deepEqual([...copies(network, 'north'), ...copies(network, 'south')], [1, 0, 1, 0])
})

test('workers share the layer that their images have in common, and nothing else', async (t) => {
  const needed = new Map<string, Set<string>>()
  const neededBy = (name: string) =>
    name === 'hub1' ? undefined : (needed.get(name) ?? new Set<string>())
  const { network, store } = await openStores(t, ['hub1', 'north1', 'north2'], { neededBy })
  const shared = randomLayer()
  const images = { north1: ['web:1', appLayer], north2: ['db:1', baseLayer] } as const
  for (const [name, [tag, layer]] of Object.entries(images)) {
    await load(store('hub1'), dockerArchive([tag], [shared, layer]))
    const pinned = `${tag}@${(await store('hub1').resolve(tag))?.digest}`
    needed.set(name, new Set([pinned]))
    await store(name).ensure(pinned)
  }
  t.deepEqual(copies(network, 'north'), [1, 0])

  const options = { signal: new AbortController().signal }
  const ask = (layer: Uint8Array) =>
    network
      .node('north2')
      .request('north1', CHUNK_METHODS.layer, { diffId: sha256(layer) }, options)
  t.not(await ask(shared), null)
  await t.throwsAsync(ask(appLayer), { code: 'PERMISSION_DENIED' })
  needed.delete('north2')
  await t.throwsAsync(ask(shared), { code: 'PERMISSION_DENIED' })
})
