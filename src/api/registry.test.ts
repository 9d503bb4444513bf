/** Tests the requests and responses for images that come from registries. */
import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import type { Images, RegistryImages } from '../image/interfaces.ts'
import { FIRST_FORMAT } from '../store/format.ts'
import { CREDENTIALS } from '../store/specs/spec.ts'
import { decodeRegistryAuth, decodeServerAddress } from './images/registry-auth.ts'
import { send } from './testing/client.ts'
import { startFixture } from './testing/fixture.ts'

const encodeAuthHeader = (value: object): string =>
  Buffer.from(JSON.stringify(value)).toString('base64url')

test('client credentials are decoded in every supported form', (t) => {
  const empty = { username: '', password: '', identityToken: '', registryToken: '' }
  t.is(decodeRegistryAuth(''), undefined)
  t.is(decodeRegistryAuth(encodeAuthHeader({})), undefined)
  t.is(decodeRegistryAuth(encodeAuthHeader({ serveraddress: 'a.test' })), undefined)
  const ann = { ...empty, username: 'ann', password: 'a:b' }
  t.deepEqual(decodeRegistryAuth(encodeAuthHeader({ username: 'ann', password: 'a:b' })), ann)
  t.deepEqual(decodeRegistryAuth(encodeAuthHeader({ auth: btoa('ann:a:b') })), ann)
  const mixedCase = { Username: 'ann', Password: 'a:b', serverAddress: 'nas' }
  t.deepEqual(decodeRegistryAuth(encodeAuthHeader(mixedCase)), { ...ann, serverAddress: 'nas' })
  t.is(decodeServerAddress(mixedCase), 'nas', 'otherwise the login would go to Docker Hub')
  t.is(decodeServerAddress({ serveraddress: null }), '')
  const token = { ...empty, identityToken: 'x' }
  t.deepEqual(decodeRegistryAuth(encodeAuthHeader({ identitytoken: 'x' })), token)
  t.throws(() => decodeRegistryAuth('?'), { message: /X-Registry-Auth: must be JSON/ })
})

type PullOptions = Parameters<RegistryImages['pull']>[1]

test('pull and push stream their progress, and return an error status if they fail immediately', async (t) => {
  const calls: unknown[] = []
  const pull = (
    reference: string,
    { onStep, credentials, platform }: PullOptions,
  ): Promise<string[]> => {
    calls.push([reference, credentials?.username, platform])
    if (reference === 'none:1')
      return Promise.reject(new SwarmError('NOT_FOUND', 'image not found'))
    onStep({ status: 'Pulling from library/web', id: '1' })
    onStep({ status: 'Downloading', id: '0123456789ab', progress: { current: 1, total: 2 } })
    if (reference === 'broken:1') return Promise.reject(new SwarmError('UNAVAILABLE', 'gone'))
    return Promise.resolve(['web:1: a manager has a different image'])
  }
  const push: RegistryImages['push'] = (reference, { onStep }) => {
    const pushed = { tag: '1', digest: 'sha256:0', size: 7 }
    onStep({ status: `refers to ${reference}` })
    onStep({ status: '', pushed })
    return Promise.resolve()
  }
  const fixture = await startFixture({
    registries: { pull, push, login: () => Promise.resolve('refresh') },
  })
  t.teardown(() => fixture.close())
  const body = { username: 'ann', password: 'x' }
  const login = await send(fixture.socketPath, { method: 'POST', path: '/auth', body })
  t.deepEqual(JSON.parse(login.text), { IdentityToken: 'refresh', Status: 'Login Succeeded' })
  const create = (query: string): ReturnType<typeof send> => {
    const headers = { 'X-Registry-Auth': encodeAuthHeader({ username: 'ann', password: 'x' }) }
    return send(fixture.socketPath, { method: 'POST', path: `/images/create?${query}`, headers })
  }
  const complete = await create('fromImage=web&tag=1&platform=linux%2Farm64')
  t.deepEqual(
    complete.text
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown),
    [
      { status: 'Pulling from library/web', id: '1' },
      { status: 'Downloading', progressDetail: { current: 1, total: 2 }, id: '0123456789ab' },
      { status: 'web:1: a manager has a different image' },
    ],
  )
  const broken = await create('fromImage=broken:1')
  t.is(broken.status, 200)
  t.regex(broken.text, /\{"errorDetail":\{"message":"gone"\},"error":"gone"\}\n$/)
  const notFound = await create('fromImage=none&tag=1')
  t.is(notFound.status, 404)
  t.deepEqual(notFound.json(), { message: 'image not found' })
  const path = '/images/127.0.0.1:5000/shop/web/push?tag=1'
  const pushed = await send(fixture.socketPath, { method: 'POST', path })
  t.is(
    pushed.text,
    '{"status":"refers to 127.0.0.1:5000/shop/web:1"}\n' +
      '{"progressDetail":{},"aux":{"Tag":"1","Digest":"sha256:0","Size":7}}\n',
  )
  const digest = `sha256:${'a'.repeat(64)}`
  await create(`fromImage=127.0.0.1:5000/web&tag=${digest}`)
  t.is((await create('fromImage=127.0.0.1:5000/web')).status, 501)
  t.deepEqual(calls, [
    ['web:1', 'ann', 'linux/arm64'],
    ['broken:1', 'ann', undefined],
    ['none:1', 'ann', undefined],
    [`127.0.0.1:5000/web@${digest}`, 'ann', undefined],
  ])
})

