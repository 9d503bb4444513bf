import { readFileSync, readdirSync } from 'node:fs'
import test from 'ava'
import { MEDIA_TYPES } from './oci/oci-document.ts'
import { hostPlatform, parsePlatform } from './oci/platform.ts'
import type { ReadyImage } from './interfaces.ts'
import { Layout, temporaryDirectory, toArray, type Blob } from './testing/image-fixtures.ts'
import { PeerNetwork } from './testing/peer-network.ts'
import { pull, registryFixture } from './testing/registry-fixture.ts'
import { baseLayer, load, open, rejectionOf } from './testing/store-helpers.ts'
import { TestRegistry } from './testing/test-registry.ts'
import { addWasmArtifact, addWasmImage, archiveOf } from './testing/wasm-images.ts'

const MODULE = Buffer.from('\0asm\u0001\0\0\0')

function moduleOf({ layerDirectories, config }: ReadyImage): Buffer {
  return readFileSync(`${layerDirectories[0]}${config.entrypoint[0]}`)
}

function wasmEntry(layout: Layout, platform: string): Blob & { platform: object } {
  return { ...addWasmImage(layout, MODULE, { platform }), platform: parsePlatform(platform) }
}

const KINDS: Readonly<Record<string, (layout: Layout) => Blob>> = {
  'a Wasm artifact': (layout) => addWasmArtifact(layout, MODULE),
  'an index for wasi/wasm32': (layout) => layout.index([wasmEntry(layout, 'wasi/wasm32')]),
}

for (const [kind, add] of Object.entries(KINDS)) {
  test(`${kind} keeps its digest when it is pushed, pulled, saved and fetched from a peer`, async (t) => {
    await using registry = await TestRegistry.start()
    await using fixture = await registryFixture()
    const name = `${registry.host}/app:1`
    const [loaded, pulled] = [await fixture.store(), await fixture.store()]
    await load(loaded, archiveOf(name, add))
    await loaded.push(name, { onStep: () => undefined })
    await pull(pulled, name)

    await using directory = await temporaryDirectory()
    const network = new PeerNetwork()
    await using restored = await open(`${directory.path}/a`, network.node('a'))
    await using peer = await open(`${directory.path}/b`, network.node('b'))
    await load(restored, Buffer.concat(await toArray(await pulled.commands.save([name]))))
    const { digest } = add(new Layout())
    for (const store of [loaded, pulled, restored, peer]) {
      const image = await store.ensure(`${name}@${digest}`)
      t.true(image.isWasm)
      t.deepEqual(moduleOf(image), MODULE)
    }
  })
}

test('the runtime selects the variant of an index that is both native and WebAssembly', async (t) => {
  await using directory = await temporaryDirectory()
  const network = new PeerNetwork()
  await using holder = await open(`${directory.path}/a`, network.node('a'))
  await using store = await open(`${directory.path}/b`, network.node('b'))
  const archive = archiveOf('both:1', (layout) => {
    const native = layout.image([{ blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }])
    return layout.index([wasmEntry(layout, 'wasip1/wasm'), { ...native, platform: hostPlatform() }])
  })
  await load(holder, archive)
  t.deepEqual(moduleOf(await store.ensure('both:1', { wantsWasm: true })), MODULE)
  const { isWasm, layerDirectories } = await store.ensure('both:1')
  t.is(isWasm, undefined)
  t.deepEqual(readdirSync(layerDirectories[0] ?? ''), ['etc'])
  t.true((await store.ensure('both:1', { wantsWasm: true })).isWasm)
})

test('an artifact whose layer is not a module is refused', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const archive = archiveOf('app:1', (layout) => addWasmArtifact(layout, baseLayer))
  const { code, message } = await rejectionOf(load(store, archive))
  t.is(code, 'INVALID_ARGUMENT')
  t.regex(message, /not a WebAssembly module$/)
})
