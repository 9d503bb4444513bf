/** Tests which names are derived, the cost of deriving them and the memory that it retains. */
import test from 'ava'
import { at, defined } from '../../base/assert.ts'
import type { TableName, Tables, Indexes } from '../../store/tables.ts'
import { Store } from '../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { Names, type NamesSources } from './names.ts'

const OPTIONS = { nodeId: 'n0', hasVirtualAddresses: true, routed: true }

/** A store that counts index lookups. */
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

/** Returns the actions that create a service with one task on the network `front`. */
function createService(id: string, address: string): readonly Action[] {
  const networks = [{ networkId: 'front', aliases: [] }]
  const endpoint = { ports: [], allocatedFor: 0, networks }
  const object = { ...serviceDraft(id, serviceSpec(id)), endpoint }
  const fields = { serviceId: id, serviceName: id, nodeId: 'n1', address, networks }
  return [
    { type: 'create', table: 'services', object },
    { type: 'create', table: 'tasks', object: taskDraft(`task-of-${id}`, fields) },
  ]
}

/** Creates a store with the given number of services. */
function createLargeStore(services: number): { store: CountingStore; sources: NamesSources } {
  const store = new CountingStore()
  writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft('n1') })
  const front = { id: 'front', spec: { Name: 'front' } }
  writeTo(store, { type: 'create', table: 'networks', object: front })
  for (let number = 0; number < services; number += 1) {
    writeTo(store, ...createService(`large${number}`, `10.40.${number >> 8}.${number & 255}`))
  }
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  return { store, sources: { store, slices, ownTasks: () => [] } }
}

test('a change re-derives only its own service, and a restored store is read again in full', async (t) => {
  const { store, sources } = createLargeStore(200)
  const names = new Names(sources, OPTIONS)
  store.onCommit((commit) => names.onStoreCommit(commit))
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
  t.is(store.reads - before, 1, 'only one service’s tasks are read')
  await names.refresh()
  t.is(store.reads - before, 1, 'nothing is read without a change')
  store.load(new Store().image())
  await names.refresh()
  t.is(names.lookup(caller, 'large7'), undefined)
})

test('tasks on an unreachable node are left out, unless there are no others', async (t) => {
  const { store, sources } = createLargeStore(1)
  const { meta: _meta, ...first } = at(store.list('tasks'), 0)
  const object = { ...first, id: 'second', nodeId: 'n2', address: '10.40.2.2' }
  writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft('n2') })
  writeTo(store, { type: 'create', table: 'tasks', object })
  let lost: readonly string[] = []
  const names = new Names(
    { ...sources, linkTo: (id) => (lost.includes(id) ? 'none' : 'direct') },
    OPTIONS,
  )
  const caller = { taskId: '', networkIds: ['front'], outside: true }
  const countsWithout = async (...nodeIds: string[]): Promise<unknown> => {
    lost = nodeIds
    names.onLinksChanged()
    await names.refresh()
    return ['', 'tasks.', 'peers.'].map(
      (prefix) => names.lookup(caller, `${prefix}large0`)?.addresses.length,
    )
  }
  t.deepEqual(await countsWithout(), [2, 2, 2])
  t.deepEqual(await countsWithout('n1'), [1, 1, 2])
  t.deepEqual(await countsWithout('n1', 'n2'), [2, 2, 2])
})

test('a query during a long derivation waits for it to finish', async (t) => {
  const { sources } = createLargeStore(200)
  let nowMs = 0
  const slices = new TimeSlices({ monotonicMs: () => (nowMs += 5) })
  const names = new Names({ ...sources, slices }, OPTIONS)
  const caller = { taskId: '', networkIds: ['front'], outside: true }
  const first = names.refresh()
  const queries: Promise<unknown>[] = []
  await new Promise((resolve) => {
    setImmediate(resolve)
  })
  t.is(names.lookup(caller, 'large99'), undefined, 'the derivation is still running')
  for (let count = 0; count < 3; count += 1) {
    queries.push(names.refresh().then(() => names.lookup(caller, 'large99')?.addresses))
  }
  t.deepEqual(
    await Promise.all(queries),
    [1, 2, 3].map(() => ['10.40.0.99']),
  )
  await first
})

