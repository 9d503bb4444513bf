/**
 * What every driver of the load balancer port must do, as tests that its own test file runs. All
 * peers are real sockets: on loopback, or for drivers of the kernel in network namespaces around
 * the one it programs. A driver gets a fresh instance for each case.
 */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Socket } from 'node:net'
import { until } from '../../base/testing/until.ts'
import type { ConditionalTest } from '../../base/testing/needs.ts'
import { at } from '../../base/assert.ts'
import {
  LOOPBACK,
  LOOPBACK_STAGE,
  TestClient,
  ask,
  census,
  datagramClient,
  freePort,
  pause,
  stalled,
  udpBackend,
} from './conformance-peers.ts'
import type { Stage } from './conformance-peers.ts'
import {
  ARRIVAL_MS,
  behindOnePort,
  load,
  placeAt,
  serverAt,
  startAt,
  untilClosed,
} from './conformance-fixture.ts'
import type { Case } from './conformance-fixture.ts'
import type { Backend, LoadBalancer } from '../ports.ts'

/** A stage that is made before the tests run. */
interface StageSource {
  readonly driver: Stage['driver']
  readonly stage: () => Stage
  /** What titles end with, where a driver passes the suite twice. */
  readonly suffix?: string
}

/** Time in which a client's first packet is sent. */
const FIRST_PACKET_MS = 300

const ON_LOOPBACK: StageSource = { driver: 'sockets', stage: () => LOOPBACK_STAGE }

/**
 * Registers the suite. `make` gives a driver that balances nothing yet, or what the case before
 * wanted.
 */
export function testLoadBalancer(
  test: Pick<ConditionalTest, 'serial'>,
  make: () => Promise<LoadBalancer>,
  { driver, stage, suffix = '' }: StageSource = ON_LOOPBACK,
): void {
  for (const { title, run } of casesOf(driver)) {
    test.serial(`${title}${suffix}`, async (t) => {
      const balancer = await make()
      t.teardown(() => balancer.close())
      await run(t, { balancer, stage: stage() })
    })
  }
}

/** The titles that {@link testLoadBalancer} registers, for who runs the suite elsewhere. */
export function conformanceTitles({ driver, suffix = '' }: Omit<StageSource, 'stage'>): string[] {
  return casesOf(driver).map(({ title }) => `${title}${suffix}`)
}

function casesOf(driver: Stage['driver']): readonly Case[] {
  return CASES.filter(({ only }) => only === undefined || only === driver)
}

