import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { COPY_DEBOUNCE_MS, LOST_AFTER_MS, imageCopyLoop } from './copy-loop.ts'
import { ManualClock } from '../testing/manual-clock.ts'

const HOUR_MS = 60 * 60_000

/** The leader of a swarm of managers `m1`, `m2`, …, where `m1` runs a service's only task. */
class Leader implements AsyncDisposable {
  readonly store = new Store()
  readonly clock = new ManualClock()
  entries = 0
  rejections = 0
  readonly #loop: AsyncDisposable

  constructor(managers: number, format: number = LATEST_FORMAT) {
    const spec = { Role: 'manager', Availability: 'active' } as const
    const nodes = Array.from({ length: managers }, (_, index) =>
      nodeDraft(`m${index + 1}`, { spec }),
    )
    writeTo(
      this.store,
      { type: 'create', table: 'cluster', object: clusterDraft({ format }) },
      ...nodes.map((object) => ({ type: 'create', table: 'nodes', object }) as const),
    )
    const { store, clock } = this
    const proposer = {
      propose: (actions: readonly Action[]): Promise<{ readonly index: number }> => {
        this.rejections -= 1
        if (this.rejections >= 0) return Promise.reject(new SwarmError('OUT_OF_SEQUENCE', 'late'))
        this.entries += 1
        writeTo(store, ...actions)
        return Promise.resolve({ index: store.index })
      },
    }
    writeTo(
      store,
      { type: 'create', table: 'services', object: serviceDraft('s', serviceSpec('web')) },
      { type: 'create', table: 'tasks', object: taskDraft('t', { serviceId: 's', nodeId: 'm1' }) },
    )
    const components = { store, clock, proposer, log: silentLogger }
    this.#loop = testLoops(components).add(imageCopyLoop(components))
  }

  holders(): readonly string[] {
    const copies = this.store.list('imageCopies')
    return copies.map(({ nodeId }) => nodeId).toSorted()
  }

  /** Reports every requested copy as present. */
  completeCopies(): void {
    for (const { id, nodeId } of this.store.list('imageCopies')) {
      writeTo(this.store, { type: 'observeCopy', id, nodeId, state: 'present', message: '' })
    }
  }

  setState(id: string, state: 'ready' | 'down'): void {
    const node = this.store.get('nodes', id)
    if (node === undefined) throw new Error(`no node ${id}`)
    const object = { ...node, status: { state, message: '' } }
    writeTo(this.store, { type: 'update', table: 'nodes', object, version: node.meta.version })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]()
  }
}

test('the leader requests copies once, and an idle swarm writes nothing', async (t) => {
  await using leader = new Leader(3)
  await leader.clock.advance(COPY_DEBOUNCE_MS)
  t.deepEqual(leader.holders(), ['m2', 'm3'])
  leader.completeCopies()
  await leader.clock.advance(24 * HOUR_MS)
  t.is(leader.entries, 1)
})

test('a plan that loses a race is retried', async (t) => {
  await using leader = new Leader(3)
  leader.rejections = 2
  await leader.clock.advance(HOUR_MS)
  t.deepEqual(leader.holders(), ['m2', 'm3'])
})

test('copies on a down node are replaced if it does not return', async (t) => {
  await using leader = new Leader(4)
  await leader.clock.advance(COPY_DEBOUNCE_MS)
  leader.completeCopies()
  const [first = ''] = leader.holders()
  leader.setState(first, 'down')
  await leader.clock.advance(LOST_AFTER_MS / 2)
  leader.setState(first, 'ready')
  await leader.clock.advance(COPY_DEBOUNCE_MS)
  leader.setState(first, 'down')
  await leader.clock.advance(LOST_AFTER_MS - COPY_DEBOUNCE_MS)
  t.is(leader.holders().length, 2)
  await leader.clock.advance(2 * 60_000)
  t.is(leader.holders().length, 3)
})

test('while an older release is in the swarm, no copies are made', async (t) => {
  await using leader = new Leader(3, 1)
  await leader.clock.advance(HOUR_MS)
  t.is(leader.entries, 0)
})
