/** Tests how a node serves chunks when it cannot keep up with the requests. */
import test from 'ava'
import { isSwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { RESUME_TIMEOUT_MS } from '../../stall-watchdog.ts'
import { toArray } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { PeerNetwork } from '../../testing/peer-network.ts'
import { ChunkSet } from '../chunk-set.ts'
import { CHUNK_METHODS, URGENCY } from './chunk-protocol.ts'
import { serveChunks } from './chunk-server.ts'
import { FramePacker } from './frame-packer.ts'

test('an overloaded node turns requests away before their senders give up on them', async (t) => {
  const [clock, network, layers] = [new ManualClock(), new PeerNetwork(), new MemoryLayers()]
  const diffId = layers.add(seededRandom(1).bytes(600_000))
  const source = await layers.open(diffId)
  const disk = Promise.withResolvers<void>()
  const read = source.read.bind(source)
  let reads = 0
  source.read = async (first, count) => {
    reads += 1
    await disk.promise
    return await read(first, count)
  }
  serveChunks({
    clock,
    log: silentLogger,
    random: seededRandom(2),
    peers: network.node('origin'),
    packer: new FramePacker(layers),
    find: () => Promise.resolve(source),
    isCopy: () => false,
    assertMayFetch: () => Promise.resolve(),
  })
  const request = {
    diffId,
    index: 0,
    indexDigest: source.indexDigest,
    sizeBytes: 1,
    isThin: false,
    bases: [],
    urgency: URGENCY.high,
  }
  const { signal } = new AbortController()
  const download = (chunk: number) => {
    const wanted = new ChunkSet(source.index.sizes.length)
    wanted.add(chunk)
    const header = { ...request, wanted: wanted.bytes }
    return toArray(
      network.node(`n${chunk}`).download('origin', CHUNK_METHODS.chunks, header, { signal }),
    )
  }
  const responses = Promise.allSettled(Array.from({ length: 20 }, (_, index) => download(index)))
  await clock.advance(RESUME_TIMEOUT_MS / 2)
  disk.resolve()
  const refused = (await responses).filter(
    (result) => result.status === 'rejected' && isSwarmError(result.reason, 'RESOURCE_EXHAUSTED'),
  )
  t.deepEqual([refused.length, reads], [18, 2])
  t.not((await download(19)).length, 0)
})
