/** Tests that secrets and configs behave as with dockerd, and how services refer to them. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { manager } from '../../cli/testing/skein.ts'
import { open, send, type TestResponse } from '../testing/client.ts'

const base64 = (text: string): string => Buffer.from(text).toString('base64')

type Call = (method: string, path: string, body?: unknown) => Promise<TestResponse>

async function startSwarm(
  t: ExecutionContext,
): Promise<{ readonly call: Call; readonly path: string }> {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const call: Call = (method, path, body) => send(fixture.socketPath, { method, path, body })
  return { call, path: fixture.socketPath }
}

async function createSecretOrConfig(call: Call, kind: string, body: object): Promise<string> {
  const response = await call('POST', `/${kind}/create`, body)
  return (response.json() as { readonly ID: string }).ID
}

test('secrets and configs can be created, found, labelled and removed as in dockerd', async (t) => {
  const { call, path } = await startSwarm(t)
  const events = await open(path, { path: '/events' })
  for (const kind of ['secrets', 'configs']) {
    const noun = kind.slice(0, -1)
    const body = { Name: 'one', Labels: { a: 'b' }, Data: base64('x\0y') }
    const created = await call('POST', `/${kind}/create`, body)
    t.is(created.status, 201, created.text)
    const { ID } = created.json() as { readonly ID: string }
    await createSecretOrConfig(call, kind, {
      Name: 'other',
      Data: 'eA==',
      Templating: { Name: 'golang' },
    })
    const again = await call('POST', `/${kind}/create`, body)
    t.is(again.status, 409)
    t.deepEqual(again.json(), { message: `${noun} one already exists` })

    const inspected = (await call('GET', `/${kind}/${ID.slice(0, 9)}`)).json() as {
      readonly Version: { readonly Index: number }
      readonly Spec: object
    }
    const Data = kind === 'configs' ? { Data: body.Data } : {}
    t.deepEqual(inspected.Spec, { Name: 'one', Labels: { a: 'b' }, ...Data })
    const list = async (filters: object): Promise<unknown[]> => {
      const query = encodeURIComponent(JSON.stringify(filters))
      return (await call('GET', `/${kind}?filters=${query}`)).json() as unknown[]
    }
    t.is((await list({ name: ['o'] })).length, 2)
    t.is((await list({ names: ['o'] })).length, 0)
    t.deepEqual(await list({ label: ['a=b'], id: [ID] }), [inspected])

    const version = inspected.Version.Index
    const update = (change: object, atVersion: number): Promise<TestResponse> =>
      call('POST', `/${kind}/one/update?version=${atVersion}`, { Name: 'one', ...change })
    for (const change of [{ Data: base64('other') }, { Name: 'two' }]) {
      const rejection = await update(change, version)
      t.deepEqual(rejection.json(), { message: 'only updates to Labels are allowed' })
    }
    t.is((await update({ Labels: { c: 'd' }, Data: body.Data }, version)).status, 200)
    t.is((await update({}, version)).status, 409)
    t.is((await list({ label: ['c'] })).length, 1)
    t.deepEqual(await list({ label: ['constructor'] }), [])
    t.is((await call('DELETE', `/${kind}/one`)).status, 204)
    const removed = await call('GET', `/${kind}/one`)
    t.is(removed.status, 404)
    t.deepEqual(removed.json(), { message: `${noun} one not found` })
  }
  let text = ''
  for await (const chunk of events.setEncoding('utf8') as AsyncIterable<string>) {
    text += chunk
    if (text.split('\n').length > 8) break
  }
  const reported = text
    .trim()
    .split('\n')
    .map((line) => {
      const event = JSON.parse(line) as {
        readonly Type: string
        readonly Action: string
        readonly Actor: { readonly Attributes: { readonly name: string } }
      }
      return `${event.Type} ${event.Action} ${event.Actor.Attributes.name}`
    })
  const actions = ['create one', 'create other', 'update one', 'remove one']
  t.deepEqual(
    reported,
    ['secret', 'config'].flatMap((kind) => actions.map((action) => `${kind} ${action}`)),
  )
})

test('invalid secrets and configs are rejected as in dockerd, as are unsupported drivers', async (t) => {
  const { call } = await startSwarm(t)
  const errorMessage = async (kind: string, body: object): Promise<string> => {
    const response = await call('POST', `/${kind}/create`, { Name: 'x', Data: 'eA==', ...body })
    t.true(response.status >= 400, response.text)
    return (response.json() as { readonly message: string }).message
  }
  const large = Buffer.alloc(512_000).toString('base64')
  const limit = 'data must be larger than 0 and less than'
  t.is(await errorMessage('secrets', { Data: large }), `secret ${limit} 512000 bytes`)
  t.is(await errorMessage('configs', { Data: '' }), `config ${limit} 1024000 bytes`)
  t.is((await call('POST', '/configs/create', { Name: 'x', Data: large })).status, 201)
  t.is(await errorMessage('secrets', { Data: '!' }), 'Data: must be base64')
  t.is(await errorMessage('secrets', { Name: '' }), 'name must be provided')
  for (const Name of ['-x', 'x.', 'a b', 'x'.repeat(65)]) {
    t.regex(await errorMessage('secrets', { Name }), /^invalid name, only 64 \[a-zA-Z0-9-_\.\]/)
  }
  t.regex(await errorMessage('secrets', { Driver: { Name: 'vault' } }), /drivers are not supported/)
  t.regex(await errorMessage('configs', { Templating: { Name: 'jinja' } }), /use "golang"/)
})

test('a service must refer to existing secrets and configs, each with a distinct target', async (t) => {
  const { call } = await startSwarm(t)
  const ids = {
    db: await createSecretOrConfig(call, 'secrets', { Name: 'db', Data: 'eA==' }),
    site: await createSecretOrConfig(call, 'configs', { Name: 'site', Data: 'eA==' }),
  }
  const secret = (File?: object, SecretID = ids.db, SecretName = 'db') => {
    return { SecretID, SecretName, ...(File === undefined ? {} : { File }) }
  }
  const config = (Name: string) => ({ ConfigID: ids.site, ConfigName: 'site', File: { Name } })
  const create = (Secrets: object[] | null, Configs: object[] = []): Promise<TestResponse> => {
    const ContainerSpec = { Image: 'web:1', Secrets, Configs }
    return call('POST', '/services/create', { Name: 'web', TaskTemplate: { ContainerSpec } })
  }
  const rejection = async (...lists: Parameters<typeof create>): Promise<string> => {
    const response = await create(...lists)
    t.is(response.status, 400)
    return (response.json() as { readonly message: string }).message
  }
  const file = { Name: 'db' }
  t.is(await rejection([secret(file, 'unknown')]), 'secret not found: db')
  t.is(
    await rejection([secret(file, ids.db, 'a'), secret({ Name: 'b' }, ids.db, 'b')]),
    'secrets not found: a, b',
  )
  t.is(await rejection([secret(file, '')]), 'malformed secret reference')
  t.is(await rejection([secret()]), 'malformed secret reference, no target provided')
  t.is(
    await rejection([secret({})]),
    'malformed file secret reference, invalid target file name provided',
  )
  t.is(
    await rejection([secret(file), secret({ Name: '/run/secrets/db' })]),
    "secret references 'db' and 'db' have a conflicting target: '/run/secrets/db'",
  )
  t.regex(await rejection([secret(file)], [config('/run/secrets/db')]), /conflicting target/)
  t.is(
    await rejection([secret({ ...file, UID: 'root' })]),
    'secret db: owner "root" must be a number between 0 and 2147483647',
  )

  t.is((await create([secret(file)], [config('/etc/site')])).status, 201)
  for (const [path, message] of [
    ['/secrets/db', "secret 'db' is in use by the following service: web"],
    ['/configs/site', "config 'site' is in use by the following service: web"],
  ] as const) {
    const response = await call('DELETE', path)
    t.is(response.status, 400)
    t.deepEqual(response.json(), { message })
  }
  t.is((await call('DELETE', '/services/web')).status, 200)
  t.is((await call('DELETE', '/secrets/db')).status, 204)
  t.is((await create(null, [{ ConfigID: 'x', ConfigName: 'x', Runtime: {} }])).status, 201)
})

test('a backup that would be too large to restore is rejected', async (t) => {
  const { call } = await startSwarm(t)
  const Data = base64('x'.repeat(1_020_000))
  for (let index = 0; index < 66; index += 1)
    await createSecretOrConfig(call, 'configs', { Name: `c${index}`, Data })
  const { text } = await call('GET', '/skein/backup')
  t.regex(text.slice(0, 200), /too large to be restored; the limit is 67108864 bytes/)
})
