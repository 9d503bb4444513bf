/** Tests which images a node keeps, and for how long. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { delay, systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { COLLECTION_INTERVAL_MS } from './image-collector.ts'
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

/** The node under test, and a peer that it can fetch images from. */
class Fixture implements AsyncDisposable {
  readonly clock = new ManualClock()
  readonly network = new PeerNetwork()
  readonly path: string
  /** The image references in services and tasks; undefined if they are unknown. */
  wanted: ReadonlySet<string> | undefined = new Set()
  readonly #directory: TemporaryDirectory
  readonly #stores: ImageStore[] = []

  private constructor(directory: TemporaryDirectory) {
    this.#directory = directory
    this.path = `${directory.path}/node`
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

test('while there is free space, a loaded image is kept unless its name moves to another image', async (t) => {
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

/** Mounts a 6 MB filesystem on the node's directory until disposed. */
function mountSmallDisk({ path }: Fixture): Disposable {
  mkdirSync(path)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=6m', 'skein-image-test', path])
  return { [Symbol.dispose]: () => void execFileSync('umount', ['-l', path]) }
}

const tmpfsTest = testRequiring('root', 'mounts')
tmpfsTest('when space is low, a loaded image is removed an hour after its last use', async (t) => {
  await using fixture = await Fixture.create()
  using _disk = mountSmallDisk(fixture)
  await using node = await fixture.openNode()
  fixture.wanted = new Set(['named:1'])
  await load(node, dockerArchive(['named:1'], [baseLayer]))
  await load(node, dockerArchive(['old:1'], [appLayer]))
  await load(node, dockerArchive(['chosen:1'], [baseLayer, appLayer]))
  await fixture.advance(RETENTION_MS / 2)
  await load(node, dockerArchive(['new:1'], [appLayer, baseLayer]))
  await node.resolve('chosen:1')
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(await listTags(node), ['chosen:1', 'named:1', 'new:1'])
  await fixture.advance(RETENTION_MS / 2)
  t.deepEqual(await listTags(node), ['named:1'])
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
