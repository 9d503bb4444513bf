/**
 * The conformance suite that every load balancer driver runs from its own test file. All peers are
 * real sockets, either on loopback or, for kernel drivers, in network namespaces connected to the
 * namespace that the driver programs. Each case gets a fresh driver instance.
 */
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { until } from '../../base/testing/until.ts'
import type { ConditionalTest } from '../../base/testing/needs.ts'
import { at } from '../../base/assert.ts'
import {
  LOOPBACK,
  LOOPBACK_TOPOLOGY,
  TestClient,
  requestOnce,
  countResponses,
  datagramClient,
  freePort,
  pause,
  untilStalled,
  udpBackend,
  type Topology,
} from './conformance-peers.ts'
import {
  IN_FLIGHT_GRACE_MS,
  publishBackends,
  startLoad,
  backendHost,
  buildServer,
  startBackend,
  untilClosed,
  type Case,
} from './conformance-fixture.ts'
import type { Backend, LoadBalancer } from '../interfaces.ts'

/** Provides a topology that is set up before the tests run. */
interface TopologySource {
  readonly driver: Topology['driver']
  readonly topology: () => Topology
  /** Suffix for the test titles, for drivers that run the suite twice. */
  readonly suffix?: string
}

/** Time allowed for a client to send its first packet. */
const FIRST_PACKET_MS = 300

const ON_LOOPBACK: TopologySource = { driver: 'sockets', topology: () => LOOPBACK_TOPOLOGY }

/**
 * Registers the suite. `create` returns a driver that is empty or has the previous case's state.
 */
export function testLoadBalancer(
  test: Pick<ConditionalTest, 'serial'>,
  create: () => Promise<LoadBalancer>,
  { driver, topology, suffix = '' }: TopologySource = ON_LOOPBACK,
): void {
  for (const { title, run } of casesFor(driver)) {
    test.serial(`${title}${suffix}`, async (t) => {
      const balancer = await create()
      t.teardown(() => balancer.close())
      await run(t, { balancer, topology: topology() })
    })
  }
}

/** Returns the titles that {@link testLoadBalancer} registers, for running the suite elsewhere. */
export function conformanceTitles({
  driver,
  suffix = '',
}: Omit<TopologySource, 'topology'>): string[] {
  return casesFor(driver).map(({ title }) => `${title}${suffix}`)
}

function casesFor(driver: Topology['driver']): readonly Case[] {
  return CASES.filter(({ only }) => only === undefined || only === driver)
}

