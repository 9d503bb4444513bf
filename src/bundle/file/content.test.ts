/** Moves images between real image stores through bundle files and the API. */
import { execFileSync } from 'node:child_process'
import { randomBytes, randomUUID } from 'node:crypto'
import { readFile, readdir, writeFile } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { startFixture } from '../../api/testing/fixture.ts'
import { assert, at } from '../../base/assert.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { ApiClient } from '../../client/connection.ts'
import { ImageStore } from '../../image/image-store.ts'
import { digestHex, sha256 } from '../../image/oci/digest.ts'
import { MEDIA_TYPES } from '../../image/oci/oci-document.ts'
import { hostPlatform, parsePlatform } from '../../image/oci/platform.ts'
import { MESSAGE_BYTES_MAX, encodeMessage } from '../../image/packs/catalogue.ts'
import { TestSigner } from '../../image/testing/cosign-signatures.ts'
import { buildTar, dockerArchive, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../image/testing/peer-network.ts'
import { listStoreFiles, load } from '../../image/testing/store-helpers.ts'
import { addWasmArtifact, archiveOf } from '../../image/testing/wasm-images.ts'
import { BundleFile } from './bundle-file.ts'
import { BundleWriter } from './bundle-writer.ts'
import { readCatalogue, verifyContent } from './content.ts'
import type { BundleContent } from './content.ts'
import { checkImages, importImages } from './import-images.ts'
import { packContent } from './pack-content.ts'
import type { ContentRequest } from './pack-content.ts'
import { openFiles } from './packed-files.ts'

interface TestNode {
  readonly images: ImageStore
  readonly client: ApiClient
  readonly directory: string
}

interface Bundle {
  readonly file: BundleFile
  readonly content: BundleContent
}

const WEB = [{ reference: 'web:1', platforms: [] }]

async function startNode(
  t: ExecutionContext,
  { network = new PeerNetwork(), platform = hostPlatform(), diskSize = '' } = {},
): Promise<TestNode> {
  const stack = new AsyncDisposableStack()
  t.teardown(() => stack.disposeAsync())
  const { path: directory } = stack.use(await temporaryDirectory())
  if (diskSize !== '') {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${diskSize}`, 'skein-bundle-test', directory])
    stack.defer(() => void execFileSync('umount', ['-l', directory]))
  }
  const fixture = await startFixture({ imagePacks: () => images.packs.get() })
  const components = { ...fixture.components, peers: network.node(directory) }
  const { clock, log, random, peers } = components
  const images = await ImageStore.open({ clock, log, random, peers }, { directory, platform })
  stack.use(images)
  stack.defer(() => fixture.close())
  return { images, directory, client: new ApiClient(`unix://${fixture.socketPath}`, 'bundle') }
}

async function create(
  { client, directory }: TestNode,
  request: Partial<ContentRequest> = {},
): Promise<Bundle> {
  const path = `${directory}/${randomUUID()}.skein`
  await using writer = await BundleWriter.create(path)
  const { content } = await packContent(writer, { client, images: WEB, ...request })
  await writer.finish({ manifest: Buffer.from('m'), signature: Buffer.from('s') })
  const file = await BundleFile.open(path)
  await verifyContent(file, content)
  return { file, content }
}

function layerOf(content: Uint8Array): Buffer {
  return buildTar([{ path: 'file', content }])
}

function edited(bytes: Buffer, position: number): Buffer {
  return Buffer.from(bytes).fill('edit', position, position + 4)
}

function digestOf({ content }: Bundle): string {
  return at(content.images, 0).digest
}

test('a bundle carries each chunk once, and a second import changes nothing', async (t) => {
  const [laptop, site] = [await startNode(t), await startNode(t)]
  const data = randomBytes(300_000)
  const twice = buildTar(['a', 'b'].map((path) => ({ path, content: data })))
  await load(laptop.images, dockerArchive(['web:1'], [twice, layerOf(data)]))
  const bundle = await create(laptop)
  t.true(bundle.file.sizeBytes < 1.05 * data.length)
  const plan = await checkImages({ ...site, ...bundle })
  t.like(plan, { isCurrent: false, images: [{ reference: 'web:1', digest: digestOf(bundle) }] })
  t.deepEqual(listStoreFiles(site.directory), [], 'the check stores nothing')
  const intact = await readFile(bundle.file.name)
  await writeFile(bundle.file.name, edited(intact, 100_000))
  await t.throwsAsync(importImages({ ...site, ...bundle }), {
    message: /skein: the content is damaged/,
  })
  t.is(await site.images.find('web:1'), undefined)
  await writeFile(bundle.file.name, intact)
  t.deepEqual(await importImages({ ...site, ...bundle }), [])
  t.deepEqual(await site.images.find('web:1'), await laptop.images.find('web:1'))
  const tags = site.images.assignedTags()
  t.like(await checkImages({ ...site, ...bundle }), { isCurrent: true, sizeBytes: 0 })
  await importImages({ ...site, ...bundle })
  t.deepEqual(site.images.assignedTags(), tags)
  t.deepEqual(await readdir(`${site.directory}/arriving`), [])
})

test('a delta builds on a delta, even where the old images are gone', async (t) => {
  const network = new PeerNetwork()
  const [laptop, builder] = [await startNode(t), await startNode(t)]
  const [site, peer] = [await startNode(t, { network }), await startNode(t, { network })]
  const [base, app] = [randomBytes(2_000_000), randomBytes(200_000)]
  const version = (...layers: Buffer[]): Buffer => dockerArchive(['web:1'], layers.map(layerOf))
  await load(laptop.images, version(base, app))
  const first = await create(laptop)
  await load(laptop.images, version(base, edited(app, 100_000)))
  const second = await create(laptop, { since: first })
  const frameBytes = second.content.imagePack?.frames.sizeBytes ?? Infinity
  t.true(frameBytes < 1_000, 'the changed chunk is compressed against its previous version')
  await load(builder.images, version(edited(base, 1_000_000), edited(app, 100_000)))
  const third = await create(builder, { since: second })
  t.true(third.file.sizeBytes < 150_000, 'the delta describes the chunks of its unchanged layers')

  await t.throwsAsync(importImages({ ...site, ...second }, { base: 'shop version 1' }), {
    message: /^image web:1: .* changes since shop version 1, .* apply that bundle first/,
  })
  t.deepEqual(listStoreFiles(site.directory), [])
  await importImages({ ...peer, ...first })
  for (const delta of [second, third]) {
    await importImages({ ...site, ...delta })
    t.is((await site.images.find('web:1'))?.digest, digestOf(delta))
    network.disconnect(peer.directory)
  }
})

test('other platforms, signatures and blobs travel between the peers at both ends', async (t) => {
  const network = new PeerNetwork()
  const office = { network: new PeerNetwork() }
  const [laptop, exporter] = [await startNode(t, office), await startNode(t, office)]
  const site = await startNode(t, { network })
  const worker = await startNode(t, { network, platform: parsePlatform('linux/riscv64') })
  const overwriting = buildTar(['old', 'new'].map((content) => ({ path: 'file', content })))
  const archive = archiveOf('web:1', (layout) => {
    const variants = ['linux/riscv64', 'linux/s390x'].map(parsePlatform).map((platform) => {
      const tar = platform.architecture === 'riscv64' ? overwriting : layerOf(randomBytes(9))
      const layer = { tar, blob: gzipSync(tar), type: MEDIA_TYPES.gzipLayer }
      return { ...layout.image([layer], { platform }), platform }
    })
    return layout.index(variants)
  })
  await load(laptop.images, archive)
  const module = Buffer.concat([Buffer.from('\0asm\x01\0\0\0'), randomBytes(100)])
  const wasm = archiveOf('wasm:1', (layout) => addWasmArtifact(layout, module))
  await load(laptop.images, wasm)
  const digest = (await laptop.images.find('web:1'))?.digest as `sha256:${string}`
  const signature = new TestSigner('ci').simple(digest)
  await laptop.images.commands.components.parts.signatures.add(digest, [signature], 'direct')
  const forPlatform = (platform: string): Promise<Bundle> => {
    const images = ['web:1', 'wasm:1'].map((reference) => ({ reference, platforms: [platform] }))
    return create(exporter, { images })
  }
  await t.throwsAsync(forPlatform('linux/ppc64le'), { message: /web:1.*linux\/ppc64le/ })
  await importImages({ ...site, ...(await forPlatform('linux/riscv64')) })
  await site.images.commands.components.collect()
  t.deepEqual(await site.images.platformsOf(digest), [{ os: 'linux', architecture: 'riscv64' }])
  t.is((await worker.images.ensure(`web@${digest}`)).layerDirectories.length, 1)
  const found = await worker.images.signatures('web:1', { digest, isTrusted: () => true })
  t.deepEqual(found.signatures, [signature])
  t.true((await site.images.ensure('wasm:1', { wantsWasm: true })).isWasm)
})

test('an interrupted import resumes, and damaged local chunks are replaced', async (t) => {
  const [laptop, site] = [await startNode(t), await startNode(t)]
  const [shared, added] = [randomBytes(100_000), randomBytes(100_000)]
  const tar = buildTar([shared, added].map((content, file) => ({ path: `${file}`, content })))
  await load(laptop.images, dockerArchive(['web:1'], [tar]))
  await t.throwsAsync(create(laptop, { images: [{ reference: 'web:1', platforms: ['s390x'] }] }), {
    message: /is built for linux\/\w+.*, but not for linux\/s390x/,
  })
  await load(site.images, dockerArchive(['other:1'], [layerOf(shared)]))
  const target = { ...site, ...(await create(laptop)) }
  const pack = target.content.imagePack
  assert(pack !== undefined, 'the bundle has images')
  const before = await checkImages(target)
  const frames = await buffer(target.file.read(pack.frames))
  const source = Readable.from([
    (await readCatalogue(target.file, pack)).encoded,
    frames.subarray(0, -24),
  ])
  const query = { frameBytes: '0' }
  await t.throwsAsync(site.client.open('POST', '/skein/packs/import', { source, query }), {
    message: /its chunks are truncated/,
  })
  t.is(await site.images.find('web:1'), undefined)
  await site.images.commands.components.collect()
  t.regex(at(before.wanted, 0), /[^A=]/)
  t.regex(at((await checkImages(target)).wanted, 0), /^A+=*$/, 'no chunk is needed again')

  const stored = `${site.directory}/layers/${digestHex(sha256(layerOf(shared)))}/diff/file`
  await writeFile(stored, edited(shared, 50_000))
  await t.throwsAsync(importImages(target), { message: /damaged; apply the bundle again/ })
  await importImages(target)
  t.is((await site.images.find('web:1'))?.digest, digestOf(target))
})

const diskTest = testRequiring('root', 'mounts')
diskTest('a bundle that does not fit on the disk is refused by the check', async (t) => {
  const [laptop, site] = [await startNode(t), await startNode(t, { diskSize: '1m' })]
  await load(laptop.images, dockerArchive(['web:1'], [layerOf(randomBytes(600_000))]))
  const target = { ...site, ...(await create(laptop)) }
  await t.throwsAsync(checkImages(target), { message: /the disk is full: 2 MiB more are needed/ })
})

test('a catalogue that is malformed or inflates too far is refused', async (t) => {
  const site = await startNode(t)
  const check = (bytes: Uint8Array): Promise<unknown> => {
    const options = { source: Readable.from([bytes]), query: { frameBytes: '0' } }
    return site.client.open('POST', '/skein/packs/check', options)
  }
  const bomb = Buffer.concat([
    Buffer.alloc(4),
    zstdCompressSync(Buffer.alloc(MESSAGE_BYTES_MAX + 1)),
  ])
  bomb.writeUInt32BE(bomb.length - 4)
  await t.throwsAsync(check(bomb), { message: /malformed or too large/ })
  await t.throwsAsync(check(Buffer.from('not a catalogue')), { message: /too large/ })
  await t.throwsAsync(check(await encodeMessage({})), { message: /malformed/ })
})

test('a file is a delta against the earlier file of the same name', async (t) => {
  const laptop = await startNode(t)
  const path = `${laptop.directory}/skein`
  const repeated = randomBytes(200_000)
  const old = Buffer.concat([repeated, repeated, randomBytes(300_000)])
  const request = { images: [], files: [{ name: 'x64', path }] }
  await writeFile(path, old)
  const first = await create(laptop, request)
  const whole = at(await openFiles(first.file, first.content), 0)
  t.is(whole.source.held, undefined)
  t.is(sha256(await whole.source.read(0, whole.source.index.sizes.length)), sha256(old))
  const same = await create(laptop, { ...request, since: first })
  t.is(at(await openFiles(same.file, same.content), 0).source.held?.size, 0)

  await writeFile(path, edited(old, 600_000))
  const second = await create(laptop, { ...request, since: same })
  const { source, bases } = at(await openFiles(second.file, second.content), 0)
  t.deepEqual(bases, [sha256(old)])
  const carried = [...source.index.sizes.keys()].filter((chunk) => source.held?.has(chunk))
  t.true(carried.length <= 3)
  t.true(Buffer.from(await source.read(at(carried, 0), 1)).includes('ed'))
})
