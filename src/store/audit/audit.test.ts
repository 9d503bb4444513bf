/** Tests how replicas create and keep audit events. */
import test from 'ava'
import { AUDIT_EVENTS_MAX, REFUSAL_EVENTS_MAX, SCALING_EVENTS_MAX } from './audit-event.ts'
import { REPORT_NAME_MAX } from './violation-report.ts'
import { FIRST_FORMAT } from '../format.ts'
import { encodeTransaction } from '../codec.ts'
import { pack } from '../message-pack.ts'
import { StoreStateMachine } from '../state-machine.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  violationAction,
} from '../testing/fixtures.ts'
import { AT, Replica, snapshotBytes, chunked, create, assertRejected } from '../testing/replica.ts'
import type { Action, TransactionResult } from '../transactions/transaction.ts'

const ANN = { user: 'ann', nodeId: 'n1', command: 'service update' }

class AuditingReplica extends Replica {
  #requests = 0

  constructor() {
    super()
    this.apply([
      { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
    ])
    this.apply([create.node(nodeDraft('n1'))])
  }

  request(
    actions: readonly Action[],
    { format = 2, requestId = `audited-${(this.#requests += 1)}`, origin = ANN } = {},
  ): TransactionResult {
    return this.feed(encodeTransaction({ requestId, at: AT, actions, origin }, { format }))
  }

  raise(): void {
    this.request([{ type: 'raiseFormat', cluster: 'cluster', format: 2, release: '0.2.0' }])
  }

  raiseToFormat3(): void {
    const format = 3
    this.request([{ type: 'raiseFormat', cluster: 'cluster', format, release: '0.3.0' }], {
      format,
    })
  }

  /** The events recorded after the format was raised. */
  get events(): readonly unknown[] {
    return this.store.audit().slice(1)
  }
}

function update(replica: Replica, spec = serviceSpec('web')): Action {
  const version = replica.store.get('services', 's1')?.meta.version ?? 0
  return { type: 'update', table: 'services', object: serviceDraft('s1', spec), version }
}

test('an event records the user, node, command and changed fields, but no values', (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  t.like(replica.store.audit()[0], { changes: [{ name: 'default', members: ['format'] }] })
  replica.request([create.service('s1', 'web')])
  const secret = serviceSpec('web', 3)
  const ContainerSpec = { ...secret.TaskTemplate.ContainerSpec, Env: ['PASSWORD=horse'] }
  replica.request([update(replica, { ...secret, TaskTemplate: { ContainerSpec } })])
  replica.request([{ type: 'remove', table: 'services', id: 's1' }])
  const shared = {
    ...ANN,
    at: AT,
    nodeName: replica.store.get('nodes', 'n1')?.description.hostname,
  }
  const web = { table: 'services', id: 's1', name: 'web' }
  t.deepEqual(replica.events, [
    { ...shared, index: 4, more: 0, changes: [{ ...web, action: 'create', members: [] }] },
    {
      ...shared,
      index: 5,
      more: 0,
      changes: [{ ...web, action: 'update', members: ['Env', 'Replicas'] }],
    },
    { ...shared, index: 6, more: 0, changes: [{ ...web, action: 'remove', members: [] }] },
  ])
  t.false(JSON.stringify(replica.events).includes('horse'))
})

test('an image that is copied to many nodes is listed once', (t) => {
  const replica = new AuditingReplica()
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
  t.true(replica.request(copies).ok)
  t.like(replica.events[0], { changes: [{ name: 'web:1' }, { name: 'db:1' }], more: 0 })
})

test('no event is recorded for a no-op, a repeated request or a write without an origin', (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  replica.request([create.service('s1', 'web')], { requestId: 'once' })
  replica.request([create.service('s1', 'web')], { requestId: 'once' })
  t.is(replica.events.length, 1)
  t.true(replica.request([update(replica)]).ok)
  assertRejected(t, replica.request([create.service('s2', 'web')]), 'ALREADY_EXISTS')
  t.true(replica.apply([update(replica, serviceSpec('web', 9))]).ok)
  t.is(replica.events.length, 1)
})

test('format 1 records no events, even if an entry has an origin', (t) => {
  const replica = new AuditingReplica()
  t.true(replica.request([create.service('s1', 'web')], { format: 1 }).ok)
  t.deepEqual(replica.store.audit(), [])
})

test('an origin that is too long is rejected', (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  const origin = { ...ANN, user: 'a'.repeat(121) }
  t.throws(() => replica.request([create.service('s1', 'web')], { origin }), {
    message: /too long/,
  })
})

test('the most recent events are kept and are included in snapshots', async (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  replica.request([create.service('s1', 'web')])
  for (let count = 0; count < AUDIT_EVENTS_MAX; count += 1) {
    replica.request([update(replica, serviceSpec('web', count))])
  }
  const events = replica.store.audit()
  t.is(events.length, AUDIT_EVENTS_MAX)
  t.is(events.at(-1)?.index, replica.store.index)
  const restored = new StoreStateMachine()
  const bytes = await snapshotBytes(replica.machine)
  await restored.restore(chunked(bytes, 10_000), replica.store.index)
  t.deepEqual(restored.store.audit(), events)
  t.true(bytes.equals(await snapshotBytes(restored)))
  t.log(`${JSON.stringify(events).length} characters`)
})

test('access to a task’s container is recorded without changing the task', (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  replica.apply([create.task(taskDraft('t1'))])
  const before = replica.store.get('tasks', 't1')
  replica.request([{ type: 'useTask', id: 't1' }], { origin: { ...ANN, command: 'exec' } })
  replica.request([{ type: 'useTask', id: 'gone' }])
  t.is(replica.store.get('tasks', 't1'), before)
  const name = `${before?.serviceName}.${before?.slot}`
  const changes = [{ table: 'tasks', id: 't1', name, action: 'use', members: [] }]
  t.like(replica.events, { length: 1, 0: { user: 'ann', command: 'exec', changes } })
})

test("scaling decisions displace neither users' events nor those of a quieter service", async (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  const format = 3
  replica.raiseToFormat3()
  replica.request([create.service('quiet', 'quiet'), create.service('busy', 'busy')], { format })
  const byUsers = replica.store.audit()
  const scale = (id: string, from: number): void => {
    const specVersion = replica.store.get('services', id)?.specVersion ?? 0
    const decision = { from, to: from + 1, loads: [], reason: '' }
    replica.request([{ type: 'scaleService', id, specVersion, decision }], { format })
  }
  scale('quiet', 1)
  for (let from = 1; from <= AUDIT_EVENTS_MAX; from += 1) scale('busy', from)
  const events = replica.store.audit()
  t.is(events.length, byUsers.length + SCALING_EVENTS_MAX)
  t.like(events, [...byUsers, { changes: [{ name: 'quiet' }] }])
  t.is(events.at(-1)?.scaling?.from, AUDIT_EVENTS_MAX)
  const restored = new StoreStateMachine()
  await restored.restore(chunked(await snapshotBytes(replica.machine), 10_000), replica.store.index)
  t.deepEqual(restored.store.audit(), events)
})

test("refusals displace neither users' events nor those of a quieter node", async (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  const format = 3
  replica.raiseToFormat3()
  const byUsers = replica.store.audit()
  replica.request([violationAction('quiet')], { format })
  for (let count = 0; count < REFUSAL_EVENTS_MAX + 10; count += 1) {
    replica.request([violationAction('n1')], { format })
  }
  const events = replica.store.audit()
  t.is(events.length, byUsers.length + REFUSAL_EVENTS_MAX)
  t.like(events, [...byUsers, { nodeId: 'quiet', previous: byUsers.at(-1)?.index }])
  t.false('previous' in (byUsers[0] ?? {}), 'events of format 2 keep their shape')
  const restored = new StoreStateMachine()
  await restored.restore(chunked(await snapshotBytes(replica.machine), 10_000), replica.store.index)
  t.deepEqual(restored.store.audit(), events)
})

test("a node's report needs format 3, and cannot put arbitrary data in the log", (t) => {
  const replica = new AuditingReplica()
  replica.raise()
  const action = violationAction('long')
  const feed = (format: number, changes: object = {}): void => {
    const actions = [{ ...action, report: { ...action.report, ...changes } }]
    const body = pack({ requestId: `report-${replica.store.index}`, at: AT, actions })
    replica.feed(Buffer.concat([Buffer.of(format), body]))
  }
  const reports = () => replica.store.audit().filter(({ violation }) => violation !== undefined)
  feed(2)
  feed(3)
  replica.raiseToFormat3()
  const node = nodeDraft('long')
  const description = { ...node.description, hostname: 'h'.repeat(60_000) }
  replica.apply([create.node({ ...node, description })])
  for (const at of ['now', '+275760-09-13T00:00:00.000Z', '2026-13-01T00:00:00.000Z'])
    feed(3, { at })
  for (const rules of [null, [null], [{ rule: 1 }]]) feed(3, { rules })
  feed(3, { outcome: 'change' })
  t.deepEqual(reports(), [])

  feed(3, { padding: 'x' })
  t.like(reports(), [{ nodeId: 'long', nodeName: 'h'.repeat(REPORT_NAME_MAX) }])
  t.deepEqual(reports()[0]?.violation, action.report)
})
