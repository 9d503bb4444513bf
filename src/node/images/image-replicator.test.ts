import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { FoundSignatures, ReadyImage } from '../../image/interfaces.ts'
import { TestSigner } from '../../image/testing/cosign-signatures.ts'
import { Store } from '../../store/store.ts'
import type { ImageCopy } from '../../store/tables/image-copies.ts'
import { POLICY_ID } from '../../store/tables/policy.ts'
import { writeTo } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { imageReplicationLoop } from './image-replicator.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`

/** A fake node whose disk and network the test controls. */
class FakeNode implements AsyncDisposable {
  readonly store = new Store()
  readonly clock = new ManualClock()
  readonly localImages = new Set<string>()
  /** The images that were requested, in order. */
  readonly requested: string[] = []
  reports = 0
  searches = 0
  readonly firstSearch = Promise.withResolvers<void>()
  freeBytes = 0
  error: SwarmError | undefined
  hasLeader = true
  /** If set, fetches block until this promise resolves. */
  fetchGate: Promise<void> | undefined
  readonly #loop = imageReplicationLoop(
    {
      store: this.store,
      clock: this.clock,
      log: silentLogger,
      freeBytes: () => Promise.resolve(this.freeBytes),
      proposer: { propose: (actions) => this.#propose(actions) },
      images: {
        find: (image) =>
          Promise.resolve(this.localImages.has(image) ? ({ digest: DIGEST } as never) : undefined),
        signatures: () => this.#search(),
        ensure: (image, { signal } = {}) => this.#ensure(image, signal),
      },
    },
    'n1',
  )
  readonly #handle = testLoops({ store: this.store, clock: this.clock }).add(this.#loop)

  assign(image: string, nodeId = 'n1'): void {
    const object = { id: image, nodeId, image, state: 'wanted', message: '' } as const
    writeTo(this.store, { type: 'create', table: 'imageCopies', object })
  }

  getCopy(image: string): Pick<ImageCopy, 'state' | 'message'> | undefined {
    return this.store.get('imageCopies', image)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#handle[Symbol.asyncDispose]()
  }

  #propose(actions: readonly Action[]): Promise<{ readonly index: number }> {
    if (!this.hasLeader) return Promise.reject(new SwarmError('NO_LEADER', 'none'))
    this.reports += 1
    writeTo(this.store, ...actions)
    return Promise.resolve({ index: this.store.index })
  }

  #search(): Promise<FoundSignatures> {
    this.searches += 1
    this.firstSearch.resolve()
    return Promise.resolve({ signatures: [], problems: [] })
  }

  async #ensure(image: string, signal?: AbortSignal): Promise<ReadyImage> {
    this.requested.push(image)
    await Promise.race([
      this.fetchGate,
      new Promise((_, fail) => signal?.addEventListener('abort', fail)),
    ])
    if (this.error !== undefined) throw this.error
    this.localImages.add(image)
    return {} as never
  }
}

const MINUTE_MS = 60_000

test('a node fetches each assigned image once, and again if it is removed', async (t) => {
  await using node = new FakeNode()
  node.assign('a')
  node.assign('b')
  node.assign('c', 'n2')
  await node.clock.advance(0)
  t.deepEqual(node.requested, ['a', 'b'])
  t.is(node.getCopy('a')?.state, 'present')
  await node.clock.advance(60 * MINUTE_MS)
  t.is(node.requested.length, 2)
  node.localImages.delete('a')
  await node.clock.advance(MINUTE_MS)
  t.deepEqual(node.requested, ['a', 'b', 'a'])
  t.is(node.reports, 2, 'the second fetch needs no new report')
})

test('a node reports a full disk and does not retry until space is freed', async (t) => {
  await using node = new FakeNode()
  node.error = new SwarmError('STORAGE_FULL', 'images: the disk is full')
  node.assign('a')
  await node.clock.advance(60 * MINUTE_MS)
  t.like(node.getCopy('a'), { state: 'full', message: 'images: the disk is full' })
  t.is(node.requested.length, 1)
  node.error = undefined
  node.freeBytes += 100 * 1024 ** 2
  await node.clock.advance(MINUTE_MS)
  t.like(node.getCopy('a'), { state: 'present', message: '' })
})

test('a missing image is retried with backoff, and the error is reported once', async (t) => {
  await using node = new FakeNode()
  node.assign('a')
  for (const attempt of [1, 2, 3]) {
    node.error = new SwarmError('NOT_FOUND', `no node has the image (${attempt})`)
    await node.clock.advance(60 * MINUTE_MS)
  }
  t.like(node.getCopy('a'), { state: 'wanted', message: 'no node has the image (1)' })
  t.is(node.reports, 1)
  t.true(node.requested.length < 30)
})

test('a failed fetch is retried immediately when a manager loads an image', async (t) => {
  await using node = new FakeNode()
  node.error = new SwarmError('NOT_FOUND', 'no node has the image')
  node.assign('a')
  await node.clock.advance(60 * MINUTE_MS)
  node.error = undefined
  const object = { id: 'a', name: 'a', nodeId: 'n2', digest: DIGEST, platforms: [], generation: 1 }
  writeTo(node.store, { type: 'create', table: 'imageNames', object })
  await node.clock.advance(0)
  t.is(node.getCopy('a')?.state, 'present')
})

test('a failed report is retried without fetching the image again', async (t) => {
  await using node = new FakeNode()
  node.hasLeader = false
  node.assign('a')
  await node.clock.advance(MINUTE_MS)
  t.is(node.getCopy('a')?.state, 'wanted')
  node.hasLeader = true
  await node.clock.advance(MINUTE_MS)
  t.is(node.getCopy('a')?.state, 'present')
})

test('a fetch is aborted when the copy is no longer needed', async (t) => {
  await using node = new FakeNode()
  node.fetchGate = new Promise(() => {})
  node.assign('a')
  await node.clock.advance(0)
  writeTo(node.store, { type: 'remove', table: 'imageCopies', id: 'a' })
  node.fetchGate = undefined
  node.assign('b')
  await node.clock.advance(0)
  t.is(node.getCopy('b')?.state, 'present')
  t.is(node.reports, 1)
})

test('a fetch is aborted when a snapshot removes the copy', async (t) => {
  await using node = new FakeNode()
  await using leader = new FakeNode()
  node.fetchGate = new Promise(() => {})
  node.assign('a')
  await node.clock.advance(0)
  leader.assign('b')
  node.store.load(leader.store.image())
  await node.clock.advance(0)
  t.deepEqual(node.requested, ['a', 'b'])
})

test("a copy's signature is searched for once the policy lists keys, less and less often", async (t) => {
  await using node = new FakeNode()
  node.assign('a')
  await node.clock.advance(5 * MINUTE_MS)
  t.is(node.searches, 0)
  const signatures = { mode: 'enforce', cosignKeys: [new TestSigner('ci').publicKey] } as const
  const object = { id: POLICY_ID, spec: { admission: { signatures }, network: [] } }
  writeTo(node.store, { type: 'create', table: 'policies', object })
  await node.clock.advance(MINUTE_MS)
  await node.firstSearch.promise
  await node.clock.advance(70 * MINUTE_MS)
  t.is(node.searches, 7)
  t.is(node.getCopy('a')?.state, 'present')
})
