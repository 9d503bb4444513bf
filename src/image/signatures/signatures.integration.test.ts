import { existsSync, readdirSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { verifyCosignImage } from '../../trust/cosign/verify-image.ts'
import { DIGEST_ANNOTATION, NAME_ANNOTATION, signaturesPath } from '../archives/archive-images.ts'
import type { ImageStore } from '../image-store.ts'
import { SIGNATURES_MAX, type ImageSignature } from '../oci/cosign-signature.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { formatPlatform, hostPlatform } from '../oci/platform.ts'
import { METHODS } from '../peers/peer-protocol.ts'
import type { ImagePeers, LookupOptions } from '../interfaces.ts'
import { OPEN_ACCESS } from '../swarm-interfaces.ts'
import { TestSigner } from '../testing/cosign-signatures.ts'
import { Layout, buildConfig, json, toArray, type Blob } from '../testing/image-fixtures.ts'
import { PeerNetwork } from '../testing/peer-network.ts'
import { pull, registryFixture } from '../testing/registry-fixture.ts'
import { SparseLinks } from '../testing/sparse-links.ts'
import { baseLayer, load, open, rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'
import { bundleArtifact, referrersIndex, referrersTag } from './signature-manifests.ts'
import { simpleArtifact, simpleSignaturesTag } from './signature-manifests.ts'
import type { Artifact } from './signature-manifests.ts'

const ci = new TestSigner('ci')
const otherKey = new TestSigner('other')
const SIGNED = 'cosign key "ci"'
const UNSIGNED = 'no cosign signature was found'
/** A push compresses at another level, so it cannot reproduce this blob. */
const gzipLayer = {
  tar: baseLayer,
  blob: gzipSync(baseLayer, { level: 0 }),
  type: MEDIA_TYPES.gzipLayer,
}
const forgedTar = Buffer.from(baseLayer.toString('latin1').replace('base', 'evil'), 'latin1')
/** It has the same size, so only a digest can tell the difference. */
const forgedLayer = { ...gzipLayer, tar: forgedTar, blob: gzipSync(forgedTar, { level: 0 }) }

interface Image {
  readonly layout: Layout
  readonly root: Blob
}

/** Most tests use an image without layers, so that nothing is unpacked. */
function buildImage(layers: Parameters<Layout['image']>[0] = []): Image {
  const layout = new Layout()
  return { layout, root: layout.image(layers) }
}

function archiveOf({ layout, root }: Image, signatures: readonly unknown[] = []): Buffer {
  const file = { path: signaturesPath(root.digest), content: json(signatures) }
  return layout.tar([{ ...root, annotations: { [NAME_ANNOTATION]: 'web:1' } }], [file])
}

function junk(digest: Digest, count = SIGNATURES_MAX): ImageSignature[] {
  return Array.from({ length: count }, () => otherKey.simple(digest))
}

function addArtifact(layout: Layout, { manifest, blobs }: Artifact): Blob {
  for (const blob of blobs) layout.add('', blob)
  return layout.add(MEDIA_TYPES.manifest, manifest)
}

/** Stores signatures in the repository `web`, as cosign does without the referrers API. */
function publish(
  registry: TestRegistry,
  subject: Blob,
  { simple = [], bundles = [] }: Partial<Record<'simple' | 'bundles', readonly ImageSignature[]>>,
): void {
  const layout = new Layout()
  const signatures = addArtifact(layout, simpleArtifact(simple))
  registry.add('web', simpleSignaturesTag(subject.digest), { layout, root: signatures })
  const artifacts = bundles.map((bundle) => bundleArtifact(bundle, subject))
  for (const artifact of artifacts) addArtifact(layout, artifact)
  const root = layout.add(MEDIA_TYPES.index, referrersIndex(artifacts))
  registry.add('web', referrersTag(subject.digest), { layout, root })
}

/** Returns the signer, or the reason why there is none. */
async function check(
  store: ImageStore,
  { digest }: Blob,
  reference = 'web:1',
  options: LookupOptions = {},
): Promise<string> {
  const verdict = await verifyCosignImage(store, { reference, digest }, [ci.publicKey], options)
  return verdict.kind === 'signed' ? verdict.signer : verdict.reason
}

async function push(store: ImageStore, name: string): Promise<string> {
  const lines: string[] = []
  await store.commands.tag('web:1', name)
  await store.push(name, { onStep: ({ status }) => lines.push(status) })
  return lines.join('\n')
}

async function setUp(t: ExecutionContext) {
  const [fixture, registry] = [await registryFixture(), await TestRegistry.start()]
  t.teardown(() => Promise.all([fixture[Symbol.asyncDispose](), registry[Symbol.asyncDispose]()]))
  return { fixture, registry, network: new PeerNetwork(), name: `${registry.host}/web:1` }
}

test('an explicit pull keeps both formats across a restart, until the image is removed', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  const image = buildImage()
  const { root } = image
  registry.add('web', '1', image)
  publish(registry, root, {
    simple: [otherKey.simple(root.digest), ci.simple(sha256(json('another image')))],
    bundles: [ci.bundle(root.digest, 'https://spdx.dev/Document'), ci.bundle(root.digest)],
  })
  const first = await fixture.store({ name: 'node' })
  t.true((await pull(first, name)).includes('Pulled 2 cosign signatures'))
  await first.close()
  const store = await fixture.store({ name: 'node', isOffline: true })
  t.is(await check(store, root, name), SIGNED)
  t.is((await store.list()).length, 1)
  await store.remove(name)
  t.deepEqual(readdirSync(`${fixture.path}/node/signatures`), [])
})

test('a pull succeeds with a warning if the registry withholds the signatures', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  registry.add('web', '1', buildImage())
  registry.intercept = (line, response) => line.endsWith('.sig') && (send(response, 403, ''), true)
  const lines = await pull(await fixture.store(), name)
  t.regex(lines.join('\n'), /Warning: cannot look for cosign signatures: \S+ denied access/)
  t.regex(lines.at(-1) ?? '', /^Status: Downloaded newer image/)
})

