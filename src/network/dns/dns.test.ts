/**
 * Tests the resolver on real sockets, with loopback addresses as tasks and a fake upstream server.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { decode, encode, type Answer, type Packet } from 'dns-packet'
import * as fc from 'fast-check'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import type { Store } from '../../store/store.ts'
import { taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { compressNames } from './name-compression.ts'
import { DnsService, LISTEN_RETRY_MS } from './dns-service.ts'
import { Names } from './names.ts'
import { ResolvConf } from './resolv-conf.ts'
import { addressBytes } from '../netlink/rtnetlink/address.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { Resolver, type ResolverComponents } from './resolver.ts'
import {
  NO_NETWORK,
  BACK,
  BOTH,
  FRONT,
  CUSTOM_DNS,
  sendQuery,
  sendStreamQuery,
  data,
  startUpstream,
  rcode,
  createStore,
  openSocket,
} from './testing/fixture.ts'
import { FLAGS, Upstream, edns } from './upstream.ts'

const LISTEN_ATTEMPTS = 20
interface Fixture {
  readonly store: Store
  readonly port: number
  readonly servers: string[]
  /** Advances the clock so that cached responses age. */
  readonly advance: (durationMs: number) => void
  readonly close: () => Promise<void>
}

async function start(t: ExecutionContext, options: { virtual?: boolean } = {}): Promise<Fixture> {
  const store = createStore()
  const servers: string[] = []
  let nowMs = 0
  const clock = { ...systemClock, monotonicMs: () => nowMs }
  const random = seededRandom(7)
  const { virtual = true } = options
  const components = {
    clock,
    random,
    log: silentLogger,
    names: async () => {
      const sources = { store, slices: new TimeSlices(systemClock) }
      const namesOptions = { nodeId: 'here', hasVirtualAddresses: virtual, routed: true }
      const names = new Names(sources, namesOptions)
      await names.refresh()
      return names
    },
    upstream: new Upstream({ clock: systemClock, random, servers: () => Promise.resolve(servers) }),
    ipv6Of: (address: string) => toIpv6Address('fd00::', address),
  }
  const resolver = await listen(components)
  let closed: Promise<void> | undefined
  const close = (): Promise<void> => (closed ??= resolver.close())
  t.teardown(close)
  const advance = (durationMs: number): void => void (nowMs += durationMs)
  return { store, port: resolver.port, servers, advance, close }
}

/**
 * Starts a resolver, with retries: the kernel picks a free UDP port, but the TCP port with the same
 * number may be in use.
 */
async function listen(components: ResolverComponents): Promise<Resolver> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await Resolver.listen(components, { address: '127.0.0.1', port: 0 })
    } catch (error) {
      if (attempt === LISTEN_ATTEMPTS) throw error
    }
  }
}

test('a container resolves only the names on its own networks', async (t) => {
  const fixture = await start(t)
  const addresses = async (from: string, name: string): Promise<unknown[]> =>
    data(await sendQuery(fixture, from, { name }))
  t.deepEqual(await addresses(FRONT, 'web'), ['10.96.0.3'])
  t.deepEqual(await addresses(FRONT, 'SHOP'), ['10.96.0.3'])
  t.deepEqual(await addresses(FRONT, 'web.front'), ['10.96.0.3'])
  t.deepEqual(await addresses(FRONT, 'tasks.web'), [FRONT])
  t.deepEqual(await addresses(FRONT, 'web.1.web-task-0001'), [FRONT])
  t.deepEqual(await addresses(FRONT, 'web-task-000'), [FRONT], 'the hostname resolves')
  t.deepEqual(await addresses(FRONT, 'gate'), [BOTH], 'a dnsrr service resolves to its tasks')
  t.deepEqual(await addresses(BOTH, 'web'), ['10.96.0.3'])
  t.deepEqual(await addresses(BOTH, 'store'), ['10.96.0.5'])
  for (const [from, name] of [
    [FRONT, 'store'],
    [BACK, 'web'],
    [NO_NETWORK, 'web'],
    [FRONT, 'tasks.nothing'],
  ] as const) {
    t.is(rcode(await sendQuery(fixture, from, { name })), 'NXDOMAIN', `${name} from ${from}`)
  }
  t.is(rcode(await sendQuery(fixture, '127.0.0.99', { name: 'web' })), 'REFUSED')
})

