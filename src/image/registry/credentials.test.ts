/** Credentials are sent only to the registry that they belong to, and to its token server. */
import test from 'ava'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import type { RegistryCredentials } from '../interfaces.ts'
import { Layout, dockerArchive } from '../testing/image-fixtures.ts'
import { pull, registryFixture } from '../testing/registry-fixture.ts'
import { baseLayer, load, rejectionOf } from '../testing/store-helpers.ts'
import { TestRegistry, send } from '../testing/test-registry.ts'
import { parseChallenge } from './challenges.ts'
import type { Fetcher } from './transport/fetcher.ts'

const credentials: RegistryCredentials = {
  username: 'ann',
  password: 'secret',
  identityToken: '',
  registryToken: '',
}

/** A simulated network in which every host asks for a password; records who receives one. */
function credentialRecorder(): {
  readonly receivers: string[]
  readonly fetch: Fetcher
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

/** Records each request with its `Authorization` header. `respond` may answer the request. */
function recordAuthorizations(
  registry: TestRegistry,
  respond: TestRegistry['intercept'] = () => false,
): string[] {
  const lines: string[] = []
  registry.intercept = (request, response) => {
    lines.push(`${request.replace(/\?.*/, '')}: ${response.req.headers.authorization ?? 'none'}`)
    return respond(request, response)
  }
  return lines
}

function publish(registry: TestRegistry): void {
  const layout = new Layout()
  const root = layout.image([{ blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }])
  registry.add('web', '1', { layout, root })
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

test('a login returns the identity token, which then replaces the password', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  publish(registry)
  registry.authentication = { type: 'token', user: 'ann:secret' }
  t.is(await store.login(registry.host, { credentials }), '')
  registry.intercept = (request, response) => {
    if (/^POST \/token|offline_token=true&client_id=skein/.test(request)) {
      send(response, 200, '{"access_token":"a-token","refresh_token":"refresh"}')
    }
    return response.headersSent
  }
  const identityToken = await store.login(registry.host, { credentials })
  t.is(identityToken, 'refresh')
  const name = `${registry.host}/web:1`
  await pull(store, name, { credentials: { ...credentials, password: '', identityToken } })
  await pull(store, name, { credentials })
  t.is(registry.count(/^POST \/token/), 1)
  t.is(registry.count(/offline_token/), 2, 'only logins ask for an identity token')
})

test('a failed login says what to check', async (t) => {
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  const store = await fixture.store()
  const login = async (): Promise<string> =>
    (await rejectionOf(store.login(registry.host, { credentials }))).message
  registry.authentication = { type: 'basic', user: 'ann:other' }
  t.regex(await login(), /denied access \(.*\); check the user name and password$/)
  registry.intercept = (_, response) => {
    send(response, 404, '')
    return true
  }
  t.regex(await login(), /does not seem to be a registry.*check the host and port$/)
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

test('a redirect target and its token server receive no credentials', async (t) => {
  await using registry = await TestRegistry.start()
  await using other = await TestRegistry.start()
  await using fixture = await registryFixture()
  other.authentication = { type: 'token', user: 'ann:secret' }
  registry.intercept = (_, response) => {
    send(response, 307, '', { location: `http://${other.host}/v2/web/manifests/1` })
    return true
  }
  const authorizations = recordAuthorizations(other)
  const store = await fixture.store()
  for (const candidate of [credentials, { ...credentials, identityToken: 'refresh' }]) {
    const error = await rejectionOf(
      pull(store, `${registry.host}/web:1`, { credentials: candidate }),
    )
    t.deepEqual(authorizations.splice(0), ['HEAD /v2/web/manifests/1: none', 'GET /token: none'])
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
  const authorizations = recordAuthorizations(other)
  const store = await fixture.store()
  const name = `${registry.host}/web:1`
  await load(store, dockerArchive([name], [baseLayer]))
  const { code } = await rejectionOf(store.push(name, { credentials, onStep: () => {} }))
  t.is(code, 'PERMISSION_DENIED')
  t.true(other.count(/^PUT/) > 0)
  t.true(authorizations.every((line) => line.endsWith(': none')))
})

test('a header may have several challenges, with quoted or unquoted parameters', (t) => {
  const realm = 'https://a.test/token'
  const scopes = ['repository:web:pull,push', 'repository:base:pull']
  const bearer = `Bearer realm="${realm}",service="a",scope="${scopes.join(' ')}"`
  for (const header of [
    `${bearer}, Basic realm="Gitea Container Registry"`,
    `Basic realm="say \\"Bearer realm=x\\", please", ${bearer}`,
    `Negotiate YWJj==, bearer REALM=${realm}, Service = a,scope="${scopes.join(' ')}"`,
  ]) {
    t.deepEqual(parseChallenge(header), { type: 'bearer', realm, service: 'a', scopes }, header)
  }
  t.deepEqual(parseChallenge('Bearer realm="no URL", Basic realm=a'), { type: 'basic' })
  t.is(parseChallenge('Digest realm="basic"'), undefined)
})

test('a registry that redirects to another is pulled from with an anonymous token', async (t) => {
  await using gateway = await TestRegistry.start()
  await using registry = await TestRegistry.start()
  await using fixture = await registryFixture()
  publish(registry)
  registry.authentication = { type: 'token', user: 'nobody:nothing' }
  const atRegistry = recordAuthorizations(registry, (request, response) => {
    if (request.includes('/token')) send(response, 200, '{"access_token":"a-token"}')
    return response.headersSent
  })
  const atGateway = recordAuthorizations(gateway, (_, response) => {
    const { headers, url = '' } = response.req
    if (headers.authorization === undefined)
      send(response, 401, '', { 'www-authenticate': 'Basic' })
    else send(response, 307, '', { location: `http://${registry.host}${url}` })
    return true
  })
  await pull(await fixture.store(), `${gateway.host}/web:1`, { credentials })
  t.is(registry.count(/token/), 1)
  t.false(atRegistry.some((line) => line.includes('Basic')))
  t.false(atGateway.some((line) => line.includes('Bearer')))
})

test('a token server may redirect, but credentials stay on its host', async (t) => {
  await using registry = await TestRegistry.start()
  await using other = await TestRegistry.start()
  await using fixture = await registryFixture()
  const atOther = recordAuthorizations(other)
  const store = await fixture.store()
  registry.authentication = { type: 'token', user: 'ann:secret' }
  let location = '/token?moved'
  registry.intercept = (request, response) => {
    if (/\/token(?!\?moved)/.test(request)) send(response, 307, '', { location })
    return response.headersSent
  }
  await store.login(registry.host, { credentials })
  location = `http://${other.host}/token`
  for (const candidate of [credentials, { ...credentials, identityToken: 'refresh' }]) {
    const { code } = await rejectionOf(store.login(registry.host, { credentials: candidate }))
    t.is(code, 'PERMISSION_DENIED')
  }
  t.deepEqual(atOther, ['GET /token: none'])
})

for (const [title, statedSeconds, rejections] of [
  ['a token is renewed before it expires', 10, 0],
  ["a token that expires early is renewed despite Harbor's Basic challenge", 1_800, 1],
] as const) {
  test(title, async (t) => {
    await using registry = await TestRegistry.start()
    await using fixture = await registryFixture()
    const clock = new SimulatedClock()
    publish(registry)
    let rejected = 0
    registry.intercept = (request, response) => {
      const { authorization } = response.req.headers
      const bearer = `Bearer realm="http://${registry.host}/token"`
      if (request.includes('/token')) {
        const token = String(clock.monotonicMs() + 10_000)
        send(response, 200, JSON.stringify({ token, expires_in: statedSeconds }))
      } else if (authorization === undefined) {
        send(response, 401, '', { 'www-authenticate': bearer })
      } else if (Number(authorization.replace('Bearer ', '')) <= clock.monotonicMs()) {
        rejected++
        send(response, 401, '', { 'www-authenticate': 'Basic realm="harbor"' })
      } else if (/^HEAD .*manifests\/1$/.test(request)) clock.stall(11_000)
      return response.headersSent
    }
    await pull(await fixture.store({ clock }), `${registry.host}/web:1`)
    t.is(registry.count(/token\?scope=repository%3Aweb%3Apull$/), 2)
    t.is(rejected, rejections)
  })
}
