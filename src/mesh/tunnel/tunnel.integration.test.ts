/* Tests tunnels between real meshes whose connections are reset, blackholed and restored. */
import { createHash } from 'node:crypto'
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { systemRandom } from '../../base/random.ts'
import type { MeshHost } from '../mesh.ts'
import { FaultyLinks } from '../testing/faulty-links.ts'
import { rejectionOf, pause } from '../testing/swarm.ts'
import { TUNNELS_PER_PEER_MAX } from './relay.ts'
import { AVOID_MS } from './route-finder.ts'
import { TUNNEL_TIMEOUT_MS } from './tunnels.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'
import { TUNNEL_STREAM } from './path.ts'

const [A, B, C, D] = [0, 1, 2, 3] as const
const MIB = 1024 * 1024

function serveWhoAmI(meshes: readonly MeshHost[]): void {
  for (const mesh of meshes) {
    mesh.handle(unchecked('who'), (body, from) =>
      Promise.resolve({ body, from, me: mesh.self.nodeId }),
    )
  }
}

test.serial(
  'a member without a direct link is reached through a relay and sees the real caller',
  async (t) => {
    await using net = await FaultyLinks.create(3, [[A, C]])
    serveWhoAmI(net.meshes)
    net.join()
    await until(() => net.path(A, C) === B && net.path(C, A) === B)
    t.is(net.path(A, B), 'direct')
    for (const [from, to] of [
      [A, C],
      [C, A],
    ] as const) {
      const response = await net.mesh(from).request(net.id(to), unchecked('who'), from)
      t.deepEqual(response, { body: from, from: net.id(from), me: net.id(to) })
    }
  },
)

test.serial('Raft frames go through a tunnel', async (t) => {
  await using net = await FaultyLinks.create(3, [[A, C]])
  const frames: string[] = []
  net.mesh(C).raft.setReceiver({
    onFrame: (from, body) => frames.push(`${from} ${Buffer.from(body).toString()}`),
    onLost: () => {},
  })
  net.join()
  await until(() => net.path(A, C) === B)
  t.true(net.mesh(A).raft.send(net.id(C), Buffer.from('vote')))
  await until(() => frames.length > 0)
  t.deepEqual(frames, [`${net.id(A)} vote`])
})

test.serial('20 MB reach a slow reader intact, and the writer waits for it', async (t) => {
  await using net = await FaultyLinks.create(3, [[A, C]])
  const received = Promise.withResolvers<string>()
  let readBytes = 0
  const gate = Promise.withResolvers<void>()
  net.mesh(C).handleStream(unchecked('take'), async (_header, stream) => {
    const hash = createHash('sha256')
    for await (const chunk of stream.source) {
      if (readBytes === 0) await gate.promise
      readBytes += chunk.length
      hash.update(chunk)
    }
    received.resolve(hash.digest('hex'))
  })
  net.join()
  await until(() => net.path(A, C) === B)
  const stream = await net.mesh(A).openStream(net.id(C), unchecked('take'), null)
  const block = Buffer.from(systemRandom.bytes(MIB))
  const hash = createHash('sha256')
  let writtenBytes = 0
  const writing = (async () => {
    for (let index = 0; index < 20; index += 1) {
      await stream.write(block)
      hash.update(block)
      writtenBytes += block.length
    }
    await stream.end()
  })()
  await pause(500)
  t.is(
    writtenBytes,
    0,
    'no 1 MiB write completes while the reader is paused, as the credit is 256 KiB',
  )
  gate.resolve()
  await writing
  t.is(await received.promise, hash.digest('hex'))
  t.is(readBytes, 20 * MIB)
})

test.serial('a relay that dies silently is replaced by another', async (t) => {
  await using net = await FaultyLinks.create(4, [[A, C]])
  serveWhoAmI(net.meshes)
  net.join()
  await until(() => net.path(A, C) !== 'none' && net.path(C, A) !== 'none')
  await until(() => net.path(A, B) === 'direct' && net.path(A, D) === 'direct')
  await until(() => net.path(C, B) === 'direct' && net.path(C, D) === 'direct')
  const relay = net.path(A, C) as number
  const other = relay === B ? D : B
  net.setNode(relay, 'blackhole')
  // Until C has noticed too, it may close the new tunnel as a duplicate.
  await until(() => net.path(A, C) === other && net.path(C, A) === other)
  // Both ends may have opened a tunnel, and a request on the one that is then closed fails.
  let response: unknown
  await until('an answer', async () => {
    const request = net.mesh(A).request(net.id(C), unchecked('who'), 1)
    response = await request.catch((error: unknown) => t.log(error))
    return response !== undefined
  })
  t.deepEqual(response, { body: 1, from: net.id(A), me: net.id(C) })
})

