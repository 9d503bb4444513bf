/** Tests names, references, removal, restarts, crashes and full disks. */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { testRequiring } from '../base/testing/needs.ts'
import { MEDIA_TYPES } from './oci/oci-document.ts'
import {
  Layout,
  toArray,
  dockerArchive,
  stream,
  buildTar,
  temporaryDirectory,
} from './testing/image-fixtures.ts'
import {
  baseLayer,
  appLayer,
  open,
  load,
  rejectionOf,
  listStoreFiles,
} from './testing/store-helpers.ts'

test('a reference may be a name, a digest, an ID or a unique ID prefix', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  await load(store, dockerArchive(['web:latest'], [appLayer]))
  const image = await store.find('web')
  const id = image?.id ?? ''
  const digest = image?.digest ?? ''
  const references = ['docker.io/library/web', `web@${digest}`, `other:9@${digest}`, digest, id]
  for (const reference of [...references, id.slice(7), id.slice(7, 19), id.slice(0, 20)]) {
    t.is((await store.find(reference))?.id, id, reference)
  }
  t.is(await store.find('web:2'), undefined)
  t.is((await rejectionOf(store.ensure('Web'))).code, 'INVALID_ARGUMENT')
  t.is((await rejectionOf(store.ensure('nothing'))).code, 'NOT_FOUND')
})

test('an ambiguous ID prefix is rejected, and marks every matching image as in use', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const images = new Map<string, string>()
  for (let number = 0; ; number += 1) {
    const name = `image:${number}`
    const layer = buildTar([{ path: 'number', content: Buffer.from(name) }])
    await load(store, dockerArchive([name], [layer]))
    const digit = (await store.find(name))?.id.at('sha256:'.length) ?? ''
    const other = images.get(digit)
    images.set(digit, name)
    if (other === undefined) continue
    t.regex((await rejectionOf(store.find(digit))).message, /ambiguous/)
    for (const used of [name, other]) {
      const error = await rejectionOf(store.remove(used, { inUse: new Set([digit]) }))
      t.is(error.code, 'FAILED_PRECONDITION')
    }
    break
  }
})

test('an ID that two manifests share refers to one image', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  await load(store, dockerArchive(['loaded:1'], [appLayer]))
  const layout = new Layout()
  const layer = { blob: gzipSync(appLayer), tar: appLayer, type: MEDIA_TYPES.gzipLayer }
  const annotations = { 'io.containerd.image.name': 'docker.io/library/pushed:1' }
  await load(store, layout.tar([{ ...layout.image([layer]), annotations }]))
  const images = await store.list()
  const [id = '', ...otherIds] = images.map((image) => image.id)
  t.deepEqual(otherIds, [id])
  for (const reference of [id, id.slice(7), id.slice(7, 19)]) {
    t.is((await store.find(reference))?.id, id)
    t.is((await store.ensure(reference)).layerDirectories.length, 1)
    t.is((await store.resolve(reference))?.digest, (await store.find(id))?.digest)
    t.true((await toArray(await store.commands.save([reference]))).length > 0)
  }
  await store.commands.tag(id, 'third:1')
  const { tags = [], aliases = [] } = (await store.commands.inspect(id)) ?? {}
  const names = ['loaded:1', 'pushed:1', 'third:1']
  t.deepEqual([...tags, ...aliases.flatMap((alias) => alias.tags)].toSorted(), names)
  t.regex((await rejectionOf(store.remove(id))).message, /multiple repositories/)
  for (const name of names) {
    const removal = store.remove(id, { force: true, inUse: new Set([name]) })
    t.regex((await rejectionOf(removal)).message, /cannot be forced/)
  }
  const { untagged, deleted } = await store.remove(id, { force: true })
  t.deepEqual([untagged.toSorted(), deleted], [names, [id]])
  t.deepEqual(listStoreFiles(directory.path), [])
})

test('remove untags an image, and deletes the image and its content with the last tag', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  await load(store, dockerArchive(['other:1'], [baseLayer]))
  const before = listStoreFiles(directory.path)
  await load(store, dockerArchive(['web:1', 'web:2'], [baseLayer, appLayer]))
  const id = (await store.find('web:1'))?.id ?? ''
  t.regex((await rejectionOf(store.remove(id))).message, /must be forced/)
  t.deepEqual(await store.remove('web:1'), { untagged: ['web:1'], deleted: [] })
  const inUse = new Set(['web:2'])
  t.is((await rejectionOf(store.remove('web:2', { inUse }))).code, 'FAILED_PRECONDITION')
  t.regex((await rejectionOf(store.remove(id, { inUse, force: true }))).message, /cannot be forced/)
  t.deepEqual(await store.remove('web:2'), { untagged: ['web:2'], deleted: [id] })
  t.deepEqual(listStoreFiles(directory.path), before)
  t.is((await rejectionOf(store.remove('web:2'))).code, 'NOT_FOUND')
  t.is((await rejectionOf(store.ensure('web:2'))).code, 'NOT_FOUND')
  t.truthy(await store.ensure('other:1'))
})

test('a tag that running tasks use can be force-removed, and the content is kept', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  await load(store, dockerArchive(['web:1'], [appLayer]))
  const { id = '', digest = '' } = (await store.find('web:1')) ?? {}
  const removed = await store.remove('web:1', { force: true, inUse: new Set([digest]) })
  t.deepEqual(removed, { untagged: ['web:1'], deleted: [] })
  t.truthy(await store.ensure(id))
})