test('short-lived services leave nothing behind, even without queries', async (t) => {
  const { store, sources } = createLargeStore(10)
  const names = new Names(sources, OPTIONS)
  store.onCommit((commit) => names.onStoreCommit(commit))
  await names.refresh()
  const { size } = names
  for (let number = 0; number < 100; number += 1) {
    writeTo(store, ...createService(`brief${number}`, '10.41.0.1'))
    writeTo(store, { type: 'remove', table: 'services', id: `brief${number}` })
    writeTo(store, { type: 'remove', table: 'tasks', id: `task-of-brief${number}` })
  }
  t.is(names.size, size)
  for (const { id } of store.list('services')) {
    writeTo(store, { type: 'remove', table: 'services', id })
  }
  t.is(names.size, 0)
})

/** Creates a service with the alias `db`, whose tasks have the addresses 10.0.SUBNET.SLOT. */
function createDatabase(
  { stack, subnet, Hostname = '' }: { stack: string; subnet: number; Hostname?: string },
  statuses: readonly Partial<Task['status']>[],
): readonly Action[] {
  const id = `${stack}_db`
  const networks = ['proxy', stack].map((networkId) => ({ networkId, aliases: ['db'] }))
  const Labels = { 'com.docker.stack.namespace': stack }
  const endpoint = { ports: [], allocatedFor: 0, networks }
  const service = { ...serviceDraft(id, { ...serviceSpec(id), Labels }), endpoint }
  const spec = { ContainerSpec: { Image: 'db:1', Hostname } }
  const tasks = statuses.map((status, index): Action => {
    const slot = index + 1
    const fields = { serviceId: id, serviceName: id, nodeId: 'n0', slot, networks, spec }
    const task = taskDraft(`${id}${slot}`, { ...fields, address: `10.0.${subnet}.${slot}` })
    const object = { ...task, status: { ...task.status, ...status } }
    return { type: 'create', table: 'tasks', object }
  })
  return [
    { type: 'create', table: 'networks', object: { id: stack, spec: { Name: stack, Labels } } },
    { type: 'create', table: 'services', object: service },
    ...tasks,
  ]
}

/** Returns a function that resolves names for the task at 10.0.1.1. */
async function resolverFor(...actions: readonly Action[]): Promise<(name: string) => unknown> {
  const store = new Store()
  writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft('n0') })
  const proxy = { id: 'proxy', spec: { Name: 'proxy' } }
  writeTo(store, { type: 'create', table: 'networks', object: proxy }, ...actions)
  const names = new Names({ store, slices: new TimeSlices({ monotonicMs: () => 0 }) }, OPTIONS)
  await names.refresh()
  const caller = defined(names.callerAt('10.0.1.1'), 'a caller')
  return (name) => names.lookup(caller, name)?.addresses.toSorted()
}

test('tasks.NAME lists the healthy replicas, and peers.NAME all that have started', async (t) => {
  const resolve = await resolverFor(
    ...createDatabase({ stack: 'shop', subnet: 1, Hostname: 'db{{.Task.Slot}}' }, [
      { state: 'running' },
      { state: 'running', health: 'unhealthy' },
      { state: 'starting' },
      { state: 'preparing' },
      { state: 'failed' },
    ]),
  )
  for (const name of ['db', 'shop_db', 'db.shop']) {
    t.deepEqual(resolve(`tasks.${name}`), ['10.0.1.1'], name)
    t.deepEqual(resolve(`peers.${name}`), ['10.0.1.1', '10.0.1.2', '10.0.1.3'], name)
  }
  t.deepEqual(resolve('db3'), ['10.0.1.3'], 'a hostname resolves before the task is healthy')
  t.is(resolve('db4'), undefined)
})

test('a shared hostname prefers healthy replicas, and an invalid one is skipped', async (t) => {
  const resolve = await resolverFor(
    ...createDatabase({ stack: 'shop', subnet: 1, Hostname: 'sql' }, [{}, { state: 'starting' }]),
    ...createDatabase({ stack: 'blog', subnet: 2, Hostname: '{{.Nothing}}' }, [{}]),
  )
  t.deepEqual(resolve('sql'), ['10.0.1.1'])
  t.deepEqual(resolve('blog_db'), ['10.0.2.1'])
})

test("a short name resolves on the stack's own network first", async (t) => {
  const resolve = await resolverFor(
    ...createDatabase({ stack: 'shop', subnet: 1 }, [{}]),
    ...createDatabase({ stack: 'blog', subnet: 2 }, [{}]),
  )
  t.deepEqual(resolve('db'), ['10.0.1.1'])
  t.deepEqual(resolve('tasks.db'), ['10.0.1.1'])
  t.deepEqual(resolve('db.proxy'), ['10.0.1.1', '10.0.2.1'])
})
