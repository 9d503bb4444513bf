/** Tests fetching images from peers, including peers that send bad data or disconnect. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { delay, systemClock, type Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { CHUNK_BYTES } from './chunks/chunker.ts'
import { digestHex, sha256 } from './oci/digest.ts'
import { ImageStore } from './image-store.ts'
import { toArray, dockerArchive, buildTar, temporaryDirectory } from './testing/image-fixtures.ts'
import { PeerNetwork } from './testing/peer-network.ts'
import { baseLayer, appLayer, open, load, rejectionOf } from './testing/store-helpers.ts'
import { METHODS } from './peers/peer-protocol.ts'

const bigLayer = buildTar([{ path: 'big', content: Buffer.from(systemRandom.bytes(400_000)) }])

interface Cluster extends AsyncDisposable {
  readonly network: PeerNetwork
  readonly path: string
  store(name: string): Promise<ImageStore>
}

async function createCluster(): Promise<Cluster> {
  const directory = await temporaryDirectory()
  const network = new PeerNetwork()
  const stores: ImageStore[] = []
  return {
    network,
    path: directory.path,
    async store(name) {
      const store = await open(`${directory.path}/${name}`, network.node(name))
      stores.push(store)
      return store
    },
    async [Symbol.asyncDispose]() {
      for (const store of stores) await store.close()
      await directory[Symbol.asyncDispose]()
    },
  }
}

test('a node fetches an image from a peer and then serves it to others', async (t) => {
  await using cluster = await createCluster()
  const a = await cluster.store('a')
  const b = await cluster.store('b')
  await load(a, dockerArchive(['web:1'], [baseLayer, bigLayer]))
  t.is(await b.find('web:1'), undefined)
  const { digest = '', platforms = [] } = (await b.resolve('web:1')) ?? {}
  t.is(platforms.length, 1)
  const [first, second] = await Promise.all([
    b.ensure(`web:1@${digest}`),
    b.ensure(`web:1@${digest}`),
  ])
  t.is(first, second)
  t.true(cluster.network.totalBytes < 1.1 * (baseLayer.length + bigLayer.length))
  t.deepEqual((await b.find('web:1'))?.tags, ['web:1'])
  await a.close()
  cluster.network.disconnect('a')
  const c = await cluster.store('c')
  t.is((await c.ensure('web:1')).layerDirectories.length, 2)
})

test('a missing image fails with NOT_FOUND, or with UNAVAILABLE if peers do not respond', async (t) => {
  await using cluster = await createCluster()
  await cluster.store('a')
  const b = await cluster.store('b')
  t.is((await rejectionOf(b.ensure('web:1'))).code, 'NOT_FOUND')
  t.is((await rejectionOf(b.ensure(`web@${sha256(baseLayer)}`))).code, 'NOT_FOUND')
  t.is(await b.resolve('web:1'), undefined)
  cluster.network.fail('a', new SwarmError('UNAVAILABLE', 'a is down'))
  t.is((await rejectionOf(b.ensure('web:1'))).code, 'UNAVAILABLE')
  t.is((await rejectionOf(b.ensure(`web@${sha256(baseLayer)}`))).code, 'UNAVAILABLE')
})

test("an aborted lookup fails with the caller's abort reason", async (t) => {
  await using cluster = await createCluster()
  await cluster.store('a')
  const b = await cluster.store('b')
  cluster.network.hang('a')
  const controller = new AbortController()
  const pending = rejectionOf(b.resolve('web:1', { signal: controller.signal }))
  controller.abort(new SwarmError('TIMED_OUT', 'image web:1: timed out'))
  t.is((await pending).code, 'TIMED_OUT')
})

/**
 * Whether the layer was transferred only once. Each disconnect is allowed to waste one partly
 * received chunk plus 16 KiB.
 */
function isSentOnce({ downloads, totalBytes }: PeerNetwork): boolean {
  const disconnects = downloads.filter(({ isTruncated }) => isTruncated).length
  const lostBytes = disconnects * (CHUNK_BYTES.max + 16_384)
  return totalBytes < 1.02 * bigLayer.length + lostBytes
}

