/** Tests data and close handling of proxied TCP connections, beyond the conformance suite. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { unlimitedClock, until } from '../../base/testing/until.ts'
import type { Clock } from '../../base/clock.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import {
  LOOPBACK,
  TestBackend,
  freePort,
  pause,
  untilStalled,
  virtualServer,
} from '../testing/conformance-peers.ts'
import { UserspaceBalancer } from './balancer.ts'

/** More than all the buffers between two peers can hold. */
const BULK_BYTES = 16 * 1_024 * 1_024

/** Publishes a port in front of one replica that runs `onClient`. */
async function publishReplica(
  t: ExecutionContext,
  onClient: (socket: Socket) => void,
  clock: Clock = unlimitedClock,
): Promise<{ readonly port: number; readonly balancer: UserspaceBalancer }> {
  const replica = await TestBackend.start('replica', onClient)
  const balancer = UserspaceBalancer.create({
    clock,
    random: seededRandom(1),
    log: silentLogger,
    dialer: { dial: () => Promise.reject(new Error('no other nodes in this test')) },
  })
  t.teardown(async () => {
    await balancer.close()
    replica.stop()
  })
  const port = await freePort()
  t.deepEqual(await balancer.apply([virtualServer(port, [replica.backend()])]), [])
  return { port, balancer }
}

async function connectClient(port: number): Promise<Socket> {
  const socket = connect({ port, host: LOOPBACK, allowHalfOpen: true })
  await once(socket, 'connect')
  return socket
}

/** Reads to the end, counting all bytes and those that differ from `expected`. @throws on reset */
async function readAll(socket: Socket, expected: number): Promise<[count: number, wrong: number]> {
  let count = 0
  let wrong = 0
  socket.on('data', (chunk: Buffer) => {
    count += chunk.length
    // Chunks almost always match, so compare the whole chunk first.
    if (chunk.equals(Buffer.alloc(chunk.length, expected))) return
    wrong += chunk.filter((byte) => byte !== expected).length
  })
  await once(socket, 'end')
  return [count, wrong]
}

test('responses buffered for slow clients are not mixed up', async (t) => {
  let responded = 0
  const { port } = await publishReplica(t, (socket) => {
    socket.once('data', (letter: Buffer) => {
      socket.end(Buffer.alloc(BULK_BYTES, letter[0]))
      responded += 1
    })
  })
  const letters = [...Buffer.from('abcdef')]
  const clients = await Promise.all(letters.map(() => connectClient(port)))
  for (const [index, socket] of clients.entries()) socket.write(Buffer.of(letters[index] ?? 0))
  await until('all responses are being sent', () => responded === clients.length)
  await pause(300)
  const read = await Promise.all(
    clients.map((socket, index) => readAll(socket, letters[index] ?? 0)),
  )
  for (const result of read) t.deepEqual(result, [BULK_BYTES, 0])
  for (const socket of clients) socket.end()
})

test('a client that half-closes first gets the full response and a clean close', async (t) => {
  let sent = 0
  const { port, balancer } = await publishReplica(t, (socket) => {
    socket.resume().on('end', () => {
      socket.end(Buffer.alloc(BULK_BYTES, 'z'))
      sent += 1
    })
  })
  const socket = await connectClient(port)
  socket.end('request')
  await until('the replica has seen the half-close', () => sent === 1)
  await pause(100)
  t.deepEqual(await readAll(socket, 'z'.charCodeAt(0)), [BULK_BYTES, 0])
  await until('the connection is closed', () => balancer.connections === 0)
})

test('a half-closed connection waits for a slow response, but not for a dead client', async (t) => {
  const clock = new SimulatedClock()
  const waiting: Socket[] = []
  const onClient = (socket: Socket): void => {
    socket
      .on('error', () => {})
      .resume()
      .on('end', () => waiting.push(socket))
  }
  const { port, balancer } = await publishReplica(t, onClient, clock)
  const [alive, dead] = [await connectClient(port), await connectClient(port)]
  for (const [index, socket] of [alive, dead].entries()) {
    await once(socket.end('request'), 'finish')
    await until('the replica has seen the half-close', () => waiting.length > index)
  }
  await once(dead.resetAndDestroy(), 'close')
  await clock.advance(2 * 3_600_000)
  await until('the dead client is dropped', () => balancer.connections === 1)
  waiting[0]?.end('zz')
  t.deepEqual(await readAll(alive, 'z'.charCodeAt(0)), [2, 0])
  await until('the connection is closed', () => balancer.connections === 0)
  t.is(clock.pendingTimers, 0)
})

test('a replica that half-closes first gets the rest of the client’s data and a clean close', async (t) => {
  const received = Promise.withResolvers<[number, number]>()
  const { port, balancer } = await publishReplica(t, (socket) => {
    socket.end('response')
    received.resolve(pause(200).then(() => readAll(socket, 'y'.charCodeAt(0))))
  })
  const socket = await connectClient(port)
  await once(socket.resume(), 'end')
  socket.end(Buffer.alloc(BULK_BYTES, 'y'))
  t.deepEqual(await received.promise, [BULK_BYTES, 0])
  await until('the connection is closed', () => balancer.connections === 0)
})

test('a reset from the client is propagated to the replica, and vice versa', async (t) => {
  const ends: string[] = []
  const sockets: Socket[] = []
  const { port, balancer } = await publishReplica(t, (socket) => {
    sockets.push(socket)
    socket.on('error', (error) => ends.push(error.message)).on('end', () => ends.push('clean'))
    socket.resume().write('hello')
  })
  const first = await connectClient(port)
  await once(first, 'data')
  first.resetAndDestroy()
  await until('the replica notices', () => ends.length > 0)
  t.deepEqual(ends, ['read ECONNRESET'])
  const second = await connectClient(port)
  second.on('error', (error) => ends.push(error.message)).resume()
  await until('the replica has the connection', () => sockets.length === 2)
  sockets[1]?.resetAndDestroy()
  await until('the client notices', () => ends.length > 1)
  t.deepEqual(ends.slice(1), ['read ECONNRESET'])
  await until('both are closed', () => balancer.connections === 0)
})

test('a replica that does not read applies backpressure, and later gets every byte', async (t) => {
  const sockets: Socket[] = []
  const { port } = await publishReplica(t, (socket) => sockets.push(socket.pause()))
  const socket = await connectClient(port)
  const chunk = Buffer.alloc(65_536, 'x')
  let written = 0
  const push = (): void => {
    while (written < 2 * BULK_BYTES && socket.write(chunk)) written += chunk.length
  }
  socket.on('drain', push)
  push()
  const stalledBytes = await untilStalled(() => socket.bytesWritten)
  t.true(stalledBytes < 2 * BULK_BYTES)
  const replica = sockets[0]
  if (replica === undefined) return t.fail()
  let received = 0
  replica.on('data', (bytes: Buffer) => (received += bytes.length)).resume()
  await until('everything is sent', () => written >= 2 * BULK_BYTES && socket.writableLength === 0)
  await until('everything is received', () => received === socket.bytesWritten)
  socket.destroy()
  return undefined
})
