/** Tests which archives load and which are rejected. */
import { execFileSync, spawnSync } from 'node:child_process'
import { createReadStream, existsSync, readFileSync, statSync } from 'node:fs'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { Archive } from './archive.ts'
import { ContentStore } from '../storage/content-store.ts'
import { sha256 } from '../oci/digest.ts'
import { ImageStore } from '../image-store.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import {
  Layout,
  toArray,
  dockerArchive,
  json,
  stream,
  buildTar,
  temporaryDirectory,
} from '../testing/image-fixtures.ts'
import {
  baseLayer,
  appLayer,
  open,
  load,
  rejectionOf,
  listStoreFiles,
} from '../testing/store-helpers.ts'
import { decodeWithTool } from './decompression.ts'

function checkToolInstalled(need: string): { need: string; reason: string } | undefined {
  const isInstalled = spawnSync(need, ['--version'], { input: '' }).error === undefined
  return isInstalled ? undefined : { need, reason: 'it is not installed' }
}

test('a docker-archive becomes an image with unpacked layers', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const tar = dockerArchive(['web:1', 'shop/web:2'], [baseLayer, appLayer], {
    config: {
      Cmd: ['run'],
      Entrypoint: ['/app'],
      Env: ['A=b'],
      User: '7:8',
      WorkingDir: '/srv',
      StopSignal: 'SIGINT',
      Labels: { a: 'b' },
      Volumes: { '/data': {} },
      ExposedPorts: { '80/tcp': {} },
      Healthcheck: { Test: ['CMD', 'well'], Interval: 5_000_000_000, Retries: 2 },
      Shell: ['/bin/ash', '-c'],
    },
  })
  t.deepEqual(await load(store, tar), ['Loaded image: web:1', 'Loaded image: shop/web:2'])
  const ready = await store.ensure('web:1')
  t.deepEqual(ready.config, {
    entrypoint: ['/app'],
    command: ['run'],
    env: ['A=b'],
    user: '7:8',
    workingDirectory: '/srv',
    stopSignal: 'SIGINT',
    labels: { a: 'b' },
    volumes: ['/data'],
    exposedPorts: ['80/tcp'],
    healthcheck: { Test: ['CMD', 'well'], Interval: 5_000_000_000, Retries: 2 },
    shell: ['/bin/ash', '-c'],
  })
  const [lower = '', upper = ''] = ready.layerDirectories
  t.is(readFileSync(`${lower}/etc/name`, 'utf8'), 'base')
  t.is(readFileSync(`${upper}/app`, 'utf8'), 'app')
  const [summary] = await store.list()
  t.deepEqual(summary?.tags, ['web:1', 'shop/web:2'])
  t.is(summary?.sizeBytes, 'base'.length + 'gone'.length + 'app'.length)
  t.is(summary?.createdAt, '2026-01-02T03:04:05Z')
  t.is(summary?.digest, ready.digest)
})

test('the same archive gives the same digest on every node', async (t) => {
  await using directory = await temporaryDirectory()
  await using a = await open(`${directory.path}/a`)
  await using b = await open(`${directory.path}/b`)
  const tar = dockerArchive(['web:1'], [gzipSync(appLayer)], { diffIds: [sha256(appLayer)] })
  await load(a, tar)
  await load(b, gzipSync(tar))
  t.is((await a.find('web:1'))?.digest, (await b.find('web:1'))?.digest ?? '')
})