test('a pull neither retries nor waits long when it asks for signatures', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  registry.add('web', '1', buildImage())
  const store = await fixture.store()
  const lookups = /sha256-|referrers/
  registry.intercept = (line, response) => lookups.test(line) && (send(response, 503, ''), true)
  t.regex((await pull(store, name)).join('\n'), /Warning: .* status 503/)
  t.is(registry.count(lookups), 2)
  registry.intercept = (line) => lookups.test(line)
  t.regex((await pull(store, name)).join('\n'), /Warning: .* no answer within 2000 ms/)
  t.is(registry.count(lookups), 3)
})

test('an error for one format does not hide a signature in the other', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  const { root } = buildImage()
  publish(registry, root, { bundles: [ci.bundle(root.digest)] })
  registry.intercept = (line, response) => line.endsWith('.sig') && (send(response, 403, ''), true)
  t.is(await check(await fixture.store(), root, name), SIGNED)
})

test('a search is incomplete only while a node or the registry is unavailable', async (t) => {
  const { fixture, registry, network, name } = await setUp(t)
  let unreachable = 0
  const peers = { ...network.node('a'), unreachableCount: () => unreachable }
  const store = await fixture.store({ peers })
  const query = { digest: buildImage().root.digest, isTrusted: () => false }
  t.like(await store.signatures(name, query), { isIncomplete: false })
  registry.intercept = (_line, response) => (send(response, 403, ''), true)
  t.like(await store.signatures(name, query), { isIncomplete: false })
  registry.intercept = (_line, response) => (send(response, 503, '', { 'retry-after': '60' }), true)
  t.like(await store.signatures(name, query), { isIncomplete: true })
  unreachable = 1
  const problems = ['1 node is unreachable']
  t.like(await store.signatures('web:1', query), { isIncomplete: true, problems })
})