test('a download resumes where a failed peer stopped', async (t) => {
  await using cluster = await createCluster()
  const tar = dockerArchive(['web:1'], [bigLayer])
  for (const name of ['a', 'b', 'c']) await load(await cluster.store(name), tar)
  const target = await cluster.store('d')
  cluster.network.truncateAfter('a', 150_000)
  cluster.network.truncateAfter('b', 150_000)
  await target.ensure('web:1')
  t.true(isSentOnce(cluster.network))
})

test('a download completes from a single peer that disconnects repeatedly', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [bigLayer]))
  const target = await cluster.store('b')
  cluster.network.truncateAfter('a', 150_000)
  t.is((await target.ensure('web:1')).layerDirectories.length, 1)
  t.true(isSentOnce(cluster.network))
})

test('a peer that is briefly offline sends the rest when it returns', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [bigLayer]))
  const target = await cluster.store('b')
  cluster.network.truncateAfter('a', 150_000)
  const fetched = target.ensure('web:1')
  while (cluster.network.totalBytes < 100_000) await delay(systemClock, 5)
  cluster.network.disconnect('a')
  await delay(systemClock, 700)
  cluster.network.connect('a')
  t.is((await fetched).layerDirectories.length, 1)
  t.true(isSentOnce(cluster.network))
})

/**
 * Factor by which the stall timeout is shortened. It is small enough that a busy peer does not
 * appear to have stalled.
 */
const SPEEDUP = 6

test('a download switches to another peer when one stalls', async (t) => {
  await using cluster = await createCluster()
  const tar = dockerArchive(['web:1'], [bigLayer])
  await load(await cluster.store('a'), tar)
  await load(await cluster.store('b'), tar)
  const fastClock: Clock = {
    ...systemClock,
    after: (delayMs, callback) => systemClock.after(delayMs / SPEEDUP, callback),
  }
  cluster.network.stall('a')
  const peers = cluster.network.node('c')
  const components = { clock: fastClock, log: silentLogger, random: systemRandom, peers }
  await using target = await ImageStore.open(components, { directory: `${cluster.path}/c` })
  const { digest = '' } = (await target.resolve('web:1')) ?? {}
  t.is((await target.ensure(`web@${digest}`)).layerDirectories.length, 1)
})

test('a corrupted blob is rejected and fetched from another node', async (t) => {
  await using cluster = await createCluster()
  const tar = dockerArchive(['web:1'], [bigLayer])
  for (const name of ['a', 'b']) await load(await cluster.store(name), tar)
  const target = await cluster.store('c')
  cluster.network.corrupt('a')
  const ready = await target.ensure('web:1')
  t.is(readFileSync(`${ready.layerDirectories[0] ?? ''}/big`).length, 400_000)
})

test('each peer is tried on its own if a download mixed corrupted and good data', async (t) => {
  await using cluster = await createCluster()
  const tar = dockerArchive(['web:1'], [bigLayer])
  for (const name of ['a', 'b']) await load(await cluster.store(name), tar)
  const target = await cluster.store('c')
  cluster.network.corrupt('a')
  cluster.network.truncateAfter('a', 150_000)
  t.is((await target.ensure('web:1')).layerDirectories.length, 1)
})

test('a damaged document does not hide other images and can be refetched or removed', async (t) => {
  await using cluster = await createCluster()
  const a = await cluster.store('a')
  await load(a, dockerArchive(['web:1'], [appLayer]))
  const { digest = '' } = (await a.find('web:1')) ?? {}
  const path = `${cluster.path}/b`
  {
    const b = await open(path)
    await load(b, dockerArchive(['web:1'], [appLayer]))
    await load(b, dockerArchive(['other:1'], [baseLayer]))
    await b.close()
  }
  writeFileSync(`${path}/blobs/sha256/${digest.slice(7)}`, 'rotten')
  {
    const withoutPeers = await open(path)
    t.deepEqual(
      (await withoutPeers.list()).map(({ tags }) => tags),
      [['other:1']],
    )
    t.is((await rejectionOf(withoutPeers.ensure('web:1'))).code, 'NOT_FOUND')
    await withoutPeers.close()
  }
  const b = await cluster.store('b')
  t.is((await b.ensure('web:1')).digest, digest)
  t.is((await b.list()).length, 2)
  writeFileSync(`${path}/blobs/sha256/${digest.slice(7)}`, 'rotten')
  await b.close()
  await using reopened = await open(path)
  t.deepEqual(await reopened.remove('web:1'), { untagged: ['web:1'], deleted: [] })
  t.is((await reopened.list()).length, 1)
})