test('images survive a restart, and files left by a crash are deleted', async (t) => {
  await using directory = await temporaryDirectory()
  const { path } = directory
  {
    await using store = await open(path)
    await load(store, dockerArchive(['web:1'], [appLayer]))
  }
  const before = listStoreFiles(path)
  const hex = 'ab'.repeat(32)
  mkdirSync(`${path}/layers/new-0123/diff`, { recursive: true })
  mkdirSync(`${path}/layers/${hex}/diff`, { recursive: true })
  writeFileSync(`${path}/ingest/0123`, 'half')
  writeFileSync(`${path}/blobs/sha256/${hex}`, 'unreferenced')
  await using store = await open(path)
  t.deepEqual(listStoreFiles(path), before)
  t.is((await store.ensure('web:1')).layerDirectories.length, 1)
})

test('a load that is interrupted by SIGKILL leaves no image or files after a restart', async (t) => {
  await using directory = await temporaryDirectory()
  const { path } = directory
  const large = buildTar([{ path: 'large', content: Buffer.alloc(8 << 20, 1) }, { path: 'z' }])
  writeFileSync(`${path}/image.tar`, dockerArchive(['web:1'], [large]))
  const program = fileURLToPath(new URL('testing/load-and-die.ts', import.meta.url))
  const child = spawnSync(process.execPath, [program, `${path}/store`, `${path}/image.tar`])
  t.is(child.signal, 'SIGKILL', child.stderr.toString())
  t.true(listStoreFiles(`${path}/store`).some((name) => name.startsWith('layers/new-')))
  await using store = await open(`${path}/store`)
  t.deepEqual(listStoreFiles(`${path}/store`), [])
  t.deepEqual(await store.list(), [])
  t.deepEqual(await load(store, readFileSync(`${path}/image.tar`)), ['Loaded image: web:1'])
})

testRequiring('root', 'mounts')(
  'a full disk fails with STORAGE_FULL, and the space is reclaimed',
  async (t) => {
    await using directory = await temporaryDirectory()
    const path = `${directory.path}/disk`
    mkdirSync(path)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=6m', 'skein-image-test', path])
    using cleanup = new DisposableStack()
    cleanup.defer(() => void execFileSync('umount', ['-l', path]))
    await using store = await open(path)
    const small = buildTar([{ path: 'f', content: 'small' }])
    await load(store, dockerArchive(['small:1'], [small]))
    const before = listStoreFiles(path)
    const tooLarge = buildTar([{ path: 'f', content: Buffer.alloc(8 << 20, 1) }])
    t.is(
      (await rejectionOf(load(store, dockerArchive(['web:1'], [tooLarge])))).code,
      'STORAGE_FULL',
    )
    t.deepEqual(listStoreFiles(path), before)
    // The blob fits but the unpacked layer does not, so the child process hits the full disk.
    const tooLargeUnpacked = buildTar([{ path: 'f', content: Buffer.alloc(4 << 20, 1) }])
    t.is(
      (await rejectionOf(load(store, dockerArchive(['web:1'], [tooLargeUnpacked])))).code,
      'STORAGE_FULL',
    )
    t.deepEqual(listStoreFiles(path), before)
    const fittingLayer = buildTar([{ path: 'f', content: Buffer.alloc(1 << 20, 1) }])
    t.deepEqual(await load(store, dockerArchive(['web:1'], [fittingLayer])), [
      'Loaded image: web:1',
    ])
  },
)

test('a cancelled load leaves nothing behind', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const controller = new AbortController()
  async function* abortAfterArchive(): AsyncGenerator<Uint8Array> {
    yield* stream(dockerArchive(['web:1'], [appLayer]), 1024)
    controller.abort()
    yield new Uint8Array(1024)
  }
  const work = toArray(store.load(abortAfterArchive(), { signal: controller.signal }))
  t.is((await rejectionOf(work)).code, 'ABORTED')
  t.deepEqual(listStoreFiles(directory.path), [])
})

testRequiring('root', 'overlays')(
  'overlayfs stacks the layers and hides whited-out files',
  async (t) => {
    await using directory = await temporaryDirectory()
    const { path } = directory
    await using store = await open(`${path}/store`)
    const opaque = buildTar([{ path: 'd/.wh..wh..opq' }, { path: 'd/new', content: 'x' }])
    const lower = buildTar([{ path: 'd/old', content: 'x' }])
    await load(store, dockerArchive(['web:1'], [baseLayer, lower, appLayer, opaque, appLayer]))
    const { layerDirectories } = await store.ensure('web:1')
    t.is(layerDirectories.length, 4)
    for (const name of ['up', 'work', 'root']) mkdirSync(`${path}/${name}`)
    const lowerDirectories = layerDirectories.toReversed().join(':')
    const options = `lowerdir=${lowerDirectories},upperdir=${path}/up,workdir=${path}/work`
    const mount = `mount -t overlay overlay -o ${options} ${path}/root`
    const script = `${mount} && cd ${path}/root && find . | sort`
    const paths = execFileSync('unshare', ['-m', 'sh', '-c', script]).toString().trim().split('\n')
    t.deepEqual(paths, ['.', './app', './d', './d/new', './etc', './etc/name'])
  },
)
