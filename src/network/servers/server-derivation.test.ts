/** Tests the cost of deriving servers, and changes that arrive while the derivation yields. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { Store } from '../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { ServerDerivation } from './server-derivation.ts'
import { TimeSlices } from '../../base/time-slices.ts'

const OPTIONS = { nodeId: 'n0', listenAddress: '0.0.0.0', routed: true, hasVirtualAddresses: true }

/** Creates a store with two nodes. */
function smallStore(): Store {
  const store = new Store()
  for (const id of ['n0', 'n1']) {
    writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft(id) })
  }
  return store
}

test('irrelevant commits are ignored, and a restored store is read again in full', async (t) => {
  const store = smallStore()
  const write = (...actions: Action[]): void => writeTo(store, ...actions)
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  const derivation = new ServerDerivation({ store, slices }, OPTIONS)
  const relevant: boolean[] = []
  store.onCommit((commit) => relevant.push(derivation.onStoreCommit(commit)))
  const service = serviceDraft('s0', serviceSpec('s0'))
  const endpoint = {
    ports: [],
    allocatedFor: 0,
    virtualAddresses: [{ networkId: 'net', address: '10.96.0.1' }],
  }
  write({ type: 'create', table: 'services', object: { ...service, endpoint } })
  await derivation.refresh()
  write({ type: 'create', table: 'networks', object: { id: 'net', spec: { Name: 'net' } } })
  const node = at(store.list('nodes'), 0)
  const { meta, ...draft } = node
  const object = { ...draft, description: { ...draft.description, hostname: 'renamed' } }
  write({ type: 'update', table: 'nodes', object, version: meta.version })
  t.deepEqual(relevant, [true, false, false])
  t.deepEqual(await derivation.refresh(), { set: [], removed: [] })
  const { meta: laterMeta } = at(store.list('nodes'), 0)
  const moved = { ...object, advertiseHost: '192.0.2.9' }
  write({ type: 'update', table: 'nodes', object: moved, version: laterMeta.version })
  t.true(relevant.at(-1), 'a new address affects the tunnels to the node')
  await derivation.refresh()
  store.load(new Store().image())
  t.is(relevant.at(-1), true)
  t.deepEqual(await derivation.refresh(), { set: [], removed: ['s0/net'] })
})

test('a task on another node is relevant only while it is running', async (t) => {
  const store = smallStore()
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  const derivation = new ServerDerivation({ store, slices }, OPTIONS)
  const relevant: boolean[] = []
  store.onCommit((commit) => relevant.push(derivation.onStoreCommit(commit)))
  const status = { state: 'assigned', timestamp: '', message: '' } as const
  const task = { id: 't', nodeId: 'n1' }
  const reports = (['starting', 'running', 'failed'] as const).map((state): Action => ({
    type: 'observeTask',
    ...task,
    status: { ...status, state },
  }))
  const actions: Action[] = [
    { type: 'create', table: 'tasks', object: taskDraft(task.id, { ...task, status }) },
    ...reports,
    { type: 'remove', table: 'tasks', id: task.id },
  ]
  for (const action of actions) {
    await derivation.refresh()
    writeTo(store, action)
  }
  t.deepEqual(relevant, [false, false, true, true, false])
})

test('a service removed during a refresh has no server, and a recreated service keeps its server', async (t) => {
  const store = smallStore()
  const write = (...actions: Action[]): void => writeTo(store, ...actions)
  const ports = [
    { protocol: 'tcp', targetPort: 80, publishedPort: 80, publishMode: 'ingress' },
  ] as const
  const object = { ...serviceDraft('s0', serviceSpec('s0')), endpoint: { ports, allocatedFor: 0 } }
  const create: Action = { type: 'create', table: 'services', object }
  const remove: Action = { type: 'remove', table: 'services', id: 's0' }
  const actionsOnYield: Action[] = [remove]
  const slices = {
    maybeYield: async (): Promise<void> => {
      const action = actionsOnYield.shift()
      if (action !== undefined) write(action)
      return Promise.resolve()
    },
  }
  const derivation = new ServerDerivation({ store, slices }, OPTIONS)
  store.onCommit((commit) => derivation.onStoreCommit(commit))
  write(create)
  t.deepEqual(await derivation.refresh(), { set: [], removed: [] })
  write(create)
  t.deepEqual(
    (await derivation.refresh()).set.map(({ id }) => id),
    ['s0/tcp/80'],
  )
  actionsOnYield.push(create)
  write(remove)
  const { set, removed } = await derivation.refresh()
  t.deepEqual([set.map(({ id }) => id), removed], [['s0/tcp/80'], []])
})