test('nothing is stored when every peer sends bad data', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [bigLayer]))
  const target = await cluster.store('b')
  cluster.network.corrupt('a')
  const { code } = await rejectionOf(target.ensure('web:1'))
  t.is(code, 'UNAVAILABLE')
  t.deepEqual(await target.list(), [])
  t.false(existsSync(`${cluster.path}/b/blobs/sha256/${digestHex(sha256(bigLayer))}`))
})

test('a fetch continues for the other callers when one cancels', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [bigLayer]))
  const target = await cluster.store('b')
  const { digest = '' } = (await target.resolve('web:1')) ?? {}
  const controller = new AbortController()
  const first = rejectionOf(target.ensure(`web@${digest}`, { signal: controller.signal }))
  const second = target.ensure(`web@${digest}`)
  controller.abort()
  t.is((await first).code, 'ABORTED')
  t.is((await second).layerDirectories.length, 1)
})

test('the latest load of a name wins on every node', async (t) => {
  await using cluster = await createCluster()
  const a = await cluster.store('a')
  const b = await cluster.store('b')
  const c = await cluster.store('c')
  await load(a, dockerArchive(['web:1'], [baseLayer]))
  await c.ensure('web:1')
  await load(b, dockerArchive(['web:1'], [appLayer]))
  const latest = (await b.find('web:1'))?.digest
  for (const store of [a, b, c]) t.is((await store.resolve('web:1'))?.digest, latest)
  cluster.network.disconnect('a')
  cluster.network.disconnect('b')
  t.truthy(await c.resolve('web:1'))
})

test('a layer blob that is corrupted on disk is fetched again', async (t) => {
  await using cluster = await createCluster()
  const tar = dockerArchive(['web:1'], [gzipSync(bigLayer)], { diffIds: [sha256(bigLayer)] })
  await load(await cluster.store('a'), tar)
  const path = `${cluster.path}/b`
  {
    const b = await open(path)
    await load(b, tar)
    await b.close()
  }
  const [blob = ''] = execFileSync('sh', ['-c', `ls -S ${path}/blobs/sha256`])
    .toString()
    .split('\n')
  const bytes = readFileSync(`${path}/blobs/sha256/${blob}`)
  bytes[1000] = (bytes[1000] ?? 0) ^ 0xff
  writeFileSync(`${path}/blobs/sha256/${blob}`, bytes)
  execFileSync('sh', ['-c', `rm -rf ${path}/layers/*`])
  const b = await cluster.store('b')
  t.is((await b.ensure('web:1')).layerDirectories.length, 1)
})

test('closing the store aborts a running fetch with SHUTTING_DOWN', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [bigLayer]))
  const b = await cluster.store('b')
  const { digest = '' } = (await b.resolve('web:1')) ?? {}
  cluster.network.stall('a')
  const pending = rejectionOf(b.ensure(`web@${digest}`))
  while (cluster.network.downloads.length === 0) await new Promise((done) => setImmediate(done))
  await b.close()
  t.is((await pending).code, 'SHUTTING_DOWN')
  t.is((await rejectionOf(b.ensure('web:1'))).code, 'SHUTTING_DOWN')
})

test('a peer request with a path as its digest, a negative offset or no body is rejected', async (t) => {
  await using cluster = await createCluster()
  await load(await cluster.store('a'), dockerArchive(['web:1'], [appLayer]))
  const peers = cluster.network.node('evil')
  const { signal } = new AbortController()
  const bodies = [
    { digest: '../../etc/passwd', offset: 0 },
    { digest: sha256(appLayer), offset: -1 },
    null,
  ]
  for (const body of bodies) {
    const download = toArray(peers.download('a', METHODS.blob, body as never, { signal }))
    t.is((await rejectionOf(download)).code, 'INVALID_ARGUMENT')
    t.is(
      (await rejectionOf(peers.request('a', METHODS.resolve, body as never, { signal }))).code,
      'INVALID_ARGUMENT',
    )
  }
})
