/** Tests the reconciler against the real store and the real userspace driver. */
import test from 'ava'
import { until } from '../base/testing/until.ts'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { Store } from '../store/store.ts'
import {
  TestBackend,
  TestClient,
  requestOnce,
  countResponses,
  freePort,
  pause,
} from './testing/conformance-peers.ts'
import { ADDRESS_POLL_MS, NetworkReconciler } from './network.ts'
import { FAILURE_RETRY_MS } from './store-follower.ts'
import type { BalancerFailure, LoadBalancer, ServerChange, VirtualServer } from './interfaces.ts'
import { diffServers, applyChange } from './servers/server-change.ts'
import {
  OPTIONS,
  ServiceFixture,
  port,
  running,
  ended,
  userspace,
} from './testing/service-fixture.ts'

test('traffic follows the store as replicas start and stop and the service is removed', async (t) => {
  const fixture = new ServiceFixture()
  const balancer = userspace()
  const components = { store: fixture.store, balancer, log: silentLogger, clock: systemClock }
  const reconciler = new NetworkReconciler(components, OPTIONS)
  const peers = await Promise.all(['a', 'b'].map((name) => TestBackend.start(name)))
  t.teardown(async () => {
    await reconciler.stop()
    await balancer.close()
    for (const peer of peers) peer.stop()
  })
  const published = await freePort()
  fixture.node('here')
  fixture.service([port(published)])
  for (const peer of peers) fixture.process(peer, published)
  reconciler.start()
  await until('the port is listening', () => reconciler.status().servers === 1)
  t.deepEqual([...(await countResponses(published, 4)).values()], [2, 2])
  const old = await TestClient.open(published)
  const name = await old.request()
  fixture.update(name, { status: ended() })
  await until('the connection to the stopped task is closed', () => old.closed)
  const other = name === 'a' ? 'b' : 'a'
  t.deepEqual(await countResponses(published, 4), new Map([[other, 4]]))
  fixture.write({ type: 'remove', table: 'services', id: 'web' })
  await until('no servers remain', () => reconciler.status().servers === 0)
  await t.throwsAsync(requestOnce(published))
})

