/** Runs the conformance suite on the userspace driver, and tests its own additional guarantees. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { performance } from 'node:perf_hooks'
import { duplexPair, type Duplex } from 'node:stream'
import test from 'ava'
import { WAIT_TIMEOUT_MS, until } from '../../base/testing/until.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import {
  LOOPBACK,
  LOOPBACK_TOPOLOGY_6,
  TestBackend,
  TestClient,
  requestOnce,
  countResponses,
  toConnection,
  freePort,
  pause,
  virtualServer,
} from '../testing/conformance-peers.ts'
import { testLoadBalancer } from '../testing/conformance.ts'
import type { Backend, RemoteDialer } from '../interfaces.ts'
import { BackendSet } from './backend-set.ts'
import { UserspaceBalancer, type UserspaceOptions } from './balancer.ts'
import { dialLocal } from './dial.ts'
import { USERSPACE_LIMITS, connectionLimitFor, openFileLimit } from './limits.ts'
import { proxyHeader } from './proxy-protocol.ts'
import { relay, resetSocket } from './relay.ts'

const noRemotes: RemoteDialer = {
  dial: () => Promise.reject(new Error('no other nodes in this test')),
}

function createBalancer(
  options: UserspaceOptions = {},
  dialer = noRemotes,
  clock: Clock = systemClock,
): UserspaceBalancer {
  const components = { clock, random: seededRandom(1), log: silentLogger, dialer }
  // On loopback, a slow dial only means that the machine is busy.
  return UserspaceBalancer.create(components, { dialTimeoutMs: WAIT_TIMEOUT_MS, ...options })
}

testLoadBalancer(test, () => Promise.resolve(createBalancer()))
testLoadBalancer(testRequiring('ipv6'), () => Promise.resolve(createBalancer()), {
  driver: 'sockets',
  topology: () => LOOPBACK_TOPOLOGY_6,
  suffix: ', in IPv6',
})

function backendNamed(taskId: string, weight = 1): Backend {
  return { taskId, nodeId: 'here', local: true, address: '10.0.0.1', port: 80, weight }
}

function newSet(scheduling: 'round-robin' | 'least-connections'): BackendSet {
  return new BackendSet(
    { clock: systemClock, random: seededRandom(7) },
    { scheduling, cooldownMs: 50 },
  )
}

const CLIENT = { remoteAddress: LOOPBACK }

function pickMany(set: BackendSet, count: number): string {
  return Array.from({ length: count }, () => set.pick(new Set(), CLIENT)?.backend.taskId).join('')
}

test('round robin follows the weights without bursts', (t) => {
  const set = newSet('round-robin')
  set.update({ backends: [backendNamed('a', 5), backendNamed('b', 1), backendNamed('c', 1)] })
  const picks = pickMany(set, 7)
  t.is(picks.split('').filter((name) => name === 'a').length, 5)
  t.false(picks.includes('aaa'))
})

test('least connections picks the least loaded backend', (t) => {
  const set = newSet('least-connections')
  set.update({ backends: [backendNamed('a'), backendNamed('b')] })
  const busy = set.pick(new Set(), CLIENT)
  busy?.users.add(new AbortController())
  const other = busy?.backend.taskId === 'a' ? 'b' : 'a'
  t.is(pickMany(set, 3), other.repeat(3))
})

test('a backend in cooldown is avoided unless it is the last one', (t) => {
  const set = newSet('round-robin')
  set.update({ backends: [backendNamed('a'), backendNamed('b')] })
  const failed = set.pick(new Set(), CLIENT)
  if (failed === undefined) return t.fail()
  set.startCooldown(failed)
  const other = failed.backend.taskId === 'a' ? 'b' : 'a'
  t.is(pickMany(set, 3), other.repeat(3))
  set.update({ backends: [failed.backend] })
  t.is(pickMany(set, 2), failed.backend.taskId.repeat(2))
  return undefined
})

test('with affinity, a client falls back to a single replica and later returns to its preferred one', (t) => {
  const set = newSet('round-robin')
  const backends = ['a', 'b', 'c', 'd'].map((name) => backendNamed(name))
  set.update({ backends, scheduler: 'mh' })
  const preferred = set.pick(new Set(), CLIENT)
  if (preferred === undefined) return t.fail()
  const next = set.pick(new Set([preferred.key]), CLIENT)
  t.not(next?.key, preferred.key)
  set.startCooldown(preferred)
  t.is(pickMany(set, 3), (next?.backend.taskId ?? '').repeat(3))
  set.update({
    backends: backends.filter(({ taskId }) => taskId !== preferred.backend.taskId),
    scheduler: 'mh',
  })
  const others = pickMany(set, 1)
  set.update({ backends: backends.toReversed(), scheduler: 'mh' })
  t.is(
    pickMany(set, 2),
    preferred.backend.taskId.repeat(2),
    'the choice does not depend on the order of the backends',
  )
  t.not(others, preferred.backend.taskId)
  return undefined
})

test('a dead replica is skipped even before it is removed', async (t) => {
  const peers = await Promise.all(['a', 'b', 'c'].map((name) => TestBackend.start(name)))
  const balancer = createBalancer({ cooldownMs: 60_000 })
  t.teardown(async () => {
    await balancer.close()
    for (const peer of peers) peer.stop()
  })
  const port = await freePort()
  await balancer.apply([
    virtualServer(
      port,
      peers.map((peer) => peer.backend()),
    ),
  ])
  peers[1]?.stop()
  t.deepEqual([...(await countResponses(port, 30)).keys()].toSorted(), ['a', 'c'])
})

test('a client is reset when every replica refuses, after a bounded number of tries', async (t) => {
  const tried: string[] = []
  const dial = ({ taskId }: Backend): Promise<never> => {
    tried.push(taskId)
    return Promise.reject(new Error('refused'))
  }
  const balancer = createBalancer({ dialTriesMax: 3 }, { dial })
  t.teardown(() => balancer.close())
  const port = await freePort()
  const names = Array.from({ length: 5 }, (_, index) => `dead${index}`)
  const backends = names.map((name) => ({ ...backendNamed(name), nodeId: 'far', local: false }))
  await balancer.apply([virtualServer(port, backends)])
  await t.throwsAsync(requestOnce(port))
  t.is(new Set(tried).size, 3)
  t.is(tried.length, 3)
  await until('no connections remain', () => balancer.connections === 0)
})

/** Starts a relay between two in-memory streams and returns their outer ends. */
function startRelay(flushMs: number): {
  readonly client: Duplex
  readonly backend: Duplex
  readonly drop: AbortController
  readonly done: Promise<void>
} {
  const drop = new AbortController()
  const [client, clientSide] = duplexPair({ highWaterMark: 1_024 })
  const [backend, backendSide] = duplexPair({ highWaterMark: 1_024 })
  client.on('error', () => {})
  clientSide.once('close', () => client.destroy())
  const options = { clock: systemClock, signal: drop.signal, flushMs }
  return { client, backend, drop, done: relay(clientSide, backendSide, options) }
}