test("saving one platform keeps the index's digest and signatures", async (t) => {
  const { fixture } = await setUp(t)
  const layout = new Layout()
  const foreign = { os: 'linux', architecture: 's390x' }
  const root = layout.index([
    { ...layout.image([gzipLayer]), platform: hostPlatform() },
    { ...layout.image([], { platform: foreign }), platform: foreign },
  ])
  const source = await fixture.store()
  await load(source, archiveOf({ layout, root }, [ci.bundle(root.digest)]))
  for (const platform of [hostPlatform(), foreign].map(formatPlatform)) {
    const chunks = await source.commands.save(['web:1'], { platform })
    const other = await fixture.store()
    await load(other, Buffer.concat(await toArray(chunks)))
    t.is((await other.find('web:1'))?.digest, root.digest)
    t.is(await check(other, root), SIGNED)
    t.is(other.endpoint.sizeOf(sha256(gzipLayer.blob)) === undefined, platform === 'linux/s390x')
  }
})

test('an unsigned image costs no requests for signatures unless it is verified', async (t) => {
  const { fixture, registry, network, name } = await setUp(t)
  const image = buildImage()
  registry.add('web', '1', image)
  const exchanges: string[] = []
  const inner = network.node('b')
  const request: ImagePeers['request'] = async (to, method, ...rest) => {
    const response = await inner.request(to, method, ...rest)
    const body: unknown = response
    exchanges.push(`${method.name} ${Object.keys(body ?? {}).join()}`)
    return response
  }
  const a = await fixture.store({ peers: network.node('a'), name: 'a' })
  const b = await fixture.store({ peers: { ...inner, request } })
  await a.ensure(name)
  await b.ensure(`${name}@${image.root.digest}`)
  t.is(registry.count(/sha256-|referrers/), 0)
  t.deepEqual(exchanges, ['image.manifest bytes', 'image.manifest bytes'])
  t.false(existsSync(`${fixture.path}/a/signatures`))
})

test('a signature that is added later is found, but only in registries that may be asked', async (t) => {
  const { fixture, registry, network, name } = await setUp(t)
  const { root } = buildImage()
  const online = await fixture.store({ peers: network.node('online') })
  const offline = await fixture.store({ peers: network.node('offline'), isOffline: true })
  t.is(await check(online, root, name), UNSIGNED)
  publish(registry, root, { simple: junk(root.digest, 40), bundles: [ci.bundle(root.digest)] })
  const requests = registry.requests.length
  t.is(await check(offline, root, name), UNSIGNED)
  t.is(registry.requests.length, requests)
  t.is(await check(online, root, name), SIGNED)
  t.is(await check(offline, root, name), SIGNED)
  network.disconnect('online')
  t.is(await check(offline, root, name), SIGNED)
})

test('bundles are found through the referrers API', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  const { root } = buildImage()
  const bundle = ci.bundle(root.digest)
  publish(registry, root, { bundles: [bundle] })
  registry.manifests.delete(`web:${referrersTag(root.digest)}`)
  const index = referrersIndex([bundleArtifact(bundle, root)])
  registry.intercept = (line, response) =>
    line.includes('/referrers/') && (send(response, 200, index), true)
  t.is(await check(await fixture.store(), root, name), SIGNED)
})

test('signatures travel with an image between peers without being asked for', async (t) => {
  const { fixture, network } = await setUp(t)
  const image = buildImage()
  const a = await fixture.store({ peers: network.node('a') })
  const b = await fixture.store({ peers: network.node('b') })
  await load(a, archiveOf(image, [ci.simple(image.root.digest)]))
  await b.ensure('web:1')
  network.disconnect('a')
  t.is(await check(b, image.root), SIGNED)
})