test('a known name has only address records, and addresses resolve back to names', async (t) => {
  const fixture = await start(t)
  const text = await sendQuery(fixture, FRONT, { name: 'web', type: 'TXT' })
  t.is(rcode(text), 'NOERROR')
  t.deepEqual(data(text), [])
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'web', type: 'AAAA' })), ['fd00::a60:3'])
  const inBack = await sendQuery(fixture, BACK, { name: 'store', type: 'AAAA' })
  t.deepEqual(
    [rcode(inBack), data(inBack)],
    ['NOERROR', []],
    'a network without IPv6 has no AAAA records',
  )
  const digits = Buffer.from(addressBytes('fd00::a60:3')).toString('hex').split('')
  const ipv6Name = `${digits.toReversed().join('.')}.ip6.arpa`
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: ipv6Name, type: 'PTR' })), ['web.front'])
  const reverse = (address: string): string =>
    `${address.split('.').toReversed().join('.')}.in-addr.arpa`
  const pointer = await sendQuery(fixture, FRONT, { name: reverse(FRONT), type: 'PTR' })
  t.deepEqual(data(pointer), ['web.1.web-task-0001.front'])
})

test('without virtual addresses, a service name resolves to its tasks', async (t) => {
  const fixture = await start(t, { virtual: false })
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'web' })), [FRONT])
})

test('a stopping task disappears from the very next response', async (t) => {
  const fixture = await start(t)
  const { store } = fixture
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'tasks.web' })), [FRONT])
  const action = { type: 'desireTask', id: 'web-task-0001', desiredState: 'shutdown' } as const
  writeTo(store, action)
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'tasks.web' })), [])
  t.deepEqual(
    data(await sendQuery(fixture, FRONT, { name: 'web' })),
    ['10.96.0.3'],
    'the service name still resolves',
  )
})

test('an unhealthy task is no longer returned', async (t) => {
  const fixture = await start(t)
  const { store } = fixture
  const task = store.get('tasks', 'web-task-0001')
  if (task === undefined) throw new Error('no task')
  const status = { ...task.status, health: 'unhealthy' } as const
  const action = { type: 'observeTask', id: task.id, nodeId: task.nodeId, status } as const
  writeTo(store, action)
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'tasks.web' })), [])
})

test('external names are forwarded, cached, and served stale when upstream is down', async (t) => {
  const fixture = await start(t)
  const server = await startUpstream(t, (name) => [{ type: 'A', name, ttl: 1, data: '192.0.2.1' }])
  fixture.servers.push(server.address)
  const name = 'example.org'
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name })), ['192.0.2.1'])
  t.deepEqual(data(await sendQuery(fixture, NO_NETWORK, { name })), ['192.0.2.1'])
  t.is(server.queries, 1, 'the second query is answered from the cache')
  t.is(
    rcode(await sendQuery(fixture, BACK, { name })),
    'NXDOMAIN',
    'internal networks cannot resolve external names',
  )
  fixture.advance(1_100)
  server.close()
  t.deepEqual(
    data(await sendQuery(fixture, FRONT, { name })),
    ['192.0.2.1'],
    'the stale response is served',
  )
  t.is(rcode(await sendQuery(fixture, FRONT, { name: 'other.org' })), 'SERVFAIL')
})

test("a task's own name servers replace the node's, and their answers are not shared", async (t) => {
  const fixture = await start(t)
  const startServer = (address: string): ReturnType<typeof startUpstream> =>
    startUpstream(t, (name) => [{ type: 'A', name, ttl: 60, data: address }])
  const [host, custom] = [await startServer('192.0.2.1'), await startServer('192.0.2.2')]
  fixture.servers.push(host.address)
  const spec = { ContainerSpec: { Image: 'web:1', DNSConfig: { Nameservers: [custom.address] } } }
  const object = taskDraft('custom-dns', { nodeId: 'here', address: CUSTOM_DNS, spec })
  writeTo(fixture.store, { type: 'create', table: 'tasks', object })
  const name = 'example.org'
  t.deepEqual(data(await sendQuery(fixture, CUSTOM_DNS, { name })), ['192.0.2.2'])
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name })), ['192.0.2.1'])
  t.deepEqual(
    data(await sendQuery(fixture, CUSTOM_DNS, { name })),
    ['192.0.2.2'],
    'the cache keeps them apart too',
  )
  t.deepEqual([host.queries, custom.queries], [1, 1])
})

test('a task on an internal network uses only the name servers on that network', async (t) => {
  const store = createStore()
  const ContainerSpec = {
    Image: 'web:1',
    DNSConfig: { Nameservers: ['192.0.2.53', '10.96.0.9'] },
  }
  const networks = [{ networkId: 'back', aliases: [] }]
  const object = taskDraft('inside', {
    nodeId: 'here',
    address: CUSTOM_DNS,
    networks,
    spec: { ContainerSpec },
  })
  writeTo(store, { type: 'create', table: 'tasks', object })
  const sources = { store, slices: new TimeSlices(systemClock) }
  const names = new Names(sources, { nodeId: 'here', hasVirtualAddresses: true, routed: true })
  await names.refresh()
  t.like(names.callerAt(CUSTOM_DNS), { outside: true, servers: ['10.96.0.9'] })
  t.like(names.callerAt(BACK), { outside: false })
})