test('a complete response is delivered even if the replica is dropped', async (t) => {
  const { client, backend, drop, done } = startRelay(10_000)
  backend.end(Buffer.alloc(1_500))
  await until('the client has data to read', () => client.readableLength > 0)
  await pause(20)
  drop.abort()
  let received = 0
  client.on('data', (chunk: Buffer) => {
    received += chunk.length
  })
  await done
  t.is(received, 1_500)
})

test('an incomplete response is aborted when the replica is dropped', async (t) => {
  const { client, backend, drop, done } = startRelay(10_000)
  backend.write(Buffer.alloc(100))
  await until('the client has data to read', () => client.readableLength > 0)
  drop.abort()
  await done
  t.true(client.destroyed)
})

test('a client that does not read the final response of a dropped replica is cut off', async (t) => {
  const { client, backend, drop, done } = startRelay(50)
  backend.end(Buffer.alloc(3_000))
  client.on('data', () => client.pause())
  await pause(20)
  drop.abort()
  await done
  t.true(client.destroyed)
})

test('at the connection limit, a new client is reset and existing clients stay connected', async (t) => {
  const peer = await TestBackend.start('a')
  const balancer = createBalancer({ connectionsMax: 2 })
  t.teardown(async () => {
    await balancer.close()
    peer.stop()
  })
  const port = await freePort()
  await balancer.apply([virtualServer(port, [peer.backend()])])
  const clients = [await TestClient.open(port), await TestClient.open(port)]
  for (const client of clients) t.is(await client.request(), 'a')
  await t.throwsAsync(requestOnce(port))
  for (const client of clients) t.is(await client.request(), 'a')
  clients[0]?.socket.destroy()
  await until('a connection slot is free', () => balancer.connections === 1)
  t.is(await requestOnce(port), 'a')
})