for (const [name, pack] of [
  ['plain', (tar: Buffer) => tar],
  ['gzip', (tar: Buffer) => gzipSync(tar)],
  ['zstd', (tar: Buffer) => zstdCompressSync(tar)],
  ['xz', (tar: Buffer) => execFileSync('xz', ['-c'], { input: tar })],
  ['bzip2', (tar: Buffer) => execFileSync('bzip2', ['-c'], { input: tar })],
] as const) {
  const testIfInstalled = testUnless(
    ['gzip', 'plain', 'zstd'].includes(name) ? undefined : checkToolInstalled(name),
  )
  testIfInstalled(`an OCI layout with gzip and zstd layers loads from a ${name} tar`, async (t) => {
    await using directory = await temporaryDirectory()
    await using store = await open(directory.path)
    const layout = new Layout()
    const image = layout.image([
      { blob: gzipSync(baseLayer), tar: baseLayer, type: MEDIA_TYPES.gzipLayer },
      { blob: zstdCompressSync(appLayer), tar: appLayer, type: MEDIA_TYPES.zstdLayer },
    ])
    const annotations = { 'io.containerd.image.name': 'docker.io/library/web:1' }
    const tar = pack(layout.tar([{ ...image, annotations }]))
    t.deepEqual(await load(store, tar), ['Loaded image: web:1'])
    const ready = await store.ensure('web:1')
    t.is(ready.digest, image.digest)
    t.is(ready.layerDirectories.length, 2)
  })
}

const xzTest = testUnless(checkToolInstalled('xz'))

xzTest('xz layers load, and damaged data or a missing xz tool is reported', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const blob = execFileSync('xz', ['-c'], { input: appLayer })
  const diffIds = [sha256(appLayer)]
  await load(store, dockerArchive(['web:1'], [blob], { diffIds }))
  const [layer = ''] = (await store.ensure('web:1')).layerDirectories
  t.is(readFileSync(`${layer}/app`, 'utf8'), 'app')
  const damaged = Buffer.from(blob).fill(0, 40, 60)
  const error = await rejectionOf(load(store, dockerArchive(['web:2'], [damaged], { diffIds })))
  t.regex(error.message, /layer sha256:\w+: xz data is damaged/)
  const decodedWithoutTool = decodeWithTool(stream(blob), 'xz', {
    subject: 'web.tar',
    path: directory.path,
  })
  t.deepEqual(await rejectionOf(toArray(decodedWithoutTool)), {
    code: 'FAILED_PRECONDITION',
    message:
      'web.tar: compressed with xz, which is not installed on this node: ' +
      'install the package xz-utils, or load it uncompressed',
  })
})

test("an OCI archive may give an image's full name or only its tag", async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const layout = new Layout()
  const image = layout.image([{ blob: appLayer, tar: appLayer, type: MEDIA_TYPES.layer }])
  const loadWithName = (name: string): Promise<string[]> => {
    const annotations = { 'org.opencontainers.image.ref.name': name }
    return load(store, layout.tar([{ ...image, annotations }]))
  }
  t.regex((await loadWithName('latest')).join('\n'), /^Loaded image ID: sha256:\w+$/)
  for (const tag of ['v1.2', '1', 'RC1']) {
    const [advice = '', line = ''] = await loadWithName(tag)
    t.regex(line, /^Loaded image ID: sha256:/)
    const [, id = '', name = ''] = /image tag (\w{12}) (NAME:.*)$/.exec(advice) ?? []
    await store.commands.tag(id, name.replace('NAME', 'web'))
    t.is((await store.find(`web:${tag}`))?.digest, image.digest)
  }
  t.deepEqual(await loadWithName('shop'), ['Loaded image: shop:latest'])
  t.deepEqual(await loadWithName('shop:v1.2'), ['Loaded image: shop:v1.2'])
})

