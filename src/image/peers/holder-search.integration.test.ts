/** Tests which links a worker opens to get an image in a large swarm. */
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom, systemRandom } from '../../base/random.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { SMALL_DOWNLOAD_BYTES } from '../chunks/transfer/download-peers.ts'
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import { sha256 } from '../oci/digest.ts'
import type { ImagePeers } from '../interfaces.ts'
import { PullArbiter } from '../registry/pull-arbiter.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { dockerArchive, temporaryDirectory } from '../testing/image-fixtures.ts'
import { MemoryLayers } from '../testing/memory-layers.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { registryFixture } from '../testing/registry-fixture.ts'
import { SparseLinks } from '../testing/sparse-links.ts'
import { appLayer, baseLayer, load, rejectionOf } from '../testing/store-helpers.ts'
import { SEARCH_METHODS, locateHolders } from './holder-search.ts'
import { serveSearches } from './holder-search-server.ts'
import { METHODS, TICKET_RANGE } from './peer-protocol.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

const system = { clock: systemClock, log: silentLogger, random: systemRandom }
const digest = sha256(baseLayer)

/** Creates a swarm with 100 workers that have no images and count the requests that they get. */
function createSwarm(hubs: readonly string[] = ['hub']) {
  const network = new PeerNetwork()
  const links = new SparseLinks(hubs)
  const node = (name: string): ImagePeers => links.wrap(name, network.node(name))
  const counts = { requests: 0 }
  const responses = { [SEARCH_METHODS.has.name]: false, [METHODS.resolve.name]: null }
  const idle = Array.from({ length: 100 }, (_, index) => node(`idle${index}`))
  for (const peers of idle) {
    for (const [method, response] of Object.entries(responses))
      peers.handle(unchecked(method), () => ((counts.requests += 1), Promise.resolve(response)))
  }
  return { network, links, node, counts, idle }
}

test('a worker opens no link for an image on a hub, and one for an image on a worker', async (t) => {
  await using fixture = await registryFixture()
  const { network, links, node, counts } = createSwarm()
  const hub = await fixture.store({ peers: node('hub') })
  const holder = await fixture.store({ peers: node('holder') })
  const worker = await fixture.store({ peers: node('worker') })
  await load(hub, dockerArchive(['web:1'], [baseLayer]))
  counts.requests = 0
  await worker.ensure('web:1')
  t.deepEqual([links.dialledBy('worker'), counts.requests], [[], 0])

  await load(holder, dockerArchive(['db:1'], [appLayer]))
  const loaded = await holder.ensure('db:1')
  await worker.ensure(`db@${(await holder.resolve('db:1'))?.digest}`)
  t.is(await worker.resolve('missing:1'), undefined)
  network.fail('idle7', new SwarmError('UNAVAILABLE', 'idle7 is down'))
  t.is((await rejectionOf(worker.resolve('missing:2'))).code, 'UNAVAILABLE')
  t.deepEqual(links.dialledBy('worker'), ['holder'])

  const late = await fixture.store({ peers: node('late') })
  t.is((await late.ensure('db:1')).digest, loaded.digest)
  t.deepEqual(links.dialledBy('late'), ['holder'])
})

for (const [sizeBytes, isShared] of [
  [200_000, false],
  [SMALL_DOWNLOAD_BYTES + 200_000, true],
] as const) {
  test(`a crowd ${isShared ? 'opens links to share a large' : 'opens no links for a small'} layer`, async (t) => {
    await using directory = await temporaryDirectory()
    const { links, node } = createSwarm()
    const join = (name: string) => {
      const layers = new MemoryLayers()
      const reserve = new DiskReserve(directory.path)
      const exchange = new LayerExchange(
        { ...system, peers: node(name), access: { index: 0 } },
        { layers, reserve, directory: `${directory.path}/${name}` },
      )
      exchange.serve(() => Promise.resolve())
      return { layers, exchange }
    }
    const diffId = join('hub').layers.add(seededRandom(1).bytes(sizeBytes))
    const names = ['a', 'b', 'c']
    const fetches = names.map(join).map(({ exchange }) => exchange.fetch(diffId, timeoutSignal()))
    t.deepEqual(await Promise.all(fetches), [true, true, true])
    t.is(
      names.some((name) => links.dialledBy(name).length > 0),
      isShared,
    )
  })
}

test('concurrent requests share a search, and a second hub replaces a dead one', async (t) => {
  const { network, node, counts, idle } = createSwarm(['dead', 'hub'])
  serveSearches({ ...system, peers: node('hub') }, () => false)
  serveSearches({ ...system, peers: node('holder') }, () => true)
  node('dead').handle(SEARCH_METHODS.locate, () => {
    network.disconnect('dead')
    return Promise.reject(new SwarmError('UNAVAILABLE', 'link lost'))
  })
  const options = { excluded: new Set(['dead', 'hub']), signal: new AbortController().signal }
  const results = await Promise.all(
    idle.slice(0, 20).map((peers) => locateHolders({ ...system, peers }, { digest }, options)),
  )
  t.deepEqual(new Set(results.map(({ nodeIds }) => nodeIds.join())), new Set(['holder']))
  t.true(counts.requests <= 2 * idle.length, `${counts.requests} requests`)
})

test('a hub remembers where it found a digest, but not that it found none', async (t) => {
  const { network, node, counts, idle } = createSwarm()
  let isStored = false
  serveSearches({ ...system, peers: node('hub') }, () => false)
  serveSearches({ ...system, peers: node('holder') }, () => isStored)
  const worker = { ...system, peers: node('worker') }
  const options = { excluded: new Set(['hub']), signal: new AbortController().signal }
  const locate = async () => (await locateHolders(worker, { digest }, options)).nodeIds
  t.deepEqual(await locate(), [])
  isStored = true
  t.deepEqual([await locate(), await locate()], [['holder'], ['holder']])
  t.is(counts.requests, 2 * idle.length)
  network.disconnect('holder')
  t.deepEqual(await locate(), [])
  t.is(counts.requests, 3 * idle.length)
})

test('a hub compares a ticket only with the best one so far, unless that node is dead', async (t) => {
  const { network, node, idle } = createSwarm()
  const arbiter = new PullArbiter({ ...system, peers: node('hub') })
  const ticketOf = (index: number): number => (37 * index + 50) % idle.length
  const yielded = new Set<number>()
  let requests = 0
  for (const [index, peers] of idle.entries()) {
    peers.handle(METHODS.pulling, (body) => {
      requests += 1
      const hasPriority = ticketOf(index) <= body.ticket
      if (!hasPriority) yielded.add(index)
      return Promise.resolve(hasPriority)
    })
  }
  const hasLost = await Promise.all(
    idle.map((_, index) =>
      arbiter.isOutranked(`idle${index}`, { digest, ticket: ticketOf(index) }),
    ),
  )
  const winners = [...idle.keys()].filter((index) => !hasLost[index] && !yielded.has(index))
  t.deepEqual(winners.map(ticketOf), [0])
  t.true(requests < 3 * idle.length, `${requests} requests`)
  t.true(await arbiter.isOutranked('observer', { digest, ticket: TICKET_RANGE }))
  network.disconnect(`idle${winners[0]}`)
  t.false(await arbiter.isOutranked('idle1', { digest, ticket: ticketOf(1) }))
})
