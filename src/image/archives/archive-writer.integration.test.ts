/** Tests the contents of saved archives and their compatibility with other tools. */
import { execFileSync } from 'node:child_process'
import { truncateSync, writeFileSync } from 'node:fs'
import test from 'ava'
import { testRequiring } from '../../base/testing/needs.ts'
import { digestHex } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { hostPlatform } from '../oci/platform.ts'
import { Layout, toArray, dockerArchive, temporaryDirectory } from '../testing/image-fixtures.ts'
import { appLayer, baseLayer, load, open, rejectionOf } from '../testing/store-helpers.ts'
import type { ImageStore } from '../image-store.ts'

async function save(
  store: ImageStore,
  references: readonly string[],
  options?: { readonly platform: string },
): Promise<Buffer> {
  return Buffer.concat(await toArray(await store.commands.save(references, options)))
}

const listMembers = (tar: Buffer): string[] =>
  execFileSync('tar', ['-t'], { input: tar }).toString().trim().split('\n')

test('saved images share their layers, keep their names and digests, and can be loaded again', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(`${directory.path}/a`)
  await load(store, dockerArchive(['web:1', 'web:2', 'other:1'], [baseLayer, appLayer]))
  await load(store, dockerArchive(['shop/base:1'], [baseLayer]))
  const tar = await save(store, ['web', 'shop/base:1'])
  t.is(listMembers(tar).length, 3 + 2 + 2 + 2, 'documents, manifests, configs, layers')
  await using other = await open(`${directory.path}/b`)
  t.deepEqual((await load(other, tar)).toSorted(), [
    'Loaded image: shop/base:1',
    'Loaded image: web:1',
    'Loaded image: web:2',
  ])
  for (const name of ['web:2', 'shop/base:1']) {
    t.is((await other.find(name))?.digest, (await store.find(name))?.digest)
  }
  const id = (await store.find('web:1'))?.id ?? ''
  t.deepEqual(await load(other, await save(store, [id])), [`Loaded image ID: ${id}`])
  t.like(await rejectionOf(save(store, ['web', 'none'])), { message: 'No such image: none' })
})

testRequiring('skopeo')('skopeo reads saved images as Docker and as OCI archives', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(`${directory.path}/a`)
  await load(store, dockerArchive(['web:1'], [baseLayer, appLayer]))
  await load(store, dockerArchive(['shop/base:1'], [baseLayer]))
  const file = `${directory.path}/web.tar`
  writeFileSync(file, await save(store, ['web:1', 'shop/base:1']))
  const copy = (from: string, to: string): Buffer =>
    execFileSync('skopeo', ['--insecure-policy', 'copy', '-q', from, to])
  t.notThrows(() => copy(`docker-archive:${file}:web:1`, `dir:${directory.path}/docker`))
  writeFileSync(file, await save(store, ['web:1']))
  t.notThrows(() => copy(`oci-archive:${file}:1`, `oci-archive:${directory.path}/back.tar:web:9`))
})

test('save writes the locally available platforms, or only the requested one', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(`${directory.path}/a`)
  const layout = new Layout()
  const layer = { blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }
  const foreign = { os: 'linux', architecture: 's390x' }
  const images = [hostPlatform(), foreign, { os: 'linux', architecture: 'riscv64' }].map(
    (platform) => ({ ...layout.image([layer], { platform }), platform }),
  )
  const index = layout.index(images)
  layout.drop(images[2]?.digest ?? index.digest)
  const annotations = { 'io.containerd.image.name': 'docker.io/library/web:1' }
  await load(store, layout.tar([{ ...index, annotations }]))
  await using allPlatforms = await open(`${directory.path}/b`)
  await load(allPlatforms, await save(store, ['web:1']))
  t.is((await allPlatforms.find('web:1'))?.digest, index.digest)
  await using onePlatform = await open(`${directory.path}/c`)
  await load(onePlatform, await save(store, ['web:1'], { platform: 'linux/s390x' }))
  t.like(await onePlatform.find('web:1'), { digest: images[1]?.digest, platform: foreign })
  const error = await rejectionOf(save(store, ['web:1'], { platform: 'linux/riscv64' }))
  t.regex(error.message, /no matching manifest for linux\/riscv64/)
})

test('a damaged layer makes save fail', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  await load(store, dockerArchive(['web:1'], [baseLayer]))
  const layer = (await store.commands.inspect('web:1'))?.layers[0]?.diffId
  t.truthy(layer)
  if (layer === undefined) return
  const files = `${directory.path}/layers/${digestHex(layer)}/diff`
  const [file = ''] = execFileSync('find', [files, '-size', '+0', '-type', 'f'])
    .toString()
    .split('\n')
  truncateSync(file, 0)
  t.is((await rejectionOf(save(store, ['web:1']))).code, 'STORAGE_CORRUPT')
})