test.serial(
  'a restored direct link takes over from the tunnel without losing a request',
  async (t) => {
    await using net = await FaultyLinks.create(3, [[A, C]])
    net.mesh(C).handle(unchecked('slow'), async (body) => {
      await pause(40)
      return body
    })
    net.join()
    await until(() => net.path(A, C) === B && net.path(C, A) === B)
    const lost: boolean[] = []
    net.mesh(A).onPeer(({ nodeId, reachable }) => nodeId === net.id(C) && lost.push(!reachable))
    let requests = 0
    const stop = new AbortController()
    const failures: Error[] = []
    const client = async (): Promise<void> => {
      while (!stop.signal.aborted) {
        requests += 1
        const number = requests
        const response = await net
          .mesh(A)
          .request(net.id(C), unchecked('slow'), number)
          .catch((error: Error) => error)
        if (response !== number) failures.push(response as Error)
      }
    }
    const clients = Promise.all(Array.from({ length: 8 }, client))
    net.set([A, C], 'up')
    await until(() => net.path(A, C) === 'direct' && net.path(C, A) === 'direct')
    const before = requests
    await until(() => requests > before + 100)
    // The tunnel stays while requests are in flight on it, and is dropped afterwards.
    await pause(2_500)
    stop.abort()
    await clients
    t.deepEqual(failures, [])
    t.deepEqual(lost, [false], 'the path changed once and the peer stayed reachable')
    await until(() => net.mesh(A).connectionCount() === 2)
  },
)

test.serial('a broken link is replaced by a tunnel on both ends', async (t) => {
  await using net = await FaultyLinks.create(3)
  serveWhoAmI(net.meshes)
  net.join()
  await until(() => net.path(A, C) === 'direct' && net.path(B, C) === 'direct')
  await until(() => net.path(A, B) === 'direct')
  net.set([A, C], 'down')
  await until(() => net.path(A, C) === B && net.path(C, A) === B)
  t.like(await net.mesh(A).request(net.id(C), unchecked('who'), 1), { me: net.id(C) })
})

test.serial(
  'a dead member is not reported reachable through a relay that has not noticed its death',
  async (t) => {
    const slowDetection = { timers: { deadAfterMs: 60_000 } }
    // C needs slow detection too. Otherwise it would close the connection, and a blackholed
    // forwarder passes the close on, whereas a cut cable would not.
    await using net = await FaultyLinks.create(3, [], (index) => (index === A ? {} : slowDetection))
    net.join()
    // Wait for both ends of each link. An end that misses the other's hello closes the connection.
    const nodes = [A, B, C]
    await until(() =>
      nodes.every((from) => nodes.every((to) => to === from || net.path(from, to) === 'direct')),
    )
    // Otherwise the ends of a link may disagree about which of two sessions to keep.
    await until(() => net.meshes.every((mesh) => mesh.connectionCount() === 2))
    const paths: unknown[] = []
    net.mesh(A).onPeer(({ nodeId, reachable, via }) => {
      if (nodeId === net.id(C)) paths.push(reachable ? (via ?? 'direct') : 'none')
    })
    net.setNode(C, 'blackhole')
    await until(() => net.path(A, C) === 'none')
    // The path through B fails, is avoided for a while, and is then retried.
    await pause(TUNNEL_TIMEOUT_MS + AVOID_MS + 2_000)
    t.is(net.path(B, C), 'direct', 'B still claims a link to C')
    t.deepEqual(paths, ['none'])
    net.set([B, C], 'up')
    await until(() => net.path(A, C) === B)
  },
)

test.serial('a tunnel can pass through two relays', async (t) => {
  await using net = await FaultyLinks.create(4, [
    [A, C],
    [A, D],
    [B, D],
  ])
  serveWhoAmI(net.meshes)
  net.join()
  await until(() => net.path(A, D) === B && net.path(D, A) === C)
  t.like(await net.mesh(A).request(net.id(D), unchecked('who'), 1), {
    from: net.id(A),
    me: net.id(D),
  })
  t.like(await net.mesh(D).request(net.id(A), unchecked('who'), 1), {
    from: net.id(D),
    me: net.id(A),
  })
})

test.serial('a non-member can neither use a relay nor be reached through one', async (t) => {
  await using net = await FaultyLinks.create(4, [[A, C]])
  const members = net.meshes.slice(0, 3)
  net.join()
  // D knows all the others, but they do not know D.
  for (const [index, mesh] of members.entries()) {
    mesh.setMembers(members.filter((_, other) => other !== index).map((other) => other.self))
  }
  await pause(300)
  t.deepEqual([net.path(D, A), net.path(D, B), net.path(D, C)], ['none', 'none', 'none'])
  const [a, b, c, d] = [net.id(A), net.id(B), net.id(C), net.id(D)]
  await until(() => net.path(A, B) === 'direct')
  for (const [path, code] of [
    [[a, b, d], 'PERMISSION_DENIED'],
    [[c, b, a], 'PERMISSION_DENIED'],
    [[a, b, a], 'INVALID_ARGUMENT'],
    [[a, b], 'INVALID_ARGUMENT'],
    [[a, b, c, d, 'e'], 'INVALID_ARGUMENT'],
    [[a, c, b], 'INVALID_ARGUMENT'],
  ] as const) {
    const stream = await net.mesh(A).openStream(b, TUNNEL_STREAM, { path, at: 1 })
    const error = await rejectionOf(stream.source[Symbol.asyncIterator]().next())
    t.is(error.code, code, path.join())
  }
})

