/** Tests a service's IPv6 virtual servers, and the draining of UDP flows. */
import test from 'ava'
import type { Network } from '../../store/tables/networks.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { Store } from '../../store/store.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import { toIpv6Address, deriveIpv6Prefix } from '../../store/ipv6.ts'
import type { VirtualServer } from '../interfaces.ts'
import { desiredServers } from '../testing/full-derivation.ts'

const OPTIONS = { nodeId: 'here', listenAddress: '0.0.0.0', hasIpv6: true }
const PREFIX = deriveIpv6Prefix(clusterDraft().id)
const TASK_IPV6 = toIpv6Address(PREFIX, '10.0.0.2')

/**
 * A store with an IPv6 network, an IPv4-only network and the service `web`, which by default is on
 * the IPv6 network.
 */
class Fixture {
  readonly store = new Store()

  constructor(ports: readonly Partial<AllocatedPort>[], networkIds = ['six']) {
    this.write({ type: 'create', table: 'cluster', object: clusterDraft() })
    this.write({ type: 'create', table: 'nodes', object: nodeDraft('here') })
    for (const [id, EnableIPv6] of [
      ['six', true],
      ['four', false],
    ] as const) {
      const object: Draft<Network> = { id, spec: { Name: id, EnableIPv6 }, subnet: '10.9.0.0/24' }
      this.write({ type: 'create', table: 'networks', object })
    }
    const virtualAddresses = networkIds.map((networkId) => ({ networkId, address: '10.9.0.2' }))
    const allocatedPorts = ports.map((port) => ({ ...PORT, ...port }))
    const endpoint = { ports: allocatedPorts, allocatedFor: 0, virtualAddresses }
    const object = { ...serviceDraft('web', serviceSpec('web')), endpoint }
    this.write({ type: 'create', table: 'services', object })
  }

  write(...actions: Action[]): void {
    writeTo(this.store, ...actions)
  }

  task(id: string, networkIds: readonly string[], fields: Partial<Draft<Task>> = {}): void {
    const networks = networkIds.map((networkId) => ({ networkId, aliases: [] }))
    const placement = { serviceId: 'web', nodeId: 'here', address: '10.0.0.2', networks }
    const object = taskDraft(id, { ...placement, status: RUNNING, ...fields })
    this.write({ type: 'create', table: 'tasks', object })
  }

  /** Formats the servers whose IDs start with `id` as `address → backends`. */
  describe(id: string, options = OPTIONS): string[] {
    const show = ({ address, backends }: VirtualServer): string =>
      `${address} → ${backends.map((backend) => `${backend.taskId} ${backend.address} ${backend.weight}`).join(', ')}`
    return desiredServers({ store: this.store, hasVirtualAddresses: true }, options)
      .filter((server) => server.id.startsWith(id))
      .map(show)
  }
}

const PORT: AllocatedPort = {
  protocol: 'tcp',
  targetPort: 80,
  publishedPort: 8080,
  publishMode: 'ingress',
}
const RUNNING = { state: 'running', timestamp: '2026-01-01T00:00:00Z', message: '' } as const

test('a published port uses IPv6 backends only if all serving replicas have IPv6', (t) => {
  const fixture = new Fixture([{}])
  fixture.task('a', ['six'])
  t.deepEqual(fixture.describe('web/tcp'), ['0.0.0.0 → a 10.0.0.2 4', `:: → a ${TASK_IPV6} 4`])
  fixture.task('b', ['four'])
  t.deepEqual(fixture.describe('web/tcp')[1], ':: → a 10.0.0.2 4, b 10.0.0.2 4')
})

test('a draining IPv4-only replica does not stop the others from using IPv6', (t) => {
  const fixture = new Fixture([{}])
  fixture.task('a', ['six'])
  fixture.task('b', ['four'], { desiredState: 'shutdown' })
  t.deepEqual(fixture.describe('web/tcp')[1], `:: → a ${TASK_IPV6} 4, b 10.0.0.2 0`)
})

test('a process task is reachable over IPv6 through its loopback port', (t) => {
  const fixture = new Fixture([{}], [])
  fixture.task('a', [], { status: { ...RUNNING, ports: [{ targetPort: 80, hostPort: 99 }] } })
  t.deepEqual(fixture.describe('web/tcp')[1], ':: → a 127.0.0.1 4')
})

test('an SCTP port listens on IPv6 only if the kernel can forward it', (t) => {
  const fixture = new Fixture([{ protocol: 'sctp' }])
  fixture.task('a', ['six'])
  t.is(fixture.describe('web/sctp').length, 2)
  fixture.task('b', ['four'])
  t.is(fixture.describe('web/sctp').length, 1)
})

test('a node without IPv6, or one that listens on loopback, uses IPv4 only', (t) => {
  const fixture = new Fixture([{}])
  fixture.task('a', ['six'])
  t.is(fixture.describe('web/tcp', { ...OPTIONS, hasIpv6: false }).length, 1)
  t.is(fixture.describe('web/tcp', { ...OPTIONS, listenAddress: '127.0.0.2' }).length, 1)
})

test('a virtual address has an IPv6 counterpart on networks with IPv6', (t) => {
  const fixture = new Fixture([], ['four', 'six'])
  fixture.task('a', ['four', 'six'])
  t.deepEqual(fixture.describe('web/four'), ['10.9.0.2 → a 10.0.0.2 4'])
  const virtual = toIpv6Address(PREFIX, '10.9.0.2')
  t.deepEqual(fixture.describe('web/six'), [
    '10.9.0.2 → a 10.0.0.2 4',
    `${virtual} → a ${TASK_IPV6} 4`,
  ])
})

test('UDP flows are moved off a draining replica if another replica is serving', (t) => {
  const fixture = new Fixture([{ protocol: 'udp' }, {}])
  fixture.task('a', ['six'], { desiredState: 'shutdown' })
  t.is(fixture.describe('web/udp')[0], '0.0.0.0 → a 10.0.0.2 0')
  fixture.task('b', ['six'])
  t.is(fixture.describe('web/udp')[0], '0.0.0.0 → b 10.0.0.2 4')
  t.is(fixture.describe('web/tcp')[0], '0.0.0.0 → a 10.0.0.2 0, b 10.0.0.2 4')
})
