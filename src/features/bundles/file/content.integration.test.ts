/** Moves images between real image stores through bundle files and the API. */
import { randomBytes } from 'node:crypto'
import { readFile, readdir, writeFile } from 'node:fs/promises'
import test from 'ava'
import { at } from '../../../base/assert.ts'
import { testRequiring } from '../../../base/testing/needs.ts'
import { sha256 } from '../../../image/oci/digest.ts'
import { buildTar, dockerArchive } from '../../../image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../../image/testing/peer-network.ts'
import { listStoreFiles, load } from '../../../image/testing/store-helpers.ts'
import { checkImages, importImages } from './import-images.ts'
import { openFiles } from './packed-files.ts'
import { create, digestOf, edited, layerOf, startNode } from './testing/image-nodes.ts'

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
  const [base, app] = [randomBytes(600_000), randomBytes(200_000)]
  const version = (...layers: Buffer[]): Buffer => dockerArchive(['web:1'], layers.map(layerOf))
  await load(laptop.images, version(base, app))
  const first = await create(laptop)
  await load(laptop.images, version(base, edited(app, 100_000)))
  const second = await create(laptop, { since: first })
  const frameBytes = second.content.imagePack?.frames.sizeBytes ?? Infinity
  t.true(frameBytes < 1_000, 'the changed chunk is compressed against its previous version')
  await load(builder.images, version(edited(base, 300_000), edited(app, 100_000)))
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

const diskTest = testRequiring('root', 'mounts')
diskTest('a bundle that does not fit on the disk is refused by the check', async (t) => {
  const [laptop, site] = [await startNode(t), await startNode(t, { diskSize: '1m' })]
  await load(laptop.images, dockerArchive(['web:1'], [layerOf(randomBytes(600_000))]))
  const target = { ...site, ...(await create(laptop)) }
  await t.throwsAsync(checkImages(target), { message: /the disk is full: 2 MiB more are needed/ })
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
