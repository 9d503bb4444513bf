/** Truncates each kind of file in the image store. */
import { cpSync, existsSync, promises, readFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import test, { type ExecutionContext } from 'ava'
import { defined } from '../base/assert.ts'
import { injectFault } from '../base/testing/disk-faults.ts'
import { truncateFiles } from '../base/testing/truncate-files.ts'
import type { ImageStore } from './image-store.ts'
import { digestHex, sha256 } from './oci/digest.ts'
import { LocalImages } from './storage/local-images.ts'
import { SignatureStore } from './storage/signature-store.ts'
import { TestSigner } from './testing/cosign-signatures.ts'
import { buildTar, dockerArchive, temporaryDirectory } from './testing/image-fixtures.ts'
import { PeerNetwork } from './testing/peer-network.ts'
import { baseLayer, load, open, rejectionOf } from './testing/store-helpers.ts'

const layer = buildTar([{ path: 'program', content: 'the whole program' }])
const archive = dockerArchive(['web:1'], [layer])
const LAYER = `layers/${digestHex(sha256(layer))}`
const PROGRAM = `${LAYER}/diff/program`

const root = await temporaryDirectory()
const intact = `${root.path}/intact`
const network = new PeerNetwork()
const peer = await open(intact, network.node('peer'))
await load(peer, archive)
const { digest, id } = defined(await peer.find('web:1'), 'the image')
const pinned = `web:1@${digest}`
test.after.always(async () => {
  await peer.close()
  await root[Symbol.asyncDispose]()
})

const KINDS = {
  table: { file: 'images.json', runsAlone: true },
  manifest: { file: `blobs/${digest.replace(':', '/')}`, runsAlone: false },
  config: { file: `blobs/${id.replace(':', '/')}`, runsAlone: false },
  marker: { file: `${LAYER}/layer.json`, runsAlone: true },
  index: { file: `${LAYER}/index`, runsAlone: true },
  'file list': { file: `${LAYER}/places`, runsAlone: true },
  'header file': { file: `${LAYER}/rest`, runsAlone: true },
  program: { file: PROGRAM, runsAlone: false },
}

function damagedCopy(t: ExecutionContext, file: string, fraction: number): string {
  const path = `${root.path}/${t.title} ${fraction}`
  cpSync(intact, path, { recursive: true })
  truncateFiles(`${path}/${file}`, fraction)
  return path
}

async function outcomeOf(store: ImageStore): Promise<string> {
  return (await rejectionOf(store.ensure(pinned))).code
}

for (const [kind, { file, runsAlone }] of Object.entries(KINDS)) {
  test.serial(`a truncated ${kind} is replaced`, async (t) => {
    for (const fraction of [0.5, 0]) {
      const path = damagedCopy(t, file, fraction)
      {
        await using alone = await open(path)
        t.true(existsSync(`${path}/${PROGRAM}`), 'a container may be running on the layer')
        t.is(await outcomeOf(alone), runsAlone ? 'none' : 'NOT_FOUND')
      }
      await using store = await open(path, network.node('damaged'))
      if (fraction === 0 && !runsAlone) await store.ensure(pinned)
      else await store.repair()
      const compared = kind === 'table' ? PROGRAM : file
      t.deepEqual(readFileSync(`${path}/${compared}`), readFileSync(`${intact}/${compared}`))
      t.is(await outcomeOf(store), 'none')
    }
  })
}

test.serial('a load repairs an image, and its damaged layer is removed with it', async (t) => {
  const path = damagedCopy(t, PROGRAM, 0.5)
  await using store = await open(path)
  await load(store, archive)
  t.is(readFileSync(`${path}/${PROGRAM}`, 'utf8'), 'the whole program')
  t.true(existsSync(`${path}/${LAYER}.damaged/diff/program`))
  await store.remove('web:1')
  t.false(existsSync(`${path}/${LAYER}.damaged`))
})

test.serial('an image with a damaged config can be removed by its digest', async (t) => {
  const path = damagedCopy(t, KINDS.config.file, 0.5)
  await using store = await open(path)
  await store.remove(digest)
  t.false(existsSync(`${path}/${LAYER}`))
})

test.serial('a damaged index does not keep other images from being fetched', async (t) => {
  await using store = await open(damagedCopy(t, KINDS.index.file, 0.5), network.node('damaged'))
  await load(peer, dockerArchive(['other:1'], [baseLayer]))
  await t.notThrowsAsync(store.ensure('other:1'))
})

test.serial('lost names are restored once, even after another restart', async (t) => {
  const path = damagedCopy(t, KINDS.table.file, 0)
  await (await open(path)).close()
  await using store = await open(path)
  const tag = defined(peer.assignedTags().get('docker.io/library/web:1'), 'the tag')
  for (const name of ['web:1', 'removed:1'])
    await store.restoreNames(() => new Map([[`docker.io/library/${name}`, tag]]))
  t.deepEqual((await store.find(digest))?.tags, ['web:1'])
})

test.serial('a layer that is damaged twice keeps the files of both old versions', async (t) => {
  const path = damagedCopy(t, PROGRAM, 1)
  await using handles = new AsyncDisposableStack()
  const inUse: promises.FileHandle[] = []
  for (const fraction of [0.5, 0]) {
    truncateFiles(`${path}/${PROGRAM}`, fraction)
    inUse.push(handles.use(await promises.open(`${path}/${PROGRAM}`)))
    await using store = await open(path)
    await load(store, archive)
  }
  for (const file of inUse) t.like(await file.stat(), { nlink: 1 })
  await using store = await open(path)
  await store.remove('web:1')
  for (const file of inUse) t.like(await file.stat(), { nlink: 0 })
})

/** Calls `onPath` before each lstat(2), until the result is disposed of. */
function interceptLstat(onPath: (path: string) => void): Disposable {
  const original = promises.lstat
  const install = (lstat: unknown): void => {
    Object.assign(promises, { lstat })
    syncBuiltinESMExports()
  }
  install(async (...args: Parameters<typeof original>) => {
    onPath(String(args[0]))
    return await original(...args)
  })
  return { [Symbol.dispose]: () => install(original) }
}

for (const kind of ['program', 'header file'] as const) {
  test.serial(`a layer is replaced if the disk cannot read its ${kind}`, async (t) => {
    const path = damagedCopy(t, PROGRAM, 1)
    const isReplaced = (): boolean => existsSync(`${path}/${LAYER}.damaged`)
    using _fault = interceptLstat((file) => {
      if (file === `${path}/${KINDS[kind].file}` && !isReplaced())
        throw Object.assign(new Error('i/o error'), { code: 'EIO' })
    })
    await using store = await open(path, network.node('damaged'))
    await store.ensure(pinned)
    await store.repair()
    t.true(isReplaced())
  })
}

test.serial("the check of a layer's files stops when its caller gives up", async (t) => {
  const store = await open(damagedCopy(t, PROGRAM, 1))
  const caller = new AbortController()
  let checks = 0
  using _watch = interceptLstat((file) => {
    if (file.endsWith('/rest')) queueMicrotask(() => caller.abort())
    if (file.endsWith(PROGRAM)) checks += 1
  })
  await t.throwsAsync(store.ensure(pinned, { signal: caller.signal }), { code: 'ABORTED' })
  // A removal waits until the preparation has released the store.
  await store.remove('web:1')
  await store.close()
  t.is(checks, 0)
})

test.serial('truncated signatures count as missing, and can be stored again', async (t) => {
  const signed = sha256(layer)
  const store = await SignatureStore.open(root.path)
  const signatures = [new TestSigner('ci').simple(signed)]
  await store.add(signed, signatures, 'verified')
  truncateFiles(`${root.path}/signatures/*`)
  t.deepEqual(await store.read(signed), [])
  await store.add(signed, signatures, 'peer')
  t.deepEqual(await store.read(signed), signatures)
})

test.serial('a disk error at the start does not end the periodic collection', async (t) => {
  injectFault(t, LocalImages.prototype, 'tree', () => true)
  const store = await open(damagedCopy(t, PROGRAM, 1))
  await t.notThrowsAsync(store.close())
})