test("one peer's junk can neither hide nor displace a valid signature", async (t) => {
  const { fixture, network } = await setUp(t)
  const image = buildImage()
  const { root } = image
  const oversized = { ...ci.simple(root.digest), annotations: { padding: 'x'.repeat(16 << 10) } }
  network
    .node('hostile')
    .handle(METHODS.signatures, () =>
      Promise.resolve([null, { content: 1 }, oversized, ...junk(root.digest, 30)]),
    )
  const victim = await fixture.store({ peers: network.node('victim') })
  await check(victim, root)
  t.is(await check(victim, root), 'none of its 16 cosign signatures matches a key in the policy')

  const holder = await fixture.store({ peers: network.node('holder') })
  await load(holder, archiveOf(image, [ci.simple(root.digest)]))
  // The holder has not verified its signature yet when the junk arrives.
  await holder.signatures('web:1', { digest: root.digest, isTrusted: () => false })
  t.is(await check(victim, root), SIGNED)
  network.disconnect('holder')
  await load(victim, archiveOf(image, junk(root.digest)))
  t.is(await check(victim, root), SIGNED)
  const kept = await victim.signatures('web:1', { digest: root.digest, isTrusted: () => false })
  t.is(kept.signatures.length, SIGNATURES_MAX)
})

test('a worker gets only the signatures of its images, even from an unlinked manager', async (t) => {
  const { fixture, network } = await setUp(t)
  const image = buildImage()
  const needed = new Set<string>()
  const access = {
    ...OPEN_ACCESS,
    neededBy: (id: string) => (id === 'worker' ? needed : undefined),
  }
  const links = new SparseLinks(['hub'])
  const start = (name: string): Promise<ImageStore> =>
    open(`${fixture.path}/${name}`, links.wrap(name, network.node(name)), { access })
  await using _hub = await start('hub')
  await using manager = await start('manager')
  await using worker = await start('worker')
  // The manager has the signature but not the image, so the hub's search does not find it.
  const { manifest, blobs } = simpleArtifact([ci.simple(image.root.digest)])
  for (const blob of blobs) {
    const id = await manager.endpoint.uploads.begin()
    await manager.endpoint.uploads.append(id, ReadableStream.from([blob]))
    await manager.endpoint.uploads.finish(id, sha256(blob))
  }
  const pushed = { bytes: manifest, requester: { user: 'ann', command: 'registry push' } }
  const misplaced = { ...pushed, reference: `web:${simpleSignaturesTag(sha256(manifest))}` }
  t.regex((await rejectionOf(manager.endpoint.accept(misplaced))).message, /of another image/)
  const reference = `web:${simpleSignaturesTag(image.root.digest)}`
  await manager.endpoint.accept({ ...pushed, reference })
  t.deepEqual(readdirSync(`${fixture.path}/manager/pushed`), [], 'no upload is left pending')
  t.regex(await check(worker, image.root), /a worker may only fetch the images of its own tasks/)
  needed.add(`web:1@${image.root.digest}`)
  t.is(await check(worker, image.root), SIGNED)
})

test('push keeps the signed digest, and adds to the signatures in the registry', async (t) => {
  const { fixture, registry, name } = await setUp(t)
  const image = buildImage([gzipLayer])
  const { root } = image
  const store = await fixture.store()
  // The first load deletes the compressed layer, and the second must restore it.
  await load(store, archiveOf(image))
  await load(store, archiveOf(image, [ci.simple(root.digest), ci.bundle(root.digest)]))
  publish(registry, root, { simple: junk(root.digest, 1), bundles: [otherKey.bundle(root.digest)] })
  t.true(
    (await push(store, name)).includes(`Pushed 2 cosign signatures\n1: digest: ${root.digest}`),
  )
  const uploads = registry.count(/^PUT .*manifests\/sha256/)
  await push(store, name)
  t.is(registry.count(/^PUT .*manifests\/sha256/), uploads)
  const query = { digest: root.digest, isTrusted: () => false }
  t.is((await (await fixture.store()).signatures(name, query)).signatures.length, 4)
})

