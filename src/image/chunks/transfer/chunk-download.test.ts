/* Tests downloads from a peer that sends invalid frames, and onto a failing local disk. */
import { open as openFile } from 'node:fs/promises'
import test from 'ava'
import { systemClock } from '../../../base/clock.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { ContentStore } from '../../storage/content-store.ts'
import { StagedBlob } from '../../storage/staged-blob.ts'
import { sha256 } from '../../oci/digest.ts'
import { DiskReserve } from '../../storage/disk-reserve.ts'
import { OPEN_ACCESS } from '../../swarm-interfaces.ts'
import { PeerFetcher } from '../../peers/peer-fetcher.ts'
import { METHODS } from '../../peers/peer-protocol.ts'
import { temporaryDirectory } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { PeerNetwork } from '../../testing/peer-network.ts'
import { CHUNK_METHODS } from './chunk-protocol.ts'
import { DICTIONARY_BYTES_MAX, encodeHeader, compressChunks, type FrameHeader } from './frame.ts'
import { LayerExchange } from './layer-exchange.ts'

const { signal } = new AbortController()
const LAYER = Buffer.from(seededRandom(1).bytes(200_000))
const DISK_ERROR = Object.assign(new Error('EIO: i/o error'), { code: 'EIO' })

/** Sets up two nodes: the sender has `layer`, and the receiver fetches it. */
async function twoNodes(layer = LAYER) {
  const directory = await temporaryDirectory()
  const network = new PeerNetwork()
  const warnings: string[] = []
  const log = { ...silentLogger, warn: (_: object, message: string) => void warnings.push(message) }
  const open = (name: string) => {
    const [layers, reserve] = [new MemoryLayers(), new DiskReserve(directory.path)]
    const access = { index: 0, needsBlobs: false }
    const peers = network.node(name)
    const components = { clock: systemClock, log, random: seededRandom(2), peers, access }
    const options = { layers, reserve, directory: `${directory.path}/${name}` }
    const exchange = new LayerExchange(components, options)
    exchange.serve(() => Promise.resolve())
    return { layers, reserve, exchange, components }
  }
  const [receiver, sender] = [open('receiver'), open('sender')]
  const diffId = sender.layers.add(layer)
  return {
    here: receiver,
    there: sender,
    diffId,
    network,
    warnings,
    directory: directory.path,
    fetch: () => receiver.exchange.fetch(diffId, signal),
    /** Makes the sender respond to every chunk request with these bytes. */
    respondWith(...pieces: readonly Uint8Array[]): void {
      sender.components.peers.handleDownload(CHUNK_METHODS.chunks, async function* () {
        yield await Promise.resolve(Buffer.concat(pieces))
      })
    },
    [Symbol.asyncDispose]: () => directory[Symbol.asyncDispose](),
  }
}

const INVALID_HEADERS: Readonly<Record<string, FrameHeader>> = {
  'four billion chunks': { first: 0, count: 2 ** 32 - 1 },
  'no chunks': { first: 0, count: 0 },
  'chunks beyond the layer': { first: 5_000, count: 1 },
  'a dictionary that was not offered': {
    first: 0,
    count: 1,
    dictionary: { base: 1, first: 0, count: 1 },
  },
}

for (const [name, header] of Object.entries(INVALID_HEADERS)) {
  test(`a peer whose frame header specifies ${name} is dropped before any content arrives`, async (t) => {
    await using nodes = await twoNodes()
    nodes.respondWith(encodeHeader({ header, packed: new Uint8Array(100) }))
    await t.throwsAsync(nodes.fetch(), {
      code: 'UNAVAILABLE',
      message: /sender: the chunks .* not/,
    })
    t.deepEqual(nodes.warnings, ['peer sent invalid chunks'])
  })
}

