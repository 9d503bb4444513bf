import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { until } from '../base/testing/until.ts'
import { LayeredBalancer, kernelPart } from './layered-balancer.ts'
import type {
  Backend,
  BalancerFailure,
  LoadBalancer,
  ServerChange,
  VirtualServer,
} from './interfaces.ts'
import { diffServers, applyChange } from './servers/server-change.ts'
import { freePort } from './testing/conformance-peers.ts'
import { UserspaceBalancer } from './userspace/balancer.ts'

const ROUTED = {
  taskId: 'a',
  nodeId: 'n',
  local: false,
  routed: true,
  address: '10.32.0.1',
  port: 80,
}
const TUNNELLED = { ...ROUTED, taskId: 'b', routed: false, address: '10.32.1.1' }
const LOOPBACK = { ...ROUTED, taskId: 'c', local: true, address: '127.0.0.1' }

function server(
  backends: readonly Backend[],
  overrides: Partial<VirtualServer> = {},
): VirtualServer {
  return { id: 's/tcp', protocol: 'tcp', address: '0.0.0.0', port: 80, backends, ...overrides }
}

const serving = (backend: Omit<Backend, 'weight'>): Backend => ({ ...backend, weight: 4 })
const draining = (backend: Omit<Backend, 'weight'>): Backend => ({ ...backend, weight: 0 })

/** A fake driver that records its servers and fails on demand. */
class RecordingBalancer implements LoadBalancer {
  readonly name: LoadBalancer['name']
  readonly reason = 'test'
  readonly hasVirtualAddresses: boolean
  readonly #servers = new Map<string, VirtualServer>()
  failures: readonly BalancerFailure[] = []
  error: Error | undefined

  constructor(name: LoadBalancer['name']) {
    this.name = name
    this.hasVirtualAddresses = name !== 'userspace'
  }

