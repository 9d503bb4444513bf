/** Tests `skein trust` against a real socket and a real store. */
import assert from 'node:assert/strict'
import { mkdtemp, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { trustProblems } from '../problems.ts'
import { send } from '../../../api/testing/client.ts'
import { repositoryJson } from '../../../trust/tuf/repository-json.ts'
import { at } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { TestSigner } from '../../../image/testing/cosign-signatures.ts'
import { TRUST_REPOSITORY_ID, type RepositoryFiles } from '../../../store/tables/trust.ts'
import type { Catalogue } from '../../../trust/tuf/catalogue.ts'
import { decodePrivateKey, generateKey, type SigningKey } from '../../../trust/tuf/keys.ts'
import { verifyRepository } from '../../../trust/tuf/repository.ts'
import { describeRoot, signCatalogue, signRoot } from '../../../trust/tuf/signing.ts'
import { signedDigest, verifyImage } from '../../../trust/tuf/verify-image.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

const DAY_MS = 24 * 3_600_000
const WEB = { name: 'docker.io/library/web', tag: '1' }

/** The fixture's `web:1` has the digest `digest('a')`. */
const digest = (digit: string): string => `sha256:${digit.repeat(64)}`

async function startSwarm(t: ExecutionContext) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { store, proposer } = fixture.swarm
  const stored = () => at(store.list('trust'), 0)
  const post = (path: string, body: string) =>
    send(fixture.socketPath, { method: 'POST', path, body })
  return { fixture, store, proposer, stored, post }
}

type Swarm = Awaited<ReturnType<typeof startSwarm>>

/** A machine with its own trust directory. Commands are split at spaces. */
async function newOperator(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-trust-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const environment: Record<string, string> = { SKEIN_TRUST_DIR: directory, HOME: directory }
  const run = ({ fixture }: Swarm, line: string) =>
    runInProcess(line.split(' '), { ...environment, SKEIN_HOST: `unix://${fixture.socketPath}` })
  const expect = async (swarm: Swarm, line: string, succeeds: boolean) => {
    const { exitCode, out, err } = await run(swarm, `trust ${line}`)
    t.is(exitCode === 0, succeeds, `${line}: ${out}${err}`)
    return out + err
  }
  const keys = async (kind: string) => {
    const names = await readdir(join(directory, kind))
    return names.filter((name) => name.endsWith('.key')).map((name) => join(directory, kind, name))
  }
  return {
    directory,
    environment,
    root: join(directory, 'root.json'),
    run,
    keys,
    ok: (swarm: Swarm, line: string) => expect(swarm, line, true),
    fails: (swarm: Swarm, line: string) => expect(swarm, line, false),
  }
}

async function setUp(t: ExecutionContext, init = 'init') {
  const [swarm, ann] = await Promise.all([startSwarm(t), newOperator(t)])
  await ann.ok(swarm, init)
  return { swarm, ann }
}

/** Two swarms with one root, and two operators who each have a signing key. */
async function setUpFleet(t: ExecutionContext) {
  const { swarm: north, ann } = await setUp(t)
  const [south, bob] = await Promise.all([startSwarm(t), newOperator(t)])
  const { out: publicKey } = await bob.run(north, 'trust keygen')
  await ann.ok(north, `rotate --add-signer ${publicKey.trim()}`)
  await ann.ok(south, `init --root ${ann.root}`)
  await bob.ok(south, `init --root ${ann.root}`)
  return { north, south, ann, bob, bobsId: /(\w+)\.pub/.exec(publicKey)?.[1] }
}

test('a signature binds a name and a tag to a digest', async (t) => {
  const { swarm, ann } = await setUp(t)
  t.regex(await ann.fails(swarm, 'verify web:1'), /web:1 is not trusted: it is not signed/)
  t.regex(await ann.ok(swarm, 'sign web:1'), /^web:1@sha256:a{64}\n/)
  await ann.ok(swarm, `verify web:1 docker.io/library/web:1@${digest('a')} web@${digest('a')}`)
  await ann.fails(swarm, `verify web:2@${digest('a')}`)
  await ann.fails(swarm, `verify web/other@${digest('a')}`)
  t.regex(await ann.fails(swarm, `verify web:1@${digest('b')}`), /does not match the signed digest/)
  t.is(signedDigest(swarm.store, WEB), digest('a'))
  t.regex(await ann.ok(swarm, 'rm web:1'), /^web:1\n/)
  await ann.fails(swarm, 'verify web:1')
})