/** A fake driver that records its servers and fails on demand. */
class RecordingBalancer implements LoadBalancer {
  readonly name = 'userspace'
  readonly hasVirtualAddresses = false
  readonly reason = 'test'
  /** The desired servers after each call. */
  readonly applied: (readonly VirtualServer[])[] = []
  readonly #desired = new Map<string, VirtualServer>()
  failures: readonly BalancerFailure[] = []

  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.change(diffServers(this.#desired, desired))
  }

  change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    applyChange(this.#desired, change)
    this.applied.push([...this.#desired.values()])
    return Promise.resolve(this.failures)
  }

  close(): Promise<void> {
    return Promise.resolve()
  }
}

test('rapid commits are applied together, and irrelevant commits are skipped', async (t) => {
  const fixture = new ServiceFixture()
  const balancer = new RecordingBalancer()
  const components = { store: fixture.store, balancer, log: silentLogger, clock: systemClock }
  const reconciler = new NetworkReconciler(components, OPTIONS)
  reconciler.start()
  await until('the first apply', () => balancer.applied.length === 1)
  fixture.node('here')
  fixture.service([port(8080)])
  for (let i = 0; i < 50; i += 1) fixture.task(`task${i}`)
  await until('the second apply', () => balancer.applied.length === 2)
  t.is(balancer.applied[1]?.[0]?.backends.length, 50)
  fixture.write({ type: 'create', table: 'networks', object: { id: 'n', spec: { Name: 'n' } } })
  fixture.update('task7', { status: { ...running(), message: 'status repeated' } })
  await pause(50)
  t.is(balancer.applied.length, 2)
  await reconciler.stop()
  fixture.task('late')
  await pause(30)
  t.is(balancer.applied.length, 2)
})

test('a port is served on an address if it is open and has a reachable replica', async (t) => {
  const fixture = new ServiceFixture()
  const balancer = new RecordingBalancer()
  balancer.failures = [{ id: 'web/tcp/8086', message: 'port 8086: already in use' }]
  const links = {
    linkTo: (id: string) => (id === 'far' ? 'none' : 'direct'),
    onChange: () => () => {},
  } as const
  const components = {
    store: fixture.store,
    balancer,
    log: silentLogger,
    clock: systemClock,
    links,
  }
  const reconciler = new NetworkReconciler(components, { nodeId: 'here', listenAddress: '0.0.0.0' })
  t.teardown(() => reconciler.stop())
  for (const id of ['here', 'near', 'far']) fixture.node(id)
  const host = { publishMode: 'host' } as const
  fixture.service([
    port(8080),
    port(8081, host),
    port(8082, { addresses: ['192.0.2.50'] }),
    port(8083, { addresses: ['192.0.2.51'] }),
    port(8084, { protocol: 'sctp' }),
    port(8086),
  ])
  fixture.task('web', { nodeId: 'near' })
  const others = [
    ['local', port(9000, host), {}],
    ['unreachable', port(9001), { nodeId: 'far' }],
    ['stopping', port(9002), { desiredState: 'shutdown' }],
  ] as const
  for (const [serviceId, published, fields] of others) {
    fixture.service([published], serviceId)
    fixture.task(serviceId, { serviceId, ...fields })
  }
  reconciler.start()
  await until('the first apply', () => reconciler.status().failures.length > 0)
  t.deepEqual(reconciler.servedPorts('192.0.2.50'), ['8080/tcp', '8082/tcp', '9000/tcp'])
})

test('a failure is reported and retried until it clears', async (t) => {
  const balancer = new RecordingBalancer()
  const timers: { delayMs: number; callback: () => void }[] = []
  const clock = {
    ...systemClock,
    after(delayMs: number, callback: () => void) {
      const entry = { delayMs, callback }
      timers.push(entry)
      return { cancel: () => void timers.splice(timers.indexOf(entry), 1) }
    },
  }
  const fire = (delayMs: number): void => {
    const found = timers.findIndex((entry) => entry.delayMs === delayMs)
    timers.splice(found, 1)[0]?.callback()
  }
  const store = new Store()
  const components = { store, balancer, log: silentLogger, clock }
  const reconciler = new NetworkReconciler(components, OPTIONS)
  balancer.failures = [{ id: 'web/tcp/8080', message: 'port 8080: already in use' }]
  reconciler.start()
  fire(10)
  await until('the retry is scheduled', () =>
    timers.some((entry) => entry.delayMs === FAILURE_RETRY_MS),
  )
  t.deepEqual(reconciler.status().failures, balancer.failures)
  balancer.failures = []
  fire(FAILURE_RETRY_MS)
  fire(10)
  await until('the failure has cleared', () => reconciler.status().failures.length === 0)
  t.deepEqual(timers, [])
  await reconciler.stop()
})

test('a port on a subnet follows address changes that no event announces', async (t) => {
  const fixture = new ServiceFixture()
  const polls = new Set<() => void>()
  const clock = {
    ...systemClock,
    after(delayMs: number, callback: () => void) {
      if (delayMs !== ADDRESS_POLL_MS) return systemClock.after(delayMs, callback)
      polls.add(callback)
      return { cancel: () => void polls.delete(callback) }
    },
  }
  let addresses = ['192.0.2.1', '198.51.100.1']
  const addressWatch = { read: () => addresses, onChange: () => () => {} }
  const balancer = new RecordingBalancer()
  const components = { store: fixture.store, balancer, log: silentLogger, clock, addressWatch }
  const reconciler = new NetworkReconciler(components, OPTIONS)
  t.teardown(() => reconciler.stop())
  const untilServing = (expected: string): Promise<void> =>
    until(
      expected,
      () =>
        reconciler
          .servers()
          .map(({ address }) => address)
          .join(' ') === expected,
    )
  reconciler.start()
  await until('the first apply', () => balancer.applied.length === 1)
  t.is(polls.size, 0, 'no timer runs until a port needs one')
  fixture.service([port(8080, { addresses: ['192.0.2.0/24'] })])
  await untilServing('192.0.2.1')
  addresses = ['192.0.2.2', '192.0.2.3']
  for (const poll of polls) poll()
  await untilServing('192.0.2.2 192.0.2.3')
  await reconciler.stop()
  t.is(polls.size, 0)
})
