/** Tests image transfer rates between real meshes, and which limit applies to which link. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import * as z from 'zod'
import { systemClock } from '../../base/clock.ts'
import { lazyTransport } from '../../image/registry/transport/fetcher.ts'
import { connectAll, waitUntilConnected, loopbackMesh } from '../../mesh/testing/swarm.ts'
import type { Duplex, PeerState } from '../../mesh/interfaces.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { ImageRates, type NetworkRate } from '../../image/peers/image-rates.ts'
import { MeshImagePeers, type ImageMesh } from './mesh-image-peers.ts'
import { DOWNLOAD_FIELDS } from '../../image/peers/peer-protocol.ts'
import { meshStream } from '../../base/mesh-method.ts'

const DOWNLOAD = meshStream({
  name: 'blob',
  callers: 'members',
  header: () => z.looseObject(DOWNLOAD_FIELDS),
})

function rate(network: string, bytesPerSecond: number): NetworkRate {
  return { network, bytesPerSecond, text: '' }
}

/** Advances the clock until `work` is done. Returns its result and the elapsed time. */
async function timed<T>(clock: SimulatedClock, work: Promise<T>): Promise<readonly [T, number]> {
  const startMs = clock.monotonicMs()
  const progress = { isDone: false }
  void work.finally(() => (progress.isDone = true))
  while (!progress.isDone) await clock.advance(5)
  return [await work, clock.monotonicMs() - startMs]
}

async function countBytes(
  source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): Promise<number> {
  let bytes = 0
  for await (const chunk of source) bytes += chunk.length
  return bytes
}

/** Connects two nodes and returns a function that downloads 100 kB from the second. */
async function connectPair(
  t: ExecutionContext,
  clock: SimulatedClock,
  rates: readonly [readonly NetworkRate[], readonly NetworkRate[]],
): Promise<() => Promise<number>> {
  const meshes = [await loopbackMesh(), await loopbackMesh()] as const
  const [first, second] = rates.map(
    (nodeRates) => new MeshImagePeers(new ImageRates(clock, nodeRates)),
  )
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  second?.handleDownload(DOWNLOAD, async function* () {
    await Promise.resolve()
    yield new Uint8Array(100_000)
  })
  first?.attach(meshes[0])
  second?.attach(meshes[1])
  connectAll(meshes)
  await waitUntilConnected(meshes)
  const { signal } = new AbortController()
  return () => countBytes(first?.download(meshes[1].self.nodeId, DOWNLOAD, {}, { signal }) ?? [])
}

test('a limit at either end is shared by all downloads', async (t) => {
  for (const limited of [0, 1]) {
    const clock = new SimulatedClock()
    const rates = [[], []] as [NetworkRate[], NetworkRate[]]
    rates[limited]?.push(rate('127.0.0.0/8', 50_000), rate('', 1_000))
    const download = await connectPair(t, clock, rates)
    const both = Promise.all([download(), download()])
    const [bytes, elapsedMs] = await timed(clock, both)
    t.deepEqual(bytes, [100_000, 100_000])
    t.true(elapsedMs > 3_600, `${elapsedMs} ms for 200 kB at 50 kB/s`)
  }
  const download = await connectPair(t, new SimulatedClock(), [[], []])
  t.is(await download(), 100_000, 'no time passes without a limit')
})

