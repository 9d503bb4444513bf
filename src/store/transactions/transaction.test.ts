/** Tests the rules for what a transaction may write, and the error code of each rejection. */
import test from 'ava'
import { encodeTransaction } from '../codec.ts'
import {
  clusterDraft,
  maybeWriteTo,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
  writeTo,
} from '../testing/fixtures.ts'
import type { TaskState } from '../tables/tasks.ts'
import { successorTaskId } from '../specs/restart-policy.ts'
import { Store } from '../store.ts'
import type { Action } from './transaction.ts'
import { AT, Replica, create, status, observe, assertRejected } from '../testing/replica.ts'

test('a new object gets the entry’s index as its version and the proposer’s timestamp', (t) => {
  const replica = new Replica()
  t.deepEqual(replica.apply([create.node(nodeDraft('n1'))]), { ok: true, index: 1 })
  const node = replica.store.get('nodes', 'n1')
  t.deepEqual(node?.meta, { version: 1, createdVersion: 1, createdAt: AT, updatedAt: AT })
  t.true(Object.isFrozen(node))
  t.true(Object.isFrozen(node?.description.platform))
})

test('a transaction that breaks a rule changes nothing', (t) => {
  const replica = new Replica()
  replica.apply([create.node(nodeDraft('n1'))])
  const result = replica.apply([
    create.service('s1', 'web'),
    { type: 'remove', table: 'nodes', id: 'n1' },
    { type: 'remove', table: 'tasks', id: 'missing' },
  ])
  assertRejected(t, result, 'NOT_FOUND')
  t.is(replica.store.get('services', 's1'), undefined)
  t.not(replica.store.get('nodes', 'n1'), undefined)
  t.is(replica.store.index, 2)
})

test('an update with an old version is out of sequence', (t) => {
  const replica = new Replica()
  replica.apply([create.node(nodeDraft('n1'))])
  const object = nodeDraft('n1', { spec: { Role: 'worker', Availability: 'drain' } })
  const update: Action = { type: 'update', table: 'nodes', object, version: 1 }
  t.true(replica.apply([update]).ok)
  assertRejected(t, replica.apply([update]), 'OUT_OF_SEQUENCE')
  assertRejected(
    t,
    replica.apply([{ type: 'remove', table: 'nodes', id: 'n1', version: 1 }]),
    'OUT_OF_SEQUENCE',
  )
  t.true(replica.apply([{ type: 'remove', table: 'nodes', id: 'n1', version: 2 }]).ok)
})

test('service names and node peer IDs are unique', (t) => {
  const replica = new Replica()
  t.true(replica.apply([create.service('s1', 'web'), create.node(nodeDraft('n1'))]).ok)
  assertRejected(t, replica.apply([create.service('s2', 'web')]), 'ALREADY_EXISTS')
  assertRejected(t, replica.apply([create.service('s1', 'other')]), 'ALREADY_EXISTS')
  assertRejected(
    t,
    replica.apply([create.node(nodeDraft('n2', { peerId: 'peer-n1' }))]),
    'ALREADY_EXISTS',
  )
  assertRejected(
    t,
    replica.apply([create.service('s3', 'two'), create.service('s4', 'two')]),
    'ALREADY_EXISTS',
  )
  const swapped = replica.apply([
    create.service('s2', 'web'),
    { type: 'remove', table: 'services', id: 's1' },
  ])
  t.true(swapped.ok, 'a name that is released in the same transaction can be reused')
  t.deepEqual(
    replica.store.find('services', 'name', 'web').map((service) => service.id),
    ['s2'],
  )
})

test('the last manager cannot be demoted, even when two are demoted together', (t) => {
  const replica = new Replica()
  const manager = { Role: 'manager', Availability: 'active' } as const
  const worker = { Role: 'worker', Availability: 'active' } as const
  replica.apply([
    create.node(nodeDraft('m1', { spec: manager })),
    create.node(nodeDraft('m2', { spec: manager })),
  ])
  const demote = (id: string): Action => ({
    type: 'update',
    table: 'nodes',
    object: nodeDraft(id, { spec: worker }),
    version: 1,
  })
  assertRejected(t, replica.apply([demote('m1'), demote('m2')]), 'FAILED_PRECONDITION')
  t.true(replica.apply([demote('m1')]).ok)
  assertRejected(t, replica.apply([demote('m2')]), 'FAILED_PRECONDITION')
  assertRejected(
    t,
    replica.apply([{ type: 'remove', table: 'nodes', id: 'm2' }]),
    'FAILED_PRECONDITION',
  )
})

