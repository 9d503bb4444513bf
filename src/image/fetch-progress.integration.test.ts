/** Tests the progress that one node reports to another while it fetches an image. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { until } from '../base/testing/until.ts'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import type { ImageStore } from './image-store.ts'
import { MEDIA_TYPES } from './oci/oci-document.ts'
import { ActiveFetches, PROGRESS_TIMEOUT_MS } from './peers/active-fetches.ts'
import type { ImageFetch, ImagePeers } from './interfaces.ts'
import { OPEN_ACCESS } from './swarm-interfaces.ts'
import { Layout, buildTar, dockerArchive, temporaryDirectory } from './testing/image-fixtures.ts'
import { PeerNetwork } from './testing/peer-network.ts'
import { registryFixture } from './testing/registry-fixture.ts'
import { load, open } from './testing/store-helpers.ts'
import { TestRegistry } from './testing/test-registry.ts'

const layer = buildTar([{ path: 'data', content: randomBytes(2_000_000) }])
const HALF_BYTES = 1_000_000

/** Holds back all downloads once half of the layer has arrived, until `resumed` resolves. */
function stoppingHalfway(peers: ImagePeers, resumed: Promise<void>): ImagePeers {
  let receivedBytes = 0
  return {
    ...peers,
    async *download(...request) {
      for await (const piece of peers.download(...request)) {
        if (receivedBytes >= HALF_BYTES) await resumed
        receivedBytes += piece.length
        yield piece
      }
    },
  }
}

/** Asks the node `receiver` until it has received part of an image. */
async function untilStarted(store: ImageStore, reference: string): Promise<ImageFetch | undefined> {
  let fetch: ImageFetch | undefined
  await until(async () => {
    fetch = (await store.fetches?.remote('receiver', [reference]))?.get(reference)
    return fetch !== undefined && fetch.doneBytes > 0
  })
  return fetch
}

for (const needsBlobs of [false, true]) {
  test(`a transfer of ${needsBlobs ? 'blobs' : 'chunks'} reports its bytes and its sender`, async (t) => {
    await using directory = await temporaryDirectory()
    const network = new PeerNetwork()
    const resumed = Promise.withResolvers<void>()
    const peers = stoppingHalfway(network.node('receiver'), resumed.promise)
    const access = { ...OPEN_ACCESS, needsBlobs }
    await using sender = await open(`${directory.path}/a`, network.node('sender'), { access })
    await using receiver = await open(`${directory.path}/b`, peers, { access })
    await load(sender, dockerArchive(['web:1'], [layer]))
    const ready = receiver.ensure('web:1')
    const fetch = await untilStarted(sender, 'web:1')
    resumed.resolve()
    await ready
    t.like(fetch, { totalBytes: layer.length, nodeIds: ['sender'], registry: undefined })
    t.true(fetch !== undefined && fetch.doneBytes < layer.length)
    t.is(receiver.fetches?.local(['web:1']).size, 0)
  })
}

test('a pull reports its bytes and its registry', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const layout = new Layout()
  const root = layout.image([{ blob: layer, tar: layer, type: MEDIA_TYPES.layer }])
  registry.add('web', '1', { layout, root })
  const [layerDigest] = [...layout.blobs].find(([, content]) => content === layer) ?? []
  const resumed = new AbortController()
  registry.intercept = (requestLine, response) => {
    if (!requestLine.endsWith(`/blobs/${layerDigest}`)) return false
    response.writeHead(200, { 'content-length': layer.length }).write(layer.subarray(0, HALF_BYTES))
    void once(resumed.signal, 'abort').then(() => response.end(layer.subarray(HALF_BYTES)))
    return true
  }
  const network = new PeerNetwork()
  const observer = await fixture.store({ peers: network.node('observer') })
  const receiver = await fixture.store({ peers: network.node('receiver') })
  const reference = `${registry.host}/web:1`
  const ready = receiver.ensure(reference)
  const fetch = await untilStarted(observer, reference)
  resumed.abort()
  await ready
  t.like(fetch, { totalBytes: layer.length, registry: registry.host })
  t.true(fetch !== undefined && fetch.doneBytes <= HALF_BYTES)
})

test('a node that is silent or lacks the method reports nothing', async (t) => {
  const network = new PeerNetwork()
  const clock = new SimulatedClock()
  const fetcher = { transferOf: () => undefined }
  const start = (name: string): ActiveFetches =>
    new ActiveFetches({ clock, log: silentLogger, peers: network.node(name), fetcher })
  const manager = start('manager')
  for (const name of ['silent', 'old']) start(name)
  network.hang('silent')
  network.fail('old', new SwarmError('UNIMPLEMENTED', 'unknown method'))
  t.is((await manager.remote('old', ['web:1'])).size, 0)
  const answer = manager.remote('silent', ['web:1'])
  t.is(manager.remote('silent', ['web:1']), answer, 'concurrent listings share one request')
  await clock.advance(PROGRESS_TIMEOUT_MS)
  t.is((await answer).size, 0)
})
