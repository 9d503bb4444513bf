/** Counts the copies of a layer that cross the uplinks of simulated sites. */
import test, { type ExecutionContext } from 'ava'
import { at } from '../../../base/assert.ts'
import { delay } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { sha256 } from '../../oci/digest.ts'
import { serveSearches } from '../../peers/holder-search-server.ts'
import { PERMIT_METHOD } from '../../sites/permit-arbiter.ts'
import { DiskReserve } from '../../storage/disk-reserve.ts'
import { temporaryDirectory } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { runUntil } from '../../testing/simulated-time.ts'
import { SiteNetwork } from '../../testing/site-network.ts'
import { SparseLinks } from '../../testing/sparse-links.ts'
import { CHUNK_METHODS } from './chunk-protocol.ts'
import { ENOUGH_LINKS } from './download-peers.ts'
import { LayerExchange } from './layer-exchange.ts'

const SMALL = seededRandom(1).bytes(300_000)
/** Several requests long, so that a download can be interrupted. */
const LARGE = seededRandom(2).bytes(2_000_000)
const NORTH = ['north1', 'north2', 'north3']
/** A fetch that has not finished after this much simulated time counts as stuck. */
const STUCK_MS = 300_000

/** `links` makes the mesh sparse. */
async function createSwarm(t: ExecutionContext, layer: Uint8Array, links?: SparseLinks) {
  const directory = await temporaryDirectory()
  t.teardown(() => directory[Symbol.asyncDispose]())
  const clock = new ManualClock()
  const network = new SiteNetwork(clock)
  const diffId = sha256(layer)
  let seed = 0
  const add = (name: string, change = (peers: ImagePeers) => peers) => {
    const peers = change(links?.wrap(name, network.node(name)) ?? network.node(name))
    const components = { clock, peers, random: seededRandom(seed++), log: silentLogger }
    const [layers, reserve] = [new MemoryLayers(), new DiskReserve(directory.path)]
    const exchange = new LayerExchange(
      { ...components, access: { index: 0 } },
      { layers, reserve, directory: `${directory.path}/${name}` },
    )
    exchange.serve(() => Promise.resolve())
    serveSearches(components, (digest) => layers.has(digest))
    const stop = new AbortController()
    const fetch = async (): Promise<void> => {
      clock.after(STUCK_MS, () => stop.abort(new SwarmError('TIMED_OUT', `${name} is stuck`)))
      if (!(await exchange.fetch(diffId, stop.signal))) throw new Error(`${name} found no source`)
    }
    return { name, layers, reserve, stop, fetch }
  }
  const copies = (site: string) => {
    const { down, up } = network.uplinkBytes(site)
    return { down: down / layer.length, up: up / layer.length }
  }
  return {
    clock,
    network,
    add,
    copies,
    run: (...work: Promise<unknown>[]) => runUntil(clock, Promise.all(work), 50),
    /** Waits until half of the layer has reached the site north, and returns who fetched it. */
    untilHalfway: async (): Promise<string> => {
      while (copies('north').down < 0.5) await delay(clock, 50)
      return network.downloads.findLast(({ from }) => from === 'hub1')?.to ?? ''
    },
    assertCopies: (site: string, maximum: number): void => {
      const { down, up } = copies(site)
      t.log(`${site}: ${down.toFixed(3)} copies down and ${up.toFixed(3)} up`)
      t.true(down <= maximum && up === 0)
    },
  }
}

test.serial('nodes that start together fetch one copy per site, and one index', async (t) => {
  const { add, run, network, assertCopies } = await createSwarm(t, SMALL)
  for (const name of ['hub1', 'hub2']) add(name).layers.add(SMALL)
  await run(...[...NORTH, 'south1', 'south2'].map((name) => add(name)).map(({ fetch }) => fetch()))
  assertCopies('north', 1.01)
  assertCopies('south', 1.01)
  const fetchers = network.downloads.filter(({ from }) => from.startsWith('hub'))
  t.is(new Set(fetchers.map(({ to }) => to)).size, 2)
})

test.serial('nodes that start during or after the download use no uplink', async (t) => {
  const { add, run, untilHalfway, assertCopies } = await createSwarm(t, SMALL)
  add('hub1').layers.add(SMALL)
  await run(add('north2').fetch(), untilHalfway().then(add('north3').fetch))
  await run(add('north1').fetch())
  assertCopies('north', 1.01)
})

test.serial('a site takes a layer from its source, not from another site', async (t) => {
  const { add, run, network, assertCopies } = await createSwarm(t, SMALL)
  add('east1').layers.add(SMALL)
  for (const name of ['north1', 'south1']) await run(add(name).fetch())
  assertCopies('north', 1.01)
  assertCopies('south', 1.01)
  network.disconnect('east1')
  await run(add('west1').fetch())
  assertCopies('west', 1.01)
})

for (const manager of ['hub1', 'hq1']) {
  test.serial(`sites wait for ${manager} to take the layer from a thin uplink`, async (t) => {
    const { add, run, copies, assertCopies } = await createSwarm(t, SMALL)
    add('east1').layers.add(SMALL)
    await run(...[manager, 'north1', 'north2', 'south1'].map((name) => add(name).fetch()))
    assertCopies('north', 1.01)
    assertCopies('south', 1.01)
    t.true(copies('east').up < 1.05, `${copies('east').up} copies`)
  })
}

test.serial('if any node at a site has the old version, only the changes cross', async (t) => {
  const { add, run, assertCopies } = await createSwarm(t, SMALL)
  const old = Buffer.from(SMALL).fill(0, 100_000, 100_100)
  const [hub, nodes] = [add('hub1'), NORTH.map((name) => add(name))]
  hub.layers.add(SMALL)
  for (const node of [hub, nodes[2]]) node?.layers.add(old)
  await run(...nodes.map(({ fetch }) => fetch()))
  assertCopies('north', 0.01)
})

