/** Tests which images a node keeps, and for how long. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { delay, systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { COLLECTION_INTERVAL_MS, LOCK_TIMEOUT_MS } from './image-collector.ts'
import { ImageStore } from '../image-store.ts'
import { RETENTION_MS } from './retention.ts'
import { dockerArchive, buildTar, temporaryDirectory } from '../testing/image-fixtures.ts'
import type { TemporaryDirectory } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import {
  appLayer,
  baseLayer,
  listStoreFiles,
  load,
  open,
  rejectionOf,
} from '../testing/store-helpers.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'
import { diskUsage } from '../../host/disk-space.ts'
import { CHECK_INTERVAL_MS, Reclaimer } from '../../host/reclaimer.ts'
import { nameImages } from '../archives/image-loader.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import type { ImageSource } from '../storage/tag-table.ts'

/** The node under test, and a peer that it can fetch images from. */
class Fixture implements AsyncDisposable {
  readonly clock = new ManualClock()
  readonly network = new PeerNetwork()
  readonly path: string
  readonly diskSpace: Reclaimer
  /** The image references in services and tasks; undefined if they are unknown. */
  wanted: ReadonlySet<string> | undefined = new Set()
  readonly #directory: TemporaryDirectory
  readonly #stores: ImageStore[] = []

  private constructor(directory: TemporaryDirectory) {
    this.#directory = directory
    this.path = `${directory.path}/node`
    this.diskSpace = new Reclaimer({ clock: this.clock, log: silentLogger }, this.path)
  }

  static async create(): Promise<Fixture> {
    return new Fixture(await temporaryDirectory())
  }

  async openNode(): Promise<ImageStore> {
    const store = await ImageStore.open(
      {
        clock: this.clock,
        log: silentLogger,
        random: systemRandom,
        peers: this.network.node('node'),
        diskSpace: this.diskSpace,
        wanted: () => Promise.resolve(this.wanted),
      },
      { directory: this.path },
    )
    this.#stores.push(store)
    return store
  }

  async openPeer(): Promise<ImageStore> {
    const store = await open(`${this.#directory.path}/peer`, this.network.node('peer'))
    this.#stores.push(store)
    return store
  }

  /** Advances the clock and waits for each periodic collection. */
  async advance(durationMs: number): Promise<void> {
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += COLLECTION_INTERVAL_MS) {
      await this.clock.advance(COLLECTION_INTERVAL_MS)
      // The next collection is scheduled when this one finishes.
      while (this.clock.pending === 0) await setImmediate()
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const store of this.#stores) await store.close()
    await this.#directory[Symbol.asyncDispose]()
  }
}

async function listTags(store: ImageStore): Promise<string[]> {
  return (await store.list())
    .flatMap(({ tags }) => (tags.length === 0 ? ['<none>'] : tags))
    .toSorted()
}

test('a fetched image is removed an hour after it was last referenced', async (t) => {
  await using fixture = await Fixture.create()
  const peer = await fixture.openPeer()
  await load(peer, dockerArchive(['web:1'], [baseLayer]))
  await load(peer, dockerArchive(['web:2'], [appLayer]))
  const node = await fixture.openNode()
  const { digest } = await node.ensure('web:1')
  await node.ensure('web:2')
  fixture.wanted = new Set([`web:1@${digest}`, 'web:2'])
  await fixture.advance(3 * RETENTION_MS)
  t.deepEqual(await listTags(node), ['web:1', 'web:2'])
  fixture.wanted = new Set(['web:2'])
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(await listTags(node), ['web:1', 'web:2'])
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(await listTags(node), ['web:2'])
  t.is((await node.ensure('web:2')).layerDirectories.length, 1)
  t.is(listStoreFiles(fixture.path).length, 3, 'manifest, config, layer')
})

test('a loaded image is kept unless its name moves to another image', async (t) => {
  await using fixture = await Fixture.create()
  {
    await using node = await fixture.openNode()
    await load(node, dockerArchive(['web:1'], [baseLayer]))
    await load(node, dockerArchive(['web:1'], [appLayer]))
    await load(node, dockerArchive(null, [baseLayer, appLayer]))
    await load(node, dockerArchive(['other:1'], [appLayer, baseLayer]))
    t.deepEqual(await listTags(node), ['<none>', '<none>', 'other:1', 'web:1'])
  }
  await using node = await fixture.openNode()
  await fixture.advance(RETENTION_MS)
  t.deepEqual(await listTags(node), ['<none>', 'other:1', 'web:1'])
})