test('a host runs its own platform from a nested index and keeps the others for peers', async (t) => {
  await using directory = await temporaryDirectory()
  const options = { directory: directory.path, platform: { os: 'linux', architecture: 'arm64' } }
  const components = { clock: systemClock, log: silentLogger, random: systemRandom }
  await using store = await ImageStore.open(components, options)
  const layout = new Layout()
  const [amd64, arm64, s390x] = ['amd64', 'aarch64', 's390x'].map((architecture) => {
    const tar = buildTar([{ path: architecture, content: architecture }])
    const platform = { os: 'linux', architecture }
    return {
      ...layout.image([{ blob: tar, tar, type: MEDIA_TYPES.layer }], { platform }),
      platform,
    }
  })
  const attestation = {
    ...layout.manifest({ schemaVersion: 2, config: {}, layers: [] }),
    platform: { os: 'unknown', architecture: 'unknown' },
  }
  layout.drop(s390x?.digest ?? sha256(json({})))
  const inner = layout.index(
    [attestation, amd64, s390x, arm64].filter((entry) => entry !== undefined),
  )
  const annotations = { 'org.opencontainers.image.ref.name': 'multi:1' }
  t.deepEqual(await load(store, layout.tar([{ ...layout.index([inner]), annotations }])), [
    'Loaded image: multi:1',
  ])
  const ready = await store.ensure('multi:1')
  t.is(ready.digest, arm64?.digest ?? '')
  t.true(existsSync(`${ready.layerDirectories[0] ?? ''}/aarch64`))
  const resolved = await store.resolve('multi:1')
  t.deepEqual(
    resolved?.platforms.map(({ architecture }) => architecture),
    ['amd64', 'arm64'],
  )
  t.not(resolved?.digest, ready.digest)
})

test('an archive without names loads by ID, and a reused name moves to the new image', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const [line = ''] = await load(store, dockerArchive(null, [appLayer]))
  t.regex(line, /^Loaded image ID: sha256:[0-9a-f]{64}$/)
  t.is((await store.list()).length, 1)
  await load(store, dockerArchive(['web:1'], [appLayer]))
  const old = await store.find('web:1')
  const lines = await load(store, dockerArchive(['web:1'], [baseLayer]))
  t.regex(lines[0] ?? '', /^The image web:1 already exists, renaming the old one with ID sha256:/)
  t.is(lines[1], 'Loaded image: web:1')
  t.deepEqual((await store.find(old?.id ?? ''))?.tags, [])
})

test('layers are found through links inside the archive', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const config = json({
    os: 'linux',
    architecture: 'amd64',
    rootfs: { type: 'layers', diff_ids: [sha256(appLayer)] },
  })
  const tar = buildTar([
    { path: 'a/layer.tar', content: appLayer },
    { path: 'b/layer.tar', type: 'symlink', linkPath: '../a/layer.tar' },
    { path: 'c.json', content: config },
    {
      path: 'manifest.json',
      content: json([{ Config: 'c.json', RepoTags: ['web:1'], Layers: ['b/layer.tar'] }]),
    },
  ])
  t.deepEqual(await load(store, tar), ['Loaded image: web:1'])
})

function buildLayoutArchive(make: (layout: Layout) => readonly object[]): Buffer {
  const layout = new Layout()
  return layout.tar(make(layout))
}

