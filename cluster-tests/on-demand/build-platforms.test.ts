/** Builds one image for amd64 and arm64, with and without an emulator. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { run, skein, skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { parsePlatform } from '../../src/image/oci/platform.ts'
import { Layout, buildTar } from '../../src/image/testing/image-fixtures.ts'
import { openImageStoreAs } from '../harness/image-peer.ts'
import { PASSWORD, USER, startRegistry } from '../harness/registry.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { dockerOk, inspect, leftovers, sourceFolder } from '../builds/fixture.ts'

const QEMU = findTool('qemu-aarch64-static')
const canEmulate = QEMU !== undefined && process.arch === 'x64'
const test = testUnless(
  firstMissing('root', 'overlays', 'busybox', 'buildah', 'skopeo', 'docker', 'docker-registry') ??
    (canEmulate
      ? undefined
      : { need: 'qemu-user', reason: 'qemu-user-static on x86-64 is required' }),
).serial

const REGISTRY = '127.212.0.9:5000'
const PLATFORMS = ['--platform', 'linux/amd64,linux/arm64']
const DOCKERFILE = `
FROM --platform=$BUILDPLATFORM base:1 AS cross
ARG TARGETARCH
RUN ["/bin/busybox", "sh", "-c", "echo for $TARGETARCH > /target"]
FROM base:1
COPY --from=cross /target /target
RUN ["/bin/busybox", "touch", "/ran-on-amd64"]
`

/** Returns an arm64 program that ignores its arguments and creates the file `/ran-on-arm64`. */
function arm64Program(): Buffer {
  const code = Uint32Array.of(
    0x92800c60, // mov x0, AT_FDCWD
    0x10000101, // adr x1, path
    0xd2800822, // mov x2, O_CREAT | O_WRONLY
    0xd2803483, // mov x3, 0644
    0xd2800708, // mov x8, openat
    0xd4000001, // svc 0
    0xd2800000, // mov x0, 0
    0xd2800ba8, // mov x8, exit
    0xd4000001, // svc 0
  )
  const parts = [
    Buffer.from('7f454c46020101000000000000000000', 'hex'),
    Uint16Array.of(2, 183, 1, 0), // An executable for AArch64.
    BigUint64Array.of(0x400078n, 64n, 0n), // Entry point, and offsets of the tables.
    Uint16Array.of(0, 0, 64, 56, 1, 0, 0, 0), // One program header.
    Uint32Array.of(1, 5), // Load the whole file, readable and executable.
    BigUint64Array.of(0n, 0x400000n, 0x400000n, 170n, 170n, 0x10000n),
    code,
    Buffer.from('/ran-on-arm64\0'),
  ]
  return Buffer.concat(
    parts.map((part) => new Uint8Array(part.buffer, part.byteOffset, part.byteLength)),
  )
}

async function loadBases(daemon: Daemon): Promise<void> {
  const layout = new Layout()
  const programs = { 'linux/amd64': readFileSync('/bin/busybox'), 'linux/arm64': arm64Program() }
  const manifests = Object.entries(programs).map(([name, content]) => {
    const platform = parsePlatform(name)
    const tar = buildTar([{ path: 'bin/busybox', mode: 0o755, content }])
    return {
      ...layout.image([{ blob: tar, tar, type: MEDIA_TYPES.layer }], { platform }),
      platform,
    }
  })
  const annotations = { 'io.containerd.image.name': 'base:1' }
  const folder = sourceFolder(daemon, {
    'base.tar': layout.tar([{ ...layout.index(manifests), annotations }]),
  })
  await skeinOk(daemon, 'image', 'load', '--input', join(folder, 'base.tar'))
}

/** A user namespace with a binfmt_misc of its own (Linux 6.7), which leaves the host's alone. */
async function openEmulationNamespace(): Promise<
  Disposable & { readonly wrapper: readonly string[]; readonly register: () => void }