test('the spec version only changes with the spec, and the previous spec is kept', (t) => {
  const replica = new Replica()
  replica.apply([create.service('s1', 'web')])
  const first = serviceSpec('web')
  const second = serviceSpec('web', 3)
  const endpoint = { ports: [], allocatedFor: 1 }
  const updateStatus = { state: 'paused', startedAt: AT, message: 'm' } as const
  replica.apply([
    {
      type: 'update',
      table: 'services',
      object: { ...serviceDraft('s1', first), endpoint, updateStatus },
      version: 1,
    },
  ])
  t.like(replica.store.get('services', 's1'), { specVersion: 1, previousSpec: undefined, endpoint })
  const object = { ...serviceDraft('s1', second), updateStatus }
  replica.apply([{ type: 'update', table: 'services', object, version: 2 }])
  t.like(replica.store.get('services', 's1'), {
    specVersion: 3,
    spec: second,
    previousSpec: first,
    previousSpecVersion: 1,
    updateStatus: undefined,
  })
})

test('a task’s observed state only moves forward, and only its node can change it', (t) => {
  const replica = new Replica()
  replica.apply([create.task(taskDraft('t1', { nodeId: 'n1', status: status('assigned') }))])
  const state = (): string | undefined => replica.store.get('tasks', 't1')?.status.state
  t.true(replica.apply([observe('t1', 'n1', status('running'))]).ok)
  t.true(replica.apply([observe('t1', 'n1', status('preparing'))]).ok)
  t.is(state(), 'running')
  const version = replica.store.get('tasks', 't1')?.meta.version
  t.true(replica.apply([observe('t1', 'n1', { ...status('running'), timestamp: 'later' })]).ok)
  t.is(
    replica.store.get('tasks', 't1')?.meta.version,
    version,
    'an unchanged status is not written',
  )
  t.true(replica.apply([observe('t1', 'n1', status('running', 'healthy'))]).ok)
  t.is(replica.store.get('tasks', 't1')?.status.message, 'healthy')
  assertRejected(t, replica.apply([observe('t1', 'n2', status('failed'))]), 'PERMISSION_DENIED')
  assertRejected(t, replica.apply([observe('t1', 'n1', status('orphaned'))]), 'INVALID_ARGUMENT')
  t.true(replica.apply([observe('unknown', 'n1', status('failed'))]).ok)
  t.is(state(), 'running')
})

test('a task’s desired state moves forward without a version check', (t) => {
  const replica = new Replica()
  replica.apply([create.task(taskDraft('t1'))])
  const desire = (desiredState: TaskState): Action => ({
    type: 'desireTask',
    id: 't1',
    desiredState,
  })
  t.true(replica.apply([desire('remove')]).ok)
  t.true(replica.apply([desire('shutdown')]).ok)
  t.is(replica.store.get('tasks', 't1')?.desiredState, 'remove')
  t.true(replica.apply([{ type: 'desireTask', id: 'gone', desiredState: 'remove' }]).ok)
})

test('a node’s report on itself changes no other fields', (t) => {
  const replica = new Replica()
  replica.apply([create.node(nodeDraft('n1', { subnet: '10.0.1.0/24' }))])
  const { description } = nodeDraft('n1')
  const report = (hostname: string): Action => ({
    type: 'observeNode',
    id: 'n1',
    description: { ...description, hostname },
    addresses: ['/ip4/127.0.0.2/tcp/1'],
    advertiseHost: '127.0.0.2',
  })
  t.true(replica.apply([report('pi')]).ok)
  t.like(replica.store.get('nodes', 'n1'), { subnet: '10.0.1.0/24', advertiseHost: '127.0.0.2' })
  replica.apply([report('pi')])
  t.is(replica.store.get('nodes', 'n1')?.meta.version, 2)
  t.deepEqual(
    replica.store.find('nodes', 'name', 'pi').map((node) => node.id),
    ['n1'],
  )
})