test.serial('a relay cannot impersonate a tunnel endpoint', async (t) => {
  await using net = await FaultyLinks.create(3, [[A, C]])
  net.join()
  await until(() => net.path(B, C) === 'direct' && net.path(A, C) === B)
  net.mesh(A).setMembers([])
  await until(() => net.path(C, A) === 'none')
  const path = [net.id(A), net.id(B), net.id(C)]
  const stream = await net.mesh(B).openStream(net.id(C), TUNNEL_STREAM, { path, at: 2 })
  // B impersonates A in the handshake, up to the point where it needs A's key.
  await stream.write(Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n'))
  await stream.write(Buffer.concat([Buffer.from([0, 32]), Buffer.from(systemRandom.bytes(32))]))
  await stream.write(Buffer.concat([Buffer.from([0, 200]), Buffer.from(systemRandom.bytes(200))]))
  const error = await rejectionOf(
    (async () => {
      for await (const chunk of stream.source) t.true(chunk.length > 0)
      throw new Error('the stream ended normally')
    })(),
  )
  t.not(error.message, 'the stream ended normally')
  t.is(net.path(C, A), 'none')
})

test.serial('a relay carries a limited number of tunnels for one neighbour', async (t) => {
  await using net = await FaultyLinks.create(3, [[A, C]])
  net.join()
  await until(() => net.path(A, C) === B && net.path(B, C) === 'direct')
  const position = { path: [net.id(A), net.id(B), net.id(C)], at: 1 }
  const ends: Promise<string>[] = []
  for (let index = 0; index <= TUNNELS_PER_PEER_MAX; index += 1) {
    const stream = await net.mesh(A).openStream(net.id(B), TUNNEL_STREAM, position)
    ends.push(rejectionOf(stream.source[Symbol.asyncIterator]().next()).then((e) => e.message))
  }
  const first = await Promise.race(ends)
  t.regex(first, /reached its tunnel limit/)
  t.is(net.path(A, C), B, 'existing tunnels keep working')
})

test.serial('a removed member loses its tunnels', async (t) => {
  await using net = await FaultyLinks.create(3, [[A, C]])
  net.join()
  await until(() => net.path(A, C) === B && net.path(C, A) === B)
  net.mesh(B).setMembers([net.mesh(C).self])
  await until(() => net.path(A, C) === 'none' && net.path(C, A) === 'none')
  t.is(net.path(C, B), 'direct')
})

for (const [kind, disconnected] of [
  ['direct', []],
  ['relayed', [[A, C]]],
] as const) {
  test(`a ${kind} connection at its message limit is replaced while the link stays up`, async (t) => {
    const timers = { renewAfterMessages: 50, deadAfterMs: 6_000 }
    // Connections to B, which uses the format of release 0.1.0, are not replaced.
    await using net = await FaultyLinks.create(3, disconnected, (index) => ({
      format: index === B ? 1 : 2,
      timers,
    }))
    serveWhoAmI(net.meshes)
    net.join()
    // B does not dial, because a second connection to it would stay for as long as it carried the
    // tunnel.
    net.mesh(B).setMembers(net.meshes.map(({ self }) => ({ ...self, addresses: [] })))
    const [local, expectedPath] = [net.mesh(A), kind === 'direct' ? kind : B]
    const isSettled = () => net.meshes.every((mesh) => mesh.connectionCount() === 2)
    await until(
      () => net.path(A, C) === expectedPath && net.path(C, A) === expectedPath && isSettled(),
    )
    const lost: string[] = []
    local.onPeer(({ nodeId, reachable }) => reachable || lost.push(nodeId))
    await local.request(net.id(C), unchecked('who'), new Uint8Array(MIB / 16))
    // Only direct connections have statistics. Counting connections is not enough for them, because
    // a third connection could also come from a late initial dial.
    const usesNewConnection = () => (local.measure(net.id(C))?.sentBytes ?? MIB) < MIB / 16
    await until(async () => {
      await local.request(net.id(C), unchecked('who'), null)
      return kind === 'direct' ? usesNewConnection() : local.connectionCount() > 2
    })
    await until(isSettled)
    await local.request(net.id(C), unchecked('who'), null)
    t.deepEqual(lost, [])
    t.is(net.path(A, C), expectedPath)
    if (kind === 'direct') t.true(usesNewConnection(), 'the new connection is kept')
  })
}
