/** What a derivation of names costs, and what it keeps. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import type { TableName, Tables } from '../../store/tables.ts'
import { Store } from '../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { Indexes } from '../../store/tables.ts'
import { TimeSlices } from '../time-slices.ts'
import { Names } from './names.ts'
import type { NamesSources } from './names.ts'

const OPTIONS = { nodeId: 'n0', hasVirtualAddresses: true, routed: true }

/** A store that counts what is read of it. */
class CountingStore extends Store {
  reads = 0

  override find<T extends TableName, I extends keyof Indexes[T] & string>(
    table: T,
    index: I,
    key: string,
  ): Tables[T][] {
    this.reads += 1
    return super.find(table, index, key)
  }
}

/** A service with one task, on the network `front`. */
function serviceOf(id: string, address: string): readonly Action[] {
  const networks = [{ networkId: 'front', aliases: [] }]
  const endpoint = { ports: [], allocatedFor: 0, networks }
  const object = { ...serviceDraft(id, serviceSpec(id)), endpoint }
  const where = { serviceId: id, serviceName: id, nodeId: 'n1', address, networks }
  return [
    { type: 'create', table: 'services', object },
    { type: 'create', table: 'tasks', object: taskDraft(`task-of-${id}`, where) },
  ]
}

/** So many services. */
function largeWorld(services: number): { store: CountingStore; sources: NamesSources } {
  const store = new CountingStore()
  writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft('n1') })
  const front = { id: 'front', spec: { Name: 'front' } }
  writeTo(store, { type: 'create', table: 'networks', object: front })
  for (let number = 0; number < services; number += 1) {
    writeTo(store, ...serviceOf(`large${number}`, `10.40.${number >> 8}.${number & 255}`))
  }
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  return { store, sources: { store, slices, ownTasks: () => [] } }
}

test('a change costs what its service costs, and a restored store is read anew', async (t) => {
  const { store, sources } = largeWorld(200)
  const names = new Names(sources, OPTIONS)
  store.onCommit((commit) => names.noteCommit(commit))
  const caller = { taskId: '', networkIds: ['front'], outside: true }
  await names.refresh()
  t.deepEqual(names.lookup(caller, 'large7')?.addresses, ['10.40.0.7'])
  const before = store.reads
  t.true(before >= 200)
  const { meta, ...draft } = at(store.findByIdPrefix('tasks', 'task-of-large7'), 0)
  const object = { ...draft, address: '10.40.9.9' }
  const update = { type: 'update', table: 'tasks', object, version: meta.version } as const
  writeTo(store, update)
  await Promise.all([names.refresh(), names.refresh()])
  t.deepEqual(names.lookup(caller, 'large7')?.addresses, ['10.40.9.9'])
  t.is(store.reads - before, 1, 'the tasks of one service')
  await names.refresh()
  t.is(store.reads - before, 1, 'nothing happened')
  store.load(new Store().image())
  await names.refresh()
  t.is(names.lookup(caller, 'large7'), undefined)
})

test('who asks during a long derivation waits for its end', async (t) => {
  const { sources } = largeWorld(200)
  let nowMs = 0
  const slices = new TimeSlices({ monotonicMs: () => (nowMs += 5) })
  const names = new Names({ ...sources, slices }, OPTIONS)
  const caller = { taskId: '', networkIds: ['front'], outside: true }
  const first = names.refresh()
  const asked: Promise<unknown>[] = []
  await new Promise((resolve) => {
    setImmediate(resolve)
  })
  t.is(names.lookup(caller, 'large99'), undefined, 'it goes on')
  for (let count = 0; count < 3; count += 1) {
    asked.push(names.refresh().then(() => names.lookup(caller, 'large99')?.addresses))
  }
  t.deepEqual(
    await Promise.all(asked),
    [1, 2, 3].map(() => ['10.40.0.99']),
  )
  await first
})

test('while nobody asks, nothing is kept of services that came and went', async (t) => {
  const { store, sources } = largeWorld(10)
  const names = new Names(sources, OPTIONS)
  store.onCommit((commit) => names.noteCommit(commit))
  await names.refresh()
  const { size } = names
  for (let number = 0; number < 100; number += 1) {
    writeTo(store, ...serviceOf(`brief${number}`, '10.41.0.1'))
    writeTo(store, { type: 'remove', table: 'services', id: `brief${number}` })
    writeTo(store, { type: 'remove', table: 'tasks', id: `task-of-brief${number}` })
  }
  t.is(names.size, size)
  for (const { id } of store.list('services')) {
    writeTo(store, { type: 'remove', table: 'services', id })
  }
  t.is(names.size, 0)
})
