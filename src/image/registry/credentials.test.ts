/** Credentials are sent only to the registry that they belong to, and to its token server. */
import test from 'ava'
import type { RegistryCredentials } from '../ports.ts'
import { dockerArchive } from '../testing/image-fixtures.ts'
import { pull, registryFixture } from '../testing/registry-fixture.ts'
import { baseLayer, load, rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'

const credentials: RegistryCredentials = {
  username: 'ann',
  password: 'secret',
  identityToken: '',
  registryToken: '',
}

/** A simulated network in which every host asks for a password; records who receives one. */
function credentialRecorder(): {
  readonly receivers: string[]
  readonly fetch: (url: string, init: RequestInit) => Promise<Response>
} {
  const receivers: string[] = []
  const challenge = { status: 401, headers: { 'www-authenticate': 'Basic realm="test"' } }
  return {
    receivers,
    fetch(url, { headers }) {
      if (new Headers(headers).has('authorization')) receivers.push(new URL(url).origin)
      return Promise.resolve(new Response(null, challenge))
    },
  }
}

test('a login goes to the specified host, even one without a dot or port', async (t) => {
  await using fixture = await registryFixture()
  const { receivers, fetch } = credentialRecorder()
  const registries = { mirrors: ['https://mirror.test'], insecure: [] }
  const store = await fixture.store({ fetch, registries })
  const hub = 'https://registry-1.docker.io'
  for (const [address, receiver] of [
    ['nas', 'https://nas'],
    ['https://nas/v2/', 'https://nas'],
    ['HTTP://NAS:5000', 'https://nas:5000'],
    ['[fd00::1]:5000', 'https://[fd00::1]:5000'],
    ['', hub],
    ['docker.io', hub],
    ['https://index.docker.io/v1/', hub],
  ] as const) {
    await rejectionOf(store.login(address, { credentials }))
    t.deepEqual(receivers.splice(0), [receiver], address)
  }
  for (const address of ['nas@other.test', 'my nas', 'ftp://nas', '/nas', 'nas:port']) {
    const { code, message } = await rejectionOf(store.login(address, { credentials }))
    t.is(code, 'INVALID_ARGUMENT', address)
    t.regex(message, /is not a registry address/)
  }
  t.deepEqual(receivers, [])
})

test('credentials for one registry are never sent to another or to a mirror', async (t) => {
  await using fixture = await registryFixture()
  const { receivers, fetch } = credentialRecorder()
  const registries = { mirrors: ['https://mirror.test'], insecure: [] }
  const store = await fixture.store({ fetch, registries })
  for (const [serverAddress, image, expected] of [
    ['nas', 'nas/web:1', []],
    ['a.test', 'b.test/web:1', []],
    ['a.test', 'a.test:5000/web:1', []],
    ['https://index.docker.io/v1/', 'a.test/web:1', []],
    ['https://A.test:443/v2/', 'a.test/web:1', ['https://a.test']],
    ['https://index.docker.io/v1/', 'web:1', ['https://registry-1.docker.io']],
  ] as const) {
    await rejectionOf(pull(store, image, { credentials: { ...credentials, serverAddress } }))
    t.deepEqual(receivers.splice(0), expected, `${serverAddress} for ${image}`)
  }
})

test('a redirect target that responds with 401 cannot specify a token server', async (t) => {
  await using registry = await TestRegistry.start()
  await using other = await TestRegistry.start()
  await using fixture = await registryFixture()
  other.authentication = { type: 'token', user: 'ann:secret' }
  registry.intercept = (_, response) => {
    send(response, 307, '', { location: `http://${other.host}/v2/web/manifests/1` })
    return true
  }
  const store = await fixture.store()
  for (const candidate of [credentials, { ...credentials, identityToken: 'refresh' }]) {
    const error = await rejectionOf(
      pull(store, `${registry.host}/web:1`, { credentials: candidate }),
    )
    t.deepEqual(other.requests.splice(0), ['HEAD /v2/web/manifests/1'])
    t.is(error.code, 'PERMISSION_DENIED')
    t.true(error.message.includes(`redirects to ${other.host}, which requires credentials`))
  }
})

test('an upload location on another host receives no credentials', async (t) => {
  await using registry = await TestRegistry.start()
  await using other = await TestRegistry.start()
  await using fixture = await registryFixture()
  registry.authentication = { type: 'basic', user: 'ann:secret' }

  other.authentication = { type: 'token', user: 'ann:secret' }
  registry.intercept = (request, response) => {
    if (!request.startsWith('POST')) return false
    send(response, 202, '', { location: `http://${other.host}/v2/web/blobs/uploads/0` })
    return true
  }
  const store = await fixture.store()
  const name = `${registry.host}/web:1`
  await load(store, dockerArchive([name], [baseLayer]))
  const { code } = await rejectionOf(store.push(name, { credentials, onStep: () => {} }))
  t.is(code, 'PERMISSION_DENIED')
  t.true(other.count(/^PUT/) > 0)
  t.is(other.count(/token/), 0)
})
