/*
 * Tests byte streams between real meshes: content, ends, errors, back-pressure and bounded memory.
 */
import { createHash } from 'node:crypto'
import test from 'ava'
import { encode } from 'msgpackr'
import { at } from '../../base/assert.ts'
import { until } from '../../base/testing/until.ts'
import { SwarmError } from '../../base/errors.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { CongestionWindow } from './congestion-window.ts'
import { encodeDuplexFrame, FRAME_KIND } from './duplex-frame.ts'
import { DuplexStream } from './duplex-stream.ts'
import {
  READ_BUFFER_BYTES_MAX,
  STREAM_WINDOW_BYTES,
  WRITE_BUFFER_BYTES_MAX,
} from '../transport/host.ts'
import type { MeshHost } from '../mesh.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import type { Duplex } from '../interfaces.ts'
import { serveStream } from './stream-lane.ts'
import {
  connectAll,
  waitUntilConnected,
  rejectionOf,
  loopbackMesh,
  pause,
} from '../testing/swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

const MIB = 1024 * 1024

async function connectedPair(): Promise<[MeshHost, MeshHost]> {
  const meshes: [MeshHost, MeshHost] = [await loopbackMesh(), await loopbackMesh()]
  connectAll(meshes)
  await waitUntilConnected(meshes)
  return meshes
}

async function collect(source: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  for await (const chunk of source) chunks.push(chunk)
  return Buffer.concat(chunks)
}

test.serial('bytes flow both ways, and each side sees the other’s end of stream', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const sent = systemRandom.bytes(200_000)
  const received = Promise.withResolvers<{ header: unknown; from: string; body: Buffer }>()
  b.handleStream(unchecked('copy'), async (header, stream) => {
    const body = await collect(stream.source)
    received.resolve({ header, from: stream.nodeId, body })
    await stream.write(body.subarray(0, 70_000))
    await stream.write(body.subarray(70_000))
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('copy'), { name: 'x' })
  await stream.write(sent)
  await stream.end()
  t.true(Buffer.from(sent).equals(await collect(stream.source)))
  const { header, from, body } = await received.promise
  t.deepEqual(header, { name: 'x' })
  t.is(from, a.self.nodeId)
  t.true(Buffer.from(sent).equals(body))
})

test.serial('a stream without a handler is rejected with UNIMPLEMENTED', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  t.is(
    (await rejectionOf(a.openStream(b.self.nodeId, unchecked('absent'), null))).code,
    'UNIMPLEMENTED',
  )
  t.is((await rejectionOf(a.openStream('nobody', unchecked('absent'), null))).code, 'UNAVAILABLE')
})

test.serial('a handler’s error reaches the reader after the data sent before it', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handleStream(unchecked('half'), async (_header, stream) => {
    await stream.write(new Uint8Array(300_000))
    throw new SwarmError('NOT_FOUND', 'chunk not found')
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('half'), null)
  let bytes = 0
  const error = await rejectionOf(
    (async () => {
      for await (const chunk of stream.source) {
        bytes += chunk.length
        await pause(1)
      }
    })(),
  )
  t.is(bytes, 300_000)
  t.is(error.code, 'NOT_FOUND')
})

test.serial('an aborted stream throws on both sides', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  const remoteError = Promise.withResolvers<Error & { readonly code?: string }>()
  b.handleStream(unchecked('sink'), async (_header, stream) => {
    remoteError.resolve(await rejectionOf(collect(stream.source)))
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('sink'), null)
  await stream.write(new Uint8Array(10))
  stream.abort(new Error('enough'))
  t.is((await remoteError.promise).code, 'UNAVAILABLE')
  t.is((await rejectionOf(stream.write(new Uint8Array(1)))).code, 'UNAVAILABLE')
})

test.serial('a lost connection is never mistaken for the end of a stream', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  b.handleStream(unchecked('source'), async (_header, stream) => {
    await stream.write(new Uint8Array(1_000))
    await new Promise(() => {})
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('source'), null)
  const reading = rejectionOf(collect(stream.source))
  await pause(50)
  await b.close()
  t.is((await reading).code, 'UNAVAILABLE')
})

test.serial(
  'a slow reader blocks the writer, memory stays bounded, and nothing is lost',
  async (t) => {
    const [a, b] = await connectedPair()
    await using _a = a
    await using _b = b
    b.handle(unchecked('ping'), () => Promise.resolve('pong'))
    const gate = Promise.withResolvers<void>()
    const digest = Promise.withResolvers<string>()
    b.handleStream(unchecked('slow'), async (_header, stream) => {
      await gate.promise
      const hash = createHash('sha256')
      for await (const chunk of stream.source) hash.update(chunk)
      digest.resolve(hash.digest('hex'))
    })
    const stream = await a.openStream(b.self.nodeId, unchecked('slow'), null)
    const total = 48 * MIB
    const hash = createHash('sha256')
    let accepted = 0
    const writing = (async () => {
      for (let sent = 0; sent < total; sent += MIB) {
        const chunk = systemRandom.bytes(MIB)
        hash.update(chunk)
        for (let offset = 0; offset < MIB; offset += 65_536) {
          await stream.write(chunk.subarray(offset, offset + 65_536))
          accepted += 65_536
        }
      }
      await stream.end()
    })()
    await pause(500)
    t.true(accepted < 2 * MIB, `${accepted} bytes were accepted while the reader was paused`)
    t.is(await a.request(b.self.nodeId, unchecked('ping'), null), 'pong')
    t.is(a.peers()[0]?.reachable, true)
    gate.resolve()
    await writing
    t.is(await digest.promise, hash.digest('hex'))
  },
)

