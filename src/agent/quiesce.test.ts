/** Tests which balancers a stopping task waits for, and which store index they must reach. */
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { ManualClock } from '../control/testing/manual-clock.ts'
import type { AllocatedPort, Service } from '../store/tables/services.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import { FIXTURE_TIME, serviceDraft, serviceSpec, taskDraft } from '../store/testing/fixtures.ts'
import { quiesce, drainScope, type Balancers } from './quiesce.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { TestCluster } from './testing/test-cluster.ts'

const never = new AbortController().signal
const PORT = { protocol: 'tcp', targetPort: 80, publishedPort: 8080 } as const
const INGRESS: AllocatedPort = { ...PORT, publishMode: 'ingress' }
const HOST: AllocatedPort = { ...PORT, publishMode: 'host' }

/** Creates a store with a service that has this endpoint, and a record of one of its tasks. */
async function createFixture(endpoint?: Partial<Service['endpoint']>, fields: Partial<Task> = {}) {
  const cluster = new TestCluster()
  await cluster.bootstrap('here', '10.0.0.0/24')
  const fullEndpoint = { ports: [], allocatedFor: 0, ...endpoint }
  const object = { ...serviceDraft('web', serviceSpec('of-test')), endpoint: fullEndpoint }
  if (endpoint !== undefined) await cluster.propose([{ type: 'create', table: 'services', object }])
  const meta = { version: 1, createdVersion: 1, createdAt: FIXTURE_TIME, updatedAt: FIXTURE_TIME }
  const task = { ...taskDraft('t', { serviceId: 'web', ...fields }), meta }
  const { status } = task
  const record: TaskRecord = { task, status, origin: 'store', seenIndex: cluster.store.index }
  return { cluster, store: cluster.store, record }
}

test('a task waits for the balancers that route connections to it', async (t) => {
  const virtualAddresses = [{ networkId: 'net', address: '10.96.0.2' }]
  const scopeFor = async (endpoint?: Partial<Service['endpoint']>): Promise<string> => {
    const { record, store } = await createFixture(endpoint)
    return drainScope(record, store)
  }
  t.is(await scopeFor({ ports: [INGRESS] }), 'swarm')
  t.is(await scopeFor({ ports: [HOST, INGRESS] }), 'swarm')
  t.is(await scopeFor({ virtualAddresses }), 'swarm')
  t.is(await scopeFor({ ports: [HOST] }), 'node')
  t.is(await scopeFor({ networks: [{ networkId: 'net', aliases: [] }] }), 'none', 'dnsrr')
  t.is(await scopeFor({}), 'none')
  t.is(await scopeFor(), 'none', 'the service is gone')
})

test('a task’s own ports set the drain scope if the replica is older than its record', async (t) => {
  const { record, store } = await createFixture(undefined, { ports: [INGRESS] })
  const newer = { ...record, seenIndex: store.index + 5 }
  t.is(drainScope(newer, store), 'swarm')
  t.is(drainScope({ ...newer, task: { ...newer.task, ports: [] } }, store), 'none')
})

interface Wait {
  readonly index: number
  readonly reach: string
}

/** Creates balancers that record each wait and resolve immediately. */
function createBalancers(links: { areUp: boolean }, waits: Wait[]): Balancers {
  return {
    hasPeers: () => links.areUp,
    waitUntilDrained(index, { reach }) {
      waits.push({ index, reach })
      return Promise.resolve()
    },
  }
}

test('an unhealthy task waits for its status to reach the store, up to a timeout', async (t) => {
  const { store, record } = await createFixture({ ports: [INGRESS] })
  const clock = new ManualClock()
  const waits: Wait[] = []
  const links = { areUp: true }
  const status: TaskStatus = { ...record.status, state: 'running', health: 'unhealthy' }
  const task = { ...record.task, desiredState: 'running' } as const
  let current: TaskRecord = { ...record, task, status }
  const components = { clock, store, balancers: createBalancers(links, waits), signal: never }
  const reported = quiesce(components, () => current)
  await clock.advance(500)
  t.deepEqual(waits, [])
  current = { ...current, task: { ...task, status }, seenIndex: 42 }
  await clock.advance(20)
  await reported
  t.deepEqual(waits.splice(0), [{ index: 42, reach: 'swarm' }])

  current = { ...record, task, status }
  const unreported = quiesce(components, () => current)
  await clock.advance(1_999)
  t.deepEqual(waits, [])
  await clock.advance(20)
  await unreported
  t.is(waits.splice(0).length, 1, 'an unresponsive cluster does not keep an unhealthy task alive')

  links.areUp = false
  const isolated = quiesce(components, () => current)
  await setImmediate()
  await isolated
  t.is(waits.length, 1)
  t.is(clock.pending, 0)
})
