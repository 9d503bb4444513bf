/* Tests Raft's transport between real meshes. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import type { Entry } from '../../raft/core/log/entry.ts'
import type { AppendRequest, HeartbeatRequest, Message } from '../../raft/core/message.ts'
import type { SnapshotTransfer, TransportHandler } from '../../raft/runtime/interfaces.ts'
import { readTransfer, sampleTransfer } from '../../raft/testing/sample-transfer.ts'
import { RaftTransport } from './raft-transport.ts'
import type { MeshHost } from '../mesh.ts'
import {
  components,
  connectAll,
  waitUntilConnected,
  rejectionOf,
  loopbackMesh,
} from '../testing/swarm.ts'

interface Received {
  readonly messages: { from: string; message: Message }[]
  readonly lost: { peer: string; reason: string }[]
  onSnapshot: (transfer: SnapshotTransfer) => Promise<void>
}

function receiver(): Received & { readonly handler: TransportHandler } {
  const received: Received = { messages: [], lost: [], onSnapshot: () => Promise.resolve() }
  const handler: TransportHandler = {
    onMessage: (from, message) => received.messages.push({ from, message }),
    onSnapshot: (_from, transfer) => received.onSnapshot(transfer),
    onUnreachable: (peer, reason) => received.lost.push({ peer, reason }),
  }
  return Object.assign(received, { handler })
}

function transport(mesh: MeshHost): RaftTransport {
  return new RaftTransport({ mesh, log: components.log })
}

async function connectedPair(): Promise<[MeshHost, MeshHost]> {
  const meshes: [MeshHost, MeshHost] = [await loopbackMesh(), await loopbackMesh()]
  connectAll(meshes)
  await waitUntilConnected(meshes)
  return meshes
}

function toBase64(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : Buffer.from(bytes).toString('base64')
}

function append(index: number, entries: readonly Entry[]): AppendRequest {
  return { type: 'app', from: 1, to: 2, term: 3, logTerm: 3, index, commit: 0, entries }
}

function heartbeat(commit: number): HeartbeatRequest {
  return { type: 'heartbeat', from: 1, to: 2, term: 3, commit, context: 0 }
}

test.serial(
  'entries arrive in order and unchanged, including large and compressed appends',
  async (t) => {
    const [a, b] = await connectedPair()
    await using _a = a
    await using _b = b
    const remote = receiver()
    transport(b).start(remote.handler)
    const local = transport(a)
    local.start(receiver().handler)
    const messages = Array.from({ length: 200 }, (_, index) => {
      const size = index % 50 === 0 ? 200_000 : 3_000
      const data = index % 3 === 0 ? new Uint8Array(size).fill(index) : systemRandom.bytes(size)
      return append(index, [{ index: index + 1, term: 3, type: 'normal', data }])
    })
    local.send(b.self.nodeId, messages)
    const appends = () =>
      remote.messages.flatMap(({ message }) => (message.type === 'app' ? [message] : []))
    const entriesOf = (list: readonly AppendRequest[]) =>
      list.flatMap(({ entries }) => entries.map(({ index, data }) => [index, toBase64(data)]))
    await until(() => appends().at(-1)?.entries.at(-1)?.index === messages.length)
    t.deepEqual(entriesOf(appends()), entriesOf(messages))
    t.true(remote.messages.every(({ from }) => from === a.self.nodeId))
  },
)

test.serial('an append is joined only to one that it continues in the same term', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const remote = receiver()
  transport(b).start(remote.handler)
  const local = transport(a)
  local.start(receiver().handler)
  const entry = (index: number): Entry => ({
    index,
    term: 3,
    type: 'normal',
    data: Uint8Array.of(1),
  })
  const separate = [append(1, [entry(2)]), { ...append(2, [entry(3)]), term: 4 }]
  const run = [append(0, [entry(1)]), append(1, [entry(2)]), { ...append(2, []), commit: 2 }]
  local.send(b.self.nodeId, [...run, ...separate])
  await until(() => remote.messages.length > 0)
  t.deepEqual(
    remote.messages.map(({ message }) => message),
    [{ ...append(0, [entry(1), entry(2)]), commit: 2 }, ...separate],
  )
})

test.serial('queued heartbeats are replaced by the newest', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const remote = receiver()
  transport(b).start(remote.handler)
  const local = transport(a)
  local.start(receiver().handler)
  for (let commit = 0; commit < 100; commit += 1) local.send(b.self.nodeId, [heartbeat(commit)])
  await until(() => remote.messages.length > 0)
  t.deepEqual(
    remote.messages.map(({ message }) => message),
    [heartbeat(99)],
  )
})

test.serial('a heartbeat is not blocked by a concurrent snapshot', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const remote = receiver()
  const gate = Promise.withResolvers<void>()
  remote.onSnapshot = async (transfer) => {
    await gate.promise
    for await (const _chunk of readTransfer(transfer));
  }
  transport(b).start(remote.handler)
  const local = transport(a)
  local.start(receiver().handler)
  const chunks = Array.from({ length: 128 }, () => new Uint8Array(65_536))
  const { signal } = new AbortController()
  const sending = local.sendSnapshot(b.self.nodeId, sampleTransfer(chunks, 128 * 65_536), {
    signal,
  })
  local.send(b.self.nodeId, [heartbeat(5)])
  await until(() => remote.messages.length === 1)
  gate.resolve()
  await sending
  t.pass()
})

test.serial(
  'a snapshot arrives intact with its metadata, and the send resolves once it is stored',
  async (t) => {
    const [a, b] = await connectedPair()
    await using _a = a
    await using _b = b
    const remote = receiver()
    const content = Buffer.from(systemRandom.bytes(300_000))
    const sent = sampleTransfer([content.subarray(0, 1), content.subarray(1)], content.length)
    let stored = false
    remote.onSnapshot = async (transfer) => {
      const chunks: Uint8Array[] = []
      for await (const chunk of readTransfer(transfer)) chunks.push(chunk)
      t.true(Buffer.concat(chunks).equals(content))
      t.deepEqual(transfer.metadata, sent.metadata)
      t.deepEqual(transfer.message, sent.message)
      t.is(Buffer.from(transfer.membership).toString(), 'members')
      stored = true
    }
    transport(b).start(remote.handler)
    const local = transport(a)
    local.start(receiver().handler)
    await local.sendSnapshot(b.self.nodeId, sent, { signal: new AbortController().signal })
    t.true(stored)
  },
)

test.serial(
  'the content starts at the receiver’s offset, and is skipped if none is requested',
  async (t) => {
    const [a, b] = await connectedPair()
    await using _a = a
    await using _b = b
    const remote = receiver()
    const content = Buffer.from(systemRandom.bytes(700_000))
    const sent = sampleTransfer([content])
    const offsets: number[] = []
    const read = (offset: number) => {
      offsets.push(offset)
      return sent.read(offset)
    }
    let startOffset: number | undefined = 600_001
    remote.onSnapshot = async (transfer) => {
      if (startOffset === undefined) return
      const chunks: Uint8Array[] = []
      for await (const chunk of readTransfer(transfer, startOffset)) chunks.push(chunk)
      t.true(Buffer.concat(chunks).equals(content.subarray(startOffset)))
    }
    transport(b).start(remote.handler)
    const local = transport(a)
    local.start(receiver().handler)
    const { signal } = new AbortController()
    for (startOffset of [600_001, 700_000, undefined]) {
      await local.sendSnapshot(b.self.nodeId, { ...sent, read }, { signal })
    }
    t.deepEqual(offsets, [600_001, 700_000])
  },
)

test.serial('sending a snapshot fails if it is truncated, rejected or aborted', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const remote = receiver()
  remote.onSnapshot = async (transfer) => {
    for await (const _chunk of readTransfer(transfer));
  }
  transport(b).start(remote.handler)
  const local = transport(a)
  local.start(receiver().handler)
  const send = (transfer: SnapshotTransfer, signal = new AbortController().signal) =>
    rejectionOf(local.sendSnapshot(b.self.nodeId, transfer, { signal }))
  const truncated = sampleTransfer([new Uint8Array(10)])
  const read = async function* read(offset: number) {
    for await (const chunk of truncated.read(offset)) yield chunk.subarray(1)
  }
  t.is((await send({ ...truncated, read })).code, 'UNAVAILABLE')
  remote.onSnapshot = () => Promise.reject(new SwarmError('STORAGE_FULL', 'disk: full'))
  t.is((await send(sampleTransfer([new Uint8Array(10)], 10))).code, 'STORAGE_FULL')
  remote.onSnapshot = () => new Promise(() => {})
  const controller = new AbortController()
  const aborted = send(sampleTransfer([new Uint8Array(10)], 10), controller.signal)
  setImmediate(() => controller.abort())
  t.truthy((await aborted).code)
})

test.serial('a peer whose process exits is reported as closed', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  const local = receiver()
  transport(a).start(local.handler)
  await b.close()
  // The loss is reported more than once if the peer is redialled before it stops listening.
  await until(() => local.lost.length > 0)
  t.deepEqual(local.lost[0], { peer: b.self.nodeId, reason: 'closed' })
})

test.serial('messages to an unreachable peer are dropped without an error', async (t) => {
  await using a = await loopbackMesh()
  const local = transport(a)
  local.start(receiver().handler)
  local.send('nobody', [heartbeat(1), append(0, [])])
  await local.close()
  local.send('nobody', [heartbeat(1)])
  t.pass()
})