test('a node can only report on its own image copy', (t) => {
  const store = new Store()
  const copy = { id: 'c1', nodeId: 'n1', image: 'web:1', state: 'wanted', message: '' } as const
  const report = {
    type: 'observeCopy',
    id: 'c1',
    nodeId: 'n1',
    state: 'present',
    message: '',
  } as const
  writeTo(store, { type: 'create', table: 'imageCopies', object: copy })
  t.false(maybeWriteTo(store, { ...report, nodeId: 'n2' }))
  writeTo(store, report)
  t.like(store.get('imageCopies', 'c1'), { ...copy, state: 'present' })
  const { index } = store
  writeTo(store, report, { ...report, id: 'gone' })
  t.is(store.get('imageCopies', 'c1')?.meta.version, index, 'an unchanged report is not written')
})

test('a node’s local restart creates one successor with the derived ID', (t) => {
  const replica = new Replica()
  replica.apply([
    create.service('service', 'web'),
    create.task(taskDraft('t1', { address: '10.0.0.2', attempt: 1 })),
  ])
  const restart: Action = {
    type: 'restartTask',
    predecessor: 't1',
    nodeId: 'node',
    status: status('failed'),
    successorStatus: status('starting'),
  }
  t.true(replica.apply([restart]).ok)
  const id = successorTaskId('t1')
  t.like(replica.store.get('tasks', 't1'), { desiredState: 'shutdown' })
  t.like(replica.store.get('tasks', id), {
    predecessor: 't1',
    attempt: 2,
    address: '10.0.0.2',
    desiredState: 'running',
    status: { state: 'starting' },
  })
  const version = replica.store.get('tasks', id)?.meta.version
  t.true(replica.apply([restart]).ok, 'a repeat does nothing')
  t.is(replica.store.get('tasks', id)?.meta.version, version)
  replica.apply([{ type: 'remove', table: 'tasks', id }])
  assertRejected(t, replica.apply([restart]), 'FAILED_PRECONDITION')
  assertRejected(t, replica.apply([{ ...restart, predecessor: 'gone' }]), 'FAILED_PRECONDITION')
})

test('from format 2 on, a task that its node interrupts does not count as an attempt', (t) => {
  for (const format of [1, 2]) {
    const replica = new Replica()
    replica.apply([{ type: 'create', table: 'cluster', object: clusterDraft({ format }) }])
    replica.apply([create.service('service', 'web'), create.task(taskDraft('t1', { attempt: 1 }))])
    let predecessor = 't1'
    for (const end of ['shutdown', 'failed', 'shutdown'] as const) {
      const [nodeId, successorStatus] = ['node', status('running')]
      const restart = { type: 'restartTask', predecessor, nodeId, successorStatus } as const
      const actions = [{ ...restart, status: status(end) }]
      t.true(replica.feed(encodeTransaction(transactionOf(predecessor, actions), { format })).ok)
      predecessor = successorTaskId(predecessor)
    }
    const { attempt, interruptions } = replica.store.get('tasks', predecessor) ?? {}
    t.deepEqual([attempt, interruptions], [4, format === 1 ? undefined : 2])
  }
})

test('a repeated request ID returns the first result and takes effect once', (t) => {
  const replica = new Replica()
  t.deepEqual(replica.apply([create.service('s1', 'web')], 'same'), { ok: true, index: 1 })
  t.deepEqual(replica.apply([create.service('s2', 'other')], 'same'), { ok: true, index: 1 })
  t.is(replica.store.list('services').length, 1)
  assertRejected(t, replica.apply([create.service('s3', 'web')], 'bad'), 'ALREADY_EXISTS')
  replica.apply([{ type: 'remove', table: 'services', id: 's1' }])
  assertRejected(t, replica.apply([create.service('s3', 'web')], 'bad'), 'ALREADY_EXISTS')
  t.is(replica.store.index, 5)
})
