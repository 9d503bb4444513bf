/** Tests `skein identity` against a real socket and a real store. */
import { X509Certificate } from 'node:crypto'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { SpiffeBundleJson } from '../api-types.ts'
import { send } from '../../../api/testing/client.ts'
import { createService } from '../../../api/testing/manager-steps.ts'
import { generateRoot } from '../authority/root-keys.ts'
import { identitySettings, readAuthority, writeAuthority } from '../../../store/spiffe-authority.ts'
import { CONTENT } from '../../../store/tables/secrets.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

const ON = { 'skein.identity': 'on' }
const STACK = 'com.docker.stack.namespace'

/** The fixture has no leader loops, so this adds the roots to an authority that has none. */
async function setUp(t: ExecutionContext) {
  const fixture = await manager({ laggingNodes: () => Promise.resolve(['n9']) })
  t.teardown(() => fixture.close())
  const { store, proposer } = fixture.swarm
  const generated = await Promise.all(['first', 'second'].map((id) => generateRoot(id, 'test')))
  const roots = generated.map(({ [CONTENT]: _keys, ...root }) => ({ ...root, keyId: 'key' }))
  store.onCommit(() =>
    queueMicrotask(() => {
      if (readAuthority(store)?.roots.length !== 0) return
      proposer.propose([writeAuthority(store, { roots, signerId: 'first' })]).catch(t.fail)
    }),
  )
  const skein = (...args: readonly string[]) =>
    runInProcess(args, { SKEIN_HOST: `unix://${fixture.socketPath}` })
  return { fixture, skein, store }
}

test('settings are validated, shown and audited, and a used trust domain is kept', async (t) => {
  const { fixture, skein } = await setUp(t)
  const update = (...flags: readonly string[]) => skein('identity', 'update', ...flags)
  t.regex((await skein('identity', 'show')).out, /Domain: +\w+\.skein\nLifetime: +90 days\n/)
  t.regex((await update()).err, /specify --trust-domain, --lifetime or both/)
  t.regex((await update('--lifetime', 'soon')).err, /such as 12h or 30d/)
  t.regex((await update('--lifetime', '1s')).err, /between 10 seconds and 3650 days/)
  for (const name of ['', 'a b', 'a/b', 'a:1', 'a..b', 'x'.repeat(256)]) {
    t.regex((await update('--trust-domain', name)).err, /such as example\.org/, name)
  }
  const { out } = await update('--trust-domain', ' spiffe://Example.org/', '--lifetime', '30d')
  t.regex(out, /Domain: +example\.org\nLifetime: +30 days\n/)

  await createService(fixture, { Name: 'shop_web', Labels: { ...ON, [STACK]: 'shop' } })
  const id = 'spiffe://example.org/shop/web'
  t.true((await skein('identity', 'show')).out.includes(id))
  t.regex(
    (await skein('service', 'inspect', '--pretty', 'shop_web')).out,
    RegExp(`SPIFFE ID: +${id}`),
  )
  t.regex((await update('--trust-domain', 'other')).err, /cannot change .* from: shop_web/)
  t.regex((await update('--lifetime', '1d12h')).out, /Lifetime: +36h0m0s/)
  t.regex((await skein('audit')).out, /identity example\.org changed \(Lifetime\)/)
})

test('a service whose stack label does not match its name is refused an identity', async (t) => {
  const { fixture, skein } = await setUp(t)
  const { status, text } = await createService(fixture, {
    Name: 'web',
    Labels: { ...ON, [STACK]: 'shop' },
  })
  t.is(status, 400)
  t.regex(text, /cannot have a SPIFFE ID/)
  await createService(fixture, { Name: 'web', Labels: ON })
  const { err } = await skein('service', 'update', '-d', '--label-add', `${STACK}=shop`, 'web')
  t.regex(err, /does not start with "shop_"/)
  await createService(fixture, { Name: '', Labels: ON })
  t.regex((await skein('identity', 'show')).out, / (\w+_\w+): +spiffe:\/\/\w+\.skein\/\1\n/)
})

test('the bundle is printed in both formats, and a rotation shows what it waits for', async (t) => {
  const { skein } = await setUp(t)
  t.regex((await skein('identity', 'bundle')).err, /no identity authority yet/)
  t.regex((await skein('identity', 'rotate')).err, /no identity authority yet/)
  await skein('identity', 'update', '--trust-domain', 'test')
  const pems = (await skein('identity', 'bundle')).out.split(/(?=-----BEGIN)/)
  const { keys } = JSON.parse(
    (await skein('identity', 'bundle', '--spiffe')).out,
  ) as SpiffeBundleJson
  t.deepEqual(
    keys.map(({ use }) => use),
    ['x509-svid', 'x509-svid', 'jwt-svid', 'jwt-svid'],
  )
  t.deepEqual(
    keys.flatMap(({ x5c = [] }) => x5c),
    pems.map((pem) => new X509Certificate(pem).raw.toString('base64')),
  )
  t.regex((await skein('identity', 'rotate')).out, /Started the rotation/)
  t.regex((await skein('identity', 'show')).out, /Rotation: +planned, waiting for n9\n/)
  t.regex((await skein('identity', 'rotate')).err, /already in progress/)
})

test('a backup restores the settings, unless the swarm has an authority', async (t) => {
  const [original, empty, other] = [await setUp(t), await setUp(t), await setUp(t)]
  await original.skein('identity', 'update', '--trust-domain', 'example.org', '--lifetime', '7d')
  await other.skein('identity', 'update', '--trust-domain', 'other.org')
  await createService(original.fixture, { Name: 'web', Labels: ON })
  const { text } = await send(original.fixture.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const request = { method: 'POST', path: '/skein/backup', body }
  t.regex((await send(empty.fixture.socketPath, request)).text, /"identity settings","service web"/)
  t.deepEqual(identitySettings(empty.store), identitySettings(original.store))
  t.regex((await send(other.fixture.socketPath, request)).text, /is other\.org, not example\.org/)
})
