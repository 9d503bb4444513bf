/** Counts the copies of an image that cross the uplinks of three sites, in each direction. */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { skein, until } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { SITES_NEEDS, Sites } from '../harness/sites.ts'

const CONTENT_BYTES = 20_000_000
const TIMEOUT_MS = 150_000

/** Returns a function that reports the copies on each uplink since this call. */
function countCopies(swarm: Sites, imageBytes: number) {
  const starts = swarm.sites.map(({ name }) => ({ name, ...swarm.traffic(name) }))
  return () =>
    starts.map(({ name, receivedBytes, sentBytes }) => {
      const now = swarm.traffic(name)
      const copies = (bytes: number) => Number((bytes / imageBytes).toFixed(3))
      const down = copies(now.receivedBytes - receivedBytes)
      return { name, down, up: copies(now.sentBytes - sentBytes) }
    })
}

testRequiring(...SITES_NEEDS)('an image crosses each uplink once', async (t) => {
  // With more than eight nodes, the mesh is sparse.
  await using swarm = await Sites.formed({ sites: { north: 3, south: 3, east: 2 } })
  const check = (phase: string, uplinks: ReturnType<ReturnType<typeof countCopies>>): void => {
    t.log(phase, JSON.stringify(uplinks))
    for (const { name, down, up } of uplinks) t.true(down > 0.95 && down + up <= 1.2, name)
  }

  const output = join(swarm.directory, 'image.tar')
  await makeDemoImage({ output, tag: 'large:1', content: randomBytes(CONTENT_BYTES) })
  await swarm.ok('image', 'load', '--input', output)
  const first = countCopies(swarm, gzipSync(readFileSync(output), { level: 1 }).length)
  const constraints = ['--constraint=node.role==worker', '--constraint=node.hostname!=south3']
  const service = ['--detach', '--name=till', '--mode=global', ...constraints]
  await swarm.ok('service', 'create', ...service, 'large:1')
  await swarm.untilRunning(swarm.manager, 7, TIMEOUT_MS)
  await swarm.ok('image', 'prefetch', '--constraint=node.hostname==south3', 'large:1')
  check('seven nodes at once, and one later', first())

  const layer = buildTar([{ path: 'data', content: randomBytes(CONTENT_BYTES) }])
  writeFileSync(output, dockerArchive(['large:2'], [layer]))
  await swarm.ok('image', 'load', '--input', output)
  swarm.wan.limitBandwidth(16)
  const second = countCopies(swarm, CONTENT_BYTES)
  const north = ['--constraint=node.labels.skein.site==north', 'large:2']
  const prefetch = skein(swarm.manager, 'image', 'prefetch', ...north)
  const received = (): number => at(second(), 0).down
  await until('a third of the image', () => Promise.resolve(received() > 0.3), TIMEOUT_MS)
  swarm.setUplink('north', 'down')
  await swarm.untilOutput(/north1 .*Down/, 'node', 'ls')
  t.true(received() < 0.9, 'the uplink was cut during the download')
  swarm.setUplink('north', 'up')
  await prefetch
  await swarm.untilOutput(/^(?![^]*Down)/, 'node', 'ls')
  await swarm.ok('image', 'prefetch', ...north)
  check('with a cut uplink', second().slice(0, 1))
})
