/** Which images a node keeps, and for how long. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { setImmediate as turn } from 'node:timers/promises'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { delay, systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { needing } from '../../base/testing/needs.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { COLLECTION_INTERVAL_MS } from './image-collector.ts'
import { ImageStore } from '../image-store.ts'
import { UNUSED_MS } from './retention.ts'
import { dockerArchive, tarOf, temporaryDirectory } from '../testing/image-fixtures.ts'
import type { TemporaryDirectory } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { appLayer, baseLayer, contents, load, open, refusal } from '../testing/store-steps.ts'

/** A node whose images are watched, and another that has what it needs. */
class World implements AsyncDisposable {
  readonly clock = new ManualClock()
  readonly network = new PeerNetwork()
  readonly path: string
  /** What services and tasks name; undefined: nobody can say. */
  wanted: ReadonlySet<string> | undefined = new Set()
  readonly #directory: TemporaryDirectory
  readonly #stores: ImageStore[] = []

  private constructor(directory: TemporaryDirectory) {
    this.#directory = directory
    this.path = `${directory.path}/node`
  }

  static async make(): Promise<World> {
    return new World(await temporaryDirectory())
  }

  async node(): Promise<ImageStore> {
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

  async peer(): Promise<ImageStore> {
    const store = await open(`${this.#directory.path}/peer`, this.network.node('peer'))
    this.#stores.push(store)
    return store
  }

  /** Lets time pass, in which the node looks for what can go. */
  async pass(durationMs: number): Promise<void> {
    for (let passedMs = 0; passedMs < durationMs; passedMs += COLLECTION_INTERVAL_MS) {
      await this.clock.advance(COLLECTION_INTERVAL_MS)
      // The next look is due when this one is over.
      while (this.clock.pending === 0) await turn()
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const store of this.#stores) await store.close()
    await this.#directory[Symbol.asyncDispose]()
  }
}

async function tagsOf(store: ImageStore): Promise<string[]> {
  return (await store.list())
    .flatMap(({ tags }) => (tags.length === 0 ? ['<none>'] : tags))
    .toSorted()
}

test('an image from a peer goes an hour after nobody names it any more', async (t) => {
  await using world = await World.make()
  const peer = await world.peer()
  await load(peer, dockerArchive(['web:1'], [baseLayer]))
  await load(peer, dockerArchive(['web:2'], [appLayer]))
  const node = await world.node()
  const { digest } = await node.ensure('web:1')
  await node.ensure('web:2')
  world.wanted = new Set([`web:1@${digest}`, 'web:2'])
  await world.pass(3 * UNUSED_MS)
  t.deepEqual(await tagsOf(node), ['web:1', 'web:2'])
  world.wanted = new Set(['web:2'])
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(await tagsOf(node), ['web:1', 'web:2'])
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(await tagsOf(node), ['web:2'])
  t.is((await node.ensure('web:2')).layerDirectories.length, 1)
  t.is(contents(world.path).length, 3, 'manifest, config, layer')
})

test('with room a loaded image stays until it is removed, unless it lost its name', async (t) => {
  await using world = await World.make()
  {
    await using node = await world.node()
    await load(node, dockerArchive(['web:1'], [baseLayer]))
    await load(node, dockerArchive(['web:1'], [appLayer]))
    await load(node, dockerArchive(null, [baseLayer, appLayer]))
    await load(node, dockerArchive(['other:1'], [appLayer, baseLayer]))
    t.deepEqual(await tagsOf(node), ['<none>', '<none>', 'other:1', 'web:1'])
  }
  await using node = await world.node()
  await world.pass(UNUSED_MS)
  t.deepEqual(await tagsOf(node), ['<none>', 'other:1', 'web:1'])
})

test('images of an older daemon’s file count as loaded unless peers gave them a name', async (t) => {
  await using world = await World.make()
  const peer = await world.peer()
  await load(peer, dockerArchive(['fetched:1'], [baseLayer, appLayer]))
  {
    await using node = await world.node()
    await load(node, dockerArchive(null, [baseLayer]))
    await node.ensure('fetched:1')
  }
  const file = `${world.path}/images.json`
  const { nameless, ...older } = JSON.parse(readFileSync(file, 'utf8')) as { nameless: string[] }
  t.is(nameless.length, 1)
  writeFileSync(file, JSON.stringify(older))
  await using node = await world.node()
  await world.pass(UNUSED_MS)
  t.deepEqual(await tagsOf(node), ['<none>'])
})

test('while nobody can say what is wanted, nothing goes', async (t) => {
  await using world = await World.make()
  await load(await world.peer(), dockerArchive(['web:1'], [baseLayer]))
  const node = await world.node()
  await node.ensure('web:1')
  world.wanted = undefined
  await world.pass(3 * UNUSED_MS)
  world.wanted = new Set()
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(await tagsOf(node), ['web:1'], 'the hour begins when somebody can')
  await world.pass(UNUSED_MS)
  t.deepEqual(await tagsOf(node), [])
})

test('an image that peers ask for is in use', async (t) => {
  await using world = await World.make()
  await load(await world.peer(), dockerArchive(['web:1'], [baseLayer]))
  const node = await world.node()
  const { digest } = await node.ensure('web:1')
  world.network.disconnect('peer')
  const third = world.network.node('third')
  const { signal } = new AbortController()
  for (const [method, body] of [
    ['image.resolve', { reference: 'web:1' }],
    ['image.manifest', { digest }],
  ] as const) {
    await world.pass(UNUSED_MS - COLLECTION_INTERVAL_MS)
    t.truthy(await third.request('node', method, body, { signal }))
  }
  await world.pass(UNUSED_MS - COLLECTION_INTERVAL_MS)
  t.deepEqual(await tagsOf(node), ['web:1'])
})

test('pieces of an image that did not come whole wait for the rest, and then go', async (t) => {
  await using world = await World.make()
  const large = tarOf([{ path: 'large', content: Buffer.from(systemRandom.bytes(200_000)) }])
  const peer = await world.peer()
  await load(peer, dockerArchive(['web:1'], [baseLayer, large]))
  world.network.cutAfter('peer', 50_000)
  const node = await world.node()
  const digest = (await peer.find('web:1'))?.digest ?? ''
  const over = new AbortController()
  const attempt = refusal(node.ensure(`web:1@${digest}`)).finally(() => over.abort())
  while (contents(world.path).filter((path) => !path.startsWith('ingest')).length < 3) await turn()
  world.network.disconnect('peer')
  while (!over.signal.aborted) {
    await world.clock.advance(100)
    await delay(systemClock, 5)
  }
  t.like(await attempt, { code: 'UNAVAILABLE' })
  const pieces = contents(world.path)
  t.is(pieces.length, 3, 'manifest, config and the small layer')
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(contents(world.path), pieces)
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(contents(world.path), [])
})

/** Puts the node's directory on a disk of 6 MB until this is disposed of. */
function smallDisk({ path }: World): Disposable {
  mkdirSync(path)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=6m', 'skein-image-test', path])
  return { [Symbol.dispose]: () => void execFileSync('umount', ['-l', path]) }
}

const withTmpfs = needing('root', 'mounts')
withTmpfs('without room a loaded image goes an hour after its last use', async (t) => {
  await using world = await World.make()
  using _disk = smallDisk(world)
  await using node = await world.node()
  world.wanted = new Set(['named:1'])
  await load(node, dockerArchive(['named:1'], [baseLayer]))
  await load(node, dockerArchive(['old:1'], [appLayer]))
  await load(node, dockerArchive(['chosen:1'], [baseLayer, appLayer]))
  await world.pass(UNUSED_MS / 2)
  await load(node, dockerArchive(['new:1'], [appLayer, baseLayer]))
  await node.resolve('chosen:1')
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(await tagsOf(node), ['chosen:1', 'named:1', 'new:1'])
  await world.pass(UNUSED_MS / 2)
  t.deepEqual(await tagsOf(node), ['named:1'])
})

withTmpfs('on a full disk an image that nobody names makes room at once', async (t) => {
  await using world = await World.make()
  using _disk = smallDisk(world)
  const peer = await world.peer()
  for (const name of ['web:1', 'web:2', 'web:3']) {
    const content = Buffer.from(systemRandom.bytes(1_600_000))
    await load(peer, dockerArchive([name], [tarOf([{ path: 'large', content }])]))
  }
  await using node = await world.node()
  await node.ensure('web:1')
  await node.ensure('web:2')
  world.wanted = new Set(['web:1', 'web:2', 'web:3'])
  t.is((await refusal(node.ensure('web:3'))).code, 'STORAGE_FULL')
  t.deepEqual(await tagsOf(node), ['web:1', 'web:2'])
  world.wanted = new Set(['web:2', 'web:3'])
  t.is((await node.ensure('web:3')).layerDirectories.length, 1)
  t.deepEqual(await tagsOf(node), ['web:2', 'web:3'])
})
