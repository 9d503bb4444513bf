import test from 'ava'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { ReadyImage } from '../../../image/ports.ts'
import { Store } from '../../../store/store.ts'
import type { ImageCopy } from '../../../store/tables/image-copies.ts'
import { writeTo } from '../../../store/testing/fixtures.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { CopyFetcher } from './copy-fetcher.ts'

/** A node with a disk and links that a test rules. */
class Node implements AsyncDisposable {
  readonly store = new Store()
  readonly clock = new ManualClock()
  readonly here = new Set<string>()
  /** Images that were asked for, in order. */
  readonly asked: string[] = []
  reports = 0
  freeBytes = 0
  refusal: SwarmError | undefined
  hasLeader = true
  /** Fetching takes until the test says. */
  slow: Promise<void> | undefined
  readonly #fetcher = new CopyFetcher(
    {
      store: this.store,
      clock: this.clock,
      log: silentLogger,
      freeBytes: () => Promise.resolve(this.freeBytes),
      proposer: { propose: (actions) => this.#propose(actions) },
      images: {
        find: (image) => Promise.resolve(this.here.has(image) ? ({} as never) : undefined),
        ensure: (image, { signal } = {}) => this.#ensure(image, signal),
      },
    },
    'n1',
  )

  constructor() {
    this.#fetcher.start()
  }

  want(image: string, nodeId = 'n1'): void {
    const object = { id: image, nodeId, image, state: 'wanted', message: '' } as const
    writeTo(this.store, { type: 'create', table: 'imageCopies', object })
  }

  copy(image: string): Pick<ImageCopy, 'state' | 'message'> | undefined {
    return this.store.get('imageCopies', image)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#fetcher.stop()
  }

  #propose(actions: readonly Action[]): Promise<{ readonly index: number }> {
    if (!this.hasLeader) return Promise.reject(new SwarmError('NO_LEADER', 'none'))
    this.reports += 1
    writeTo(this.store, ...actions)
    return Promise.resolve({ index: this.store.index })
  }

  async #ensure(image: string, signal?: AbortSignal): Promise<ReadyImage> {
    this.asked.push(image)
    await Promise.race([
      this.slow,
      new Promise((_, fail) => signal?.addEventListener('abort', fail)),
    ])
    if (this.refusal !== undefined) throw this.refusal
    this.here.add(image)
    return {} as never
  }
}

const MINUTE_MS = 60_000

test('a node fetches what it is to have, once, and brings back what was removed', async (t) => {
  await using node = new Node()
  node.want('a')
  node.want('b')
  node.want('c', 'n2')
  await node.clock.advance(0)
  t.deepEqual(node.asked, ['a', 'b'])
  t.is(node.copy('a')?.state, 'present')
  await node.clock.advance(60 * MINUTE_MS)
  t.is(node.asked.length, 2)
  node.here.delete('a')
  await node.clock.advance(MINUTE_MS)
  t.deepEqual(node.asked, ['a', 'b', 'a'])
  t.is(node.reports, 2, 'nothing changed for the swarm')
})

test('a node without room says so, and fetches nothing more before it has', async (t) => {
  await using node = new Node()
  node.refusal = new SwarmError('STORAGE_FULL', 'images: the disk is full')
  node.want('a')
  await node.clock.advance(60 * MINUTE_MS)
  t.like(node.copy('a'), { state: 'full', message: 'images: the disk is full' })
  t.is(node.asked.length, 1)
  node.refusal = undefined
  node.freeBytes += 100 * 1024 ** 2
  await node.clock.advance(MINUTE_MS)
  t.like(node.copy('a'), { state: 'present', message: '' })
})

test('while no node has an image, it is asked for ever less often, and the reason is told once', async (t) => {
  await using node = new Node()
  node.want('a')
  for (const attempt of [1, 2, 3]) {
    node.refusal = new SwarmError('NOT_FOUND', `nobody has it (${attempt})`)
    await node.clock.advance(60 * MINUTE_MS)
  }
  t.like(node.copy('a'), { state: 'wanted', message: 'nobody has it (1)' })
  t.is(node.reports, 1)
  t.true(node.asked.length < 30)
})

test('what the swarm could not be told is told later, without fetching again', async (t) => {
  await using node = new Node()
  node.hasLeader = false
  node.want('a')
  await node.clock.advance(MINUTE_MS)
  t.is(node.copy('a')?.state, 'wanted')
  node.hasLeader = true
  await node.clock.advance(MINUTE_MS)
  t.is(node.copy('a')?.state, 'present')
})

test('fetching ends when the copy is not wanted any more', async (t) => {
  await using node = new Node()
  node.slow = new Promise(() => {})
  node.want('a')
  await node.clock.advance(0)
  writeTo(node.store, { type: 'remove', table: 'imageCopies', id: 'a' })
  node.slow = undefined
  node.want('b')
  await node.clock.advance(0)
  t.is(node.copy('b')?.state, 'present')
  t.is(node.reports, 1)
})