test('without its compressed layers, a signed image survives save and load, but push warns', async (t) => {
  const { fixture, registry, network, name } = await setUp(t)
  const layout = new Layout()
  const root = layout.index([{ ...layout.image([gzipLayer]), platform: hostPlatform() }])
  const source = await fixture.store({ peers: network.node('source') })
  const peer = await fixture.store({ peers: network.node('peer') })
  await load(source, archiveOf({ layout, root }, [ci.bundle(root.digest)]))
  await peer.ensure('web:1')
  const archive = Buffer.concat(await toArray(await peer.commands.save(['web:1'])))
  t.true(archive.includes(DIGEST_ANNOTATION))
  const other = await fixture.store()
  t.deepEqual(await load(other, archive), ['Loaded 1 cosign signature', 'Loaded image: web:1'])
  t.is((await other.find('web:1'))?.digest, root.digest)
  t.is(await check(other, root), SIGNED)
  t.regex(
    await push(peer, name),
    /Warning: the cosign signatures of \S+ do not apply to the pushed/,
  )
  t.is(registry.count(/sha256-/), 0)
})

test("load reads an OCI layout's signatures, and reports what it skips", async (t) => {
  const { fixture } = await setUp(t)
  const { layout, root } = buildImage()
  const attestation = ci.bundle(root.digest, 'https://spdx.dev/Document')
  const artifacts = [ci.bundle(root.digest), attestation].map((one) => bundleArtifact(one, root))
  const entries = artifacts.map((artifact) => addArtifact(layout, artifact))
  const store = await fixture.store()
  const lines = await load(store, layout.tar([...entries, root]))
  t.regex(lines.join('\n'), /^Skipped 1 of .*\nLoaded 1 cosign signature\nLoaded image ID: \S+$/)
  t.is(await check(store, root), SIGNED)
})

test('no source can replace the manifest, config or layer below a signed index', async (t) => {
  const { fixture, registry, network, name } = await setUp(t)
  const layout = new Layout()
  const manifest = layout.image([gzipLayer])
  const root = layout.index([{ ...manifest, platform: hostPlatform() }])
  const forged = new Layout()
  const forgedRoot = forged.image([forgedLayer])
  const forgeries = new Map([
    [manifest.digest, forged.blobs.get(forgedRoot.digest)],
    [sha256(buildConfig([sha256(baseLayer)])), buildConfig([sha256(forgedTar)])],
    [sha256(gzipLayer.blob), forgedLayer.blob],
  ])
  const pinned = `${name}@${root.digest}`
  for (const [target, forgery = Buffer.alloc(0)] of forgeries) {
    const blobs = new Map([...layout.blobs, [target, forgery]])
    const store = await fixture.store({ peers: network.node('victim') })
    const hostile = network.node('hostile')
    const blobOf = (body: unknown): Uint8Array =>
      blobs.get((body as { digest: Digest }).digest) ?? Buffer.alloc(0)
    hostile.handle(METHODS.manifest, (body) => Promise.resolve({ bytes: blobOf(body) }))
    hostile.handleDownload(METHODS.blob, (body) => ReadableStream.from([blobOf(body)]))
    t.is((await rejectionOf(store.ensure(`web@${root.digest}`))).code, 'UNAVAILABLE')

    registry.add('web', '1', { layout, root })
    registry.blobs.set(target, forgery)
    t.regex((await rejectionOf(pull(store, pinned))).message, /sent the wrong content/)

    // This archive claims that the forged image is the signed one in another form.
    const archive = new Layout()
    for (const bytes of [...blobs.values(), ...forged.blobs.values()]) archive.add('', bytes)
    const annotations = { [DIGEST_ANNOTATION]: root.digest, [NAME_ANNOTATION]: 'web:1' }
    await load(store, archive.tar([{ ...forgedRoot, annotations }]))
    t.is((await store.find('web:1'))?.digest, forgedRoot.digest)
    t.is(await store.find(pinned), undefined)
  }
})

test("a layer that matches its manifest but not the config's diff_id is refused", async (t) => {
  const { fixture, registry, name } = await setUp(t)
  const image = buildImage([{ ...gzipLayer, blob: forgedLayer.blob }])
  registry.add('web', '1', image)
  const store = await fixture.store()
  t.regex((await rejectionOf(pull(store, name))).message, /does not match its diff_id/)
})