test('a long response is truncated over UDP and complete over TCP', async (t) => {
  const fixture = await start(t)
  const many = Array.from({ length: 200 }, (_, i) => `192.0.2.${i}`)
  const server = await startUpstream(t, (name) =>
    many.map((address) => ({ type: 'A', name, ttl: 60, data: address })),
  )
  fixture.servers.push(server.address)
  const truncated = await sendQuery(fixture, FRONT, { name: 'many.org' })
  t.true(truncated.flag_tc)
  t.true(data(truncated).length < 30)
  t.deepEqual(data(await sendStreamQuery(fixture, FRONT, { name: 'many.org' })), many)
})

test('a server that gives no valid response is skipped', async (t) => {
  const fixture = await start(t)
  const spoofer = await openSocket(t, '127.0.0.1')
  spoofer.on('message', (bytes, from) => {
    const query = decode(bytes)
    const wrong = { ...query, type: 'response' as const, id: ((query.id ?? 0) + 1) % 65_536 }
    spoofer.send(encode({ ...wrong, additionals: [] }), from.port, from.address)
  })
  const server = await startUpstream(t, (name) => [{ type: 'A', name, ttl: 1, data: '192.0.2.7' }])
  fixture.servers.push(`127.0.0.1#${spoofer.address().port}`, server.address)
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'example.org' })), ['192.0.2.7'])
})

test('closing the resolver drops the queries that are waiting for upstream', async (t) => {
  const fixture = await start(t)
  const silent = await openSocket(t, '127.0.0.1')
  fixture.servers.push(`127.0.0.1#${silent.address().port}`)
  const client = await openSocket(t, FRONT)
  const query = encode({ type: 'query', id: 9, questions: [{ name: 'example.org', type: 'A' }] })
  client.send(query, fixture.port, '127.0.0.1')
  await once(silent, 'message')
  await fixture.close()
  // A response from the resolver would arrive before this marker.
  silent.send('marker', client.address().port, FRONT)
  const [first] = (await once(client, 'message')) as [Buffer]
  t.is(first.toString(), 'marker')
})

test('failing servers are skipped, and a stale response is preferred to a failure', async (t) => {
  const fixture = await start(t)
  const failing = await startUpstream(t, () => [], { rcode: 2 })
  const refusing = await startUpstream(t, () => [], { rcode: 5 })
  const withoutEdns = await startUpstream(
    t,
    (name) => [{ type: 'A', name, ttl: 0, data: '192.0.2.8' }],
    {
      isWithoutEdns: true,
    },
  )
  fixture.servers.push(failing.address, refusing.address, withoutEdns.address)
  const name = 'example.org'
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name })), ['192.0.2.8'])
  t.is(withoutEdns.queries, 2, 'the query is retried without EDNS')
  fixture.servers.pop()
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name })), ['192.0.2.8'])
  t.is(rcode(await sendQuery(fixture, FRONT, { name: 'other.org' })), 'SERVFAIL')
  t.is(failing.queries, 3, 'the failing server is tried once per query')
})

test('names that only look like service names are forwarded', async (t) => {
  const fixture = await start(t)
  const server = await startUpstream(t, (name) => [{ type: 'A', name, ttl: 9, data: '192.0.2.5' }])
  fixture.servers.push(server.address)
  for (const name of ['printer', 'tasks.org', 'peers.example.com', 'tasks.a.back', 'a.b.front'])
    t.deepEqual(data(await sendQuery(fixture, FRONT, { name })), ['192.0.2.5'], name)
  t.is(rcode(await sendQuery(fixture, FRONT, { name: 'tasks.nothing.front' })), 'NXDOMAIN')
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'web.front' })), ['10.96.0.3'])
})

test('DNSSEC flags are passed to the upstream server and back to the client', async (t) => {
  const fixture = await start(t)
  const server = await startUpstream(
    t,
    (name) => [{ type: 'A', name, ttl: 9, data: '192.0.2.5' }],
    {
      flags: FLAGS.authentic,
    },
  )
  fixture.servers.push(server.address)
  const flags = FLAGS.authentic | FLAGS.checkingDisabled
  const options = { flags, additionals: [edns(true)] }
  const answer = await sendQuery(fixture, FRONT, { name: 'example.org' }, options)
  t.true(answer.flag_ad && answer.flag_cd)
  t.like(answer.additionals?.[0], { type: 'OPT', flag_do: true })
  const query = server.last
  t.true(query?.flag_ad === true && query.flag_cd)
  t.like(query?.additionals?.[0], { type: 'OPT', flag_do: true })
  const plain = await sendQuery(fixture, FRONT, { name: 'example.org' })
  t.false(plain.flag_ad || plain.flag_cd)
  t.deepEqual(plain.additionals, [])
  t.is(server.queries, 2, 'different flags are cached separately')
})