test('draining lets connections finish and counts those that do not', async (t) => {
  const peer = await TestBackend.start('a')
  const limitMs = 3_600_000
  const limit = Promise.withResolvers<void>()
  const after: Clock['after'] = (delayMs, fire) => {
    if (delayMs !== limitMs) return systemClock.after(delayMs, fire)
    void limit.promise.then(fire)
    return { cancel: () => {} }
  }
  const balancer = createBalancer({}, noRemotes, { ...systemClock, after })
  t.teardown(async () => {
    await balancer.close()
    peer.stop()
  })
  const port = await freePort()
  await balancer.apply([virtualServer(port, [peer.backend()])])
  const [first, second] = [await TestClient.open(port), await TestClient.open(port)]
  t.deepEqual([await first.request(), await second.request()], ['a', 'a'])
  const draining = balancer.drain(limitMs)
  await t.throwsAsync(requestOnce(port), undefined, 'new connections are refused')
  t.is(await first.request(), 'a', 'an existing connection still works')
  first.socket.end()
  await until('the first connection has ended', () => balancer.connections === 1)
  limit.resolve()
  t.deepEqual(await draining, { open: 2, cut: 1 })
  second.socket.end()
  t.deepEqual(
    await balancer.drain(60_000),
    { open: 1, cut: 0 },
    'draining ends as soon as the last connection does',
  )
})

test('a published port is never its own backend', async (t) => {
  const balancer = createBalancer()
  t.teardown(() => balancer.close())
  const port = await freePort()
  const self = { ...backendNamed('self'), address: LOOPBACK, port }
  const server = { ...virtualServer(port, [self]), address: '0.0.0.0' }
  const failures = await balancer.apply([server])
  t.is(failures.length, 1)
  t.regex(failures[0]?.message ?? '', /is a published port of this node/)
  await t.throwsAsync(requestOnce(port))
})

test('an idle UDP session expires', async (t) => {
  const balancer = createBalancer({ udpIdleMs: 50 })
  t.teardown(() => balancer.close())
  const { createSocket } = await import('node:dgram')
  const peer = createSocket('udp4')
  const sources = new Set<number>()
  peer.on('message', (_text, from) => {
    sources.add(from.port)
    peer.send('ok', from.port, from.address)
  })
  peer.bind(0, LOOPBACK)
  await once(peer, 'listening')
  t.teardown(() => peer.close())
  const port = await freePort()
  const backends = [{ ...backendNamed('a'), address: LOOPBACK, port: peer.address().port }]
  await balancer.apply([virtualServer(port, backends, 'udp')])
  const client = createSocket('udp4')
  t.teardown(() => client.close())
  await until('a second session is used', () => {
    if (Math.floor(performance.now() / 5) % 40 === 0) client.send('x', port, LOOPBACK)
    return sources.size >= 2
  })
  t.pass()
})

/** Dials remote backends through an in-memory stream pair that is piped to a TCP connection. */
const pairDialer: RemoteDialer = {
  async dial(target, { signal }) {
    const socket = await dialLocal(target, {
      clock: systemClock,
      timeoutMs: WAIT_TIMEOUT_MS,
      signal,
    })
    const [near, far] = duplexPair()
    far.on('error', () => socket.destroy()).on('close', () => socket.destroySoon())
    near.once('close', () => far.destroy())
    far.pipe(socket).pipe(far)
    return toConnection(near)
  },
}

test('remote replicas share the load with local ones, and are dropped the same way', async (t) => {
  const peers = await Promise.all(['near', 'far'].map((name) => TestBackend.start(name)))
  const balancer = createBalancer({}, pairDialer)
  t.teardown(async () => {
    await balancer.close()
    for (const peer of peers) peer.stop()
  })
  const port = await freePort()
  const backends = peers.map((peer) => ({ ...peer.backend(), local: peer.name === 'near' }))
  await balancer.apply([virtualServer(port, backends)])
  const counts = await countResponses(port, 10)
  t.deepEqual([counts.get('near'), counts.get('far')], [5, 5])
  const clients = [await TestClient.open(port), await TestClient.open(port)]
  const names = await Promise.all(clients.map((client) => client.request()))
  await balancer.apply([virtualServer(port, backends.slice(0, 1))])
  const far = clients[names.indexOf('far')]
  await until('the remote connection is closed', () => far?.closed === true)
  t.deepEqual(await countResponses(port, 4), new Map([['near', 4]]))
})