test('a superseded digest can be rescheduled, but a revoked one cannot', async (t) => {
  const { swarm, ann } = await setUp(t)
  const onNode = () =>
    verifyImage(swarm.store, { ...WEB, digest: digest('a') }, { acceptsSuperseded: true }).kind
  await ann.ok(swarm, 'sign web:1')
  await ann.ok(swarm, `sign web:1@${digest('b')}`)
  t.regex(await ann.fails(swarm, 'verify web:1'), /superseded.*cannot be replayed/)
  t.is(onNode(), 'signed')
  await ann.run(swarm, 'service create --detach --name shop web:1')
  t.regex(await ann.ok(swarm, `revoke --reason CVE-1 ${digest('a')}`), /still used by shop/)
  t.is(onNode(), 'refused')
  t.regex(await ann.fails(swarm, `verify other@${digest('a')}`), /was revoked on .* \(CVE-1\)/)
  t.regex(await ann.fails(swarm, 'sign web:1'), /is revoked and cannot be signed again/)
  t.regex(await ann.ok(swarm, 'ls'), /b{12} +signed .*\nweb:1 +sha256:a{12} +revoked .* CVE-1/)
  const { out: audit } = await ann.run(swarm, 'audit')
  t.regex(audit, /trust repository changed \(signed web:1@sha256:b{12}\)/)
  t.regex(audit, /trust repository changed \(revoked sha256:a{12}\)/)
})

test('verify accepts a cosign signature, unless the digest is revoked', async (t) => {
  const { swarm, ann } = await setUp(t)
  const signer = new TestSigner('ci')
  const policy = { admission: { signatures: { 'cosign-keys': [signer.publicKey] } } }
  await swarm.post('/skein/policy', JSON.stringify(policy))
  t.regex(await ann.fails(swarm, 'verify web:1'), /not signed in the trust .*no cosign signature/)
  const signatures = [signer.simple(digest('a'))]
  swarm.fixture.images.signatures = () => Promise.resolve({ signatures, problems: [] })
  t.regex(await ann.ok(swarm, 'verify web:1'), /is signed by cosign key "ci"/)
  await ann.ok(swarm, 'revoke web:1')
  t.regex(await ann.fails(swarm, 'verify web:1'), /was revoked/)
})

test('old and altered metadata are refused by the manager and by each replica', async (t) => {
  const { swarm, ann } = await setUp(t)
  await ann.ok(swarm, 'sign web:1')
  const { meta: _meta, ...old } = swarm.stored()
  await ann.ok(swarm, `export ${ann.directory}/old`)
  await ann.ok(swarm, 'revoke web:1')
  const replay = /version 2 is not newer than the swarm's version 3/
  t.regex(await ann.fails(swarm, `import ${ann.directory}/old`), replay)
  const write = (object: typeof old) =>
    swarm.proposer.propose([
      { type: 'update', table: 'trust', object, version: swarm.stored().meta.version },
    ])
  await t.throwsAsync(write(old), { message: replay })

  const targets = old.files.targets.replace(digest('a'), digest('b'))
  const files = { ...old.files, targets }
  const response = await swarm.post('/skein/trust', JSON.stringify(repositoryJson(files)))
  t.regex(response.text, /targets was signed by 0\/1 keys/)
  // A compromised manager can skip its own check, but not that of the nodes.
  await write({ ...old, files, version: 4 })
  t.regex(await ann.fails(swarm, `verify web:1@${digest('b')}`), /fails verification/)
  await write({ ...old, version: 5 })
  t.regex(await ann.fails(swarm, 'verify web:1'), /version 2 is stored as version 5/)
})