test('a peer cannot fill the disk by repeating a valid chunk', async (t) => {
  await using nodes = await twoNodes()
  const source = await nodes.there.layers.open(nodes.diffId)
  const compressed = await compressChunks(await source.read(0, 1), 'fast')
  const encodedHeader = encodeHeader({ header: { first: 0, count: 1 }, packed: compressed })
  nodes.respondWith(encodedHeader, compressed, encodedHeader, compressed)
  await t.throwsAsync(nodes.fetch(), { message: /were not requested/ })
})

test('a dictionary that exceeds the size limit is never read', async (t) => {
  const previous = Buffer.concat([LAYER, Buffer.alloc(DICTIONARY_BYTES_MAX)])
  await using nodes = await twoNodes(Buffer.concat([LAYER, seededRandom(3).bytes(1_000)]))
  const base = await nodes.here.layers.open(nodes.here.layers.add(previous))
  let reads = 0
  base.read = () => Promise.resolve(previous.subarray(0, (reads += 1)))
  const { index } = await nodes.there.layers.open(nodes.diffId)
  const dictionary = { base: 1, first: 0, count: base.index.sizes.length }
  const header = { first: index.sizes.length - 1, count: 1, dictionary }
  const compressed = await compressChunks(LAYER.subarray(0, 10), 'fast')
  nodes.respondWith(encodeHeader({ header, packed: compressed }), compressed)
  await t.throwsAsync(nodes.fetch(), { code: 'UNAVAILABLE' })
  t.is(reads, 0)
})

test('an unreadable previous version is skipped without blaming the peer', async (t) => {
  const layer = Buffer.concat([LAYER, seededRandom(3).bytes(1_000)])
  await using nodes = await twoNodes(layer)
  nodes.there.layers.add(LAYER)
  const base = await nodes.here.layers.open(nodes.here.layers.add(LAYER))
  const read = base.read.bind(base)
  const last = base.index.sizes.length - 1
  // Only the dictionary includes the last chunk, which the new version has changed.
  base.read = (first, count) =>
    first + count > last ? Promise.reject(DISK_ERROR) : read(first, count)
  t.true(await nodes.fetch())
  t.deepEqual(nodes.warnings, ['cannot read the previous version of a layer'])
})

test('a chunk that cannot be written fails the download with the disk error', async (t) => {
  await using nodes = await twoNodes()
  nodes.here.reserve.consume = () => Promise.reject(DISK_ERROR)
  await t.throwsAsync(nodes.fetch(), { is: DISK_ERROR })
  t.is(nodes.network.downloads.length, 2, 'the index and one request for chunks')
})

test('a blob download is not resumed after a failed write, which would leave a hole', async (t) => {
  await using nodes = await twoNodes()
  nodes.there.components.peers.handleDownload(METHODS.blob, async function* (body) {
    yield await Promise.resolve(LAYER.subarray((body as { offset: number }).offset))
  })
  const content = await ContentStore.open(nodes.here.components, { directory: nodes.directory })
  const stage = content.stage.bind(content)
  content.stage = async () => withFailingWrite(await stage(), nodes.here.reserve)
  const components = { ...nodes.here.components, access: OPEN_ACCESS, onSignatures: async () => {} }
  const fetcher = new PeerFetcher(components, { content, exchange: nodes.here.exchange })
  const fetched = fetcher.fetchBlob(sha256(LAYER), LAYER.length, signal)
  await t.throwsAsync(fetched, { message: 'blob: storage operation failed' })
  t.false(content.has(sha256(LAYER)))
})

/** Reopens a staged blob with a file handle whose first write fails. */
async function withFailingWrite(blob: StagedBlob, reserve: DiskReserve): Promise<StagedBlob> {
  await blob.discard()
  const handle = await openFile(blob.path, 'w+')
  Object.defineProperty(handle, 'write', {
    configurable: true,
    value: () => {
      Reflect.deleteProperty(handle, 'write')
      return Promise.reject(DISK_ERROR)
    },
  })
  return new StagedBlob(blob.path, handle, reserve)
}
