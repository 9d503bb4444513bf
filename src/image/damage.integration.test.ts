/** Truncates each kind of file in the image store. */
import { cpSync, existsSync, readFileSync, statSync, truncateSync } from 'node:fs'
import test, { type ExecutionContext } from 'ava'
import { defined } from '../base/assert.ts'
import type { ImageStore } from './image-store.ts'
import { digestHex, sha256 } from './oci/digest.ts'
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
  truncateSync(`${path}/${file}`, Math.floor(statSync(`${path}/${file}`).size * fraction))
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
