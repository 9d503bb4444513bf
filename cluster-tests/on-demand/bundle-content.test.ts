/** The slower cases of `src/features/bundles/file/content.integration.test.ts`. */
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import { assert, at } from '../../src/base/assert.ts'
import { digestHex, sha256 } from '../../src/image/oci/digest.ts'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { parsePlatform } from '../../src/image/oci/platform.ts'
import { MESSAGE_BYTES_MAX, encodeMessage } from '../../src/image/packs/catalogue.ts'
import { TestSigner } from '../../src/image/testing/cosign-signatures.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../src/image/testing/peer-network.ts'
import { load } from '../../src/image/testing/store-helpers.ts'
import { addWasmArtifact, archiveOf } from '../../src/image/testing/wasm-images.ts'
import { readCatalogue } from '../../src/features/bundles/file/content.ts'
import { checkImages, importImages } from '../../src/features/bundles/file/import-images.ts'
import {
  create,
  digestOf,
  edited,
  layerOf,
  startNode,
  type Bundle,
} from '../../src/features/bundles/file/testing/image-nodes.ts'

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
