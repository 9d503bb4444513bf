/** Each manifest is downloaded once, because Docker Hub counts downloads against its limit. */
import test from 'ava'
import { sha256, type Digest } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { hostPlatform } from '../oci/platform.ts'
import { Layout } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { pull, registryFixture } from '../testing/registry-fixture.ts'
import { baseLayer, rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'

const MANIFEST_DOWNLOAD = /^GET .*\/manifests\//

/** Publishes `web:1` as an index with one manifest, and returns the index's digest. */
function publishIndex(registry: TestRegistry, config: object = {}): Digest {
  const layout = new Layout()
  const image = layout.image([{ blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }], {
    config,
  })
  const root = layout.index([{ ...image, platform: hostPlatform() }])
  registry.add('web', '1', { layout, root })
  return root.digest
}

test('pulling an image that is up to date downloads no manifest', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  publishIndex(registry)
  const store = await fixture.store()
  await pull(store, `${registry.host}/web:1`)
  t.is(registry.count(MANIFEST_DOWNLOAD), 2)
  await pull(store, `${registry.host}/web:1`)
  t.is(registry.count(MANIFEST_DOWNLOAD), 2)
})

test('the node that pulls gets the index from the node that resolved the name', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const digest = publishIndex(registry)
  const network = new PeerNetwork()
  const resolver = await fixture.store({ peers: network.node('a') })
  const puller = await fixture.store({ peers: network.node('b') })
  const name = `${registry.host}/web:1`
  t.deepEqual(await resolver.resolve(name), await resolver.resolve(name))
  await puller.ensure(`${name}@${digest}`)
  await resolver.ensure(`${name}@${digest}`)
  t.is(registry.count(MANIFEST_DOWNLOAD), 2, 'the index and the manifest, once each')
})

test('the config of an image without an index is downloaded once', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const layout = new Layout()
  const root = layout.image([{ blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }])
  registry.add('web', '1', { layout, root })
  const network = new PeerNetwork()
  const resolver = await fixture.store({ peers: network.node('a') })
  const others = await Promise.all(
    ['b', 'c'].map((id) => fixture.store({ peers: network.node(id) })),
  )
  const name = `${registry.host}/web:1`
  t.deepEqual(await resolver.resolve(name), await resolver.resolve(name))
  await Promise.all(others.map((store) => store.ensure(`${name}@${root.digest}`)))
  t.is(registry.count(/^GET .*\/web\//), 3, 'the manifest, the config and the layer')
})

test('a service whose layers are missing downloads no further manifests', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  publishIndex(registry)
  registry.blobs.delete(sha256(baseLayer))
  const store = await fixture.store({ peers: new PeerNetwork().node('a') })
  for (let attempt = 0; attempt < 3; attempt++) {
    t.is((await rejectionOf(store.ensure(`${registry.host}/web:1`))).code, 'NOT_FOUND')
  }
  t.is(registry.count(MANIFEST_DOWNLOAD), 2)
})

test('a registry that rejects HEAD or omits the digest is asked with GET', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const digest = publishIndex(registry)
  for (const status of [405, 200]) {
    registry.intercept = (request, response) => {
      if (request.startsWith('HEAD')) send(response, status, '')
      return response.headersSent
    }
    const store = await fixture.store()
    t.is((await store.resolve(`${registry.host}/web:1`))?.digest, digest)
  }
})

test("an image's volumes are read from the registry, or from a node that has it", async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const name = `${registry.host}/web:1@${publishIndex(registry, { Volumes: { '/data': {} } })}`
  const network = new PeerNetwork()
  const holder = await fixture.store({ peers: network.node('a') })
  const other = await fixture.store({ peers: network.node('b') })
  t.deepEqual(await holder.volumes(name), ['/data'])
  t.is(registry.count(/^GET .*\/blobs\//), 1, 'only the config')
  await holder.ensure(name)
  const requests = registry.count(/./)
  t.deepEqual([await holder.volumes(name), await other.volumes(name)], [['/data'], ['/data']])
  t.is(registry.count(/./), requests)
})