  get servers(): readonly VirtualServer[] {
    return [...this.#servers.values()]
  }

  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.change(diffServers(this.#servers, desired))
  }

  change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    applyChange(this.#servers, change)
    return this.error === undefined ? Promise.resolve(this.failures) : Promise.reject(this.error)
  }

  close(): Promise<void> {
    return Promise.resolve()
  }
}

function createFixture(): {
  kernel: RecordingBalancer
  userspace: RecordingBalancer
  layered: LayeredBalancer
} {
  const [kernel, userspace] = [new RecordingBalancer('ipvs'), new RecordingBalancer('userspace')]
  return {
    kernel,
    userspace,
    layered: new LayeredBalancer({ kernel, userspace, log: silentLogger }),
  }
}

test('the kernel gets only the backends it can route to', (t) => {
  const all = [serving(ROUTED), serving(TUNNELLED), serving(LOOPBACK)]
  t.deepEqual(kernelPart(server(all))?.backends, [serving(ROUTED)])
  t.is(kernelPart(server([serving(TUNNELLED), serving(LOOPBACK)])), undefined)
  t.is(kernelPart(server([])), undefined)
})

test('a port whose only serving backend the kernel cannot reach stays in userspace', (t) => {
  t.is(kernelPart(server([draining(ROUTED), serving(TUNNELLED)])), undefined)
  t.deepEqual(kernelPart(server([draining(ROUTED), draining(TUNNELLED)]))?.backends, [
    draining(ROUTED),
  ])
  t.deepEqual(kernelPart(server([serving(ROUTED), draining(LOOPBACK)]))?.backends, [
    serving(ROUTED),
  ])
})

test('a port with the PROXY protocol stays in userspace, which writes the header', (t) => {
  const backends = [serving(ROUTED)]
  t.is(kernelPart(server(backends, { proxyProtocol: 'v2' })), undefined)
  t.not(kernelPart(server(backends)), undefined)
})

test('the kernel handles a virtual address even if it has no backends', (t) => {
  const virtual = server([serving(TUNNELLED)], { protocol: 'any', address: '10.96.0.2', port: 0 })
  t.deepEqual(kernelPart(virtual), { ...virtual, backends: [] })
})

test('neither driver gets the port of the DNS resolver', async (t) => {
  const { kernel, userspace, layered } = createFixture()
  const other = server([serving(ROUTED)], { id: 'other' })
  await layered.apply([server([serving(ROUTED)], { port: 305 })])
  const failures = await layered.change({ set: [other], removed: [] })
  t.deepEqual(
    failures.map(({ message }) => message),
    ["cannot publish 305/tcp: the containers' DNS resolver uses this port; choose another"],
  )
  t.deepEqual([kernel.servers, userspace.servers], [[other], [other]])
  t.deepEqual(await layered.apply([other]), [])
})

test('userspace gets every published port but no virtual addresses', async (t) => {
  const { kernel, userspace, layered } = createFixture()
  const virtual = server([], { id: 's/net', protocol: 'any', address: '10.96.0.2', port: 0 })
  const port = server([serving(ROUTED), serving(TUNNELLED)])
  const sctp = server([serving(ROUTED)], { id: 's/sctp', protocol: 'sctp' })
  t.deepEqual(await layered.apply([virtual, port, sctp]), [])
  t.deepEqual(userspace.servers, [port])
  t.deepEqual(
    kernel.servers.map(({ id }) => id),
    ['s/net', 's/tcp', 's/sctp'],
  )
  t.deepEqual([layered.name, layered.hasVirtualAddresses], ['ipvs', true])
})

test('a kernel failure is reported only if userspace cannot take over', async (t) => {
  const { kernel, layered } = createFixture()
  const virtual = server([], { id: 's/net', protocol: 'any', address: '10.96.0.2', port: 0 })
  const port = server([serving(ROUTED)])
  kernel.failures = [virtual, port].map(({ id }) => ({ id, message: 'EINVAL' }))
  t.deepEqual(await layered.apply([virtual, port]), [{ id: 's/net', message: 'EINVAL' }])
  kernel.error = new SwarmError('PERMISSION_DENIED', 'ipvs: EPERM')
  t.deepEqual(await layered.apply([virtual, port]), [{ id: 's/net', message: 'ipvs: EPERM' }])
  kernel.error = new TypeError('programming error')
  await t.throwsAsync(layered.apply([port]), { instanceOf: TypeError })
})

test('the kernel does not intercept a port that another program is using', async (t) => {
  const { kernel, userspace, layered } = createFixture()
  userspace.failures = [{ id: 's/tcp', message: 'port 80/tcp: EADDRINUSE' }]
  const other = server([serving(ROUTED)], { id: 'o/tcp', port: 81 })
  t.deepEqual(await layered.apply([server([serving(ROUTED)]), other]), userspace.failures)
  t.deepEqual(kernel.servers, [other])
})

test('each driver receives only its part of a change', async (t) => {
  const { kernel, userspace, layered } = createFixture()
  const ids = (driver: RecordingBalancer): string[] => driver.servers.map(({ id }) => id)
  await layered.apply([server([serving(ROUTED)]), server([serving(ROUTED)], { id: 'o', port: 81 })])
  t.deepEqual(
    [ids(userspace), ids(kernel)],
    [
      ['s/tcp', 'o'],
      ['s/tcp', 'o'],
    ],
  )
  // Only userspace can reach the backend that is now serving.
  await layered.change({ set: [server([serving(TUNNELLED)])], removed: [] })
  t.deepEqual([ids(userspace), ids(kernel)], [['s/tcp', 'o'], ['o']])
  // Another program takes the port and then releases it.
  userspace.failures = [{ id: 'o', message: 'port 81/tcp: EADDRINUSE' }]
  t.deepEqual(await layered.change({ set: [], removed: [] }), userspace.failures)
  t.deepEqual(ids(kernel), [])
  userspace.failures = []
  t.deepEqual(await layered.change({ set: [], removed: ['s/tcp'] }), [])
  t.deepEqual([ids(userspace), ids(kernel)], [['o'], ['o']])
})

test('userspace does not forward datagrams from before the kernel took over', async (t) => {
  const port = await freePort()
  using sockets = new DisposableStack()
  const open = () => sockets.adopt(createSocket('udp4'), (socket) => socket.close())
  const [replica, client] = [open(), open()]
  const received: string[] = []
  replica.on('message', (datagram) => received.push(String(datagram)))
  await once(replica.bind(0, '127.0.0.1'), 'listening')
  client.connect(port, '127.0.0.1')
  await once(client, 'connect')

  const kernel = new RecordingBalancer('nftables')
  kernel.change = () => {
    // This is more than Node reads in one turn of its event loop.
    for (let count = 0; count < 100; count++) client.send('early')
    return Promise.resolve([])
  }
  const components = { clock: systemClock, random: systemRandom, log: silentLogger }
  const dialer = { dial: () => Promise.reject(new Error('unreachable')) }
  const userspace = UserspaceBalancer.create({ ...components, dialer })
  // The kernel gets only ports on other addresses, but this one should stay on loopback.
  const change = userspace.change.bind(userspace)
  userspace.change = ({ set, removed }) =>
    change({ set: set.map((each) => ({ ...each, address: '127.0.0.1' })), removed })
  const layered = new LayeredBalancer({ kernel, userspace, log: silentLogger })
  t.teardown(() => layered.close())
  const backends = [serving(ROUTED), serving({ ...LOOPBACK, port: replica.address().port })]
  t.deepEqual(await layered.apply([server(backends, { protocol: 'udp', port })]), [])
  await until('a later datagram', () => {
    client.send('late')
    return received.includes('late')
  })
  t.false(received.includes('early'))
})
