/** What a derivation of the plane costs. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { TimeSlices } from '../time-slices.ts'
import { PlaneDerivation } from './plane-derivation.ts'

const HERE = 'n0'

/** A cluster with the overlay `a`, and a derivation that follows it. */
function followed(): { store: Store; derivation: PlaneDerivation } {
  const store = new Store()
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  const derivation = new PlaneDerivation({ store, nodeId: HERE, slices })
  store.onCommit((commit) => derivation.noteCommit(commit))
  const network = { id: 'a', spec: { Name: 'a' }, subnet: '10.90.0.0/16' }
  writeTo(
    store,
    { type: 'create', table: 'cluster', object: clusterDraft() },
    { type: 'create', table: 'networks', object: network },
  )
  return { store, derivation }
}

function self(): Action {
  const object = nodeDraft(HERE, { subnet: '10.32.0.0/24', advertiseHost: '192.0.2.1' })
  return { type: 'create', table: 'nodes', object }
}

function task(id: string, nodeId: string, address: string): Action {
  const networks = [{ networkId: 'a', aliases: [] }]
  return { type: 'create', table: 'tasks', object: taskDraft(id, { nodeId, address, networks }) }
}

test('what nothing changed of stays the same object, and touches no member', async (t) => {
  const { store, derivation } = followed()
  writeTo(store, self(), task('t1', HERE, '10.32.0.2'), task('t2', 'n1', '10.32.1.2'))
  const first = await derivation.derive()
  writeTo(store, task('t3', 'n2', '10.32.2.2'))
  const second = await derivation.derive()
  t.deepEqual([...(second?.touched.get('a') ?? [])], ['10.32.2.2'])
  t.is(second?.wanted.tasks, first?.wanted.tasks)
  t.is(second?.wanted.peers, first?.wanted.peers)
  const { meta, ...draft } = at(store.list('tasks'), 2)
  const object = { ...draft, status: { ...draft.status, message: 'said again' } }
  writeTo(store, { type: 'update', table: 'tasks', object, version: meta.version })
  t.is((await derivation.derive())?.touched.size, 0)
})

test('a node without a subnet keeps nothing of what changes, and misses nothing', async (t) => {
  const { store, derivation } = followed()
  for (let number = 0; number < 100; number += 1) {
    writeTo(store, task(`t${number}`, 'n1', '10.32.1.2'))
    t.is(await derivation.derive(), undefined)
    if (number < 99) writeTo(store, { type: 'remove', table: 'tasks', id: `t${number}` })
  }
  t.is(derivation.size, 0)
  writeTo(store, self(), task('mine', HERE, '10.32.0.2'))
  const derived = await derivation.derive()
  const [network] = derived?.wanted.networks ?? []
  t.deepEqual([...(network?.members ?? [])].toSorted(), ['10.32.0.2', '10.32.1.2'])
})
