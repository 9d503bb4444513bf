/* Interrupted snapshot transfers: over TCP with real files, in memory, and in a whole cluster. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { createInterface } from 'node:readline'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { AssertionError, at } from '../../base/assert.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { isRaftError, RaftError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom, systemRandom } from '../../base/random.ts'
import { FileSnapshotStore } from '../../storage/file-snapshot-store.ts'
import { MemorySnapshotStore } from '../../storage/memory-snapshot-store.ts'
import type { SnapshotStore, StoredSnapshot } from '../../storage/interfaces.ts'
import { sampleTransfer } from '../../testing/sample-transfer.ts'
import { TcpTransport } from '../../transport/tcp-transport.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import { MemoryNetwork } from '../in-memory/memory-transport.ts'
import type { SnapshotTransfer, Transport } from '../interfaces.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'
import { SNAPSHOT_CHUNK_BYTES_MAX } from './snapshot-chunks.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import {
  RESUME_WINDOW_MS,
  RETRY_MAX_MS,
  SnapshotSender,
  STALL_TIMEOUT_MS,
} from './snapshot-sender.ts'

const receiverScript = new URL('../../testing/snapshot-receiver-process.ts', import.meta.url)
  .pathname
const CONTENT_BYTES = 8 * 1024 * 1024

async function tempDirectory(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-snapshots-'))
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  return directory
}

/** Puts a snapshot of `content` into `store`. */
async function storeSnapshot(store: SnapshotStore, content: Uint8Array, index = 7) {
  const { metadata, membership } = sampleTransfer([])
  const sink = await store.create({ ...metadata, index }, membership)
  await sink.write(content)
  return sink.commit()
}

async function readSnapshot(store: SnapshotStore, id: string): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  for await (const chunk of store.read(id)) chunks.push(chunk)
  return Buffer.concat(chunks)
}

/** The system clock, with the delays between attempts removed. */
const noBackoffClock: Clock = {
  ...systemClock,
  after: (delayMs, callback) => systemClock.after(delayMs > RETRY_MAX_MS ? delayMs : 0, callback),
}

/** Counts received bytes, and lets a test wait for a given total. */
class ByteCounter {
  bytes = 0
  readonly #waiting: (() => void)[] = []

