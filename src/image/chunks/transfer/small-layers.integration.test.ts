/** Tests workers in a large swarm that fetch a small layer from a busy hub. */
import test from 'ava'
import { delay } from '../../../base/clock.ts'
import { rejectOnAbort } from '../../../base/deadline.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { DiskReserve } from '../../storage/disk-reserve.ts'
import { temporaryDirectory } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { PeerNetwork } from '../../testing/peer-network.ts'
import { runUntil } from '../../testing/simulated-time.ts'
import { SparseLinks } from '../../testing/sparse-links.ts'
import { LayerExchange } from './layer-exchange.ts'

const LAYER = seededRandom(1).bytes(1_000_000)
const WORKERS = ['a', 'b', 'c', 'd']
const STEP_MS = 500
const { signal } = new AbortController()

/**
 * The hub takes `answerMs` to answer a query, and `pieceMs` to send each 16 KiB. A second hub gets
 * the layer after `copyMs`. The nodes in `names` fetch it, and five more do nothing.
 */
async function fetchFromHub({ answerMs = 0, pieceMs = 0, copyMs = Infinity, names = WORKERS }) {
  await using directory = await temporaryDirectory()
  const [clock, network, links] = [
    new ManualClock(),
    new PeerNetwork(),
    new SparseLinks(['hub', 'second']),
  ]
  const slowed = (peers: ImagePeers): ImagePeers => ({
    ...peers,
    async request(to, method, body, options) {
      if (to === 'hub' && answerMs > 0) await rejectOnAbort(options.signal, delay(clock, answerMs))
      return await peers.request(to, method, body, options)
    },
    async *download(to, method, header, options) {
      for await (const piece of peers.download(to, method, header, options)) {
        if (to === 'hub') await delay(clock, pieceMs, options.signal)
        yield piece
      }
    },
  })
  const join = (name: string, layers = new MemoryLayers()) => {
    const peers = slowed(links.wrap(name, network.node(name)))
    const exchange = new LayerExchange(
      { clock, log: silentLogger, random: seededRandom(2), peers, access: { index: 0 } },
      { layers, reserve: new DiskReserve(directory.path), directory: `${directory.path}/${name}` },
    )
    exchange.serve(() => Promise.resolve())
    return exchange
  }
  const origin = new MemoryLayers()
  const diffId = origin.add(LAYER)
  const source = await origin.open(diffId)
  const read = source.read.bind(source)
  let readBytes = 0
  source.read = async (first, count) => {
    const bytes = await read(first, count)
    readBytes += bytes.length
    return bytes
  }
  join('hub', origin)
  const copies = new MemoryLayers()
  const second = join('second', copies)
  for (let index = 0; index < 5; index++) join(`idle${index}`)
  if (copyMs < Infinity) clock.after(copyMs, () => copies.add(LAYER))
  const fetches = names
    .map((name) => (name === 'second' ? second : join(name)))
    .map((node) => node.fetch(diffId, signal))
  const results = Promise.all(fetches)
  await runUntil(clock, results, Math.max(STEP_MS, pieceMs))
  return {
    isFetched: (await results).every(Boolean),
    readCopies: readBytes / LAYER.length,
    downloads: network.downloads.length,
    dials: WORKERS.flatMap((name) => links.dialledBy(name)).length,
  }
}

test.serial('each worker makes one request for chunks, and they share the frames', async (t) => {
  const { isFetched, readCopies, downloads, dials } = await fetchFromHub({ pieceMs: STEP_MS })
  t.deepEqual([isFetched, readCopies, downloads, dials], [true, 1, 2 * WORKERS.length, 0])
})

test.serial('a hub makes one request too, instead of polling the workers', async (t) => {
  const names = ['second', ...WORKERS]
  const result = await fetchFromHub({ pieceMs: STEP_MS, names })
  t.like(result, { isFetched: true, readCopies: 1, downloads: 2 * names.length })
})

test.serial('workers wait for a hub that is slow to answer, and open no links', async (t) => {
  t.like(await fetchFromHub({ answerMs: 8_000 }), { isFetched: true, dials: 0 })
})

test.serial('workers share a download that takes over a minute', async (t) => {
  const { isFetched, dials } = await fetchFromHub({ pieceMs: 1_500 })
  t.true(isFetched)
  t.true(dials > 0)
})

test.serial('workers turn from a slow hub to a linked copy before they open links', async (t) => {
  t.like(await fetchFromHub({ pieceMs: 1_500, copyMs: 30_000 }), { isFetched: true, dials: 0 })
})
