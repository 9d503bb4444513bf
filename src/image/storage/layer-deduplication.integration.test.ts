/** Tests that a layer is stored only once, as files from which its tar can be reproduced. */
import { readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { delay, systemClock } from '../../base/clock.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { OPEN_ACCESS } from '../swarm-interfaces.ts'
import { Layout, toArray, temporaryDirectory } from '../testing/image-fixtures.ts'
import { appLayer, baseLayer, listStoreFiles, load, open } from '../testing/store-helpers.ts'
import { INDEX_FILES } from '../unpack/protocol.ts'

const annotations = { 'io.containerd.image.name': 'docker.io/library/web:1' }

function compressedImage(): { readonly tar: Buffer; readonly digest: string } {
  const layout = new Layout()
  const image = layout.image(
    [baseLayer, appLayer].map((tar) => ({ blob: gzipSync(tar), tar, type: MEDIA_TYPES.gzipLayer })),
  )
  return { tar: layout.tar([{ ...image, annotations }]), digest: image.digest }
}

const isBlob = (path: string): boolean => path.startsWith('blobs/')

test('layer blobs are deleted after unpacking, and the image can still be saved', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(`${directory.path}/a`)
  const image = compressedImage()
  await load(store, image.tar)
  t.is(listStoreFiles(`${directory.path}/a`).filter(isBlob).length, 2, 'manifest and config')
  await using other = await open(`${directory.path}/b`)
  const saved = Buffer.concat(await toArray(await store.commands.save(['web:1'])))
  await load(other, saved)
  t.is((await other.find('web:1'))?.digest, image.digest)
  t.is((await other.ensure('web:1')).layerDirectories.length, 2)
})

test('layers from an older release are indexed in place, and their blobs are deleted', async (t) => {
  await using directory = await temporaryDirectory()
  const { path } = directory
  const image = compressedImage()
  {
    const needsBlobs = true
    await using store = await open(path, undefined, { access: { ...OPEN_ACCESS, needsBlobs } })
    await load(store, image.tar)
    t.is(listStoreFiles(path).filter(isBlob).length, 4, 'blobs are kept for older nodes')
  }
  const files = new Map<string, number>()
  for (const name of readdirSync(`${path}/layers`)) {
    const layer = `${path}/layers/${name}`
    for (const file of Object.keys(INDEX_FILES)) rmSync(`${layer}/${file}`)
    const { tarBytes, ...marker } = JSON.parse(readFileSync(`${layer}/layer.json`, 'utf8'))
    t.is(typeof tarBytes, 'number')
    writeFileSync(`${layer}/layer.json`, JSON.stringify(marker))
    files.set(layer, statSync(`${layer}/diff`).ino)
  }
  await using store = await open(path)
  while (listStoreFiles(path).filter(isBlob).length > 2) await delay(systemClock, 10)
  for (const [layer, inode] of files) t.is(statSync(`${layer}/diff`).ino, inode)
  const saved = Buffer.concat(await toArray(await store.commands.save(['web:1'])))
  t.true(saved.includes(baseLayer.subarray(0, 512)))
})

test('layers unpacked with different privileges are unpacked again from their own files', async (t) => {
  await using directory = await temporaryDirectory()
  const { path } = directory
  const image = compressedImage()
  {
    await using store = await open(path)
    await load(store, image.tar)
  }
  for (const name of readdirSync(`${path}/layers`)) {
    const file = `${path}/layers/${name}/layer.json`
    const marker = JSON.parse(readFileSync(file, 'utf8'))
    const mode = marker.mode === 'user' ? 'overlay' : 'user'
    writeFileSync(file, JSON.stringify({ ...marker, mode }))
  }
  await using store = await open(path)
  const [layer = ''] = (await store.ensure('web:1')).layerDirectories
  t.true(readdirSync(layer).length > 0)
  t.is(listStoreFiles(path).filter(isBlob).length, 2)
})