  add(count: number): void {
    this.bytes += count
    for (const wake of this.#waiting.splice(0)) wake()
  }

  async waitFor(bytes: number): Promise<void> {
    while (this.bytes < bytes) await new Promise<void>((wake) => this.#waiting.push(wake))
  }
}

interface SenderSetup {
  readonly clock?: SimulatedClock
  readonly store: SnapshotStore
  readonly transport: Transport
  readonly snapshot: StoredSnapshot
  readonly isNeeded?: () => boolean
}

function createSender({ clock, store, transport, snapshot, isNeeded = () => true }: SenderSetup) {
  const { message } = sampleTransfer([])
  if (message.type !== 'snap') throw new AssertionError('expected a snapshot message')
  const phases: string[] = []
  const components = { clock: clock ?? noBackoffClock, snapshotStore: store, transport }
  const sender = new SnapshotSender(
    { ...components, log: silentLogger },
    {
      to: 'b',
      message,
      stored: snapshot,
      signal: new AbortController().signal,
      isNeeded,
      onProgress: (phase) => phases.push(phase),
    },
  )
  return { sender, phases }
}

/** Wraps `transport` so that its snapshot streams pass through `transform`. */
function intercept(
  transport: Transport,
  transform: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>,
): Transport {
  return {
    start: (handler) => transport.start(handler),
    send: (to, messages) => transport.send(to, messages),
    close: () => transport.close(),
    sendSnapshot: (to, transfer, options) => {
      const read = (offset: number): AsyncIterable<Uint8Array> => transform(transfer.read(offset))
      return transport.sendSnapshot(to, { ...transfer, read }, options)
    },
  }
}

/** Creates a sending TCP transport (`a`) and a receiving one (`b`), each with a file store. */
async function tcpPair(t: ExecutionContext) {
  const components = { clock: systemClock, random: systemRandom, log: silentLogger }
  const listen = '127.0.0.1:0'
  const a = await TcpTransport.listen(components, { id: 'a', listen })
  const b = await TcpTransport.listen(components, { id: 'b', listen })
  t.teardown(() => Promise.all([a.close(), b.close()]))
  const [senderStore, receiverStore] = await Promise.all([openStore(t), openStore(t)])
  const receiver = new SnapshotReceiver({ clock: systemClock, snapshotStore: receiverStore })
  const noopHandlers = { onMessage: () => {}, onUnreachable: () => {} }
  const received = new ByteCounter()
  a.start({
    ...noopHandlers,
    onSnapshot: () => Promise.reject(new AssertionError('a should not receive a snapshot')),
  })
  const onSnapshot = (_from: string, transfer: SnapshotTransfer): Promise<void> => {
    const read = async function* read(offset: number): AsyncGenerator<Uint8Array> {
      for await (const chunk of transfer.read(offset)) {
        received.add(chunk.length)
        yield chunk
      }
    }
    return receiver.receive({ ...transfer, read })
  }
  b.start({ ...noopHandlers, onSnapshot })
  a.setPeers(new Map([['b', b.address]]))
  return { a, senderStore, receiverStore, received }
}

async function openStore(t: ExecutionContext): Promise<FileSnapshotStore> {
  const store = new FileSnapshotStore({ directory: await tempDirectory(t) })
  await store.open()
  return store
}

test('a transfer that breaks at random offsets resumes instead of restarting', async (t) => {
  const { a, senderStore, receiverStore, received } = await tcpPair(t)
  const content = Buffer.from(systemRandom.bytes(CONTENT_BYTES))
  const snapshot = await storeSnapshot(senderStore, content)
  const random = seededRandom(7)
  const breaks = 7
  let broken = 0
  const transport = intercept(a, async function* transform(chunks) {
    const end = broken < breaks ? 1 + random.integer(6) : Number.POSITIVE_INFINITY
    let sentBytes = received.bytes
    let count = 0
    for await (const chunk of chunks) {
      if (count === end) {
        broken += 1
        const part = chunk.subarray(0, random.integer(chunk.length))
        yield part
        await received.waitFor(sentBytes + part.length)
        throw new RaftError('UNAVAILABLE', 'simulated connection failure')
      }
      count += 1
      sentBytes += chunk.length
      yield chunk
    }
  })
  const { sender, phases } = createSender({ store: senderStore, transport, snapshot })
  await sender.run()
  t.is(broken, breaks)
  const { sentBytes, attempts } = sender.progress
  t.is(attempts, breaks + 1)
  const lostBytes = sentBytes - CONTENT_BYTES
  t.true(lostBytes <= breaks * SNAPSHOT_CHUNK_BYTES_MAX, `${lostBytes} bytes were sent again`)
  t.true(phases.filter((phase) => phase === 'resumed').length >= breaks)
  const receivedSnapshot = at(await receiverStore.list(), 0)
  t.true((await readSnapshot(receiverStore, receivedSnapshot.id)).equals(content))
  t.is(receivedSnapshot.digest, snapshot.digest)
})

test('chunks damaged in transit are rejected and fetched again', async (t) => {
  const { a, senderStore, receiverStore } = await tcpPair(t)
  const content = Buffer.from(systemRandom.bytes(CONTENT_BYTES))
  const snapshot = await storeSnapshot(senderStore, content)
  const damagedAt = [5, 20_000, 15]
  const transport = intercept(a, async function* transform(chunks) {
    const position = damagedAt.pop()
    let count = 0
    for await (const chunk of chunks) {
      count += 1
      const copy = Buffer.from(chunk)
      if (count === 3 && position !== undefined) copy[position] = (copy[position] ?? 0) ^ 4
      yield copy
    }
  })
  const { sender } = createSender({ store: senderStore, transport, snapshot })
  await sender.run()
  t.is(sender.progress.attempts, 4)
  t.true((await readSnapshot(receiverStore, at(await receiverStore.list(), 0).id)).equals(content))
})

test('nothing is sent to a receiver that already has the snapshot', async (t) => {
  const { a, senderStore, receiverStore } = await tcpPair(t)
  const content = Buffer.from(systemRandom.bytes(1000))
  const snapshot = await storeSnapshot(senderStore, content)
  await storeSnapshot(receiverStore, content)
  const { sender } = createSender({ store: senderStore, transport: a, snapshot })
  await sender.run()
  t.is(sender.progress.sentBytes, 0)
  t.is((await receiverStore.list()).length, 1)
})

test('a new leader resumes a transfer only if its snapshot is identical', async (t) => {
  const content = Buffer.from(systemRandom.bytes(4 * SNAPSHOT_CHUNK_BYTES_MAX))
  for (const isSame of [true, false]) {
    const { a, senderStore, receiverStore, received } = await tcpPair(t)
    const snapshot = await storeSnapshot(senderStore, content)
    let sentBytes = 0
    const interrupted = intercept(a, async function* transform(chunks) {
      for await (const chunk of chunks) {
        yield chunk
        sentBytes += chunk.length
      }
      await received.waitFor(sentBytes)
      throw new RaftError('UNAVAILABLE', 'the leader died')
    })
    const first = createSender({
      store: senderStore,
      transport: interrupted,
      snapshot,
      isNeeded: () => false,
    })
    await t.throwsAsync(first.sender.run())
    const other = await openStore(t)
    const otherContent = Buffer.from(content)
    if (!isSame) otherContent[5] = (otherContent[5] ?? 0) ^ 1
    const second = await storeSnapshot(other, otherContent)
    const { sender } = createSender({ store: other, transport: a, snapshot: second })
    await sender.run()
    t.is(sender.progress.sentBytes, isSame ? 0 : content.length)
    t.true(
      (await readSnapshot(receiverStore, at(await receiverStore.list(), 0).id)).equals(
        otherContent,
      ),
    )
  }
})

test('a receiver that is killed with SIGKILL resumes where it stopped', async (t) => {
  const components = { clock: systemClock, random: systemRandom, log: silentLogger }
  const a = await TcpTransport.listen(components, { id: 'a', listen: '127.0.0.1:0' })
  t.teardown(() => a.close())
  const senderStore = await openStore(t)
  const content = Buffer.from(systemRandom.bytes(CONTENT_BYTES))
  const snapshot = await storeSnapshot(senderStore, content)
  const directory = await tempDirectory(t)
  const { sender } = createSender({ store: senderStore, transport: a, snapshot })
  const kills = 3
  let sending: Promise<void> | undefined
  let receivedBytes = 0
  for (let run = 0; run <= kills; run += 1) {
    const child = spawn(process.execPath, [receiverScript, directory], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const exited = once(child, 'exit')
    let chunkCount = 0
    for await (const line of createInterface({ input: child.stdout })) {
      if (line.startsWith('127.')) {
        a.setPeers(new Map([['b', line]]))
        sending ??= sender.run()
      } else if (line === 'stored') void sending?.finally(() => child.kill('SIGKILL'))
      else {
        chunkCount += 1
        receivedBytes += Number(line.slice('received '.length))
      }
      if (run < kills && chunkCount === 6) child.kill('SIGKILL')
    }
    await exited
  }
  await sending
  const receiverStore = new FileSnapshotStore({ directory })
  await receiverStore.open()
  t.true((await readSnapshot(receiverStore, at(await receiverStore.list(), 0).id)).equals(content))
  t.true(sender.progress.attempts > kills)
  // Data in socket buffers is lost. Of the data already read, each kill loses two chunks at most.
  const lostBytes = receivedBytes - CONTENT_BYTES
  t.true(
    lostBytes < (2 * kills + 1) * SNAPSHOT_CHUNK_BYTES_MAX,
    `${lostBytes} bytes were received again`,
  )
})

test('a transfer that gets no response ends after the resume window and unpins its snapshot', async (t) => {
  const clock = new SimulatedClock({ pace: 0 })
  const network = new MemoryNetwork(clock)
  const store = new MemorySnapshotStore()
  const snapshot = await storeSnapshot(store, new Uint8Array(10), 1)
  const { sender } = createSender({ clock, store, transport: network.transport('a'), snapshot })
  let failure: unknown
  sender.run().catch((error: unknown) => (failure = error))
  await clock.advance(RESUME_WINDOW_MS - 1000)
  for (const index of [2, 3, 4]) await storeSnapshot(store, new Uint8Array(10), index)
  t.is((await store.list()).length, 3)
  t.is(failure, undefined)
  await clock.advance(10_000)
  t.true(isRaftError(failure, 'UNAVAILABLE'))
  t.is((await store.list()).length, 2)
})

test('a stalled attempt is aborted at both ends', async (t) => {
  const clock = new SimulatedClock({ pace: 0 })
  const store = new MemorySnapshotStore()
  const snapshot = await storeSnapshot(store, new Uint8Array(10))
  const silent: Transport = {
    start: () => {},
    send: () => {},
    sendSnapshot: () => new Promise(() => {}),
    close: () => Promise.resolve(),
  }
  const isNeeded = (): boolean => false
  const { sender } = createSender({ clock, store, transport: silent, snapshot, isNeeded })
  const receiver = new SnapshotReceiver({ clock, snapshotStore: new MemorySnapshotStore() })
  const transfer = sampleTransfer([new Uint8Array(10)])
  const never = { [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }
  const errors: unknown[] = []
  sender.run().catch((error: unknown) => errors.push(error))
  receiver.receive({ ...transfer, read: () => never }).catch((error: unknown) => errors.push(error))
  await clock.advance(STALL_TIMEOUT_MS - 1000)
  t.deepEqual(errors, [])
  await clock.advance(2000)
  t.true(errors.length === 2 && errors.every((error) => isRaftError(error, 'TIMED_OUT')))
  await receiver.receive(transfer)
  t.pass('the next transfer is accepted')
})

test('a new offer supersedes one whose sender is gone', async (t) => {
  const clock = new SimulatedClock({ pace: 0 })
  const store = new MemorySnapshotStore()
  const receiver = new SnapshotReceiver({ clock, snapshotStore: store })
  const transfer = sampleTransfer([new Uint8Array(10), new Uint8Array(20).fill(1)])
  const firstChunkOnly = async function* firstChunkOnly(
    offset: number,
  ): AsyncGenerator<Uint8Array> {
    for await (const chunk of transfer.read(offset)) {
      yield chunk
      await new Promise(() => {})
    }
  }
  const first = receiver.receive({ ...transfer, read: firstChunkOnly })
  const superseded = t.throwsAsync(first)
  await clock.advance(10)
  const offsets: number[] = []
  const read = (offset: number): AsyncIterable<Uint8Array> => {
    offsets.push(offset)
    return transfer.read(offset)
  }
  await receiver.receive({ ...transfer, read })
  t.true(isRaftError(await superseded, 'UNAVAILABLE'))
  t.deepEqual(offsets, [10])
  t.is((await store.list()).length, 1)
})

const small = { snapshotThreshold: 30, trailingEntries: 5 }
const numberedCommands = (first: number, count: number): string[] =>
  Array.from({ length: count }, (_, position) => `c${first + position}`)

test('a busy leader completes its original snapshot despite breaks and corruption', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: small })
  const leader = await cluster.leader()
  const behind = at(
    [...cluster.nodes.keys()].filter((id) => id !== leader.id),
    0,
  )
  await cluster.down(behind)
  for (let turn = 0; turn < 10; turn += 1)
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
  const before = leader.stats().snapshotIndex
  const { network } = cluster
  const random = seededRandom(3)
  network.snapshotChunkMs = 5
  network.breakSnapshots(4, () => 10 + random.integer(40))
  network.damageChunks(2)
  const stream = leader.observe(['snapshotTransfer'])
  await cluster.up(behind)
  for (let turn = 10; turn < 40; turn += 1) {
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
    await cluster.clock.advance(50)
  }
  t.true(leader.stats().snapshotIndex > before + 300, 'newer snapshots should have been taken')
  await cluster.converged()
  t.is(cluster.node(behind).machine.restores, 1)
  t.deepEqual(cluster.commands(behind), numberedCommands(0, 800))
  stream.close()
  const observations = []
  for await (const observation of stream)
    if (observation.type === 'snapshotTransfer') observations.push(observation)
  t.is(observations.filter(({ phase }) => phase === 'finished').length, 1)
  const last = at(observations, observations.length - 1)
  t.like(last, { phase: 'finished', index: before, peer: behind })
  t.true(last.attempts >= 5 && last.offset === last.sizeBytes)
  t.true(last.sentBytes < 1.2 * last.sizeBytes, `${last.sentBytes} of ${last.sizeBytes}`)
  await cluster.apply(leader, numberedCommands(800, 100))
  t.true(leader.stats().firstIndex > 700, 'the log is no longer held')
})