test('images in an older images.json count as loaded unless their name came from a peer', async (t) => {
  await using fixture = await Fixture.create()
  const peer = await fixture.openPeer()
  await load(peer, dockerArchive(['fetched:1'], [baseLayer, appLayer]))
  {
    await using node = await fixture.openNode()
    await load(node, dockerArchive(null, [baseLayer]))
    await node.ensure('fetched:1')
  }
  const file = `${fixture.path}/images.json`
  const { nameless, ...older } = JSON.parse(readFileSync(file, 'utf8')) as { nameless: string[] }
  t.is(nameless.length, 1)
  writeFileSync(file, JSON.stringify(older))
  await using node = await fixture.openNode()
  await fixture.advance(RETENTION_MS)
  t.deepEqual(await listTags(node), ['<none>'])
})

test('nothing is removed while the required images are unknown', async (t) => {
  await using fixture = await Fixture.create()
  await load(await fixture.openPeer(), dockerArchive(['web:1'], [baseLayer]))
  const node = await fixture.openNode()
  await node.ensure('web:1')
  fixture.wanted = undefined
  await fixture.advance(3 * RETENTION_MS)
  fixture.wanted = new Set()
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(await listTags(node), ['web:1'], 'the hour starts once the required images are known')
  await fixture.advance(RETENTION_MS)
  t.deepEqual(await listTags(node), [])
})

test('an image that peers request counts as used', async (t) => {
  await using fixture = await Fixture.create()
  await load(await fixture.openPeer(), dockerArchive(['web:1'], [baseLayer]))
  const node = await fixture.openNode()
  const { digest } = await node.ensure('web:1')
  fixture.network.disconnect('peer')
  const third = fixture.network.node('third')
  const { signal } = new AbortController()
  for (const [method, body] of [
    ['image.resolve', { reference: 'web:1' }],
    ['image.manifest', { digest }],
  ] as const) {
    await fixture.advance(RETENTION_MS - COLLECTION_INTERVAL_MS)
    t.truthy(await third.request('node', unchecked(method), body, { signal }))
  }
  await fixture.advance(RETENTION_MS - COLLECTION_INTERVAL_MS)
  t.deepEqual(await listTags(node), ['web:1'])
})

test('the parts of an incomplete image are kept for an hour and then deleted', async (t) => {
  await using fixture = await Fixture.create()
  const large = buildTar([{ path: 'large', content: Buffer.from(systemRandom.bytes(200_000)) }])
  const peer = await fixture.openPeer()
  await load(peer, dockerArchive(['web:1'], [baseLayer, large]))
  fixture.network.truncateAfter('peer', 50_000)
  const node = await fixture.openNode()
  const digest = (await peer.find('web:1'))?.digest ?? ''
  const done = new AbortController()
  const attempt = rejectionOf(node.ensure(`web:1@${digest}`)).finally(() => done.abort())
  while (listStoreFiles(fixture.path).filter((path) => !path.startsWith('ingest')).length < 3)
    await setImmediate()
  fixture.network.disconnect('peer')
  while (!done.signal.aborted) {
    await fixture.clock.advance(100)
    await delay(systemClock, 5)
  }
  t.like(await attempt, { code: 'UNAVAILABLE' })
  const partialContent = listStoreFiles(fixture.path)
  t.is(partialContent.length, 3, 'manifest, config and the small layer')
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(listStoreFiles(fixture.path), partialContent)
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(listStoreFiles(fixture.path), [])
})

/** Mounts a small filesystem on the node's directory until disposed. */
function mountSmallDisk({ path }: Fixture, size = '6m'): Disposable {
  mkdirSync(path)
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'skein-image-test', path])
  return { [Symbol.dispose]: () => void execFileSync('umount', ['-l', path]) }
}

const tmpfsTest = testRequiring('root', 'mounts')

const MEGABYTE = 1_000_000

function largeArchive(name: string, sizeBytes = MEGABYTE): ReturnType<typeof dockerArchive> {
  const content = Buffer.from(systemRandom.bytes(sizeBytes))
  return dockerArchive([name], [buildTar([{ path: 'large', content }])])
}

/** Names an image as a channel's import or a pull does, with the content from `peer`. */
async function receive(
  { node, peer }: Record<'node' | 'peer', ImageStore>,
  name: string,
  source: ImageSource,
): Promise<void> {
  await load(peer, largeArchive(name))
  const { digest } = await node.ensure(name)
  const { parts, local, naming, retention } = node.commands.components
  if (source === 'channel') await retention.onImport([digest as Digest])
  const image = { tree: await local.tree(digest as Digest), tags: [`docker.io/library/${name}`] }
  await nameImages(parts, local, [image], { ...naming(), source })
}