test('the addresses of 30 tasks fit in a 512-byte datagram', (t) => {
  const name = 'tasks.web'
  const answers = Array.from({ length: 30 }, (_, i): Answer => {
    return { type: 'A', name, ttl: 1, data: `192.0.2.${i}` }
  })
  answers.push({ type: 'CNAME', name: 'a.org', ttl: 1, data: 'b.org' })
  answers.push({ type: 'A', name: 'b.org', ttl: 1, data: '192.0.2.99' })
  answers.push({ type: 'TXT', name: 'b.org', ttl: 1, data: 'b.org' })
  const packet: Packet = { type: 'response', id: 1, questions: [{ type: 'A', name }], answers }
  const uncompressed = encode({ ...packet, additionals: [edns(false)] })
  t.deepEqual(decode(compressNames(uncompressed)), decode(uncompressed))
  t.true(compressNames(encode({ ...packet, answers: answers.slice(0, 30) })).length <= 512)
})

test('the resolver survives arbitrary input', async (t) => {
  const fixture = await start(t)
  const socket = await openSocket(t, FRONT)
  const valid = encode({ type: 'query', id: 1, questions: [{ name: 'web', type: 'A' }] })
  const junk = fc.oneof(
    fc.uint8Array({ maxLength: 300 }),
    fc.array(fc.tuple(fc.nat(valid.length - 1), fc.nat(255)), { maxLength: 6 }).map((edits) => {
      const bytes = Uint8Array.from(valid)
      for (const [at, value] of edits) bytes[at] = value
      return bytes
    }),
  )
  for (const [i, bytes] of (await fc.sample(junk, { numRuns: 500, seed: 11 })).entries()) {
    socket.send(bytes, fixture.port)
    // Pace the sends so that the socket's buffer does not overflow.
    if (i % 20 === 0) await sendQuery(fixture, FRONT, { name: 'web' })
  }
  t.deepEqual(data(await sendQuery(fixture, FRONT, { name: 'web' })), ['10.96.0.3'])
})

test('the service retries until it can listen, and then answers queries', async (t) => {
  const store = createStore()
  // On 127.0.0.1, a connection of another test may be using the TCP port with the same number.
  const host = '127.0.53.1'
  const blocker = createSocket('udp4')
  blocker.bind({ address: host, port: 0 })
  await once(blocker, 'listening')
  const { port } = blocker.address()
  const timerCallbacks: (() => void)[] = []
  const clock = {
    ...systemClock,
    after(delayMs: number, callback: () => void) {
      if (delayMs !== LISTEN_RETRY_MS) return systemClock.after(delayMs, callback)
      timerCallbacks.push(callback)
      return { cancel: () => void timerCallbacks.splice(0) }
    },
  }
  const custom = store.find('tasks', 'nodeId', 'here')
  const ownTasks = { tasks: () => custom, onChange: () => () => {} }
  const random = seededRandom(1)
  const service = new DnsService(
    { store, ownTasks, clock, random, log: silentLogger },
    { nodeId: 'here', hasVirtualAddresses: true, routed: true, port },
  )
  t.teardown(() => service.close({ permanently: true }))
  await service.listen(host)
  t.is(service.address, undefined)
  t.regex(service.problems.join(), /cannot listen/)
  blocker.close()
  await once(blocker, 'close')
  timerCallbacks.splice(0)[0]?.()
  await service.listen(host)
  t.is(service.address, host)
  t.deepEqual(service.problems, [])
  t.deepEqual(data(await sendQuery({ host, port }, FRONT, { name: 'web' })), ['10.96.0.3'])
  const remove = { type: 'remove', table: 'services', id: 'web' } as const
  writeTo(store, remove)
  t.is(rcode(await sendQuery({ host, port }, FRONT, { name: 'web' })), 'NXDOMAIN')
})

test("the host's servers include those on loopback, even for the very first queries", async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-dns-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const path = join(directory, 'resolv.conf')
  await writeFile(
    path,
    'search a.b\nnameserver 127.0.0.53\n nameserver  ::1\n#nameserver 1.1.1.1\n',
  )
  const file = new ResolvConf(systemClock, path)
  for (const servers of await Promise.all([file.servers(), file.servers()]))
    t.deepEqual(servers, ['127.0.0.53', '::1'])
})
