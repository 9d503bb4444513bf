/**
 * Tests the store's guarantees to readers (commits, indexes, order, snapshots) and its handling of
 * invalid entries.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { decodeTransaction, encodeTransaction } from './codec.ts'
import { requiredFormat } from './features.ts'
import { FIRST_FORMAT } from './format.ts'
import { OBJECTS_PER_SLICE } from './id-order.ts'
import { readSnapshot, writeSnapshot } from './snapshot.ts'
import { StoreStateMachine } from './state-machine.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  taskSpec,
  transactionOf,
  writeTo,
} from './testing/fixtures.ts'
import type { Network } from './tables/networks.ts'
import type { PortConfig } from './specs/spec.ts'
import type { Service } from './tables/services.ts'
import { slotKey, tasks as taskTable, type Task } from './tables/tasks.ts'
import { Store } from './store.ts'
import { Table } from './table.ts'
import {
  REQUEST_HISTORY_MAX,
  TRANSACTION_ACTIONS_MAX,
  TRANSACTION_BYTES_MAX,
} from './transactions/transaction.ts'
import type { Action, Draft } from './transactions/transaction.ts'
import type { Commit } from './view.ts'
import {
  AT,
  Replica,
  create,
  snapshotBytes,
  collect,
  chunked,
  assertRejected,
} from './testing/replica.ts'

test('the oldest request IDs are forgotten', (t) => {
  const store = new Store()
  for (let index = 1; index <= REQUEST_HISTORY_MAX + 1; index += 1) {
    store.applyTransaction(transactionOf(`r${index}`, []), index)
  }
  const { requests } = store.image()
  t.is(requests.length, REQUEST_HISTORY_MAX)
  t.is(requests[0]?.[0], 'r2')
})

test('an entry that cannot be decoded is rejected and changes nothing', (t) => {
  const replica = new Replica()
  const bad: Uint8Array[] = [
    new Uint8Array(0),
    Uint8Array.of(99, 1, 2),
    Uint8Array.of(FIRST_FORMAT, 0xc1, 0xff),
    Uint8Array.of(FIRST_FORMAT, 0x93, 1),
    encodeTransaction(transactionOf('r', [])).subarray(0, 9),
  ]
  for (const data of bad) assertRejected(t, replica.feed(data), 'INVALID_ARGUMENT')
  t.is(replica.store.index, bad.length)
})

test('every index of tasks agrees with a scan, whenever it is first queried', async (t) => {
  const meta = { version: 1, createdVersion: 1, createdAt: AT, updatedAt: AT }
  const step = fc.record({
    operation: fc.constantFrom('put', 'put', 'remove', 'find'),
    id: fc.constantFrom('a', 'b', 'c', 'd'),
    serviceId: fc.constantFrom('s', 's/1'),
    nodeId: fc.constantFrom('', 'n'),
    slot: fc.nat(1),
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), (steps) => {
      const table = new Table(taskTable)
      const scan = (matches: (task: Task) => boolean): Task[] => table.all().filter(matches)
      for (const { operation, id, ...fields } of steps) {
        const { serviceId, nodeId } = fields
        if (operation === 'put') table.put({ ...taskDraft(id, fields), meta })
        if (operation === 'remove') table.remove(id)
        if (operation !== 'find') continue
        const key = slotKey(fields)
        t.deepEqual(
          table.find('slot', key),
          scan((task) => slotKey(task) === key),
        )
        t.deepEqual(
          table.find('nodeId', nodeId),
          scan((task) => task.nodeId === nodeId),
        )
        t.deepEqual(
          table.find('serviceId', serviceId),
          scan((task) => task.serviceId === serviceId),
        )
      }
    }),
    { numRuns: 60 },
  )
})

test('a large table is written to a snapshot in order, and restored in one step', async (t) => {
  const store = new Store()
  // Some IDs are prefixes of others, and all have the same first character.
  const ids = Array.from({ length: 2.5 * OBJECTS_PER_SLICE }, (_, n) => `r${(n * 7_919) % 10_007}`)
  const table = 'localRepositories'
  writeTo(store, ...['r', ...ids].map((id): Action => ({ type: 'create', table, object: { id } })))
  const image = await readSnapshot(writeSnapshot(store.image()))
  t.is(
    image.tables
      .get(table)
      ?.map(({ id }) => id)
      .join(),
    ['r', ...ids.toSorted()].join(),
  )

  const restored = new Store()
  const loading = restored.loadGradually(image)
  t.deepEqual([restored.index, restored.list(table).length], [0, 0])
  await loading
  t.deepEqual([restored.index, restored.list(table).length], [1, ids.length + 1])
})

test('a snapshot holds each task template once, however the tasks were written', async (t) => {
  const Image = 'x'.repeat(1_000)
  const drafts = Array.from({ length: 150 }, (_, slot) =>
    taskDraft(`t${slot}`, {
      spec: taskSpec({ ContainerSpec: { Image }, ForceUpdate: slot === 99 ? 1 : 0 }),
    }),
  )
  const machine = new StoreStateMachine()
  const object = clusterDraft({ format: requiredFormat('snapshotTemplates') })
  writeTo(machine.store, { type: 'create', table: 'cluster', object }, ...drafts.map(create.task))
  const bytes = await snapshotBytes(machine)
  t.is(bytes.toString('latin1').split(Image).length - 1, 2)

  const restored = new StoreStateMachine()
  await restored.restore(chunked(bytes, 10_000), 1)
  const tasks = restored.store.list('tasks')
  t.deepEqual(tasks, machine.store.list('tasks'))
  t.true(tasks.every((task) => Object.isFrozen(task) && Object.isFrozen(task.spec)))
  t.is(new Set(tasks.map(({ spec }) => spec)).size, 2)
  t.true(bytes.equals(await snapshotBytes(restored)))

  const damaged = Buffer.from(bytes)
  damaged[bytes.indexOf('\xa4spec\x01', 0, 'latin1') + 5] = 2
  await t.throwsAsync(restored.restore(chunked(damaged, 10_000), 1), {
    code: 'STORAGE_CORRUPT',
    message: /field spec is not a record/,
  })
})

test('a field that is indexed but not validated may hold any value', (t) => {
  const replica = new Replica()
  for (const value of [7, null, true, ['a', {}], { toString: 1 }] as never[]) {
    const spec = { Role: 'worker', Availability: 'active', Name: value } as const
    t.true(replica.apply([create.node(nodeDraft('n', { spec }))]).ok)
    t.true(replica.apply([{ type: 'remove', table: 'nodes', id: 'n' }]).ok)
    const object = publishing('s', { TargetPort: 80, Protocol: value, PublishedPort: value })
    t.true(replica.apply([{ type: 'create', table: 'services', object }]).ok)
    t.true(replica.apply([{ type: 'remove', table: 'services', id: 's' }]).ok)
  }
})

function publishing(id: string, ...Ports: PortConfig[]): Draft<Service> {
  return serviceDraft(id, serviceSpec(id, 1, { EndpointSpec: { Ports } }))
}

test('services are found by the ports that they request or hold', (t) => {
  const replica = new Replica()
  const users = (key: string): string[] =>
    replica.store.find('services', 'port', key).map(({ id }) => id)
  const http = { TargetPort: 80, PublishedPort: 80 }
  const held = { protocol: 'tcp', targetPort: 80, publishedPort: 80, publishMode: 'host' } as const
  const endpoint = { ports: [held, { ...held, publishedPort: 30_000 }], allocatedFor: 1 }
  replica.apply([
    { type: 'create', table: 'services', object: { ...publishing('b', http), endpoint } },
    { type: 'create', table: 'services', object: publishing('a', http, { TargetPort: 81 }) },
  ])
  t.deepEqual(['tcp/80', 'tcp/30000', 'udp/80', 'tcp/0'].map(users), [['a', 'b'], ['b'], [], []])
  const object = publishing('b', { ...http, Protocol: 'udp' })
  replica.apply([{ type: 'update', table: 'services', object, version: 1 }])
  t.deepEqual(['tcp/80', 'tcp/30000', 'udp/80'].map(users), [['a'], [], ['b']])
})

test('random bytes never crash the state machine', async (t) => {
  const replica = new Replica()
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
      const result = replica.feed(Uint8Array.of(FIRST_FORMAT, ...bytes))
      return !result.ok && result.code === 'INVALID_ARGUMENT'
    }),
    { numRuns: 300 },
  )
  t.pass()
})

test('malformed actions and objects are rejected before they are applied', (t) => {
  const encode = (action: unknown) => () =>
    encodeTransaction({ requestId: 'r', at: AT, actions: [action] } as never)
  const bad: unknown[] = [
    { type: 'destroy', table: 'nodes', id: 'x' },
    { type: 'remove', table: 'castles', id: 'x' },
    { type: 'create', table: 'nodes', object: { id: 'n' } },
    { type: 'create', table: 'tasks', object: { ...taskDraft('t'), slot: -1 } },
    { type: 'create', table: 'tasks', object: { ...taskDraft('t'), status: { state: 'remove' } } },
    { type: 'observeTask', id: 't', nodeId: 'n', status: { state: 'happy' } },
    { type: 'create', table: 'services', object: { id: 's', spec: { Name: 1 } } },
    { type: 'desireTask', id: '', desiredState: 'remove' },
  ]
  for (const action of bad) t.throws(encode(action), { code: 'INVALID_ARGUMENT' })
})

test('a transaction that exceeds the limits is rejected', (t) => {
  const many = Array.from({ length: TRANSACTION_ACTIONS_MAX + 1 }, (_, position) =>
    create.task(taskDraft(`t${position}`)),
  )
  t.throws(() => encodeTransaction(transactionOf('r', many)), { code: 'INVALID_ARGUMENT' })
  const heavy = taskSpec({ ContainerSpec: { Image: 'x'.repeat(TRANSACTION_BYTES_MAX) } })
  const large = [create.task(taskDraft('t', { spec: heavy }))]
  t.throws(() => encodeTransaction(transactionOf('r', large)), { code: 'INVALID_ARGUMENT' })
})

test('a transaction is the same after encoding and decoding', (t) => {
  const transaction = transactionOf('r', [
    { type: 'create', table: 'cluster', object: clusterDraft() },
    create.node(nodeDraft('n1', { certificate: Uint8Array.of(1, 2, 3) })),
    create.task(taskDraft('t1', { restartDelay: 5_000_000_000 })),
  ])
  t.deepEqual(decodeTransaction(encodeTransaction(transaction)), transaction)
})

test('listeners receive each commit with the objects before and after', (t) => {
  const replica = new Replica()
  const commits: Commit[] = []
  const unsubscribe = replica.store.onCommit((commit) => commits.push(commit))
  replica.apply([create.service('s1', 'web'), create.task(taskDraft('t1'))])
  replica.apply([{ type: 'remove', table: 'services', id: 's1' }])
  replica.apply([{ type: 'remove', table: 'services', id: 's1' }])
  unsubscribe()
  replica.apply([create.service('s1', 'web')])
  t.is(commits.length, 2)
  const [first, second] = commits
  t.like(first, { type: 'changes', index: 1 })
  t.deepEqual(first?.type === 'changes' && first.changes.map((change) => change.id), ['s1', 't1'])
  const removal = second?.type === 'changes' ? second.changes[0] : undefined
  t.is(removal?.after, undefined)
  t.is(removal?.before?.id, 's1')
})

test('waiting for an index ends when it is applied or the wait is aborted', async (t) => {
  const replica = new Replica()
  const waiting = replica.store.waitForIndex(2)
  const controller = new AbortController()
  const never = replica.store.waitForIndex(9, { signal: controller.signal })
  replica.apply([create.service('s1', 'web')])
  replica.apply([create.service('s1', 'web')])
  await waiting
  await replica.store.waitForIndex(1)
  controller.abort(new Error('cancelled'))
  await t.throwsAsync(never, { message: 'cancelled' })
})

test('index and prefix lookups return matches sorted by ID', (t) => {
  const replica = new Replica()
  replica.apply([
    create.task(taskDraft('b2', { nodeId: 'n1', slot: 2 })),
    create.task(taskDraft('a1', { nodeId: 'n1' })),
    create.task(taskDraft('b1', { nodeId: 'n2' })),
  ])
  const ids = (tasks: Task[]): string[] => tasks.map((task) => task.id)
  t.deepEqual(ids(replica.store.list('tasks')), ['a1', 'b1', 'b2'])
  t.deepEqual(ids(replica.store.find('tasks', 'nodeId', 'n1')), ['a1', 'b2'])
  t.deepEqual(ids(replica.store.find('tasks', 'slot', 'service/2')), ['b2'])
  t.deepEqual(ids(replica.store.findByIdPrefix('tasks', 'b')), ['b1', 'b2'])
  replica.apply([{ type: 'remove', table: 'tasks', id: 'b2' }])
  t.deepEqual(ids(replica.store.find('tasks', 'nodeId', 'n1')), ['a1'])
})

test('a large table stays sorted by ID under any mix of reads and writes', async (t) => {
  const step = fc.record({ id: fc.nat(400), isRemoved: fc.boolean(), isRead: fc.boolean() })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 120 }), (steps) => {
      const table = new Table<Network>({ indexes: {} })
      const buildNetwork = (id: number, index: number): Network => ({
        id: `n${id}`,
        spec: { Name: `n${id}` },
        meta: { version: index, createdVersion: 0, createdAt: AT, updatedAt: AT },
      })
      for (let id = 0; id < 300; id += 1) table.put(buildNetwork(id, 0))
      const before = table.all()
      const copy = [...before]
      const model = new Map(before.map((network) => [network.id, network]))
      for (const [index, { id, isRemoved, isRead }] of steps.entries()) {
        const network = buildNetwork(id, index + 1)
        if (isRemoved) table.remove(network.id)
        else table.put(network)
        if (isRemoved) model.delete(network.id)
        else model.set(network.id, network)
        if (isRead) t.is(table.all().length, model.size)
      }
      const sorted = [...model.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1))
      t.deepEqual(table.all(), sorted)
      // A list that was returned earlier is unchanged.
      t.deepEqual(before, copy)
    }),
  )
})

test('a snapshot does not include entries applied after it was taken', async (t) => {
  const replica = new Replica()
  for (let position = 0; position < 250; position += 1) {
    replica.apply([create.task(taskDraft(`t${position}`))])
  }
  const before = await snapshotBytes(replica.machine)
  const source = replica.machine.snapshot()
  replica.apply([{ type: 'remove', table: 'tasks', id: 't7' }, create.service('s', 'web')])
  t.deepEqual(await collect(source), before)
})

test('a corrupt snapshot is rejected and leaves the store unchanged', async (t) => {
  const replica = new Replica()
  replica.apply([create.task(taskDraft('t1')), create.service('s1', 'web')])
  const bytes = await snapshotBytes(replica.machine)
  const other = new Replica()
  other.apply([create.service('s9', 'kept')])
  const restore = (damaged: Uint8Array) => other.machine.restore(chunked(damaged, 64), 5)
  const corrupt = { code: 'STORAGE_CORRUPT' }
  await t.throwsAsync(restore(bytes.subarray(0, -1)), corrupt)
  await t.throwsAsync(restore(bytes.subarray(0, -10)), corrupt)
  await t.throwsAsync(restore(new Uint8Array(0)), corrupt)
  await t.throwsAsync(restore(Buffer.concat([bytes, bytes])), corrupt)
  await t.throwsAsync(restore(Buffer.alloc(64, 0xff)), corrupt)
  t.not(other.store.get('services', 's9'), undefined)
})
