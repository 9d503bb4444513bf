/** Tests TCP and UDP traffic to tasks on other nodes, using streams and real sockets. */
import { Readable } from 'node:stream'
import test from 'ava'
import { unlimitedClock, until } from '../base/testing/until.ts'
import {
  LOOPBACK,
  TestBackend,
  TestClient,
  connectionPair,
  datagramClient,
  freePort,
  udpBackend,
  virtualServer,
} from './testing/conformance-peers.ts'
import { DialServer, StreamDialer, DIAL_METHOD } from './remote-dial.ts'
import { encodeFrame, readFrames } from './userspace/datagram-frame.ts'
import { ServiceFixture, port, running, ended, userspace } from './testing/service-fixture.ts'
import { parseBody } from '../base/mesh-method.ts'

/** Creates a remote node with one task, and a dialer that reaches it. */
async function createRemoteNode(t: { teardown(fn: () => void): void }) {
  const fixture = new ServiceFixture()
  const peer = await TestBackend.start('remote')
  fixture.process(peer, 8080, 'there')
  const { store } = fixture
  const server = new DialServer({ store, clock: unlimitedClock }, { nodeId: 'there' })
  const serving: Promise<void>[] = []
  const dialer = new StreamDialer((_nodeId, request) => {
    const [clientEnd, serverEnd] = connectionPair()
    serving.push(server.serve(request, serverEnd))
    return Promise.resolve(clientEnd)
  })
  t.teardown(() => {
    server.close()
    peer.stop()
  })
  return { fixture, peer, server, serving, dialer }
}

test('a published port reaches a task on another node over a stream', async (t) => {
  const { peer, serving, dialer } = await createRemoteNode(t)
  const balancer = userspace(dialer)
  t.teardown(() => balancer.close())
  const published = await freePort()
  const server = {
    id: 'web',
    protocol: 'tcp' as const,
    address: LOOPBACK,
    port: published,
    backends: [{ ...peer.backend(), nodeId: 'there', local: false }],
  }
  await balancer.apply([server])
  const client = await TestClient.open(published)
  for (let i = 0; i < 3; i += 1) t.is(await client.request(), 'remote')
  client.socket.end()
  await until('the client sees the end of the stream', () => client.ended)
  await until('both ends are closed', () => balancer.connections === 0 && peer.sockets.size === 0)
  await Promise.all(serving)
})

test('a node connects only to its own running tasks and published ports', async (t) => {
  const { fixture, peer, dialer } = await createRemoteNode(t)
  const other = await TestBackend.start('private')
  t.teardown(() => other.stop())
  const { signal } = new AbortController()
  const dial = (taskId: string, dialled: number) =>
    dialer.dial({ ...peer.backend(), taskId, port: dialled }, { signal })
  fixture.task('elsewhere', { nodeId: 'here' })
  await t.throwsAsync(dial('elsewhere', 80), { message: /is not on this node/ })
  await t.throwsAsync(dial('missing', 80), { message: /is not on this node/ })
  await t.throwsAsync(dial('remote', other.port), { message: /does not publish port/ })
  await t.throwsAsync(dial('remote', Number.NaN), { message: /does not publish port/ })
  fixture.update('remote', { desiredState: 'shutdown' })
  await t.throwsAsync(dial('remote', peer.port), { message: /is not running/, code: 'UNAVAILABLE' })
  t.throws(() => parseBody(DIAL_METHOD.header, { taskId: 1, port: 2 }, 'header'), {
    code: 'INVALID_ARGUMENT',
  })
  t.throws(() => parseBody(DIAL_METHOD.header, null, 'header'), { code: 'INVALID_ARGUMENT' })
})

test('a refused connection is reported to the dialling node, so it can try another task', async (t) => {
  const { peer, dialer } = await createRemoteNode(t)
  peer.stop()
  const { signal } = new AbortController()
  await t.throwsAsync(dialer.dial(peer.backend(), { signal }), { message: /ECONNREFUSED/ })
})

