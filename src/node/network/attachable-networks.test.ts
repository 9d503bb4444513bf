/** Tests how the swarm validates and stores the network attachments of standalone containers. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import { authorize } from '../../cluster/roles/authorization.ts'
import { removeNetwork } from '../../control/commands/network-commands.ts'
import { Names } from '../../network/dns/names.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import type { ContainerEndpoint } from '../../store/tables/attachments.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { create } from '../../store/testing/replica.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { NodeAttachableNetworks } from './attachable-networks.ts'
import { AttachmentReporter, type ReporterComponents } from './attachment-reporter.ts'

const attachment = (networkId: string, ...aliases: string[]) => ({ networkId, aliases })

/**
 * Creates a store with a worker that runs a `db` task at 10.0.1.2. The service is on the network
 * `closed`, and the task is also attached to `open`.
 */
function createStore(format: number = LATEST_FORMAT): Store {
  const store = new Store()
  const spec = { ...nodeDraft('w').spec, Role: 'worker' } as const
  const endpoint = { ports: [], allocatedFor: 0, networks: [attachment('closed')] }
  const placement = {
    nodeId: 'w',
    address: '10.0.1.2',
    networks: [attachment('open'), attachment('closed')],
  }
  writeTo(
    store,
    { type: 'create', table: 'cluster', object: clusterDraft({ format }) },
    create.node(nodeDraft('m', { subnet: '10.0.0.0/24' })),
    create.node(nodeDraft('w', { spec, subnet: '10.0.1.0/24' })),
    {
      type: 'create',
      table: 'networks',
      object: { id: 'open', spec: { Name: 'open', Attachable: true } },
    },
    { type: 'create', table: 'networks', object: { id: 'closed', spec: { Name: 'closed' } } },
    {
      type: 'create',
      table: 'services',
      object: { ...serviceDraft('db', serviceSpec('db')), endpoint },
    },
    create.task(taskDraft('t', { serviceId: 'db', ...placement })),
  )
  return store
}

function attach(changes: Partial<ContainerEndpoint> = {}): Action {
  const container = {
    nodeId: 'w',
    containerId: 'c1',
    name: 'box',
    address: '10.0.1.3',
    nameservers: [],
  }
  return { type: 'attachContainer', ...container, networks: [attachment('open')], ...changes }
}

/** Creates the worker's components. `beforePropose` is called before each of its proposals. */
function workerComponents(store: Store, beforePropose = (): void => {}): ReporterComponents {
  const propose = (actions: readonly Action[]) => {
    beforePropose()
    authorize(store, 'w', actions)
    const result = store.applyTransaction(
      transactionOf(`r${store.index + 1}`, actions),
      store.index + 1,
    )
    return result.ok
      ? Promise.resolve(result)
      : Promise.reject(new SwarmError(result.code, result.message))
  }
  const system = { clock: systemClock, random: systemRandom, log: silentLogger }
  return {
    ...system,
    store,
    loops: testLoops({ ...system, store }),
    nodeId: 'w',
    proposer: { propose },
    placed: new Map(),
    held: new Set(['c1']),
  }
}

test('a worker attaches only its own containers, to attachable networks, at free addresses', (t) => {
  const store = createStore()
  t.throws(() => authorize(store, 'w', [attach({ nodeId: 'm' })]), { code: 'PERMISSION_DENIED' })
  const assertRejected = (action: Action, message: RegExp) =>
    t.throws(() => writeTo(store, action), { message })
  assertRejected(attach({ networks: [attachment('closed')] }), /not manually attachable/)
  for (const address of ['10.0.0.3', '10.0.1.1', '10.0.1.255', '10.0.1.02']) {
    assertRejected(attach({ address }), /not for containers of node w/)
  }
  assertRejected(attach({ address: '10.0.1.2' }), /taken/)
  const aliases = Array.from({ length: 500 }, (_, number) => `alias-${number}`)
  assertRejected(attach({ networks: [attachment('open', ...aliases)] }), /too many aliases/)
  writeTo(store, attach())
  assertRejected(attach({ containerId: 'c2' }), /taken/)
  assertRejected(create.task(taskDraft('late', { nodeId: 'w', address: '10.0.1.3' })), /taken/)
})

test('an attachment prevents removing its network, and is removed with its node', (t) => {
  const store = createStore()
  writeTo(store, attach())
  t.throws(() => removeNetwork(store, at(store.find('networks', 'name', 'open'), 0)), {
    message: /container box/,
  })
  writeTo(store, { type: 'remove', table: 'nodes', id: 'w' })
  t.deepEqual(store.list('attachments'), [])
})

test('a container cannot take the name of a service, not even from another network', async (t) => {
  const store = createStore()
  const serviceNames = ['db', 'DB.closed', 'tasks.db']
  writeTo(store, attach({ networks: [attachment('open', ...serviceNames)] }))
  const options = { nodeId: 'w', hasVirtualAddresses: true, routed: true }
  const names = new Names({ store, slices: new TimeSlices(systemClock) }, options)
  await names.refresh()
  const caller = names.callerAt('10.0.1.2')
  const lookup = (name: string) => caller && names.lookup(caller, name)?.addresses
  for (const name of serviceNames) t.deepEqual(lookup(name), ['10.0.1.2'], name)
  t.deepEqual(lookup('box.open'), ['10.0.1.3'])
})

test('a container gets another address if a task takes the first one', async (t) => {
  const store = createStore()
  const competing = [create.task(taskDraft('fast', { nodeId: 'w', address: '10.0.1.3' }))]
  const reporter = new AttachmentReporter(
    workerComponents(store, () => writeTo(store, ...competing.splice(0))),
  )
  t.teardown(() => reporter.stop())
  const container = { id: 'c1', name: 'box', endpoints: [{ network: 'open' }] }
  t.like(
    await reporter.claim(
      () => container,
      () => Promise.resolve(reporter.stored('c1')),
    ),
    { address: '10.0.1.4' },
  )
})

test('a stopped container is reported once there is a leader again', async (t) => {
  const store = createStore()
  writeTo(store, attach(), attach({ containerId: 'c2', address: '10.0.1.4' }))
  let attempts = 0
  const reporter = new AttachmentReporter(
    workerComponents(store, () => {
      attempts += 1
      if (attempts === 1) throw new SwarmError('NO_LEADER', 'swarm: has no leader')
    }),
  )
  t.teardown(() => reporter.stop())
  await until(() => reporter.stored('c2') === undefined)
  t.truthy(reporter.stored('c1'), 'a container that will restart keeps its address')
})

test('the error explains whether the cause is a 0.1.0 node or a node without an overlay', async (t) => {
  const network = {
    names: () => Promise.resolve(undefined),
    resolver: () => Promise.resolve(undefined),
  }
  for (const [format, message] of [
    [1, /nodes of Skein 0\.1\.0/],
    [2, /uses the userspace load balancer/],
  ] as const) {
    const networks = new NodeAttachableNetworks()
    networks.start({ ...workerComponents(createStore(format)), network, taskNetworks: undefined })
    t.throws(() => networks.checked({ network: 'open' }), { message })
    await networks.stop()
  }
})
