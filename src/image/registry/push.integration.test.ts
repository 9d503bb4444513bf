/** Tests pushing: what is uploaded, what is skipped, and pulling the result. */
import test from 'ava'
import { systemRandom } from '../../base/random.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { hostPlatform } from '../oci/platform.ts'
import type { ImageStore } from '../image-store.ts'
import { Layout, dockerArchive, buildTar } from '../testing/image-fixtures.ts'
import { appLayer, baseLayer, load, rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'
import {
  pull,
  registryFixture,
  formatProgress,
  skipRetryWaits,
} from '../testing/registry-fixture.ts'

async function push(store: ImageStore, name: string): Promise<string[]> {
  const steps: string[] = []
  await store.push(name, { onStep: (step) => steps.push(formatProgress(step)) })
  return steps
}

test('a pushed image can be pulled elsewhere, and each layer is uploaded once', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  const names = ['shop/web:1', 'shop/api:1'].map((name) => `${registry.host}/${name}`)
  const [web = '', api = ''] = names
  await load(store, dockerArchive(names, [baseLayer, appLayer]))
  const { digest = '' } = (await store.find(web)) ?? {}
  const [first, ...steps] = await push(store, web)
  t.is(first, `The push refers to repository [${registry.host}/shop/web]`)
  t.is(steps.filter((step) => step.endsWith(': Pushed')).length, 2)
  t.regex(steps.at(-2) ?? '', new RegExp(`^1: digest: ${digest} size: \\d+$`))

  const secondPush = await push(store, web)
  t.is(secondPush.filter((step) => step.endsWith(': Layer already exists')).length, 2)
  registry.intercept = (request, response) => {
    if (!request.startsWith('HEAD')) return false
    send(response, 404, '')
    return true
  }
  const mounted = await push(store, api)
  t.is(mounted.filter((step) => step.endsWith(': Mounted from shop/web')).length, 2)
  const other = await fixture.store()
  await pull(other, web)
  t.is((await other.find(web))?.digest, digest)
  t.regex(
    (await rejectionOf(push(store, `${registry.host}/none`))).message,
    /no image on this node/,
  )
})

test('a large layer is sent in one request, and again after a failure', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const clock = new SimulatedClock()
  const store = await fixture.store({ clock })
  const layer = buildTar([{ path: 'big', content: Buffer.from(systemRandom.bytes(9 << 20)) }])
  const name = `${registry.host}/big:1`
  await load(store, dockerArchive([name], [layer]))
  const upload = new RegExp(`^PUT .*\\?state=a&digest=${encodeURIComponent(sha256(layer))}$`)
  registry.intercept = (request, response) => {
    if (!upload.test(request) || registry.count(upload) > 2) return false
    if (registry.count(upload) === 1) response.destroy()
    else send(response, 503, '')
    return true
  }
  await store.push(name, { onStep: skipRetryWaits(clock) })
  t.is(registry.count(upload), 3)
  t.is(registry.count(/^PATCH/), 0)
  t.is(registry.blobs.get(sha256(layer))?.length, layer.length)
})

test('uploads follow redirects, and a refused mount becomes an upload', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  const name = `${registry.host}/old:1`
  await load(store, dockerArchive([name, `${registry.host}/private:1`], [baseLayer]))
  registry.intercept = (request, response) => {
    const [method = '', url = ''] = request.split(' ')
    const challenge = (scope: string): void => {
      const header = `Bearer realm="http://${registry.host}/token",scope="${scope}"`
      send(response, 401, '', { 'www-authenticate': header })
    }
    if (url.startsWith('/token'))
      send(response, url.includes('private') ? 403 : 200, '{"token":"t"}')
    else if (url.includes('from=private')) challenge('repository:private:pull')
    else if (method !== 'HEAD' && !response.req.headers.authorization)
      challenge('repository:old:push')
    else if (method !== 'HEAD' && url.startsWith('/v2/old/')) {
      send(response, method === 'PUT' ? 308 : 307, '', { location: url.replace('old', 'new') })
    }
    return response.headersSent
  }
  await push(store, name)
  t.is(registry.count(/from=private/), 1)
  t.true(registry.blobs.has(sha256(baseLayer)))
  t.true(registry.manifests.has('new:1'))
})

test('a multi-platform image is pushed in full if all its platforms are local', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  const other = { os: 'linux', architecture: 'riscv64' }
  const layout = new Layout()
  const uncompressed = (tar: Uint8Array): { blob: Uint8Array; tar: Uint8Array; type: string } => {
    return { blob: tar, tar, type: MEDIA_TYPES.layer }
  }
  const native = { ...layout.image([uncompressed(baseLayer)]), platform: hostPlatform() }
  const foreign = {
    ...layout.image([uncompressed(appLayer)], { platform: other }),
    platform: other,
  }
  const root = layout.index([native, foreign])
  const name = `${registry.host}/multi:1`
  const annotations = { 'io.containerd.image.name': name }
  await load(store, layout.tar([{ ...root, annotations }]))
  await push(store, name)
  t.is(registry.manifests.get('multi:1')?.digest, root.digest)

  const partialStore = await fixture.store()
  await pull(partialStore, name)
  await push(partialStore, name)
  t.is(registry.manifests.get('multi:1')?.digest, native.digest)
})