test('the remote node drops its connections to a task that has stopped', async (t) => {
  const { fixture, peer, serving, dialer } = await createRemoteNode(t)
  const { signal } = new AbortController()
  const connection = await dialer.dial(peer.backend(), { signal })
  await until('the task has a connection', () => peer.sockets.size === 1)
  fixture.update('remote', { status: ended() })
  await Promise.all(serving)
  await until('the task side is closed', () => peer.sockets.size === 0)
  await t.throwsAsync(async () => {
    for await (const _ of connection.source);
  })
})

test('a draining node refuses new connections and lets existing ones finish', async (t) => {
  const { peer, server, serving, dialer } = await createRemoteNode(t)
  const { signal } = new AbortController()
  const connection = await dialer.dial(peer.backend(), { signal })
  await until('the task has a connection', () => peer.sockets.size === 1)
  const drained = server.drain(60_000)
  await t.throwsAsync(dialer.dial(peer.backend(), { signal }), { message: /this node is stopping/ })
  t.is(peer.sockets.size, 1)
  await connection.end()
  for (const socket of peer.sockets) socket.end()
  for await (const _ of connection.source);
  await Promise.all(serving)
  t.deepEqual(await drained, { open: 1, cut: 0 })
  t.is(peer.sockets.size, 0)
})

test('a draining node drops connections that do not finish in time', async (t) => {
  const { peer, server, serving, dialer } = await createRemoteNode(t)
  const { signal } = new AbortController()
  await dialer.dial(peer.backend(), { signal })
  await until('the task has a connection', () => peer.sockets.size === 1)
  t.deepEqual(await server.drain(20), { open: 1, cut: 1 })
  await Promise.all(serving)
  await until('the task side is closed', () => peer.sockets.size === 0)
  t.pass()
})

test('datagrams reach a task on another node and its replies come back', async (t) => {
  const fixture = new ServiceFixture()
  const peer = await udpBackend('remote')
  const ports = [port(8053, { protocol: 'udp' })]
  const status = running([{ targetPort: 80, hostPort: peer.backend.port }])
  fixture.task('remote', { nodeId: 'there', ports, status })
  const { store } = fixture
  const server = new DialServer({ store, clock: unlimitedClock }, { nodeId: 'there' })
  const serving: Promise<void>[] = []
  const dialer = new StreamDialer((_nodeId, request) => {
    const [clientEnd, serverEnd] = connectionPair()
    serving.push(server.serve(request, serverEnd))
    return Promise.resolve(clientEnd)
  })
  const balancer = userspace(dialer)
  t.teardown(async () => {
    await balancer.close()
    server.close()
    peer.close()
  })
  const published = await freePort()
  const backends = [{ ...peer.backend, nodeId: 'there', local: false }]
  t.deepEqual(await balancer.apply([virtualServer(published, backends, 'udp')]), [])
  const client = await datagramClient(published)
  t.teardown(() => client.close())
  for (const text of ['1', '2', 'x'.repeat(9_000)])
    t.is(await client.request(text), `remote ${text}`)
  fixture.update('remote', { status: ended() })
  await Promise.all(serving)
  t.is(serving.length, 1)
})

test('datagrams are reassembled however the stream splits or joins them', async (t) => {
  const datagrams = [0, 1, 255, 256, 65_535].map((length) => Buffer.alloc(length, length % 251))
  const bytes = Buffer.concat(datagrams.map((datagram) => encodeFrame(datagram)))
  for (const size of [1, 7, 1_000, bytes.length]) {
    const chunks: Buffer[] = []
    for (let i = 0; i < bytes.length; i += size) chunks.push(bytes.subarray(i, i + size))
    if (size === 1) chunks.splice(2_000)
    const found: number[] = []
    for await (const datagram of readFrames(Readable.from(chunks))) found.push(datagram.length)
    t.deepEqual(found, size === 1 ? [0, 1, 255, 256] : [0, 1, 255, 256, 65_535])
  }
})