test('a reset always closes the socket, even while a shutdown is pending', async (t) => {
  const listener = createServer({ allowHalfOpen: true }, (peer) => peer.on('error', () => {}))
  await once(listener.listen(0, LOOPBACK), 'listening')
  t.teardown(() => listener.close())
  const { port } = listener.address() as AddressInfo
  const closesOnReset = async (prepare: (socket: Socket) => void): Promise<boolean> => {
    const socket = connect({ port, host: LOOPBACK, allowHalfOpen: true })
    await once(socket, 'connect')
    prepare(socket)
    resetSocket(socket)
    await until('the socket is closed', () => socket.closed)
    return true
  }
  t.true(await closesOnReset(() => {}))
  t.true(await closesOnReset((socket) => socket.end()))
  t.true(await closesOnReset((socket) => socket.end('final data')))
  t.true(await closesOnReset((socket) => socket.write('data')))
})

test('the connection limit reserves file descriptors for the rest of the daemon', (t) => {
  const { connectionsMax } = USERSPACE_LIMITS
  t.is(connectionLimitFor(1_048_576), connectionsMax)
  t.is(connectionLimitFor(Infinity), connectionsMax)
  t.is(connectionLimitFor(20_000), 8_976)
  t.is(connectionLimitFor(1_024), 256)
})

test('the open file limit matches that of the process', (t) => {
  const soft = execFileSync('sh', ['-c', 'ulimit -n'], { encoding: 'utf8' }).trim()
  t.is(openFileLimit(), soft === 'unlimited' ? Infinity : Number(soft))
})

/**
 * A script that ends a connection and resets it while the shutdown is pending. It should then exit.
 */
const END_THEN_RESET_SCRIPT = `
  import { connect, createServer } from 'node:net'
  import { resetSocket } from '${new URL('relay.ts', import.meta.url).href}'
  const server = createServer((peer) => peer.on('error', () => {}).resume())
  server.listen(0, '127.0.0.1', () => {
    const socket = connect(server.address().port, '127.0.0.1', () => {
      socket.end('x')
      process.nextTick(() => resetSocket(socket))
    })
    socket.on('error', () => {}).once('close', () => server.close())
  })
`

test('a process can exit after resetting a socket with a pending shutdown', (t) => {
  const args = ['--input-type=module', '--eval', END_THEN_RESET_SCRIPT]
  t.notThrows(() => execFileSync(process.execPath, args, { timeout: 20_000, stdio: 'pipe' }))
})

test('with the PROXY protocol, a replica receives the client’s address before its data', async (t) => {
  t.is(
    Buffer.from(
      proxyHeader({
        remoteAddress: '192.0.2.1',
        remotePort: 258,
        localAddress: '192.0.2.9',
        localPort: 80,
      }),
    ).toString('hex'),
    `${SIGNATURE}2111000cc0000201c000020901020050`,
  )
  const v6 = { remoteAddress: 'fe80::1%eth0', remotePort: 1, localAddress: 'fe80::2', localPort: 2 }
  t.regex(Buffer.from(proxyHeader(v6)).toString('hex'), new RegExp(`^${SIGNATURE}21210024fe80`))
  t.is(Buffer.from(proxyHeader({})).toString('hex'), `${SIGNATURE}20000000`)

  const received = Promise.withResolvers<string>()
  const replica = await TestBackend.start('replica', (socket) => {
    let bytes = Buffer.alloc(0)
    socket.on('data', (chunk: Buffer) => (bytes = Buffer.concat([bytes, chunk])))
    socket.on('end', () => received.resolve(bytes.toString('hex')))
    socket.on('end', () => socket.end())
  })
  t.teardown(() => replica.stop())
  const balancer = createBalancer()
  t.teardown(() => balancer.close())
  const port = await freePort()
  t.deepEqual(
    await balancer.apply([{ ...virtualServer(port, [replica.backend()]), proxyProtocol: 'v2' }]),
    [],
  )
  const client = connect({ port, host: LOOPBACK })
  await once(client, 'connect')
  const { localPort = 0 } = client
  client.resume().end('hello')
  await once(client, 'close')
  const hex = (number: number): string => number.toString(16).padStart(4, '0')
  const endpoints = `7f0000017f000001${hex(localPort)}${hex(port)}`
  t.is(
    await received.promise,
    `${SIGNATURE}2111000c${endpoints}${Buffer.from('hello').toString('hex')}`,
  )
})

const SIGNATURE = '0d0a0d0a000d0a515549540a'

for (const protocol of ['tcp', 'udp'] as const) {
  test(`probes of a ${protocol} port do not interfere with each other or with binding it`, async (t) => {
    const balancer = createBalancer()
    t.teardown(() => balancer.close())
    const server = virtualServer(await freePort(), [], protocol)
    const probes = [balancer.tryPort(server), balancer.tryPort(server)]
    await Promise.resolve()
    t.deepEqual(await balancer.apply([server]), [])
    t.deepEqual(await Promise.all(probes), [undefined, undefined])
  })
}