test.serial('a thousand streams to one node can be open at the same time', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handleStream(unchecked('echo'), async (_header, stream) => {
    for await (const chunk of stream.source) await stream.write(chunk)
  })
  const streams: Duplex[] = []
  while (streams.length < 1_000) {
    const opening = Array.from({ length: 100 }, () =>
      a.openStream(b.self.nodeId, unchecked('echo'), null),
    )
    streams.push(...(await Promise.all(opening)))
  }
  for (const stream of [at(streams, 0), at(streams, 999)]) {
    await stream.write(Uint8Array.of(7))
    await stream.end()
    t.deepEqual([...(await collect(stream.source))], [7])
  }
  for (const stream of streams) stream.abort(new Error('done'))
})

test.serial('a slow stream blocks neither other streams nor requests', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handle(unchecked('ping'), () => Promise.resolve('pong'))
  const stuck: Duplex[] = []
  b.handleStream(unchecked('stuck'), async (_header, stream) => {
    stuck.push(stream)
    await new Promise(() => {})
  })
  b.handleStream(unchecked('count'), async (_header, stream) => {
    const { length } = await collect(stream.source)
    await stream.write(Buffer.from(String(length)))
  })
  const stalledStreams = await Promise.all(
    Array.from({ length: 8 }, () => a.openStream(b.self.nodeId, unchecked('stuck'), null)),
  )
  const writes = stalledStreams.map((stream) => rejectionOf(stream.write(new Uint8Array(4 * MIB))))
  await until(() => stuck.length === 8)
  const stream = await a.openStream(b.self.nodeId, unchecked('count'), null)
  await stream.write(new Uint8Array(5 * MIB))
  await stream.end()
  t.is((await collect(stream.source)).toString(), String(5 * MIB))
  t.is(await a.request(b.self.nodeId, unchecked('ping'), null), 'pong')
  for (const blocked of stalledStreams) blocked.abort(new Error('done'))
  await Promise.all(writes)
})

test.serial('a reader that pauses repeatedly receives everything', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handleStream(unchecked('source'), async (_header, stream) => {
    for (let sent = 0; sent < 8; sent += 1) await stream.write(new Uint8Array(MIB).fill(sent))
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('source'), null)
  await stream.end()
  let bytes = 0
  let chunks = 0
  for await (const chunk of stream.source) {
    bytes += chunk.length
    chunks += 1
    if (chunks % 20 === 0) await pause(5)
  }
  t.is(bytes, 8 * MIB)
})

test.serial('a handler that returns early does not block its writer', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handleStream(unchecked('short'), async (_header, stream) => {
    await stream.write(Buffer.from('enough'))
  })
  const stream = await a.openStream(b.self.nodeId, unchecked('short'), null)
  await stream.write(new Uint8Array(3 * MIB))
  await stream.end()
  t.is((await collect(stream.source)).toString(), 'enough')
})

test.serial('opening a stream fails if its signal is aborted', async (t) => {
  const [a, b] = await connectedPair()
  await using _a = a
  await using _b = b
  b.handleStream(unchecked('x'), () => Promise.resolve())
  const controller = new AbortController()
  controller.abort()
  const opening = a.openStream(b.self.nodeId, unchecked('x'), null, { signal: controller.signal })
  t.is((await rejectionOf(opening)).code, 'ABORTED')
})

test.serial(
  'closed() distinguishes a loss from a normal end, even after the last read',
  async (t) => {
    const [a, b] = await connectedPair()
    await using _a = a
    await using _b = b
    b.handleStream(unchecked('empty'), () => Promise.resolve())
    const [completed, interrupted] = [
      await a.openStream(b.self.nodeId, unchecked('empty'), null),
      await a.openStream(b.self.nodeId, unchecked('empty'), null),
    ]
    await Promise.all([collect(completed.source), collect(interrupted.source), completed.end()])
    t.is(await completed.closed(), undefined)
    await b.close()
    t.like(await interrupted.closed(), { code: 'UNAVAILABLE' })
  },
)

test.serial(
  'a handler that fails on a closing connection causes no unhandled rejection',
  async (t) => {
    // libp2p refuses to send before it reports that the stream is closed.
    const aborts: Error[] = []
    const closing = Object.assign(new EventTarget(), {
      status: 'open',
      writeStatus: 'closing',
      send() {
        throw new Error('Cannot write to a stream that is closing')
      },
      abort: (reason: Error) => aborts.push(reason),
    })
    const stream = new DuplexStream('peer', closing as unknown as MuxedStream, {
      clock: systemClock,
      window: new CongestionWindow(systemClock, () => undefined),
      onBytes() {},
    })
    const data = encodeDuplexFrame(FRAME_KIND.header, encode({ method: 'absent' }))
    closing.dispatchEvent(new MessageEvent('message', { data }))
    await serveStream(stream, new Map(), silentLogger)
    t.is(aborts.length, 1)
    t.like(await stream.closed(), { code: 'UNAVAILABLE' })
  },
)

test.serial('the stream’s buffer limits are consistent with its window', (t) => {
  t.true(STREAM_WINDOW_BYTES * 2 <= READ_BUFFER_BYTES_MAX)
  t.true(STREAM_WINDOW_BYTES < WRITE_BUFFER_BYTES_MAX)
})
