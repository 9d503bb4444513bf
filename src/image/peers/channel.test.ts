import { randomBytes } from 'node:crypto'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import { sha256 } from '../oci/digest.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'
import { MemoryLayers } from '../testing/memory-layers.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { SiteNetwork } from '../testing/site-network.ts'
import { lazyChannel } from './channel.ts'

const base = { clock: systemClock, log: silentLogger, random: systemRandom }
const system = { ...base, access: { index: 0 } }

test('a request opens its own channel, and other channels do not see the content', async (t) => {
  await using temporary = await temporaryDirectory()
  const network = new PeerNetwork()
  const opened: string[] = []
  const add = (node: string, name: string) => {
    const layers = new MemoryLayers()
    const storage = { layers, reserve: new DiskReserve(temporary.path) }
    const exchange = lazyChannel(network.node(node), name, (peers) => {
      opened.push(`${node} ${name}`)
      const directory = `${temporary.path}/${node}-${name}`
      const result = new LayerExchange({ ...system, peers }, { ...storage, directory })
      result.serve(() => Promise.resolve())
      return Promise.resolve(result)
    })
    return { layers, exchange }
  }
  const digest = add('a', 'release').layers.add(randomBytes(100_000))
  add('a', 'volume')
  const [releases, volumes] = [add('b', 'release'), add('b', 'volume')]
  const { signal } = new AbortController()

  t.true(await (await releases.exchange.get()).fetch(digest, signal))
  t.true(releases.layers.has(digest))
  t.deepEqual(opened, ['b release', 'a release'])
  t.false(await (await volumes.exchange.get()).fetch(digest, signal))
})

test("a channel's content crosses a site's uplink once", async (t) => {
  await using temporary = await temporaryDirectory()
  const network = new SiteNetwork()
  const content = randomBytes(100_000)
  const [, ...site] = ['hub1', 'north1', 'north2'].map((node) => {
    const layers = new MemoryLayers()
    if (node === 'hub1') layers.add(content)
    const storage = { layers, reserve: new DiskReserve(temporary.path) }
    return lazyChannel(network.node(node), 'release', (peers) => {
      const directory = `${temporary.path}/${node}`
      const exchange = new LayerExchange({ ...system, peers }, { ...storage, directory })
      exchange.serve(() => Promise.resolve())
      return Promise.resolve(exchange)
    })
  })
  const { signal } = new AbortController()
  const fetches = site.map(async (channel) => (await channel.get()).fetch(sha256(content), signal))
  t.deepEqual(await Promise.all(fetches), [true, true])
  t.true(network.uplinkBytes('north').down < 1.01 * content.length)
})