test('a service keeps its registry credentials until an update supplies new ones', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  fixture.swarm.format = FIRST_FORMAT
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  const calls: (string | undefined)[] = []
  const resolve: Images['resolve'] = (_, { credentials } = {}) => {
    calls.push(credentials?.username)
    return Promise.resolve(undefined)
  }
  Object.assign(fixture.images, { resolve })
  const call = async (path: string, Image: string, registryAuth?: object): Promise<unknown> => {
    const body = { Name: 'web', TaskTemplate: { ContainerSpec: { Image } } }
    const headers = registryAuth && { 'X-Registry-Auth': encodeAuthHeader(registryAuth) }
    const response = await send(fixture.socketPath, {
      ...{ method: 'POST', path, body },
      ...(headers && { headers }),
    })
    t.true(response.status < 300, response.text)
    return response.json()
  }
  const storedService = () => fixture.swarm.store.find('services', 'name', 'web')[0]
  const user = (): unknown => {
    const credentials = storedService()?.spec.TaskTemplate.ContainerSpec[CREDENTIALS] ?? ''
    return decodeRegistryAuth(credentials)?.username
  }
  const update = (Image: string, query = '', registryAuth?: object): Promise<unknown> => {
    const { id = '', specVersion } = storedService() ?? {}
    const path = `/services/${id}/update?version=${specVersion}${query}`
    return call(path, Image, registryAuth)
  }

  const created = await call('/services/create', 'a.test/web:1', { username: 'ann' })
  t.regex(JSON.stringify(created), /registry credentials are not stored/)
  t.is(user(), 'ann')
  const shown = await send(fixture.socketPath, { path: '/services/web' })
  t.false(/ccount|Auth/.test(shown.text), shown.text)
  await update('a.test/web:2')
  t.is(user(), 'ann')
  await update('a.test/web:2', '&registryAuthFrom=spec', { username: 'bob' })
  t.is(user(), 'bob')
  await update('a.test/web:3', '&registryAuthFrom=previous-spec')
  t.is(user(), 'ann')
  await update('', '&rollback=previous')
  t.is(user(), 'bob')
  await update('b.test/web:3')
  t.is(user(), undefined, 'the credentials are not sent to another registry')
  await update('', '&rollback=previous')
  await update('a.test/web:4', '', {})
  t.is(user(), undefined, 'empty credentials remove the stored ones')
  t.deepEqual(calls, ['ann', 'ann', 'ann', undefined, undefined])
})