test('a channel’s image expires unless it is required or a user has tagged it', async (t) => {
  await using fixture = await Fixture.create()
  const stores = { peer: await fixture.openPeer(), node: await fixture.openNode() }
  for (const name of ['app:1', 'app:2', 'app:3']) await receive(stores, name, 'channel')
  await receive(stores, 'pulled:1', 'registry')
  await stores.node.commands.tag('app:1', 'mine:1')
  fixture.wanted = new Set(['app:3'])
  await fixture.advance(RETENTION_MS)
  t.deepEqual(await listTags(stores.node), ['app:1', 'app:3', 'mine:1', 'pulled:1'])
})

test('pruning keeps a channel’s image until it has been deployed', async (t) => {
  await using fixture = await Fixture.create()
  const stores = { peer: await fixture.openPeer(), node: await fixture.openNode() }
  const pruneWith = async (...wanted: string[]): Promise<readonly string[]> => {
    fixture.wanted = new Set(wanted)
    const { untagged } = await stores.node.commands.prune({
      isAll: true,
      isInSwarm: true,
      matchesFilters: () => true,
      withImagesInUse: (work) => work(new Set()),
    })
    return untagged
  }
  await receive(stores, 'app:1', 'channel')
  t.deepEqual([await pruneWith(), await pruneWith('app:1'), await pruneWith()], [[], [], ['app:1']])
})

tmpfsTest('room is made in order, even after a restart, and a loaded image stays', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture, '12m')
  const peer = await fixture.openPeer()
  {
    await using node = await fixture.openNode()
    await load(node, largeArchive('loaded:1'))
    await receive({ node, peer }, 'pulled:1', 'registry')
    await load(peer, largeArchive('fetched:1'))
    await node.ensure('fetched:1')
    for (const name of ['app:1', 'app:2', 'app:3']) await receive({ node, peer }, name, 'channel')
  }
  fixture.wanted = undefined
  await using node = await fixture.openNode()
  const { diskSpace } = fixture
  await t.throwsAsync(diskSpace.reclaim(11 * MEGABYTE, { mustExhaust: true }), {
    message: /^cannot delete old channel images: no leader/,
  })
  fixture.wanted = new Set(['app:3'])
  await receive({ node, peer }, 'app:4', 'channel')
  const removals: string[][] = []
  for (let step = 0; step < 5; step++) {
    const before = await listTags(node)
    await diskSpace.reclaim((await diskSpace.reclaim(0)) + MEGABYTE / 2)
    const after = await listTags(node)
    removals.push(before.filter((name) => !after.includes(name)))
  }
  t.deepEqual(removals, [['app:1'], ['app:2'], ['fetched:1'], ['pulled:1'], []])
  t.deepEqual(await listTags(node), ['app:3', 'app:4', 'loaded:1'], 'app:4 awaits its deployment')
})

tmpfsTest('above 80%, only images that will not be fetched again are removed', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture, '80m')
  const peer = await fixture.openPeer()
  {
    await using node = await fixture.openNode()
    await receive({ node, peer }, 'app:1', 'channel')
    await receive({ node, peer }, 'pulled:1', 'registry')
    for (const name of ['replica:1', 'busy:1']) {
      await load(peer, largeArchive(name))
      await node.ensure(name)
    }
  }
  await using node = await fixture.openNode()
  await node.ensure('busy:1')
  let waits = 0
  const after = fixture.clock.after.bind(fixture.clock)
  fixture.clock.after = (delayMs, callback) => {
    if (delayMs >= CHECK_INTERVAL_MS) waits++
    return after(delayMs, callback)
  }
  const stop = new AbortController()
  const watching = fixture.diskSpace.watch(stop.signal)
  const check = async (): Promise<string[]> => {
    const before = waits
    await fixture.clock.advance(CHECK_INTERVAL_MS)
    const hasChecked = (): boolean => waits > before
    while (!hasChecked()) await setImmediate()
    return await listTags(node)
  }
  t.deepEqual(await check(), ['app:1', 'busy:1', 'pulled:1', 'replica:1'])
  const { usedBytes, sizeBytes } = diskUsage(fixture.path)
  writeFileSync(`${fixture.path}/other`, Buffer.alloc(Math.floor(0.85 * sizeBytes) - usedBytes))
  t.deepEqual(await check(), ['busy:1', 'pulled:1'])
  stop.abort()
  await watching
})

