import { randomBytes } from 'node:crypto'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'
import { MemoryLayers } from '../testing/memory-layers.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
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