/** Returns archives that must be rejected, each with its expected error. */
function invalidArchives(): Record<string, readonly [Uint8Array, RegExp]> {
  const validLayer = { blob: appLayer, tar: appLayer, type: MEDIA_TYPES.layer }
  const foreign = 'application/vnd.docker.image.rootfs.foreign.diff.tar.gzip'
  const mismatched = buildTar([{ path: 'other', content: 'x' }])
  const imageWithoutLayer = (layout: Layout): object[] => {
    const image = layout.image([validLayer])
    layout.drop(sha256(appLayer))
    return [image]
  }
  return {
    'is not a tar': [Buffer.from('hello'.repeat(300)), /image archive: tar/],
    'is empty': [new Uint8Array(), /not a tar archive/],
    'is truncated': [dockerArchive(['web:1'], [appLayer]).subarray(0, 3000), /truncated/],
    'has no manifest': [buildTar([{ path: 'readme', content: 'x' }]), /neither index.json nor/],
    'is from before Docker 1.10': [
      buildTar([{ path: 'repositories', content: '{}' }]),
      /Docker version before 1.10/,
    ],
    'has a manifest that is not JSON': [
      buildTar([{ path: 'manifest.json', content: '[' }]),
      /not JSON/,
    ],
    'lists no images': [buildTar([{ path: 'manifest.json', content: '[]' }]), /lists no images/],
    'is missing its config': [
      buildTar([{ path: 'manifest.json', content: json([{ Config: 'x', Layers: [] }]) }]),
      /"x" is missing/,
    ],
    'has a bad tag': [dockerArchive(['Web:1'], [appLayer]), /invalid reference/],
    'has a layer that does not match its diff_id': [
      dockerArchive(['web:1'], [gzipSync(mismatched)], { diffIds: [sha256(appLayer)] }),
      /does not match its diff_id/,
    ],
    'has a layer that claims the diff_id of a stored layer': [
      dockerArchive(['web:1'], [gzipSync(mismatched)], { diffIds: [sha256(baseLayer)] }),
      /does not match its diff_id/,
    ],
    'has too few layers': [
      dockerArchive(['web:1'], [appLayer], { diffIds: [sha256(appLayer), sha256(baseLayer)] }),
      /different numbers of layers/,
    ],
    'has a layer that is not a tar': [dockerArchive(['web:1'], [Buffer.from('x')]), /truncated/],
    'has a hostile layer': [
      dockerArchive(['web:1'], [buildTar([{ path: '.wh.' }])]),
      /does not name a file/,
    ],
    'has schema 1': [
      buildLayoutArchive((layout) => [layout.manifest({ schemaVersion: 1 })]),
      /schema 1/,
    ],
    'has a foreign layer': [
      buildLayoutArchive((layout) => [layout.image([{ ...validLayer, type: foreign }])]),
      /foreign/,
    ],
    'has an unknown layer type': [
      buildLayoutArchive((layout) => [layout.image([{ ...validLayer, type: 'application/x' }])]),
      /media type/,
    ],
    'is missing a layer': [buildLayoutArchive(imageWithoutLayer), /missing or damaged/],
    'is an index and a manifest': [
      buildLayoutArchive((layout) => [
        layout.manifest({ schemaVersion: 2, manifests: [], layers: [] }),
      ]),
      /neither an index nor a manifest/,
    ],
    'declares a wrong size': [
      buildLayoutArchive((layout) => [{ ...layout.image([validLayer]), size: 5 }]),
      /wrong size/,
    ],
    'references a missing blob': [
      buildLayoutArchive(() => [
        { mediaType: MEDIA_TYPES.manifest, digest: sha256(appLayer), size: 1 },
      ]),
      /missing or damaged/,
    ],
    'has a digest that is a path': [
      buildLayoutArchive(() => [
        { mediaType: MEDIA_TYPES.manifest, digest: 'sha256:../../../etc/passwd', size: 1 },
      ]),
      /sha256 digest/,
    ],
  }
}

for (const [name, [tar, reason]] of Object.entries(invalidArchives())) {
  test(`an archive that ${name} is rejected and changes nothing`, async (t) => {
    await using directory = await temporaryDirectory()
    await using store = await open(directory.path)
    await load(store, dockerArchive(['old:1'], [baseLayer]))
    const before = listStoreFiles(directory.path)
    const { code, message } = await rejectionOf(load(store, tar))
    t.regex(message, reason)
    t.is(code, 'INVALID_ARGUMENT')
    t.deepEqual(listStoreFiles(directory.path), before)
    t.is((await store.list()).length, 1)
  })
}

test('holes in an archive use no disk space', async (t) => {
  await using directory = await temporaryDirectory()
  const { path } = directory
  execFileSync('sh', ['-c', 'truncate -s 300M hole && tar --sparse -cf hole.tar hole'], {
    cwd: path,
  })
  const content = await ContentStore.open({ random: systemRandom }, { directory: `${path}/store` })
  const archive = await Archive.stage(content, createReadStream(`${path}/hole.tar`))
  const hole = archive.file('hole')
  t.is(hole?.sizeBytes, 300 * 2 ** 20)
  t.true(statSync(hole?.path ?? '').blocks * 512 < 2 ** 20)
  const expected = execFileSync('sha256sum', [`${path}/hole`])
    .toString()
    .slice(0, 64)
  t.is(hole?.digest, `sha256:${expected}`)
  await archive.discard()
})
