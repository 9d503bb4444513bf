/** Tests the cost of deriving the desired data plane incrementally. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { DataPlaneDerivation } from './plane-derivation.ts'

const HERE = 'n0'

/** Creates a cluster with the overlay network `a`, and a derivation that follows its store. */
function createFixture(): { store: Store; derivation: DataPlaneDerivation } {
  const store = new Store()
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  const derivation = new DataPlaneDerivation({ store, nodeId: HERE, slices })
  store.onCommit((commit) => derivation.onStoreCommit(commit))
  const network = { id: 'a', spec: { Name: 'a' }, subnet: '10.90.0.0/16' }
  writeTo(
    store,
    { type: 'create', table: 'cluster', object: clusterDraft() },
    { type: 'create', table: 'networks', object: network },
  )
  return { store, derivation }
}

function createSelf(): Action {
  const object = nodeDraft(HERE, { subnet: '10.32.0.0/24', advertiseHost: '192.0.2.1' })
  return { type: 'create', table: 'nodes', object }
}

function createTask(id: string, nodeId: string, address: string): Action {
  const networks = [{ networkId: 'a', aliases: [] }]
  return { type: 'create', table: 'tasks', object: taskDraft(id, { nodeId, address, networks }) }
}

test('unchanged lists are reused, and unchanged members are not reported as changed', async (t) => {
  const { store, derivation } = createFixture()
  writeTo(
    store,
    createSelf(),
    createTask('t1', HERE, '10.32.0.2'),
    createTask('t2', 'n1', '10.32.1.2'),
  )
  const first = await derivation.derive()
  writeTo(store, createTask('t3', 'n2', '10.32.2.2'))
  const second = await derivation.derive()
  t.deepEqual([...(second?.touched.get('a') ?? [])], ['10.32.2.2'])
  t.is(second?.desired.tasks, first?.desired.tasks)
  t.is(second?.desired.peers, first?.desired.peers)
  const { meta, ...draft } = at(store.list('tasks'), 2)
  const object = { ...draft, status: { ...draft.status, message: 'repeated status' } }
  writeTo(store, { type: 'update', table: 'tasks', object, version: meta.version })
  t.is((await derivation.derive())?.touched.size, 0)
})

test('a node without a subnet accumulates no changes and catches up later', async (t) => {
  const { store, derivation } = createFixture()
  for (let number = 0; number < 100; number += 1) {
    writeTo(store, createTask(`t${number}`, 'n1', '10.32.1.2'))
    t.is(await derivation.derive(), undefined)
    if (number < 99) writeTo(store, { type: 'remove', table: 'tasks', id: `t${number}` })
  }
  t.is(derivation.size, 0)
  writeTo(store, createSelf(), createTask('mine', HERE, '10.32.0.2'))
  const derived = await derivation.derive()
  const [network] = derived?.desired.networks ?? []
  t.deepEqual([...(network?.members ?? [])].toSorted(), ['10.32.0.2', '10.32.1.2'])
})
