/** Kills a daemon while it exports or imports the images of a bundle. */
import { randomBytes } from 'node:crypto'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { skein, skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { BundleFile } from '../../src/features/bundles/file/bundle-file.ts'
import { BundleWriter } from '../../src/features/bundles/file/bundle-writer.ts'
import type { BundleContent, ProgressOptions } from '../../src/features/bundles/file/content.ts'
import { checkImages, importImages } from '../../src/features/bundles/file/import-images.ts'
import { packContent } from '../../src/features/bundles/file/pack-content.ts'
import { ApiClient } from '../../src/client/connection.ts'
import { ChunkSet } from '../../src/image/chunks/chunk-set.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { TestSwarm } from '../harness/swarm.ts'

const LAYER_BYTES = 48 << 20

function clientOf(daemon: Daemon): ApiClient {
  return new ApiClient(`unix://${daemon.socket}`, 'bundle')
}

function killHalfway(daemon: Daemon): ProgressOptions {
  let isKilled = false
  return {
    onProgress({ doneBytes = 0 }) {
      if (isKilled || doneBytes < LAYER_BYTES / 2) return
      isKilled = true
      daemon.signal('SIGKILL')
    },
  }
}

test('a killed export leaves no file, and a killed import resumes', async (t) => {
  await using swarm = new TestSwarm(2, 193)
  await swarm.start()
  const [laptop, site] = [swarm.node(0), swarm.node(1)]
  const [archive, path] = [join(swarm.directory, 'web.tar'), join(swarm.directory, 'shop.skein')]
  const layer = buildTar([{ path: 'file', content: randomBytes(LAYER_BYTES) }])
  writeFileSync(archive, dockerArchive(['web:1'], [layer]))
  await skeinOk(laptop, 'image', 'load', '--input', archive)
  const create = async (options: ProgressOptions = {}): Promise<BundleContent> => {
    await using writer = await BundleWriter.create(path, { partBytes: 20 << 20 })
    const images = [{ reference: 'web:1', platforms: [] }]
    const { content } = await packContent(writer, { client: clientOf(laptop), images, ...options })
    await writer.finish({ manifest: Buffer.from('m'), signature: Buffer.from('s') })
    return content
  }
  await t.throwsAsync(create(killHalfway(laptop)), { message: /stopped sending the images/ })
  t.false(readdirSync(swarm.directory).some((name) => name.startsWith('shop')))
  await laptop.restart()

  const content = await create()
  const target = { client: clientOf(site), file: await BundleFile.open(path), content }
  const countWanted = async (): Promise<number> => {
    const bitmap = Buffer.from((await checkImages(target)).wanted[0] ?? '', 'base64')
    return new ChunkSet(8 * bitmap.length, bitmap).size
  }
  const total = await countWanted()
  await t.throwsAsync(importImages(target, killHalfway(site)), { name: 'ConnectionError' })
  await site.restart()
  t.is((await skein(site, 'image', 'inspect', 'web:1')).code, 1)
  t.true((await countWanted()) < 0.8 * total)
  await importImages(target)
  const digests = ['image', 'inspect', '--format', '{{.RepoDigests}}', 'web:1']
  t.is(await skeinOk(site, ...digests), await skeinOk(laptop, ...digests))
})
