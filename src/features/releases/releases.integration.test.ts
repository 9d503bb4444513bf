/** Tests reading, signing, uploading and fetching releases, with real files and a real API. */
import { mkdir, mkdtemp, readFile, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { at, defined } from '../../base/assert.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { timeoutSignal, unlimitedClock, until } from '../../base/testing/until.ts'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { ApiClient } from '../../client/connection.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { compareVersions, isVersion } from '../../formats/semver.ts'
import { ChunkSet } from '../../image/chunks/chunk-set.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import { digestHex, sha256 } from '../../image/oci/digest.ts'
import { PeerNetwork } from '../../image/testing/peer-network.ts'
import { SparseLinks } from '../../image/testing/sparse-links.ts'
import type { StoreView } from '../../store/view.ts'
import { assertReleaseAccepted } from '../../trust/tuf/releases.ts'
import type { Installation, StagedRelease, Trial } from '../../setup/trials/installation.ts'
import { NodeUpgrade, assertSigned } from './node-upgrade.ts'
import { STATUS_METHOD, SWITCH_METHOD } from './methods.ts'
import { readRelease, type ReleaseFile, type ReleaseFiles } from '../../setup/release-files.ts'
import { ReleaseStore, UNUSED_MS } from './release-store.ts'
import { sendExecutable } from './send-executable.ts'
import { SAMPLE_CODE_BYTES, sampleExecutable } from './testing/sample-executable.ts'
import { confirmWhenHealthy } from './trial-monitor.ts'

const RUNNING = '1.0.0'
const NEWER = '1.1.0'

/** A directory for executables, and a sparse network of release stores. */
async function newSite(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-releases-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const network = new PeerNetwork()
  const links = new SparseLinks(['manager'])
  const write = async (name: string, content: Uint8Array | string): Promise<string> => {
    const path = join(directory, name)
    await mkdir(join(path, '..'), { recursive: true })
    await writeFile(path, content)
    return path
  }
  const build = async (...sample: Parameters<typeof sampleExecutable>): Promise<ReleaseFile> =>
    at((await readRelease(await write(sample.join('_'), sampleExecutable(...sample)))).files, 0)
  const openStore = async (name: string, running?: ReleaseFile, clock: Clock = unlimitedClock) => {
    const peers = links.wrap(name, network.node(name))
    const components = { clock, log: silentLogger, random: systemRandom, peers }
    const options = { directory: join(directory, name), runningPath: running?.path }
    const store = await ReleaseStore.open(components, options)
    t.teardown(() => store[Symbol.asyncDispose]())
    return store
  }
  return { directory, network, write, build, openStore }
}

/** A manager with a trust repository. Commands are split at spaces. */
async function newSwarm(t: ExecutionContext) {
  const site = await newSite(t)
  const old = await site.build(RUNNING)
  const store = await site.openStore('manager', old)
  const fixture = await manager({ executableUploads: () => Promise.resolve(store.uploads) })
  t.teardown(() => fixture.close())
  const host = `unix://${fixture.socketPath}`
  const environment = { SKEIN_TRUST_DIR: join(site.directory, 'keys'), SKEIN_HOST: host }
  const trust = async (line: string, succeeds = true): Promise<string> => {
    const { exitCode, out, err } = await runInProcess(['trust', ...line.split(' ')], environment)
    t.is(exitCode === 0, succeeds, `${line}: ${out}${err}`)
    return out + err
  }
  await trust('init')
  const replica = fixture.swarm.store
  const metadata = () => at(replica.list('trust'), 0).files
  /** Returns a replica that stays at the current version of the repository. */
  const freeze = (): Pick<StoreView, 'get'> => {
    const stored = at(replica.list('trust'), 0)
    return { get: () => stored } as unknown as StoreView
  }
  const client = new ApiClient(host, 'test')
  return { ...site, old, store, replica, trust, metadata, freeze, client }
}

function releaseOf({ version, files }: ReleaseFiles) {
  const digests = files.map(({ architecture, digest }) => [architecture, digest] as const)
  return { version, digests: Object.fromEntries(digests) }
}

test('versions are ordered as in Semantic Versioning', (t) => {
  const ascending = [
    ...['0.9.0', '0.10.0', '1.0.0-1', '1.0.0-alpha', '1.0.0-alpha.1', '1.0.0-alpha.beta'],
    ...['1.0.0-beta.2', '1.0.0-beta.11', '1.0.0-rc.1', '1.0.0', '1.0.1-rc.1'],
  ]
  for (const [position, a] of ascending.entries()) {
    for (const [other, b] of ascending.entries()) {
      t.is(Math.sign(compareVersions(a, b)) + 0, Math.sign(position - other), `${a} ${b}`)
    }
  }
  t.is(compareVersions('1.0.0+a', '1.0.0+b'), 0)
  t.deepEqual(['1.0', 'v1.0.0', '01.0.0', '1.0.0-', '1.0.0/..', '1.0.0\n'].filter(isVersion), [])
})

test('a release is recognised by its content, and other files get advice', async (t) => {
  const { write, directory } = await newSite(t)
  const executable = sampleExecutable('1.1.0-rc.1', 'arm64')
  await write('release/renamed', executable)
  await write('release/skein-0.0.1-linux-arm64', sampleExecutable('1.1.0-rc.1'))
  const debian = await write('release/skein_1.1.0_amd64.deb', '!<arch>\ndebian-binary')
  const tarball = await write('release/skein-1.1.0.tgz', gzipSync('package'))
  t.deepEqual(releaseOf(await readRelease(join(directory, 'release'))), {
    version: '1.1.0-rc.1',
    digests: { arm64: sha256(executable), x64: sha256(sampleExecutable('1.1.0-rc.1')) },
  })

  await write('mixed/a', sampleExecutable('1.1.0'))
  await write('mixed/b', sampleExecutable('1.2.0'))
  await write('damaged/a', sampleExecutable('1.1.0'))
  await write('damaged/skein-1.1.0-linux-arm64', executable.subarray(0, 1_000))
  const cases: readonly (readonly [string, RegExp])[] = [
    [debian, /is a Debian package/],
    [tarball, /is a compressed archive/],
    [await write('empty', ''), /is not a Linux executable/],
    [await write('cut', executable.subarray(0, -1)), /is incomplete/],
    [await write('riscv', sampleExecutable(NEWER, 'riscv')), /other than x64 and arm64/],
    [await write('path', sampleExecutable('../images')), /invalid version/],
    [join(directory, 'missing'), /does not exist/],
    [join(directory, 'mixed'), /several releases \(1.1.0, 1.2.0\)/],
    [join(directory, 'damaged'), /linux-arm64 is not an executable of Skein, or it is incomplete/],
  ]
  for (const [path, message] of cases) await t.throwsAsync(readRelease(path), { message })
})

test('a release can be signed, listed, verified, removed and revoked', async (t) => {
  const { write, directory, trust } = await newSwarm(t)
  const x64 = await write('release/x64', sampleExecutable(NEWER))
  await write('release/arm64', sampleExecutable(NEWER, 'arm64'))
  const release = `--release ${join(directory, 'release')}`
  t.regex(await trust('sign', false), /give an image to sign, or a release/)
  t.regex(await trust(`verify ${release}`, false), /1.1.0 for linux-x64 is not signed/)
  await trust(`sign ${release}`)
  t.regex(await trust('ls'), /releases\/1.1.0\/linux-arm64 .* signed.*\nreleases\/1.1.0\/linux-x64/)
  await trust(`verify ${release}`)

  const tampered = await write('tampered', (await readFile(x64)).fill(0, 100, 101))
  t.regex(await trust(`verify --release ${tampered}`, false), /changed or rebuilt after it was/)
  await trust('rm releases/1.1.0/linux-arm64')
  t.regex(await trust(`verify ${release}`, false), /linux-arm64 is not signed/)
  await trust('rm --release v1.1.0')
  t.regex(await trust('revoke --release 1.1.0', false), /not signed: release 1.1.0/)

  await trust(`sign ${release}`)
  await trust('revoke --reason broken releases/1.1.0/linux-x64')
  t.regex(await trust(`verify --release ${x64}`, false), /was revoked on .* \(broken\)/)
  t.regex(await trust(`sign --release ${x64}`, false), /cannot be signed again/)
  t.regex(await trust('reset --force'), /^# releases\/1.1.0\/linux-arm64@.*sign --release PATH$/m)
})

test("an image's signature does not count for a release, nor the reverse", async (t) => {
  const { build, trust } = await newSwarm(t)
  const [first, second] = [await build(NEWER), await build('1.2.0')]
  await trust(`sign releases/1.1.0/linux-x64:latest@${first.digest}`)
  await trust(`verify --release ${first.path}`, false)
  await trust(`sign --release ${second.path}`)
  await trust(`verify releases/1.2.0/linux-x64@${second.digest}`, false)
})

test('a manager refuses an older release and expired metadata', async (t) => {
  const { build, trust, replica } = await newSwarm(t)
  const file = await build('1.1.0-rc.1')
  await trust(`sign --release ${file.path}`)
  const release = releaseOf({ version: file.version, files: [file] })
  const check = (runningVersion: string, nowMs = Date.now()) =>
    assertReleaseAccepted(replica, release, { runningVersion, nowMs })
  t.notThrows(() => check(file.version))
  t.throws(() => check(NEWER), { message: /1.1.0-rc.1 is older than 1.1.0/ })
  t.throws(() => check(RUNNING, Date.now() + 400 * 86_400_000), { message: /expired/ })
})

test('an upload must be signed, sends only new chunks, and resumes', async (t) => {
  const { build, trust, client, store } = await newSwarm(t)
  const [x64, arm64] = [await build(NEWER), await build(NEWER, 'arm64')]
  await t.throwsAsync(sendExecutable(client, x64), { message: /is not signed/ })
  await trust(`sign --release ${x64.path} --release ${arm64.path}`)
  const swapped = sendExecutable(client, { ...x64, source: arm64.source })
  await t.throwsAsync(swapped, { message: /does not match the digest/ })

  const { sentBytes } = await sendExecutable(client, x64)
  t.true(sentBytes > 0 && sentBytes < SAMPLE_CODE_BYTES / 4, `${sentBytes} bytes`)
  t.is(sha256(await readFile(store.files.pathOf(x64.digest))), x64.digest)
  t.is((await sendExecutable(client, x64)).sentBytes, 0)

  const failing = partOf(arm64.source, undefined, (first, count) =>
    first === 0 ? arm64.source.read(first, count) : Promise.reject(new Error('stick removed')),
  )
  const interrupted = sendExecutable(client, { ...arm64, source: failing })
  await t.throwsAsync(interrupted, { message: 'stick removed' })
  t.true((await sendExecutable(client, arm64)).sentBytes < SAMPLE_CODE_BYTES / 2)
  t.true(store.files.has(arm64.digest))
})

test("a partial upload is completed from another node's running executable", async (t) => {
  const { build, trust, client, store, openStore } = await newSwarm(t)
  const [base, file] = [await build(RUNNING, 'arm64'), await build(NEWER, 'arm64')]
  await trust(`sign --release ${file.path}`)
  const count = file.source.index.sizes.length
  const held = new ChunkSet(count)
  for (const chunk of [0, count - 2, count - 1]) held.add(chunk)
  const update = { ...file, source: partOf(file.source, held), bases: [base.digest] }
  await t.throwsAsync(sendExecutable(client, update), { message: /no reachable node has the/ })
  await openStore('board', base)
  await sendExecutable(client, update)
  t.true(store.files.has(file.digest))
})

function partOf(
  source: ChunkSource,
  held: ChunkSet | undefined,
  read: ChunkSource['read'] = (first, count) => source.read(first, count),
): ChunkSource {
  const { index, indexDigest } = source
  return {
    index,
    indexDigest,
    ...(held && { held }),
    read,
    encodedIndex: () => source.encodedIndex(),
  }
}

test('a node finds an upgraded one through a hub, and fetches only the new chunks', async (t) => {
  const { build, openStore, network } = await newSite(t)
  const [old, next] = [await build(RUNNING), await build(NEWER)]
  await openStore('manager', old)
  const store = await openStore('worker', old)
  store.fetch(next.digest)
  await until(() => store.progress(next.digest)?.error !== undefined)
  t.like(store.progress(next.digest), { state: 'fetching', fraction: 0 })
  await openStore('upgraded', next)
  store.fetch(next.digest)
  await until(() => store.progress(next.digest)?.state === 'ready')
  t.is(sha256(await readFile(store.files.pathOf(next.digest))), next.digest)
  t.true(network.totalBytes < SAMPLE_CODE_BYTES / 4, `${network.totalBytes} bytes`)
})

test('only kept executables stay, and damaged ones are dropped at the start', async (t) => {
  const { build, openStore, write, directory } = await newSite(t)
  const files = [await build(RUNNING), await build(NEWER), await build('1.2.0')]
  for (const { digest, path } of files) {
    await write(`node/files/${digestHex(digest)}`, await readFile(path))
  }
  await write(`node/files/${'0'.repeat(64)}`, 'damaged')
  await write(`node/uploads/${'1'.repeat(64)}/index`, 'abandoned')
  const clock = new ManualClock()
  const store = await openStore('node', files[0], clock)
  const untilLeft = (...kept: readonly ReleaseFile[]) =>
    until(async () => {
      const names = await readdir(join(directory, 'node'), { recursive: true })
      const expected = kept.map(({ digest }) => `files/${digestHex(digest)}`)
      return names.filter((name) => name.includes('/')).join() === expected.join()
    })
  store.keep([at(files, 1).digest])
  await store.collect()
  t.is(store.files.stored().length, 2)
  await clock.advance(UNUSED_MS)
  await untilLeft(at(files, 1))
  store.keep([])
  await clock.advance(UNUSED_MS)
  await untilLeft()
  await store.collect()
  t.true(store.files.has(at(files, 0).digest))
  t.is(clock.pending, 0)
})

test('a stale node follows rotated roots, but not another root or older metadata', async (t) => {
  const { build, trust, freeze, metadata, directory } = await newSwarm(t)
  const file = await build(NEWER)
  const stale = { store: freeze(), isCurrent: false }
  const rootKey = at(await readdir(join(directory, 'keys/root-keys')), 0)
  await trust(
    `rotate --new-signer --new-root-keys 1 --root-key ${directory}/keys/root-keys/${rootKey}`,
  )
  t.throws(() => assertSigned(stale, metadata(), file), { message: /is not signed/ })
  await trust(`sign --release ${file.path}`)
  const signed = metadata()
  t.notThrows(() => assertSigned(stale, signed, file))
  const forged = { ...signed, targets: signed.targets.replaceAll(NEWER, '9.9.9') }
  t.throws(() => assertSigned(stale, forged, { ...file, version: '9.9.9' }), {
    message: /fails verification/,
  })

  const other = await newSwarm(t)
  await other.trust(`sign --release ${file.path}`)
  t.throws(() => assertSigned(stale, other.metadata(), file), { message: /does not descend/ })

  const empty = { get: () => undefined }
  t.notThrows(() => assertSigned({ store: empty, isCurrent: false }, signed, file))
  t.throws(() => assertSigned({ store: empty, isCurrent: true }, signed, file), {
    message: /no trust repository/,
  })

  await trust('rm --release 1.1.0')
  const replay = () => assertSigned({ store: freeze(), isCurrent: true }, signed, file)
  t.throws(replay, { message: /is not signed/ })
  await trust(`revoke ${file.digest}`)
  t.throws(replay, { message: /was revoked/ })
})

/** Records the calls. `setup/trials/` has the tests of the real one. */
class RecordedInstallation implements Installation {
  readonly executable = '/usr/bin/skein'
  readonly begun: StagedRelease[] = []
  problem: string | undefined
  isConfirmed = false
  obstacle = () => Promise.resolve(undefined)
  confirm = async () => void (this.isConfirmed = true)
  noteProblem = async (problem: string) => void (this.problem = problem)
  begin = async (release: StagedRelease) => void this.begun.push(release)
  async trial(): Promise<Trial | undefined> {
    const [release] = this.begun
    return release && { ...release, previousVersion: RUNNING, state: 'running' }
  }
}

test('a node switches once, and only to a newer release that has arrived', async (t) => {
  const { build, trust, openStore, old, replica, metadata, directory } = await newSwarm(t)
  const [next, older] = [await build(NEWER), await build('1.0.0-rc.1')]
  await trust(`sign --release ${next.path} --release ${older.path}`)
  const installation = new RecordedInstallation()
  const node = { exits: 0, obstacle: undefined as string | undefined }
  const upgrade = new NodeUpgrade(
    {
      log: silentLogger,
      installation,
      openStore: () => openStore('worker', old),
      replica: () => ({ store: replica, isCurrent: true }),
      restartObstacle: () => Promise.resolve(node.obstacle),
      failingChecks: () => [],
      exit: () => void (node.exits += 1),
    },
    { directory, version: RUNNING, architecture: 'x64' },
  )
  const request = ({ version, digest }: ReleaseFile, fields: object = {}) =>
    SWITCH_METHOD.request().parse({
      ...{ version, digests: { x64: digest, riscv: digest }, metadata: metadata() },
      ...{ attemptId: 'first', timeoutMs: 1_000, futureField: true, ...fields },
    })
  const refuses = (work: Promise<unknown>, message: RegExp) =>
    t.throwsAsync(work, { code: 'FAILED_PRECONDITION', message })
  await refuses(upgrade.prepare(request(older)), /1.0.0-rc.1 is older than 1.0.0/)
  await refuses(upgrade.prepare(request(old)), /already runs/)
  await refuses(upgrade.prepare(request({ ...next, digest: older.digest })), /does not match/)
  await refuses(upgrade.prepare(request(next, { digests: {} })), /no executable for linux-x64/)
  await refuses(upgrade.switchTo(request(next)), /has not arrived/)

  await openStore('upgraded', next)
  await Promise.all([upgrade.prepare(request(next)), upgrade.prepare(request(next))])
  await until(async () => (await upgrade.status()).fetch?.state === 'ready')
  node.obstacle = 'it would be locked'
  await refuses(upgrade.switchTo(request(next)), /would be locked/)
  node.obstacle = undefined
  await Promise.all([upgrade.switchTo(request(next)), upgrade.switchTo(request(next))])
  await refuses(upgrade.switchTo(request(next, { attemptId: 'second' })), /still on trial/)
  t.deepEqual([installation.begun.length, node.exits], [1, 1])
  t.is(sha256(await readFile(defined(installation.begun[0], 'release').path)), next.digest)
})

test("a worker's status cannot carry control characters", (t) => {
  const body = { version: RUNNING, architecture: 'x64', obstacle: 'a\u001B[2J\nb' }
  t.notRegex(STATUS_METHOD.response().parse(body).obstacle ?? '\n', /\p{Cc}/u)
})

test('a release is confirmed only after an unbroken period of health', async (t) => {
  const clock = new ManualClock()
  const installation = new RecordedInstallation()
  let problem: string | undefined
  const findProblem = () => Promise.resolve(problem)
  const components = { clock, log: silentLogger, installation, findProblem }
  const confirmed = confirmWhenHealthy(components, timeoutSignal(), 5_000)
  await clock.advance(4_000)
  problem = 'it found no leader'
  await clock.advance(60_000)
  t.is(installation.problem, problem)
  problem = undefined
  await clock.advance(4_000)
  t.false(installation.isConfirmed)
  await clock.advance(2_000)
  t.true((await confirmed) && installation.isConfirmed)
  t.false(await confirmWhenHealthy({ ...components, clock: systemClock }, AbortSignal.abort()))
})