> {
  const holder = spawn('unshare', ['--user', '--mount', 'sh', '-c', 'echo; read end'])
  await once(holder.stdout, 'data')
  for (const map of ['uid_map', 'gid_map']) writeFileSync(`/proc/${holder.pid}/${map}`, '0 0 65536')
  const enter = ['--target', String(holder.pid), '--user', '--mount', '--wd']
  const directory = '/proc/sys/fs/binfmt_misc'
  execFileSync('nsenter', [...enter, 'mount', '-t', 'binfmt_misc', 'none', directory])
  const input = String.raw`:qemu-aarch64:M:18:\xb7\x00::${QEMU}:F`
  // A purge needs privileges over the network, which the user namespace does not own.
  const script = `case "$*" in *--purge) exec "$@" ;; esac; exec nsenter ${enter.join(' ')} "$@"`
  return {
    wrapper: ['sh', '-c', script, 'sh'],
    register: () =>
      void execFileSync('nsenter', [...enter, 'tee', `${directory}/register`], { input }),
    [Symbol.dispose]: () => void holder.stdin.end(),
  }
}

test('one build makes an image for amd64 and arm64, and each node gets its own variant', async (t) => {
  using namespace = await openEmulationNamespace()
  await using swarm = new TestSwarm(2, 212, [{ wrapper: namespace.wrapper }])
  await swarm.start()
  await swarm.form(1)
  const [builder, worker] = [swarm.node(0), swarm.node(1)]
  await loadBases(builder)
  const build = [
    'build',
    ...PLATFORMS,
    '-t',
    'app:1',
    sourceFolder(builder, { Dockerfile: DOCKERFILE }),
  ]

  const failed = await skein(builder, ...build)
  t.regex(
    failed.stderr,
    /line 7: .*cannot run linux\/arm64.* \(apt install qemu-user-static\)/,
    failed.stdout,
  )
  t.deepEqual(leftovers(builder), [])

  namespace.register()
  await skeinOk(builder, ...build)
  const { RepoDigests: digests, Architecture } = await inspect(builder, 'app:1')
  t.is(Architecture, 'amd64')
  await skeinOk(builder, ...build)
  t.deepEqual((await inspect(builder, 'app:1')).RepoDigests, digests)

  const archive = join(swarm.directory, 'app.tar')
  await skeinOk(builder, 'image', 'save', '--output', archive, 'app:1')
  const copy = await run('skopeo', [
    'copy',
    '--all',
    `oci-archive:${archive}`,
    `dir:${swarm.directory}/copy`,
  ])
  t.regex(copy.stdout, /Copying 2 of 2 images/, copy.stderr)

  await using _registry = await startRegistry(join(swarm.directory, 'registry'), REGISTRY)
  const config = ['--config', join(swarm.directory, 'docker')]
  await dockerOk(builder, ...config, 'login', '-u', USER, '-p', PASSWORD, REGISTRY)
  await dockerOk(builder, 'tag', 'app:1', `${REGISTRY}/app:1`)
  await dockerOk(builder, ...config, 'push', `${REGISTRY}/app:1`)
  const options = ['--tls-verify=false', `--creds=${USER}:${PASSWORD}`, '--override-arch=arm64']
  const pushed = await run('skopeo', ['inspect', ...options, `docker://${REGISTRY}/app:1`])
  t.regex(pushed.stdout, /"Architecture": "arm64"/, pushed.stderr)

  // The worker's task entitles it to the image. A store for each platform then takes its place.
  await skeinOk(
    builder,
    'service',
    'create',
    '--detach',
    '--constraint',
    'node.role==worker',
    'app:1',
    '/bin/busybox',
    'sleep',
    '999',
  )
  await swarm.untilRunning(builder, 1)
  await swarm.tolerateSlowStarts()
  await worker.kill('SIGTERM')
  for (const [architecture, other] of [
    ['arm64', 'amd64'],
    ['amd64', 'arm64'],
  ]) {
    await using cleanup = new AsyncDisposableStack()
    const images = await openImageStoreAs(worker, cleanup, parsePlatform(`linux/${architecture}`))
    const { layerDirectories } = await images.ensure(digests[0] ?? '')
    const find = (name: string): string[] =>
      layerDirectories.map((layer) => join(layer, name)).filter((path) => existsSync(path))
    t.deepEqual(
      find('target').map((path) => readFileSync(path, 'utf8')),
      [`for ${architecture}\n`],
    )
    t.is(find(`ran-on-${architecture}`).length, 1)
    t.deepEqual(find(`ran-on-${other}`), [])
  }
})