test('expiry is announced, and only counts when a time is given', async (t) => {
  const { swarm, ann } = await setUp(t, 'init --expires 90d --root-expires 2y')
  await ann.ok(swarm, 'sign web:1')
  const inDays = (days: number): number => Date.now() + days * DAY_MS
  const problem = (days: number) => trustProblems(swarm.store, inDays(days))[0]
  const verdict = (nowMs?: number) =>
    verifyImage(swarm.store, { ...WEB, digest: digest('a') }, { nowMs, acceptsSuperseded: false })
  t.deepEqual(
    [59, 61, 91].map((days) => problem(days)?.State),
    [undefined, 'expiring', 'expired'],
  )
  t.deepEqual(
    [0, undefined, inDays(91)].map((nowMs) => verdict(nowMs).kind),
    ['signed', 'signed', 'refused'],
  )
  await ann.ok(swarm, 'renew --expires 3y')
  t.is(verdict(inDays(91)).kind, 'signed')
  t.like(problem(710), { State: 'expiring', Advice: 'skein trust rotate --root-expires 10y' })
  await ann.ok(swarm, 'rotate --root-expires 7d')
  t.regex((await ann.run(swarm, 'status')).out, /trust repository.*its root expires on/s)
})

test('a rotation needs a threshold of the root keys, and retires the old keys', async (t) => {
  const { swarm, ann } = await setUp(t, 'init --new-root-keys 3')
  const [oldSigner] = await ann.keys('signing-keys')
  await rename(join(ann.directory, 'root-keys'), join(ann.directory, 'safe'))
  const [first, second] = (await ann.keys('safe')).map((path) => `--root-key ${path}`)
  await ann.ok(swarm, 'sign web:1')
  t.regex(await ann.fails(swarm, `rotate ${first} ${first}`), /needs 2 root keys but has 1/)
  await ann.ok(swarm, `rotate ${first} ${second} --new-signer --new-root-keys 2 --threshold 1`)
  await ann.ok(swarm, 'verify web:1')
  t.regex(await ann.ok(swarm, 'info'), /Root version: +2\n.*Root threshold: +1 of 2/s)
  t.regex(await ann.fails(swarm, `sign --key ${oldSigner} web:1`), /not one of the repository's/)
  t.regex(await ann.fails(swarm, `rotate ${first} ${second}`), /not one of the repository's root/)

  const { files } = swarm.stored()
  const next = JSON.parse(at(files.roots, 1)) as { signatures: unknown[] }
  // The root is signed by two old keys and then two new ones.
  for (const signatures of [next.signatures.slice(1), next.signatures.slice(0, 2)]) {
    const roots = files.roots.with(1, JSON.stringify({ ...next, signatures }))
    const body = JSON.stringify(repositoryJson({ ...files, roots }))
    t.regex((await swarm.post('/skein/trust', body)).text, /root was signed by (1\/2|0\/1) keys/)
  }
})

test('keys are private, and can have a passphrase', async (t) => {
  const [swarm, ann] = await Promise.all([startSwarm(t), newOperator(t)])
  ann.environment['SKEIN_TRUST_PASSPHRASE'] = 'correct horse'
  await ann.ok(swarm, 'init')
  for (const path of [...(await ann.keys('root-keys')), ...(await ann.keys('signing-keys'))]) {
    t.is((await stat(path)).mode & 0o777, 0o600)
    t.notRegex(await readFile(path, 'utf8'), /PRIVATE KEY/)
  }
  await ann.ok(swarm, 'sign web:1')
  ann.environment['SKEIN_TRUST_PASSPHRASE'] = 'wrong'
  t.regex(await ann.fails(swarm, 'renew'), /^wrong passphrase for /)
  ann.environment['SKEIN_TRUST_PASSPHRASE'] = ''
  t.regex(await ann.fails(swarm, 'renew'), /needs a passphrase; set SKEIN_TRUST_PASSPHRASE/)
})

test('signers of different swarms keep each other’s signatures and revocations', async (t) => {
  const { north, south, ann, bob } = await setUpFleet(t)
  await ann.ok(north, `revoke ${digest('c')}`)
  await ann.ok(north, `sign web:1 old:1@${digest('e')}`)
  for (const digit of '1234') await bob.ok(south, `sign web:1@${digest(digit)}`)
  await bob.ok(south, `export ${bob.directory}/south`)
  t.regex(await bob.fails(north, `import ${bob.directory}/south`), /lacks the revocation of/)

  t.regex(await bob.ok(north, 'publish'), /two signers signed web:1 .* chose sha256:4{12}/)
  await bob.ok(south, 'publish')
  await bob.ok(south, 'rm old:1')
  await Promise.all([
    ann.ok(south, `sign db:1@${digest('5')}`),
    bob.ok(south, `sign db:2@${digest('6')}`),
  ])
  await ann.ok(south, `export ${ann.directory}/south`)
  await ann.ok(north, `import ${ann.directory}/south`)
  t.deepEqual((await ann.ok(north, 'ls -q')).trimEnd().split('\n'), [
    `db:1@${digest('5')}`,
    `db:2@${digest('6')}`,
    `web:1@${digest('4')}`,
    digest('c'),
  ])
})

test('what a removed key has signed is only kept on request', async (t) => {
  const { north, south, ann, bob, bobsId } = await setUpFleet(t)
  await bob.ok(north, 'sign web:1')
  await bob.ok(south, `sign evil:1@${digest('e')}`)
  await bob.ok(south, `revoke ${digest('c')}`)
  const rotation = `rotate --remove-signer ${bobsId}`
  t.regex(await ann.fails(north, rotation), /web:1 sha256:a{64}\n.*--orphaned keep/)
  await ann.ok(north, `${rotation} --orphaned keep`)
  t.regex(await bob.fails(north, 'publish'), /has none of the repository's signing keys/)
  t.regex(
    await ann.fails(south, 'publish'),
    /:\n {2}evil:1 sha256:e{64}\n {2}sha256:c{64} \(revoked/,
  )
  await ann.ok(south, 'publish --orphaned drop')
  t.is(await ann.ok(south, 'ls -q'), `web:1@${digest('a')}\n${digest('c')}\n`)
})

test('a signer refuses a swarm with another root, and a reset starts over', async (t) => {
  const [{ swarm, ann }, { swarm: other, ann: bob }] = await Promise.all([setUp(t), setUp(t)])
  t.regex(await bob.fails(swarm, 'sign web:1'), /two different roots with version 1/)
  t.regex(await bob.fails(swarm, `init --root ${bob.root}`), /two different roots/)
  const { text } = await swarm.post(
    '/skein/trust',
    JSON.stringify(repositoryJson(other.stored().files)),
  )
  t.regex(text, /different root from the swarm's/)

  await ann.ok(swarm, 'sign web:1')
  await ann.ok(swarm, `revoke ${digest('c')}`)
  t.regex(await bob.fails(swarm, 'reset'), /1 signature and 1 revocation; .*--force/)
  t.regex(await bob.ok(swarm, 'reset --force'), /revoke sha256:c{64}\n.* sign web:1@sha256:a{64}/)
  t.regex((await bob.run(swarm, 'audit')).out, /trust reset .*trust repository removed/)
  t.regex(await bob.fails(swarm, 'init'), /already has a root; to share it/)
  await bob.ok(swarm, `init --root ${bob.root}`)
})

test('a backup restores the repository, but never rolls it back', async (t) => {
  const { swarm, ann } = await setUp(t)
  await ann.ok(swarm, 'sign web:1')
  const { text } = await send(swarm.fixture.socketPath, { method: 'GET', path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as { Key: string; Data: string }
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const restore = async ({ fixture }: Swarm) =>
    (await send(fixture.socketPath, { method: 'POST', path: '/skein/backup', body })).text
  await ann.ok(swarm, 'revoke web:1')
  t.regex(await restore(swarm), /"Kept":\["trust repository"/)
  await ann.fails(swarm, 'verify web:1')
  const fresh = await startSwarm(t)
  t.regex(await restore(fresh), /"Restored":\["trust repository"/)
  await ann.ok(fresh, 'verify web:1')
  await ann.ok(fresh, 'publish')
  await ann.fails(fresh, 'verify web:1')
})

test('keys that the swarm has refused are not left behind', async (t) => {
  const [swarm, ann] = await Promise.all([startSwarm(t), newOperator(t)])
  swarm.proposer.propose = () => Promise.reject(new SwarmError('FAILED_PRECONDITION', 'too old'))
  t.regex(await ann.fails(swarm, 'init'), /too old/)
  t.deepEqual([await ann.keys('root-keys'), await ann.keys('signing-keys')], [[], []])
  t.regex(await ann.fails(swarm, 'init'), /too old/)
})

test('bad input is refused and changes nothing', async (t) => {
  const { swarm, ann } = await setUp(t)
  const junk = join(ann.directory, 'junk')
  await writeFile(junk, '{}')
  const cases: readonly (readonly [string, RegExp])[] = [
    ['init', /already has a trust repository/],
    ['init --threshold 2', /between 1 and the number of root keys \(1\)/],
    [`init --root ${junk}`, /is not a validly signed root\.json/],
    [`init --root ${junk}.missing`, /cannot read/],
    ['sign web:1 missing:1', /missing:1 was not found/],
    ['sign Web:1', /invalid reference format/],
    [`sign web@${digest('a')}`, /needs a name and a tag/],
    ['sign 0123456789ab', /needs a name and a tag/],
    ['sign --expires 6m web:1', /between 1h and 100y/],
    [`sign --key ${junk} web:1`, /is not a private key/],
    [`sign --trust-dir ${junk}.d web:1`, /has no root; get root\.json/],
    ['revoke sha256:aaaa', /give the whole digest/],
    ['revoke --reason a\nb web:1', /must be one line/],
    ['rm web:1', /not signed: web:1/],
    ['rotate --remove-signer zz', /must identify one of the signing keys/],
    [`rotate --add-signer ${junk}`, /is not an Ed25519 public key/],
    [`import ${ann.directory}`, /cannot read .*timestamp\.json/],
  ]
  for (const [line, message] of cases) t.regex(await ann.fails(swarm, line), message)
  t.is(swarm.store.get('trust', TRUST_REPOSITORY_ID)?.version, 1)

  // A root that an editor has reformatted is still the same root.
  const pretty = JSON.stringify(JSON.parse(await readFile(ann.root, 'utf8')), undefined, 2)
  await writeFile(junk, `\uFEFF${pretty.replaceAll('\n', '\r\n')}`)
  await ann.ok(swarm, `init --root ${junk}`)
})

/** Signs a changed copy of the swarm's catalogue, as the holder of `key` could. */
function resigned(swarm: Swarm, key: SigningKey, change: Partial<Catalogue>): RepositoryFiles {
  const { files, version, catalogue } = verifyRepository(swarm.stored().files)
  const options = { version: version + 1, nowMs: Date.now(), key }
  return { ...files, ...signCatalogue({ ...catalogue, ...change }, options) }
}

async function readKey(path: string): Promise<SigningKey> {
  const key = await decodePrivateKey(await readFile(path, 'utf8'), '')
  assert(key !== undefined)
  return key
}

const upload = (swarm: Swarm, files: RepositoryFiles) =>
  swarm.post('/skein/trust', JSON.stringify(repositoryJson(files)))

test('nothing is taken from a swarm that invents a root before the pinned one', async (t) => {
  const { swarm, ann } = await setUp(t)
  await ann.ok(swarm, 'rotate --root-expires 5y')
  const [tampered, ci] = await Promise.all([startSwarm(t), newOperator(t)])
  await ci.ok(swarm, `init --root ${ann.root}`)
  // The invented root lists the real root key too, so the pinned root is a valid successor.
  const key = generateKey()
  const real = describeRoot(verifyRepository(swarm.stored().files).root)
  const rootKeys = [...real.rootKeys, key]
  const roots = [signRoot({ ...real, version: 1, rootKeys, signers: [key] }, [key])]
  const removed = new Map([['images/docker.io/library/web:1', 1]])
  t.is((await upload(tampered, { ...resigned(swarm, key, { removed }), roots })).status, 200)
  const flag = `--key ${at(await ann.keys('signing-keys'), 0)}`
  for (const command of [`sign web:2@${digest('b')}`, 'publish --orphaned drop']) {
    t.regex(await ci.fails(tampered, `${command} ${flag}`), /older than any that this machine/)
  }
})

test('a removed key leaves no unlisted change behind', async (t) => {
  const { north, ann, bob, bobsId } = await setUpFleet(t)
  const key = await readKey(at(await bob.keys('signing-keys'), 0))
  const removal = (serial: number) => new Map([['images/docker.io/library/web:1', serial]])
  // Such a removal would outrank every later signature of the tag.
  const { text } = await upload(north, resigned(north, key, { removed: removal(1e9) }))
  t.regex(text, /web:1 has a serial number above the version/)

  await upload(north, resigned(north, key, { removed: removal(3), lifetimeSeconds: 1e9 }))
  const rotation = `rotate --remove-signer ${bobsId}`
  t.regex(await ann.fails(north, rotation), /web:1 \(removed\)/)
  await ann.ok(north, `${rotation} --orphaned drop`)
  const { catalogue } = verifyRepository(north.stored().files)
  t.deepEqual([catalogue.removed.size, catalogue.lifetimeSeconds], [0, 365 * 24 * 3_600])
})

test('a manager cannot choose what is revoked, or have a malformed digest signed', async (t) => {
  const { north, south, ann } = await setUpFleet(t)
  await ann.ok(north, `sign db:1@${digest('1')}`)
  await ann.ok(south, `sign db:1@${digest('2')} app:1@${digest('a')}`)
  t.regex(await ann.fails(north, 'revoke db:1'), /1{64} in the swarm, but for sha256:2{64}/)
  t.regex(await ann.fails(north, 'revoke web:1'), /web:1 is not signed.*signed as app:1/)
  north.fixture.images.resolve = () => Promise.resolve({ digest: 'junk', platforms: [] })
  t.regex(await ann.fails(north, 'sign web:1'), /invalid digest for web:1/)
})

test('a tag that is removed and signed again does not get its old digests back', async (t) => {
  const { north, south, ann, bob } = await setUpFleet(t)
  await bob.ok(south, 'sign web:1')
  await bob.ok(north, 'publish')
  await ann.ok(north, 'rm web:1')
  await ann.ok(north, `sign web:1@${digest('b')}`)
  await ann.ok(north, `export ${ann.directory}/north`)
  await ann.ok(south, `import ${ann.directory}/north`)
  t.notRegex(await bob.ok(south, 'publish'), /WARNING/)
  t.is(await bob.ok(south, 'ls -q --all'), `web:1@${digest('b')}\n`)
})

test('importing a rotation does not silently return a tag to an older digest', async (t) => {
  const { north, south, ann, bob, bobsId } = await setUpFleet(t)
  await ann.ok(north, 'sign web:1')
  await ann.ok(south, 'publish')
  await bob.ok(south, `sign web:1@${digest('b')}`)
  await ann.ok(north, `rotate --remove-signer ${bobsId}`)
  await ann.ok(north, 'renew')
  await ann.ok(north, `export ${ann.directory}/north`)
  const command = `import ${ann.directory}/north`
  t.regex(await ann.fails(south, command), /lacks the swarm's changes to web:1.*--force/)
  await ann.ok(south, `${command} --force`)
  t.is(signedDigest(south.store, WEB), digest('a'))
})

test('signing works after the responses to init and rotate are lost', async (t) => {
  const [swarm, ann] = await Promise.all([startSwarm(t), newOperator(t)])
  const propose = swarm.proposer.propose.bind(swarm.proposer)
  for (const command of ['init', 'rotate --new-signer --new-root-keys 1']) {
    swarm.proposer.propose = async (...args) => {
      await propose(...args)
      throw new SwarmError('UNAVAILABLE', 'link lost')
    }
    t.regex(await ann.fails(swarm, command), /link lost/)
    swarm.proposer.propose = propose
    await ann.ok(swarm, 'sign web:1')
  }
  await ann.ok(swarm, 'rotate')
})

test('the keys of a refused rotation are kept, because the swarm has seen their root', async (t) => {
  const { swarm, ann } = await setUp(t)
  swarm.proposer.propose = () => Promise.reject(new SwarmError('FAILED_PRECONDITION', 'refused'))
  t.regex(await ann.fails(swarm, 'rotate --new-root-keys 1'), /Keep both the old and the new keys/)
  t.is((await ann.keys('root-keys')).length, 2)
})
