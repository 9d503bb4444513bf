/* Tests the TCP transport on real sockets, alone and with raft-ts on top. */
import { once } from 'node:events'
import { connect, createServer, type Server, type Socket } from 'node:net'
import test, { type ExecutionContext } from 'ava'
import { RaftError, isRaftError } from '../base/errors.ts'
import { delay, systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import type { AppendRequest, HeartbeatRequest, Message } from '../core/message.ts'
import { until } from '../../base/testing/until.ts'
import { MemoryLogStore, MemorySnapshotStore, Raft } from '../index.ts'
import type { CommittedEntry, SnapshotTransfer, StateMachine } from '../runtime/interfaces.ts'
import { parseAddress } from './tcp-dial.ts'
import { FRAME, FrameReader, encodeFrameHeader } from './tcp-frames.ts'
import { TcpTransport } from './tcp-transport.ts'
import { readTransfer, sampleTransfer } from '../testing/sample-transfer.ts'

const components = { clock: systemClock, random: systemRandom, log: silentLogger }

interface Endpoint {
  readonly transport: TcpTransport
  readonly messages: { readonly from: string; readonly message: Message }[]
  readonly lost: { readonly peer: string; readonly reason: string }[]
  onSnapshot: (from: string, transfer: SnapshotTransfer) => Promise<void>
}

async function startEndpoint(
  t: ExecutionContext,
  id: string,
  listen = '127.0.0.1:0',
): Promise<Endpoint> {
  const transport = await TcpTransport.listen(components, { id, listen })
  t.teardown(() => transport.close())
  const endpoint: Endpoint = {
    transport,
    messages: [],
    lost: [],
    onSnapshot: () => Promise.resolve(),
  }
  transport.start({
    onMessage: (from, message) => endpoint.messages.push({ from, message }),
    onSnapshot: (from, transfer) => endpoint.onSnapshot(from, transfer),
    onUnreachable: (peer, reason) => endpoint.lost.push({ peer, reason }),
  })
  return endpoint
}

/** Creates two endpoints that know each other and waits until `a` can reach `b`. */
async function startConnectedPair(t: ExecutionContext): Promise<[Endpoint, Endpoint]> {
  const [a, b] = [await startEndpoint(t, 'a'), await startEndpoint(t, 'b')]
  connectAll([a, b], ['a', 'b'])
  await waitUntilReachable(a, b)
  return [a, b]
}

async function waitUntilReachable(a: Endpoint, b: Endpoint): Promise<void> {
  await until(() => {
    a.transport.send('b', [append(0, 1), heartbeat(0)])
    return b.messages.length >= 2
  })
  await delay(systemClock, 30)
  b.messages.length = 0
}

function connectAll(
  endpoints: readonly Pick<Endpoint, 'transport'>[],
  ids: readonly string[],
): void {
  const addresses = new Map(endpoints.map(({ transport }, n) => [ids[n] ?? '', transport.address]))
  for (const { transport } of endpoints) transport.setPeers(addresses)
}

function append(index: number, sizeBytes: number): AppendRequest {
  const entries = [
    { index: index + 1, term: 3, type: 'normal', data: new Uint8Array(sizeBytes).fill(index) },
  ] as const
  return { type: 'app', from: 1, to: 2, term: 3, logTerm: 3, index, commit: 0, entries }
}

function heartbeat(commit: number): HeartbeatRequest {
  return { type: 'heartbeat', from: 1, to: 2, term: 3, commit, context: 0 }
}

test('frames of any size are reassembled however the stream is split', (t) => {
  const bodies = [0, 1, 5, 300, 70_000].map((size) => systemRandom.bytes(size))
  const stream = Buffer.concat(bodies.flatMap((body) => [encodeFrameHeader(2, body.length), body]))
  for (const step of [1, 3, 64, 4096, stream.length]) {
    const received: Uint8Array[] = []
    const reader = new FrameReader(70_000, (kind, body) => {
      t.is(kind, 2)
      received.push(Uint8Array.from(body))
    })
    const chunkSize = step === 1 ? 64 : step
    for (let offset = 0; offset < 700; offset += step) {
      reader.push(stream.subarray(offset, Math.min(offset + step, 700)))
    }
    for (let offset = 700; offset < stream.length; offset += chunkSize) {
      reader.push(stream.subarray(offset, offset + chunkSize))
    }
    t.is(Buffer.compare(Buffer.concat(received), Buffer.concat(bodies)), 0)
    t.is(received.length, bodies.length)
  }
  const small = new FrameReader(10, () => t.fail())
  t.true(
    isRaftError(
      t.throws(() => small.push(Buffer.from(encodeFrameHeader(2, 11)))),
      'RESOURCE_EXHAUSTED',
    ),
  )
})

test('messages arrive in order and unchanged, large ones too', async (t) => {
  const [a, b] = await startConnectedPair(t)
  const sizes = Array.from({ length: 200 }, (_, n) => (n % 50 === 0 ? 400_000 : 3_000))
  for (let n = 0; n < sizes.length; n += 10) {
    a.transport.send(
      'b',
      sizes.slice(n, n + 10).map((size, m) => append(n + m, size)),
    )
  }
  await until(() => b.messages.length === sizes.length)
  for (const [n, { from, message }] of b.messages.entries()) {
    t.is(from, 'a')
    const data = message.type === 'app' ? message.entries[0]?.data : undefined
    t.is(message.type === 'app' ? message.index : -1, n)
    t.is(data?.length, sizes[n])
    t.true(data?.every((byte) => byte === n % 256))
  }
})

test('messages to an absent peer are dropped, and it is reached once it starts', async (t) => {
  const a = await startEndpoint(t, 'a')
  const placeholder = await startEndpoint(t, 'placeholder')
  const { address } = placeholder.transport
  await placeholder.transport.close()
  a.transport.setPeers(new Map([['b', address]]))
  a.transport.send('b', [append(1, 10)])
  await until(() => a.lost.length >= 2)
  t.deepEqual(a.lost[0], { peer: 'b', reason: 'timeout' })
  const b = await startEndpoint(t, 'b', address)
  await until(() => {
    a.transport.send('b', [append(7, 10)])
    return b.messages.length > 0
  })
  t.like(b.messages[0], { from: 'a', message: { index: 7 } })
})

test('a peer that exits is reported as closed once, and is reconnected later', async (t) => {
  const [a, b] = await startConnectedPair(t)
  const { address } = b.transport
  await b.transport.close()
  await until(() => a.lost.length > 0)
  t.deepEqual(a.lost[0], { peer: 'b', reason: 'closed' })
  t.is(a.lost.filter(({ reason }) => reason === 'closed').length, 1)
  const restarted = await startEndpoint(t, 'b', address)
  await waitUntilReachable(a, restarted)
  t.pass()
})

/** A TCP proxy to `target` that can hold back all traffic. */
async function startProxy(t: ExecutionContext, target: string) {
  const sockets: Socket[] = []
  const { host, port } = parseAddress(target)
  const server: Server = createServer((client) => {
    const upstream = connect({ host, port })
    for (const socket of [client, upstream]) socket.on('error', () => {})
    client.pipe(upstream)
    upstream.pipe(client)
    sockets.push(client, upstream)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  const bound = server.address()
  const address = `127.0.0.1:${typeof bound === 'object' ? bound?.port : 0}`
  const hold = (): void => {
    for (const socket of sockets) {
      socket.unpipe()
      socket.pause()
    }
  }
  const release = (): void => {
    for (const [n, socket] of sockets.entries()) {
      const other = sockets[n % 2 === 0 ? n + 1 : n - 1]
      if (other !== undefined) socket.pipe(other)
    }
  }
  return { address, hold, release }
}

test('a peer that falls silent is reported as timed out', async (t) => {
  const [a, b] = [await startEndpoint(t, 'a'), await startEndpoint(t, 'b')]
  const { address, hold } = await startProxy(t, b.transport.address)
  a.transport.setPeers(new Map([['b', address]]))
  await waitUntilReachable(a, b)
  hold()
  await until(() => a.lost.length > 0)
  t.is(a.lost[0]?.reason, 'timeout')
})

test('the queue to a stalled peer is bounded, and heartbeats bypass it', async (t) => {
  const [a, b] = [await startEndpoint(t, 'a'), await startEndpoint(t, 'b')]
  const { address, hold, release } = await startProxy(t, b.transport.address)
  a.transport.setPeers(new Map([['b', address]]))
  await waitUntilReachable(a, b)
  hold()
  for (let n = 0; n < 200; n += 1) a.transport.send('b', [append(n, 500_000)])
  release()
  await until(() => {
    a.transport.send('b', [append(999, 1)])
    return b.messages.some(({ message }) => message.type === 'app' && message.index === 999)
  })
  const delivered = b.messages.filter(
    ({ message }) => message.type === 'app' && message.index < 200,
  )
  t.true(delivered.length >= 10 && delivered.length <= 60, `${delivered.length} of 200 passed`)
  const [c, d] = await startConnectedPair(t)
  for (let n = 0; n < 16; n += 1) c.transport.send('b', [append(n, 500_000)])
  c.transport.send('b', [heartbeat(9)])
  await until(() => d.messages.length === 17)
  t.not(d.messages.at(-1)?.message.type, 'heartbeat')
})

test('a slowly read snapshot arrives intact, and sending resolves once it is stored', async (t) => {
  const [a, b] = await startConnectedPair(t)
  const content = Buffer.from(systemRandom.bytes(6_000_000))
  const sent = sampleTransfer([content.subarray(0, 1), content.subarray(1)], content.length)
  let stored = false
  b.onSnapshot = async (from, transfer) => {
    const chunks: Uint8Array[] = []
    for await (const chunk of readTransfer(transfer)) {
      chunks.push(chunk)
      await delay(systemClock, 2)
    }
    t.is(from, 'a')
    t.true(Buffer.concat(chunks).equals(content))
    t.deepEqual(transfer.metadata, sent.metadata)
    stored = true
  }
  await a.transport.sendSnapshot('b', sent, { signal: new AbortController().signal })
  t.true(stored)
})

test('the receiver chooses the start offset, or declines the content', async (t) => {
  const [a, b] = await startConnectedPair(t)
  const content = Buffer.from(systemRandom.bytes(700_000))
  const sent = sampleTransfer([content])
  const requestedOffsets: number[] = []
  const read = (offset: number) => {
    requestedOffsets.push(offset)
    return sent.read(offset)
  }
  let startOffset: number | undefined
  b.onSnapshot = async (_from, transfer) => {
    if (startOffset === undefined) return
    const chunks: Uint8Array[] = []
    for await (const chunk of readTransfer(transfer, startOffset)) chunks.push(chunk)
    t.true(Buffer.concat(chunks).equals(content.subarray(startOffset)))
  }
  const { signal } = new AbortController()
  for (startOffset of [600_001, 700_000, undefined]) {
    await a.transport.sendSnapshot('b', { ...sent, read }, { signal })
  }
  t.deepEqual(requestedOffsets, [600_001, 700_000])
})

test('sending a snapshot fails on truncation, rejection, abort or an unknown peer', async (t) => {
  const [a, b] = await startConnectedPair(t)
  const drain = async (_from: string, transfer: SnapshotTransfer): Promise<void> => {
    for await (const _chunk of readTransfer(transfer));
  }
  const send = async (transfer: SnapshotTransfer, signal = new AbortController().signal) => {
    const failure = await t.throwsAsync(a.transport.sendSnapshot('b', transfer, { signal }))
    t.true(isRaftError(failure))
    return failure
  }
  b.onSnapshot = drain
  const complete = sampleTransfer([new Uint8Array(10)])
  const read = async function* read(offset: number) {
    for await (const chunk of complete.read(offset)) yield chunk.subarray(1)
  }
  t.regex(
    (await send({ ...complete, read })).message,
    /ends in the middle of a chunk|unexpected chunk/,
  )
  b.onSnapshot = () => Promise.reject(new RaftError('STORAGE_FULL', 'disk: full'))
  t.regex((await send(sampleTransfer([new Uint8Array(10)], 10))).message, /disk: full/)
  b.onSnapshot = () => new Promise(() => {})
  const controller = new AbortController()
  const aborted = send(sampleTransfer([new Uint8Array(10)], 10), controller.signal)
  setImmediate(() => controller.abort())
  await aborted
  let receiveError: unknown
  const started = Promise.withResolvers<void>()
  b.onSnapshot = async (from, transfer) => {
    started.resolve()
    await drain(from, transfer).catch((error: unknown) => (receiveError = error))
    throw new RaftError('UNAVAILABLE', 'transfer interrupted')
  }
  const broken = sampleTransfer([], 10)
  const readThenDisconnect = async function* readThenDisconnect() {
    yield new Uint8Array(5)
    await started.promise
    await b.transport.close()
    yield new Uint8Array(5)
  }
  await send({ ...broken, read: readThenDisconnect })
  await until(() => receiveError !== undefined)
  const toUnknownPeer = a.transport.sendSnapshot('x', broken, { signal: controller.signal })
  t.true(isRaftError(await t.throwsAsync(toUnknownPeer), 'UNAVAILABLE'))
})

test('clients that send malformed frames are disconnected', async (t) => {
  const b = await startEndpoint(t, 'b')
  const { host, port } = parseAddress(b.transport.address)
  const hello = Buffer.from([0x93, 1, 0xa1, 0x61, 0xa1])
  for (const bytes of [
    encodeFrameHeader(FRAME.hello, 0xffff_ffff),
    encodeFrameHeader(FRAME.messages, 0),
    Buffer.concat([encodeFrameHeader(FRAME.hello, 5), hello]),
  ]) {
    const socket = connect({ host, port })
    socket.on('error', () => {})
    socket.resume()
    socket.write(bytes)
    await once(socket, 'close')
  }
  t.deepEqual(b.messages, [])
})

class LengthRecorder implements StateMachine<number> {
  lengths: number[] = []

  apply(entries: readonly CommittedEntry[]): readonly number[] {
    return entries.map(({ data }) => this.lengths.push(data.length))
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    yield await Promise.resolve(Buffer.from(JSON.stringify(this.lengths)))
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = []
    for await (const chunk of source) chunks.push(chunk)
    this.lengths = JSON.parse(Buffer.concat(chunks).toString()) as number[]
  }
}

test('a TCP group replicates, sends a new member a snapshot and replaces a lost leader', async (t) => {
  const ids = ['1', '2', '3', '4']
  const transports = await Promise.all(
    ids.map((id) => TcpTransport.listen(components, { id, listen: '127.0.0.1:0' })),
  )
  connectAll(
    transports.map((transport) => ({ transport })),
    ids,
  )
  const servers = ids.slice(0, 3).map((id) => ({ id, address: '', suffrage: 'voter' }) as const)
  const members = await Promise.all(
    transports.map(async (transport, n) => {
      const stores = { logStore: new MemoryLogStore(), snapshotStore: new MemorySnapshotStore() }
      if (n < 3) await Raft.bootstrap(stores, servers)
      const stateMachine = new LengthRecorder()
      const dependencies = { ...stores, ...components, transport, stateMachine }
      const raft = await Raft.open(dependencies, {
        id: ids[n] ?? '',
        address: '',
        trailingEntries: 10,
      })
      t.teardown(() => raft.shutdown())
      return { raft, stateMachine }
    }),
  )
  const findLeader = () => members.find(({ raft }) => raft.role === 'leader')
  await until(() => findLeader() !== undefined)
  const leader = findLeader()
  for (let n = 1; n <= 100; n += 1) await leader?.raft.apply(new Uint8Array(n * 100))
  await leader?.raft.snapshot()
  await leader?.raft.addLearner('4', '')
  await until(() => members.every(({ stateMachine }) => stateMachine.lengths.length === 100))
  const startMs = systemClock.monotonicMs()
  await leader?.raft.shutdown()
  const survivors = members.filter((member) => member !== leader)
  const findNewLeader = () => survivors.find(({ raft }) => raft.role === 'leader')
  await until(() => findNewLeader() !== undefined)
  t.log(`a new leader after ${Math.round(systemClock.monotonicMs() - startMs)} ms`)
  await findNewLeader()?.raft.apply(new Uint8Array(1))
  await until(() => survivors.every(({ stateMachine }) => stateMachine.lengths.length === 101))
  t.pass()
})