test('the most specific network applies, and a relayed link uses the relay’s address', async (t) => {
  const clock = new SimulatedClock()
  const rates = new ImageRates(clock, [
    rate('', 1_000),
    rate('10.0.0.0/8', 2_000),
    rate('10.1.0.0/16', 3_000),
    rate('10.1.0.9', Infinity),
    rate('fd00::/8', 4_000),
  ])
  const limitFor = (address?: string): number | undefined => rates.limitFor(address)?.bytesPerSecond
  t.is(limitFor('192.0.2.1'), 1_000)
  t.is(limitFor(undefined), 1_000)
  t.is(limitFor('10.9.9.9'), 2_000)
  t.is(limitFor('10.1.2.3'), 3_000)
  t.is(limitFor('::ffff:10.1.2.3'), 3_000)
  t.is(limitFor('10.1.0.9'), undefined)
  t.is(limitFor('fd12::1'), 4_000)

  const up = { reachable: true, sinceMs: 0, link: 'up' } as const
  const states: PeerState[] = [
    { ...up, nodeId: 'far', via: 'relay' },
    { ...up, nodeId: 'relay', address: '10.1.2.3' },
    { ...up, nodeId: 'unlinked', link: 'none', hub: 'relay' },
  ]
  const headers: unknown[] = []
  const openStream = (nodeId: string, _: unknown, header: unknown): Promise<Duplex> => {
    headers.push(header)
    const end = (): Promise<void> => Promise.resolve()
    const closed = (): Promise<undefined> => Promise.resolve(undefined)
    return Promise.resolve({ nodeId, source: [] as never, write: end, end, abort() {}, closed })
  }
  const peers = new MeshImagePeers(rates)
  const peer = (id: string) => states.find(({ nodeId }) => nodeId === id)
  const connect = (nodeId: string): Promise<void> => {
    states.unshift({ ...up, nodeId, link: 'up', address: '10.9.9.9' })
    return Promise.resolve()
  }
  const mesh: Partial<ImageMesh> = { peers: () => states, peer, openStream, connect }
  peers.attach(mesh as ImageMesh)
  const { signal } = new AbortController()
  await countBytes(peers.download('far', DOWNLOAD, { offset: 7 }, { signal }))
  t.deepEqual(headers, [{ offset: 7, bytesPerSecond: 3_000 }])
  await countBytes(peers.download('unlinked', DOWNLOAD, {}, { signal }))
  t.deepEqual(headers[1], { bytesPerSecond: 2_000 }, 'a link is opened to learn its address')

  // Within a site, only a limit for the peer's network applies, unless the relay is elsewhere.
  states.push({ ...up, nodeId: 'near', address: '192.0.2.1' })
  states.push({ ...up, nodeId: 'hub', address: '192.0.2.2' }, { ...up, nodeId: 'away', via: 'hub' })
  const placeOf = (id: string) => ({
    site: id === 'hub' ? '' : 'a',
    hasManager: false,
    isMetered: false,
  })
  peers.attach(mesh as ImageMesh, () => ({ selfId: 'self', placeOf }))
  for (const nodeId of ['near', 'relay', 'away'])
    await countBytes(peers.download(nodeId, DOWNLOAD, {}, { signal }))
  t.deepEqual(headers.slice(2), [{}, { bytesPerSecond: 3_000 }, { bytesPerSecond: 1_000 }])
})

test('registry traffic has its own limit, and requests and responses arrive intact', async (t) => {
  const sent: unknown[] = []
  const server = createServer((request, response) => {
    let bytes = 0
    request.on('data', (chunk: Buffer) => (bytes += chunk.length))
    request.on('end', () => {
      sent.push([request.method, request.headers['content-length'], bytes])
      response.writeHead(request.method === 'GET' ? 206 : 204, { 'x-kind': 'blob' })
      response.end(request.method === 'GET' ? Buffer.alloc(100_000) : undefined)
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/v2/`
  const clock = new SimulatedClock()
  const rates = new ImageRates(clock, [rate('', Infinity), rate('registry', 50_000)])
  const traffic = { receivedBytes: 0 }
  const fetch = rates.throttle(lazyTransport(systemClock, traffic))
  const base = {
    registry: { host: '127.0.0.1', isInsecure: true },
    signal: new AbortController().signal,
  }
  const get = async (): Promise<number> => {
    const response = await fetch(url, { ...base, method: 'GET', headers: {} })
    t.deepEqual([response.status, response.headers.get('x-kind')], [206, 'blob'])
    return countBytes(response.body ?? [])
  }
  const [bytes, elapsedMs] = await timed(clock, get())
  t.is(bytes, 100_000)
  t.is(traffic.receivedBytes, 100_000)
  t.true(elapsedMs > 1_600, `${elapsedMs} ms for 100 kB`)
  const body = Readable.from([new Uint8Array(100_000)])
  const put = fetch(url, { ...base, method: 'PUT', body, headers: { 'Content-Length': '100000' } })
  const [putResponse, putMs] = await timed(clock, put)
  t.is(putResponse.status, 204)
  t.true(putMs > 1_600, `${putMs} ms for 100 kB`)
  t.deepEqual(sent, [
    ['GET', undefined, 0],
    ['PUT', '100000', 100_000],
  ])
})