tmpfsTest('a long transfer does not keep other data from making room', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture)
  await load(await fixture.openPeer(), largeArchive('fetched:1'))
  const node = await fixture.openNode()
  await node.ensure('fetched:1')
  const { clock, diskSpace, path } = fixture
  writeFileSync(`${path}/cache`, Buffer.alloc(MEGABYTE))
  diskSpace.register('build cache', () => rm(`${path}/cache`).then(() => true))
  const transfer = Promise.withResolvers<void>()
  const held = node.commands.components.lock.shared(() => transfer.promise)
  const [neededBytes, timers] = [(await diskSpace.reclaim(0)) + MEGABYTE / 2, clock.pending]
  const available = diskSpace.reclaim(neededBytes)
  while (clock.pending === timers) await setImmediate()
  await clock.advance(LOCK_TIMEOUT_MS)
  t.true((await available) >= neededBytes)
  t.deepEqual(await listTags(node), ['fetched:1'])
  transfer.resolve()
  await held
})

tmpfsTest('on a full disk, an unreferenced image is evicted immediately', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture)
  const peer = await fixture.openPeer()
  for (const name of ['web:1', 'web:2', 'web:3']) {
    const content = Buffer.from(systemRandom.bytes(1_600_000))
    await load(peer, dockerArchive([name], [buildTar([{ path: 'large', content }])]))
  }
  await using node = await fixture.openNode()
  await node.ensure('web:1')
  await node.ensure('web:2')
  fixture.wanted = new Set(['web:1', 'web:2', 'web:3'])
  t.is((await rejectionOf(node.ensure('web:3'))).code, 'STORAGE_FULL')
  t.deepEqual(await listTags(node), ['web:1', 'web:2'])
  fixture.wanted = new Set(['web:2', 'web:3'])
  t.is((await node.ensure('web:3')).layerDirectories.length, 1)
  t.deepEqual(await listTags(node), ['web:2', 'web:3'])
})

tmpfsTest('nothing is removed for data that would not fit on an empty disk', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture)
  const stores = { peer: await fixture.openPeer(), node: await fixture.openNode() }
  await load(stores.peer, largeArchive('fetched:1'))
  await stores.node.ensure('fetched:1')
  await fixture.diskSpace.reclaim(diskUsage(fixture.path).sizeBytes - 1)
  t.deepEqual(await listTags(stores.node), ['fetched:1'])
  await load(stores.peer, largeArchive('huge:1', 7 * MEGABYTE))
  t.is((await rejectionOf(stores.node.ensure('huge:1'))).code, 'STORAGE_FULL')
  const error = await rejectionOf(load(stores.node, largeArchive('huge:2', 7 * MEGABYTE)))
  t.regex(error.message, /more are needed/)
  t.deepEqual(await listTags(stores.node), ['fetched:1'])
})

for (const [step, freeBytes] of [
  ['receiving', MEGABYTE],
  ['unpacking', 3 * MEGABYTE],
] as const) {
  tmpfsTest(`a load that fills the disk while ${step} makes room and succeeds`, async (t) => {
    await using fixture = await Fixture.create()
    using _disk = mountSmallDisk(fixture, '12m')
    const { diskSpace, path } = fixture
    await load(await fixture.openPeer(), largeArchive('fetched:1', 4 * MEGABYTE))
    await using node = await fixture.openNode()
    await node.ensure('fetched:1')
    writeFileSync(`${path}/cache`, Buffer.alloc((await diskSpace.reclaim(0)) - freeBytes))
    diskSpace.register('build cache', () => rm(`${path}/cache`).then(() => true))
    t.deepEqual(await load(node, largeArchive('web:1', 2 * MEGABYTE)), ['Loaded image: web:1'])
    t.deepEqual(await listTags(node), ['web:1'])
    t.true(existsSync(`${path}/cache`), 'no more is deleted than necessary')
    t.deepEqual(readdirSync(`${path}/ingest`), [])
  })
}

const xzTest = testRequiring('root', 'mounts', 'xz')

xzTest('a load that fills the disk with an xz layer does not wait for its own lock', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture, '12m')
  const { diskSpace, path } = fixture
  await load(await fixture.openPeer(), largeArchive('fetched:1', 5 * MEGABYTE))
  await using node = await fixture.openNode()
  await node.ensure('fetched:1')
  const layer = buildTar([{ path: 'large', content: Buffer.alloc(2 * MEGABYTE, 'x') }])
  const compressed = execFileSync('xz', ['-c'], { input: layer })
  writeFileSync(`${path}/other`, Buffer.alloc((await diskSpace.reclaim(0)) - MEGABYTE))
  await load(node, dockerArchive(['web:1'], [compressed], { diffIds: [sha256(layer)] }))
  t.deepEqual(await listTags(node), ['web:1'])
})