const CASES: readonly Case[] = [
  {
    title: 'connections are spread evenly over the replicas',
    async run(t, fixture) {
      const { port } = await publishBackends(t, fixture, ['a', 'b', 'c'])
      // Kernel drivers pick at random. A backend gets fewer than 22 of 150 connections once in 5
      // million runs.
      const responses = await countResponses(port, 150, fixture.topology.clients)
      t.deepEqual([...responses.keys()].toSorted(), ['a', 'b', 'c'])
      for (const count of responses.values()) t.true(count >= 22, `${count} of 150`)
    },
  },
  {
    title: 'a removed replica immediately gets no new connections and loses its existing ones',
    async run(t, fixture) {
      const { port, peers, set } = await publishBackends(t, fixture, ['a', 'b'])
      const from = fixture.topology.clients
      const clients = await Promise.all(
        Array.from({ length: 24 }, () => TestClient.open(port, { from })),
      )
      const names = await Promise.all(clients.map((client) => client.request()))
      t.true(names.includes('b'))
      const applied = set(peers.slice(0, 1).map((peer) => peer.backend()))
      if (fixture.topology.driver === 'kernel') await applied
      t.deepEqual(await countResponses(port, 20, from), new Map([['a', 20]]))
      await applied
      for (const [i, client] of clients.entries()) {
        if (names[i] === 'a') t.is(await client.request(), 'a')
        else await untilClosed(fixture, client)
      }
      for (const client of clients) client.socket.destroy()
    },
  },
  {
    title: 'draining a replica before removing it fails no requests under load',
    async run(t, fixture) {
      const { port, peers, set } = await publishBackends(t, fixture, ['a', 'b', 'c'])
      const clients = startLoad(fixture, port, 8)
      for (let round = 0; round < 5; round += 1) {
        for (const leaving of peers) {
          await set(peers.map((peer) => peer.backend(peer === leaving ? 0 : 1)))
          if (fixture.topology.driver === 'kernel') await pause(IN_FLIGHT_GRACE_MS)
          await until('the replica is drained', () => leaving.sockets.size === 0)
          await set(peers.filter((peer) => peer !== leaving).map((peer) => peer.backend()))
          await clients.more(8)
          await set(peers.map((peer) => peer.backend()))
        }
      }
      t.deepEqual(await clients.stop(), [])
    },
  },
  {
    title: 'a draining replica keeps its connections and gets no new ones',
    async run(t, fixture) {
      const { port, peers, set } = await publishBackends(t, fixture, ['a'])
      const from = fixture.topology.clients
      const old = await TestClient.open(port, { from })
      t.is(await old.request(), 'a')
      await set(peers.map((peer) => peer.backend(0)))
      await t.throwsAsync(requestOnce(port, from))
      t.is(await old.request(), 'a')
      old.socket.destroy()
    },
  },
  {
    only: 'kernel',
    title: 'unanswered connections to a lost replica move to another, and established ones stay',
    async run(t, fixture) {
      const from = fixture.topology.clients
      const peers = await Promise.all(
        ['old', 'new'].map((name, i) => startBackend(fixture, i, name)),
      )
      t.teardown(() => peers.forEach((peer) => peer.stop()))
      const port = await freePort()
      const set = (...backends: Backend[]): Promise<unknown> =>
        fixture.balancer.apply([buildServer(fixture, port, backends)])
      const [old, fresh] = [at(peers, 0).backend(), at(peers, 1).backend()]
      const silent = { ...old, taskId: 'silent', address: fixture.topology.silentAddress ?? '' }
      const lost = { weight: 0, lost: true }
      await set(old)
      const established = await TestClient.open(port, { from })
      t.is(await established.request(), 'old')
      await set({ ...old, weight: 0 }, silent)
      const pending = requestOnce(port, from)
      await pause(FIRST_PACKET_MS)
      await set({ ...old, ...lost }, { ...silent, ...lost }, fresh)
      t.is(await pending, 'new')
      t.is(await established.request(), 'old')
      established.socket.destroy()
    },
  },
  {
    title: 'a port without replicas refuses connections, and works once a replica is added',
    async run(t, fixture) {
      const { port, peers, set } = await publishBackends(t, fixture, ['a'])
      await set([])
      await t.throwsAsync(requestOnce(port, fixture.topology.clients))
      await set(peers.map((peer) => peer.backend()))
      t.is(await requestOnce(port, fixture.topology.clients), 'a')
    },
  },
  {
    title: 'an incremental change affects only the servers that it names',
    async run(t, fixture) {
      const { port, peers } = await publishBackends(t, fixture, ['a', 'b'])
      const { balancer } = fixture
      const from = fixture.topology.clients
      const other = await freePort()
      const only = (index: number): Backend[] => [at(peers, index).backend()]
      const set = [buildServer(fixture, other, only(1))]
      t.deepEqual(await balancer.change({ set, removed: [] }), [])
      t.deepEqual(await countResponses(other, 4, from), new Map([['b', 4]]))
      t.is((await countResponses(port, 30, from)).size, 2)
      await balancer.change({ set: [buildServer(fixture, port, only(0))], removed: [] })
      t.deepEqual(await countResponses(port, 10, from), new Map([['a', 10]]))
      const established = await TestClient.open(port, { from })
      t.is(await established.request(), 'a')
      await balancer.change({ set: [], removed: [buildServer(fixture, other, []).id] })
      await t.throwsAsync(requestOnce(other, from))
      t.is(await established.request(), 'a')
      established.socket.destroy()
      await balancer.apply([buildServer(fixture, other, only(0))])
      await t.throwsAsync(requestOnce(port, from))
      t.is(await requestOnce(other, from), 'a')
    },
  },
  {
    title: 'half-close is propagated in each direction',
    async run(t, fixture) {
      let received = 0
      const peer = await startBackend(fixture, 0, 'a', (socket: Socket) => {
        socket.on('data', (chunk: Buffer) => {
          received += chunk.length
        })
        socket.end('early\n')
      })
      const lateCloser = await startBackend(fixture, 1, 'b', (socket: Socket) => {
        let size = 0
        socket.on('data', (chunk: Buffer) => {
          size += chunk.length
        })
        socket.on('end', () => socket.end(`${size}\n`))
      })
      t.teardown(() => [peer, lateCloser].forEach((each) => each.stop()))
      const from = fixture.topology.clients
      const ports = [await freePort(), await freePort()] as const
      await fixture.balancer.apply([
        buildServer(fixture, ports[0], [peer.backend()]),
        buildServer(fixture, ports[1], [lateCloser.backend()]),
      ])
      const first = await TestClient.open(ports[0], { from })
      await until('the replica half-closes', () => first.ended)
      first.socket.end(Buffer.alloc(100_000))
      await until('the remaining data arrives', () => received === 100_000)
      const second = await TestClient.open(ports[1], { from })
      second.socket.end(Buffer.alloc(200_000))
      await until('the response arrives after the half-close', () => second.text === '200000\n')
      await until('both are closed', () => first.closed && second.closed)
      t.pass()
    },
  },
  {
    title: 'a slow reader applies backpressure and still gets every byte',
    async run(t, fixture) {
      const total = 64 * 1024 * 1024
      const chunk = Buffer.alloc(64 * 1024)
      let written = 0
      const peer = await startBackend(fixture, 0, 'a', (socket: Socket) => {
        const next = (): void => {
          if (written >= total) socket.end()
          else socket.write(chunk, next)
          written += chunk.length
        }
        next()
      })
      t.teardown(() => peer.stop())
      const port = await freePort()
      await fixture.balancer.apply([buildServer(fixture, port, [peer.backend()])])
      const client = await TestClient.open(port, { read: false, from: fixture.topology.clients })
      const stalledAt = await untilStalled(() => written)
      t.true(stalledAt < 24 * 1024 * 1024, `${stalledAt} bytes are in flight`)
      let received = 0
      client.socket.on('data', (bytes: Buffer) => {
        received += bytes.length
      })
      await until('all data arrives', () => received === total)
      client.socket.destroy()
    },
  },
  {
    title: '1,000 idle connections stay open and remain usable',
    async run(t, fixture) {
      const { port, peers } = await publishBackends(t, fixture, ['a', 'b'])
      const clients: TestClient[] = []
      for (let batch = 0; batch < 20; batch += 1) {
        const opened = await Promise.all(
          Array.from({ length: 50 }, () =>
            TestClient.open(port, { from: fixture.topology.clients }),
          ),
        )
        clients.push(...opened)
      }
      const connected = (): number => peers.reduce((sum, peer) => sum + peer.sockets.size, 0)
      await until('every connection reaches a replica', () => connected() === 1_000)
      await pause(500)
      const responses = await Promise.all(clients.map((client) => client.request()))
      t.is(responses.length, 1_000)
      for (const client of clients) client.socket.destroy()
      await until('every backend connection is closed', () => connected() === 0)
    },
  },
  {
    only: 'sockets',
    title: 'a port in use by another program fails only its own server, and is bound once free',
    async run(t, fixture) {
      const peer = await startBackend(fixture, 0, 'a')
      t.teardown(() => peer.stop())
      const { listenAddress, clients } = fixture.topology
      const occupant = createServer().listen(0, listenAddress)
      await once(occupant, 'listening')
      const address = occupant.address()
      const occupied = typeof address === 'object' && address !== null ? address.port : 0
      const free = await freePort()
      const desired = [occupied, free].map((port) => buildServer(fixture, port, [peer.backend()]))
      const failures = await fixture.balancer.apply(desired)
      t.deepEqual(
        failures.map((failure) => failure.id),
        [`service/tcp/${occupied}`],
      )
      t.is(await requestOnce(free, clients), 'a')
      occupant.close()
      await once(occupant, 'close')
      t.deepEqual(await fixture.balancer.apply(desired), [])
      t.is(await requestOnce(occupied, clients), 'a')
    },
  },
  {
    title: 'a removed server frees its port and drops its connections',
    async run(t, fixture) {
      const { port } = await publishBackends(t, fixture, ['a'])
      const from = fixture.topology.clients
      const client = await TestClient.open(port, { from })
      t.is(await client.request(), 'a')
      await fixture.balancer.apply([])
      await untilClosed(fixture, client)
      await t.throwsAsync(requestOnce(port, from))
      const next = createServer().listen(port, LOOPBACK)
      await once(next, 'listening')
      next.close()
      t.pass()
    },
  },
  {
    title:
      'with affinity, each client sticks to one replica and clients are spread across replicas',
    async run(t, fixture) {
      const { port, peers } = await publishBackends(t, fixture, ['a', 'b'])
      const server = buildServer(
        fixture,
        port,
        peers.map((peer) => peer.backend()),
      )
      t.deepEqual(await fixture.balancer.apply([{ ...server, scheduler: 'mh' }]), [])
      const { clients, neighbours } = fixture.topology
      const seen = new Set<string>()
      for (const client of [clients, ...neighbours]) {
        const [only, ...others] = (await countResponses(port, 6, client)).keys()
        t.deepEqual(others, [], `${client.address} is sent to one replica`)
        seen.add(only ?? '')
      }
      // A random choice would send all 16 clients to the same replica once in 32,000 runs.
      if (neighbours.length > 0) t.deepEqual([...seen].toSorted(), ['a', 'b'])
    },
  },
  {
    title: 'datagrams reach a replica, replies reach the client, and a removed replica gets none',
    async run(t, fixture) {
      const peers = await Promise.all(
        ['a', 'b'].map((name, index) => udpBackend(name, backendHost(fixture.topology, index))),
      )
      t.teardown(() => peers.forEach((peer) => peer.close()))
      const port = await freePort()
      const backends = peers.map((peer) => peer.backend)
      t.deepEqual(await fixture.balancer.apply([buildServer(fixture, port, backends, 'udp')]), [])
      const clients = await Promise.all(
        Array.from({ length: 24 }, () => datagramClient(port, fixture.topology.clients)),
      )
      t.teardown(() => clients.forEach((client) => client.close()))
      const first = await Promise.all(clients.map((client) => client.request('1')))
      t.deepEqual([...new Set(first)].toSorted(), ['a 1', 'b 1'])
      const again = await Promise.all(clients.map((client) => client.request('1')))
      t.deepEqual(again, first)
      await fixture.balancer.apply([buildServer(fixture, port, backends.slice(1), 'udp')])
      const after = await Promise.all(clients.map((client) => client.request('2')))
      t.deepEqual([...new Set(after)], ['b 2'])
    },
  },
  {
    title: 'a UDP client that began before its port was balanced reaches the replica',
    only: 'kernel',
    async run(t, fixture) {
      const peer = await udpBackend('a', backendHost(fixture.topology, 0))
      t.teardown(() => peer.close())
      const port = await freePort()
      const client = await datagramClient(port, fixture.topology.clients)
      t.teardown(() => client.close())
      for (const round of ['first start', 'restart']) {
        await fixture.balancer.apply([])
        await client.untilRefused()
        await fixture.balancer.apply([buildServer(fixture, port, [peer.backend], 'udp')])
        t.is(await client.request(round), `a ${round}`)
      }
    },
  },
]