const CASES: readonly Case[] = [
  {
    title: 'connections are spread evenly over the replicas',
    async run(t, scene) {
      const { port } = await behindOnePort(t, scene, ['a', 'b', 'c'])
      // A kernel picks at random: a third of 150 is below 22 once in 5 million runs.
      const answers = await census(port, 150, scene.stage.clients)
      t.deepEqual([...answers.keys()].toSorted(), ['a', 'b', 'c'])
      for (const count of answers.values()) t.true(count >= 22, `${count} of 150`)
    },
  },
  {
    title: 'a dropped replica gets no connection from the very call and loses those it has',
    async run(t, scene) {
      const { port, peers, set } = await behindOnePort(t, scene, ['a', 'b'])
      const from = scene.stage.clients
      const clients = await Promise.all(
        Array.from({ length: 24 }, () => TestClient.open(port, { from })),
      )
      const names = await Promise.all(clients.map((client) => client.ask()))
      t.true(names.includes('b'))
      const applied = set(peers.slice(0, 1).map((peer) => peer.backend()))
      if (scene.stage.driver === 'kernel') await applied
      t.deepEqual(await census(port, 20, from), new Map([['a', 20]]))
      await applied
      for (const [i, client] of clients.entries()) {
        if (names[i] === 'a') t.is(await client.ask(), 'a')
        else await untilClosed(scene, client)
      }
      for (const client of clients) client.socket.destroy()
    },
  },
  {
    title: 'a replica drained before it is dropped fails no request under load',
    async run(t, scene) {
      const { port, peers, set } = await behindOnePort(t, scene, ['a', 'b', 'c'])
      const clients = load(scene, port, 8)
      for (let round = 0; round < 5; round += 1) {
        for (const leaving of peers) {
          await set(peers.map((peer) => peer.backend(peer === leaving ? 0 : 1)))
          if (scene.stage.driver === 'kernel') await pause(ARRIVAL_MS)
          await until(() => leaving.sockets.size === 0, 'it is drained')
          await set(peers.filter((peer) => peer !== leaving).map((peer) => peer.backend()))
          await clients.more(8)
          await set(peers.map((peer) => peer.backend()))
        }
      }
      t.deepEqual(await clients.stop(), [])
    },
  },
  {
    title: 'a draining replica keeps its connections and gets no new one',
    async run(t, scene) {
      const { port, peers, set } = await behindOnePort(t, scene, ['a'])
      const from = scene.stage.clients
      const old = await TestClient.open(port, { from })
      t.is(await old.ask(), 'a')
      await set(peers.map((peer) => peer.backend(0)))
      await t.throwsAsync(ask(port, from))
      t.is(await old.ask(), 'a')
      old.socket.destroy()
    },
  },
  {
    only: 'kernel',
    title: 'what a lost replica never answered finds another, what it answered stays',
    async run(t, scene) {
      const from = scene.stage.clients
      const peers = await Promise.all(['old', 'new'].map((name, i) => startAt(scene, i, name)))
      t.teardown(() => peers.forEach((peer) => peer.stop()))
      const port = await freePort()
      const set = (...backends: Backend[]): Promise<unknown> =>
        scene.balancer.apply([serverAt(scene, port, backends)])
      const [old, fresh] = [at(peers, 0).backend(), at(peers, 1).backend()]
      const silent = { ...old, taskId: 'silent', address: scene.stage.silentAddress ?? '' }
      const lost = { weight: 0, lost: true }
      await set(old)
      const kept = await TestClient.open(port, { from })
      t.is(await kept.ask(), 'old')
      await set({ ...old, weight: 0 }, silent)
      const pending = ask(port, from)
      await pause(FIRST_PACKET_MS)
      await set({ ...old, ...lost }, { ...silent, ...lost }, fresh)
      t.is(await pending, 'new')
      t.is(await kept.ask(), 'old')
      kept.socket.destroy()
    },
  },
  {
    title: 'a port without replicas refuses at once and works when one comes',
    async run(t, scene) {
      const { port, peers, set } = await behindOnePort(t, scene, ['a'])
      await set([])
      await t.throwsAsync(ask(port, scene.stage.clients))
      await set(peers.map((peer) => peer.backend()))
      t.is(await ask(port, scene.stage.clients), 'a')
    },
  },
  {
    title: 'a change makes so what changed, and leaves all else as it is',
    async run(t, scene) {
      const { port, peers } = await behindOnePort(t, scene, ['a', 'b'])
      const { balancer } = scene
      const from = scene.stage.clients
      const other = await freePort()
      const only = (index: number): Backend[] => [at(peers, index).backend()]
      const set = [serverAt(scene, other, only(1))]
      t.deepEqual(await balancer.change({ set, removed: [] }), [])
      t.deepEqual(await census(other, 4, from), new Map([['b', 4]]))
      t.is((await census(port, 30, from)).size, 2)
      await balancer.change({ set: [serverAt(scene, port, only(0))], removed: [] })
      t.deepEqual(await census(port, 10, from), new Map([['a', 10]]))
      const kept = await TestClient.open(port, { from })
      t.is(await kept.ask(), 'a')
      await balancer.change({ set: [], removed: [serverAt(scene, other, []).id] })
      await t.throwsAsync(ask(other, from))
      t.is(await kept.ask(), 'a')
      kept.socket.destroy()
      await balancer.apply([serverAt(scene, other, only(0))])
      await t.throwsAsync(ask(port, from))
      t.is(await ask(other, from), 'a')
    },
  },
  {
    title: 'end of stream passes each way alone',
    async run(t, scene) {
      let received = 0
      const peer = await startAt(scene, 0, 'a', (socket: Socket) => {
        socket.on('data', (chunk: Buffer) => {
          received += chunk.length
        })
        socket.end('early\n')
      })
      const late = await startAt(scene, 1, 'b', (socket: Socket) => {
        let size = 0
        socket.on('data', (chunk: Buffer) => {
          size += chunk.length
        })
        socket.on('end', () => socket.end(`${size}\n`))
      })
      t.teardown(() => [peer, late].forEach((each) => each.stop()))
      const from = scene.stage.clients
      const ports = [await freePort(), await freePort()] as const
      await scene.balancer.apply([
        serverAt(scene, ports[0], [peer.backend()]),
        serverAt(scene, ports[1], [late.backend()]),
      ])
      const first = await TestClient.open(ports[0], { from })
      await until(() => first.ended, 'the replica ended first')
      first.socket.end(Buffer.alloc(100_000))
      await until(() => received === 100_000, 'the rest arrived')
      const second = await TestClient.open(ports[1], { from })
      second.socket.end(Buffer.alloc(200_000))
      await until(() => second.text === '200000\n', 'the answer after the end')
      await until(() => first.closed && second.closed, 'both are closed')
      t.pass()
    },
  },
  {
    title: 'a slow reader stops the writer and still gets every byte',
    async run(t, scene) {
      const total = 64 * 1024 * 1024
      const chunk = Buffer.alloc(64 * 1024)
      let written = 0
      const peer = await startAt(scene, 0, 'a', (socket: Socket) => {
        const next = (): void => {
          if (written >= total) socket.end()
          else socket.write(chunk, next)
          written += chunk.length
        }
        next()
      })
      t.teardown(() => peer.stop())
      const port = await freePort()
      await scene.balancer.apply([serverAt(scene, port, [peer.backend()])])
      const client = await TestClient.open(port, { read: false, from: scene.stage.clients })
      const stalledAt = await stalled(() => written)
      t.true(stalledAt < 24 * 1024 * 1024, `${stalledAt} bytes are under way`)
      let received = 0
      client.socket.on('data', (bytes: Buffer) => {
        received += bytes.length
      })
      await until(() => received === total, 'everything arrived')
      client.socket.destroy()
    },
  },
  {
    title: '1000 idle connections stay open and all answer',
    async run(t, scene) {
      const { port, peers } = await behindOnePort(t, scene, ['a', 'b'])
      const clients: TestClient[] = []
      for (let batch = 0; batch < 20; batch += 1) {
        const opened = await Promise.all(
          Array.from({ length: 50 }, () => TestClient.open(port, { from: scene.stage.clients })),
        )
        clients.push(...opened)
      }
      const connected = (): number => peers.reduce((sum, peer) => sum + peer.sockets.size, 0)
      await until(() => connected() === 1_000, 'all reached a replica')
      await pause(500)
      const answers = await Promise.all(clients.map((client) => client.ask()))
      t.is(answers.length, 1_000)
      for (const client of clients) client.socket.destroy()
      await until(() => connected() === 0, 'all are closed behind the balancer')
    },
  },
  {
    only: 'sockets',
    title: 'a port that another program has is a fault of its server alone, and is taken when free',
    async run(t, scene) {
      const peer = await startAt(scene, 0, 'a')
      t.teardown(() => peer.stop())
      const { listenAddress, clients } = scene.stage
      const occupant = createServer().listen(0, listenAddress)
      await once(occupant, 'listening')
      const address = occupant.address()
      const taken = typeof address === 'object' && address !== null ? address.port : 0
      const free = await freePort()
      const wanted = [taken, free].map((port) => serverAt(scene, port, [peer.backend()]))
      const faults = await scene.balancer.apply(wanted)
      t.deepEqual(
        faults.map((fault) => fault.id),
        [`service/tcp/${taken}`],
      )
      t.is(await ask(free, clients), 'a')
      occupant.close()
      await once(occupant, 'close')
      t.deepEqual(await scene.balancer.apply(wanted), [])
      t.is(await ask(taken, clients), 'a')
    },
  },
  {
    title: 'a server that is wanted no more frees its port and drops its connections',
    async run(t, scene) {
      const { port } = await behindOnePort(t, scene, ['a'])
      const from = scene.stage.clients
      const client = await TestClient.open(port, { from })
      t.is(await client.ask(), 'a')
      await scene.balancer.apply([])
      await untilClosed(scene, client)
      await t.throwsAsync(ask(port, from))
      const next = createServer().listen(port, LOOPBACK)
      await once(next, 'listening')
      next.close()
      t.pass()
    },
  },
  {
    title: 'with affinity a client comes back to its replica, and clients are spread',
    async run(t, scene) {
      const { port, peers } = await behindOnePort(t, scene, ['a', 'b'])
      const server = serverAt(
        scene,
        port,
        peers.map((peer) => peer.backend()),
      )
      t.deepEqual(await scene.balancer.apply([{ ...server, scheduler: 'mh' }]), [])
      const { clients, neighbours } = scene.stage
      const seen = new Set<string>()
      for (const client of [clients, ...neighbours]) {
        const [only, ...others] = (await census(port, 6, client)).keys()
        t.deepEqual(others, [], `${client.address} is sent to one replica`)
        seen.add(only ?? '')
      }
      // One in 32,000 runs sends all of 16 clients to the same, were the choice by chance.
      if (neighbours.length > 0) t.deepEqual([...seen].toSorted(), ['a', 'b'])
    },
  },
  {
    title: 'datagrams find a replica, answers find the client, a dropped replica gets none',
    async run(t, scene) {
      const peers = await Promise.all(
        ['a', 'b'].map((name, index) => udpBackend(name, placeAt(scene.stage, index))),
      )
      t.teardown(() => peers.forEach((peer) => peer.close()))
      const port = await freePort()
      const backends = peers.map((peer) => peer.backend)
      t.deepEqual(await scene.balancer.apply([serverAt(scene, port, backends, 'udp')]), [])
      const clients = await Promise.all(
        Array.from({ length: 24 }, () => datagramClient(port, scene.stage.clients)),
      )
      t.teardown(() => clients.forEach((client) => client.close()))
      const first = await Promise.all(clients.map((client) => client.ask('1')))
      t.deepEqual([...new Set(first)].toSorted(), ['a 1', 'b 1'])
      const again = await Promise.all(clients.map((client) => client.ask('1')))
      t.deepEqual(again, first)
      await scene.balancer.apply([serverAt(scene, port, backends.slice(1), 'udp')])
      const after = await Promise.all(clients.map((client) => client.ask('2')))
      t.deepEqual([...new Set(after)], ['b 2'])
    },
  },
]
