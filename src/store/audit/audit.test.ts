/** Notes of who changed what, as every replica makes and keeps them. */
import test from 'ava'
import { AUDIT_NOTES_MAX } from './audit-event.ts'
import { encodeTransaction } from '../transactions/codec.ts'
import { StoreStateMachine } from '../state-machine.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
} from '../testing/fixtures.ts'
import { AT, Replica, bytesOf, chunked, create, refusal } from '../testing/replica.ts'
import type { Action, TransactionResult } from '../transactions/transaction.ts'

const ANN = { user: 'ann', nodeId: 'n1', command: 'service update' }

class Noting extends Replica {
  #requests = 0

  constructor() {
    super()
    this.apply([{ type: 'create', table: 'cluster', object: clusterDraft() }])
    this.apply([create.node(nodeDraft('n1'))])
  }

  ask(
    actions: readonly Action[],
    { format = 2, requestId = `asked-${(this.#requests += 1)}`, origin = ANN } = {},
  ): TransactionResult {
    return this.feed(encodeTransaction({ requestId, at: AT, actions, origin }, { format }))
  }

  raise(): void {
    this.ask([{ type: 'raiseFormat', cluster: 'cluster', format: 2, release: '0.2.0' }])
  }

  /** What was noted after the format was raised. */
  get notes(): readonly unknown[] {
    return this.store.audit().slice(1)
  }
}

function update(replica: Replica, spec = serviceSpec('web')): Action {
  const version = replica.store.get('services', 's1')?.meta.version ?? 0
  return { type: 'update', table: 'services', object: serviceDraft('s1', spec), version }
}

test('a change is noted with who, where, how and what, but no values', (t) => {
  const replica = new Noting()
  replica.raise()
  t.like(replica.store.audit()[0], { changes: [{ name: 'default', members: ['format'] }] })
  replica.ask([create.service('s1', 'web')])
  const secret = serviceSpec('web', 3)
  const ContainerSpec = { ...secret.TaskTemplate.ContainerSpec, Env: ['PASSWORD=horse'] }
  replica.ask([update(replica, { ...secret, TaskTemplate: { ContainerSpec } })])
  replica.ask([{ type: 'remove', table: 'services', id: 's1' }])
  const shared = {
    ...ANN,
    at: AT,
    nodeName: replica.store.get('nodes', 'n1')?.description.hostname,
  }
  const web = { table: 'services', id: 's1', name: 'web' }
  t.deepEqual(replica.notes, [
    { ...shared, index: 4, more: 0, changes: [{ ...web, action: 'create', members: [] }] },
    {
      ...shared,
      index: 5,
      more: 0,
      changes: [{ ...web, action: 'update', members: ['Env', 'Replicas'] }],
    },
    { ...shared, index: 6, more: 0, changes: [{ ...web, action: 'remove', members: [] }] },
  ])
  t.false(JSON.stringify(replica.notes).includes('horse'))
})

test('an image that many nodes are to have is noted once', (t) => {
  const replica = new Noting()
  replica.raise()
  const copies = ['n1', 'n2'].flatMap((nodeId) =>
    ['web:1', 'db:1'].map((image): Action => {
      const object = {
        id: `${nodeId} ${image}`,
        nodeId,
        image,
        state: 'wanted',
        message: '',
      } as const
      return { type: 'create', table: 'imageCopies', object }
    }),
  )
  t.true(replica.ask(copies).ok)
  t.like(replica.notes[0], { changes: [{ name: 'web:1' }, { name: 'db:1' }], more: 0 })
})

test('nothing is noted when nothing changes, twice for one request, or without an asker', (t) => {
  const replica = new Noting()
  replica.raise()
  replica.ask([create.service('s1', 'web')], { requestId: 'once' })
  replica.ask([create.service('s1', 'web')], { requestId: 'once' })
  t.is(replica.notes.length, 1)
  t.true(replica.ask([update(replica)]).ok)
  refusal(t, replica.ask([create.service('s2', 'web')]), 'ALREADY_EXISTS')
  t.true(replica.apply([update(replica, serviceSpec('web', 9))]).ok)
  t.is(replica.notes.length, 1)
})

test('the first format has no notes, whatever an entry says', (t) => {
  const replica = new Noting()
  t.true(replica.ask([create.service('s1', 'web')], { format: 1 }).ok)
  t.deepEqual(replica.store.audit(), [])
})

test('an origin that is no text of a line is refused', (t) => {
  const replica = new Noting()
  replica.raise()
  const origin = { ...ANN, user: 'a'.repeat(121) }
  t.throws(() => replica.ask([create.service('s1', 'web')], { origin }), { message: /too long/ })
})

test('the last notes are kept, and a snapshot has them', async (t) => {
  const replica = new Noting()
  replica.raise()
  replica.ask([create.service('s1', 'web')])
  for (let count = 0; count < AUDIT_NOTES_MAX; count += 1) {
    replica.ask([update(replica, serviceSpec('web', count))])
  }
  const notes = replica.store.audit()
  t.is(notes.length, AUDIT_NOTES_MAX)
  t.is(notes.at(-1)?.index, replica.store.index)
  const restored = new StoreStateMachine()
  const bytes = await bytesOf(replica.machine)
  await restored.restore(chunked(bytes, 10_000), replica.store.index)
  t.deepEqual(restored.store.audit(), notes)
  t.true(bytes.equals(await bytesOf(restored)))
  t.log(`${JSON.stringify(notes).length} characters`)
})

test('who works in the container of a task is noted, and nothing changes', (t) => {
  const replica = new Noting()
  replica.raise()
  replica.apply([create.task(taskDraft('t1'))])
  const before = replica.store.get('tasks', 't1')
  replica.ask([{ type: 'useTask', id: 't1' }], { origin: { ...ANN, command: 'exec' } })
  replica.ask([{ type: 'useTask', id: 'gone' }])
  t.is(replica.store.get('tasks', 't1'), before)
  const name = `${before?.serviceName}.${before?.slot}`
  const changes = [{ table: 'tasks', id: 't1', name, action: 'use', members: [] }]
  t.like(replica.notes, { length: 1, 0: { user: 'ann', command: 'exec', changes } })
})