for (const fault of ['dies', 'freezes', 'fills its disk'] as const) {
  test.serial(`if the node that fetches for a site ${fault}, another one resumes`, async (t) => {
    const { add, run, network, untilHalfway, assertCopies } = await createSwarm(t, LARGE)
    add('hub1').layers.add(LARGE)
    let victim = ''
    const nodes = NORTH.map((name) =>
      add(name, (peers) => ({
        ...peers,
        request: (...request) =>
          name === victim && (fault === 'dies' || fault === 'freezes')
            ? Promise.reject(new SwarmError('UNAVAILABLE', 'this node is silent'))
            : peers.request(...request),
      })),
    )
    const inject = async (): Promise<void> => {
      victim = await untilHalfway()
      const node = at(nodes, NORTH.indexOf(victim))
      if (fault === 'dies') network.disconnect(victim)
      if (fault === 'freezes') network.hang(victim)
      if (fault === 'freezes') network.stall(victim)
      if (fault !== 'fills its disk') node.stop.abort()
      node.reserve.consume = () => Promise.reject(new SwarmError('STORAGE_FULL', 'disk is full'))
    }
    const fetches = Promise.allSettled(nodes.map(({ fetch }) => fetch()))
    await run(fetches, inject())
    t.deepEqual(
      (await fetches).map(({ status }) => status === 'fulfilled'),
      NORTH.map((name) => name !== victim),
    )
    // Two requests of 256 KiB may be lost with the node.
    assertCopies('north', 1.3)
  })
}

test.serial(
  'a node at the site that has the layer but never sends it is passed over',
  async (t) => {
    const { add, run, network, assertCopies } = await createSwarm(t, SMALL)
    for (const name of ['hub1', 'north1']) add(name).layers.add(SMALL)
    network.stall('north1')
    await run(add('north2').fetch(), add('north3').fetch())
    assertCopies('north', 1.02)
  },
)

test.serial('a node does not flood a neighbour that refuses it a layer', async (t) => {
  const { add, run, untilHalfway } = await createSwarm(t, SMALL)
  add('hub1').layers.add(SMALL)
  let refusals = 0
  const refused = add('north2', (peers) => ({
    ...peers,
    request: (to, method, ...rest) => {
      if (to !== 'north1' || method.name !== CHUNK_METHODS.layer.name)
        return peers.request(to, method, ...rest)
      refusals++
      return Promise.reject(new SwarmError('PERMISSION_DENIED', 'no task uses this image'))
    },
  }))
  await run(add('north1').fetch(), untilHalfway().then(refused.fetch))
  // Each refusal costs a request to the managers, which crosses the uplink.
  t.true(refusals < 12, `${refusals} refusals`)
})

test.serial('a download resumes after the uplink has been cut', async (t) => {
  const { add, run, clock, network, untilHalfway, assertCopies } = await createSwarm(t, LARGE)
  add('hub1').layers.add(LARGE)
  const cut = async (): Promise<void> => {
    await untilHalfway()
    network.cutOff.add('north')
    await delay(clock, 40_000)
    network.cutOff.clear()
  }
  const nodes = NORTH.map((name) => add(name))
  const first = Promise.allSettled(nodes.map(({ fetch }) => fetch()))
  await run(first, cut())
  t.deepEqual(new Set((await first).map(({ status }) => status)), new Set(['rejected']))
  await run(...nodes.map(({ fetch }) => fetch()))
  assertCopies('north', 1.1)
})

test.serial('a node of an older release fetches for itself, and blocks nobody', async (t) => {
  const { add, run, assertCopies } = await createSwarm(t, SMALL)
  const asOldRelease = (peers: ImagePeers): ImagePeers => ({
    ...peers,
    sites: () => undefined,
    handle: (method, handler) =>
      peers.handle(method, (...request) => {
        if (method.name !== PERMIT_METHOD.name) return handler(...request)
        throw new SwarmError('UNIMPLEMENTED', 'unknown method')
      }),
  })
  add('hub1', asOldRelease).layers.add(SMALL)
  await run(add('north1', asOldRelease).fetch(), add('north2').fetch(), add('north3').fetch())
  assertCopies('north', 2.01)
})

test.serial(
  'a large site in a sparse mesh fetches one copy, and dials no other site',
  async (t) => {
    const layer = SMALL.subarray(0, 50_000)
    const links = new SparseLinks(['hub1'])
    const { add, run, assertCopies } = await createSwarm(t, layer, links)
    for (const name of ['hub1', 'south1']) add(name).layers.add(layer)
    const nodes = Array.from({ length: 20 }, (_, index) => add(`north${index}`))
    await run(...nodes.slice(0, -1).map(({ fetch }) => fetch()))
    await run(...nodes.slice(-1).map(({ fetch }) => fetch()))
    assertCopies('north', 1.01)
    const dialled = nodes.flatMap(({ name }) => links.dialledBy(name))
    t.false(dialled.includes('south1'))
    t.log(`${dialled.length} links`)
    t.true(dialled.length < ENOUGH_LINKS * nodes.length)
  },
)

test.serial('the hubs of a large swarm share what they take from a site', async (t) => {
  const { add, run, copies } = await createSwarm(t, LARGE)
  add('east1').layers.add(LARGE)
  for (let index = 0; index < ENOUGH_LINKS; index++) add(`south${index}`)
  await run(...['hub1', 'hub2', 'hub3'].map((name) => add(name)).map(({ fetch }) => fetch()))
  t.true(copies('east').up < 1.5, `${copies('east').up} copies`)
})
