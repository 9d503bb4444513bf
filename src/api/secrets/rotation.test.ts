/** Tests the rotation of secrets and configs through the API. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { manager } from '../../cli/testing/skein.ts'
import { send } from '../testing/client.ts'
import type { RotationJson } from './rotation.ts'
import type { ServiceJson } from '../services/service-json.ts'
import type { SecretOrConfigJson } from './secret-json.ts'

const STACK = { 'com.docker.stack.namespace': 'shop' }

const base64 = (text: string): string => Buffer.from(text).toString('base64')

/** Starts a swarm with the config `site`, which the service `web` and the job `job` use. */
async function startSwarm(t: ExecutionContext, Labels: object = {}) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const call = (method: string, path: string, body?: unknown) =>
    send(fixture.socketPath, { method, path, body })
  const get = async <T>(path: string): Promise<T> => (await call('GET', path)).json() as T
  await call('POST', '/configs/create', { Name: 'site', Labels, Data: base64('one') })
  const { ID: firstId } = await get<SecretOrConfigJson>('/configs/site')
  const Configs = [{ ConfigID: firstId, ConfigName: 'site', File: { Name: '/site' } }]
  const TaskTemplate = { ContainerSpec: { Image: 'app:1', Configs } }
  await call('POST', '/services/create', { Name: 'web', TaskTemplate })
  await call('POST', '/services/create', { Name: 'job', TaskTemplate, Mode: { ReplicatedJob: {} } })
  return {
    call,
    get,
    firstId,
    rotate: (body: object) => call('POST', '/skein/configs/site/rotate', body),
    names: async () =>
      (await get<SecretOrConfigJson[]>('/configs')).map(({ Spec }) => Spec.Name).toSorted(),
    usedId: async (service: string) => {
      const { Spec } = await get<ServiceJson>(`/services/${service}`)
      return Spec.TaskTemplate.ContainerSpec.Configs?.[0]?.ConfigID
    },
  }
}

test('a rotation can be rolled back, and repeating it updates only what is left', async (t) => {
  const { call, get, rotate, usedId, firstId } = await startSwarm(t)
  const first = (await rotate({ Data: base64('two') })).json() as RotationJson
  t.like(first, { Version: 2, Previous: { Name: 'site.v1', Version: 1 } })
  t.deepEqual([await usedId('web'), await usedId('job')], [first.ID, first.ID])
  t.deepEqual((await get<ServiceJson>('/services/job')).JobStatus?.JobIteration, {})

  const { Version, Spec } = await get<ServiceJson>('/services/web')
  const path = `/services/web/update?version=${Version.Index}&rollback=previous`
  t.regex(
    (await call('POST', path, Spec)).text,
    /undo it: skein config rotate --to-version 1 site"/,
  )
  t.is(await usedId('web'), firstId)
  t.like((await rotate({ Data: base64('two') })).json(), {
    ID: first.ID,
    Previous: undefined,
    Services: [{ Updated: false }, { Updated: true }],
  })

  t.like((await rotate({ Version: 1 })).json(), { ID: firstId, Previous: { Name: 'site.v2' } })
  t.is(await usedId('web'), firstId)
})

test('a rejected rotation changes nothing', async (t) => {
  const { call, rotate, names } = await startSwarm(t)
  t.regex((await rotate({ Data: '' })).text, /must be larger than 0/)
  t.regex((await rotate({ Version: 7 })).text, /no version 7; it has: 1/)
  t.is((await rotate({})).status, 400)
  t.deepEqual(await names(), ['site'])
  await rotate({ Data: base64('two') })
  const earlier = await call('POST', '/skein/configs/site.v1/rotate', { Data: base64('x') })
  t.regex(earlier.text, /is an earlier version; rotate site instead/)
})

test("old versions are removed, but a stack file's content stays acceptable", async (t) => {
  const { call, get, rotate, names } = await startSwarm(t, STACK)
  for (const service of ['web', 'job']) await call('DELETE', `/services/${service}`)
  for (const text of ['two', 'three', 'four']) await rotate({ Data: base64(text) })
  t.deepEqual(await names(), ['site', 'site.v1', 'site.v3'])
  const deploy = async (text: string, query = '') => {
    const { Version } = await get<SecretOrConfigJson>('/configs/site')
    const body = { Name: 'site', Labels: STACK, Data: base64(text) }
    return await call('POST', `/configs/site/update?version=${Version.Index}${query}`, body)
  }
  t.is((await deploy('one')).status, 200)
  t.is((await deploy('other')).status, 400)
  t.regex((await deploy('other', '&keepRotated=1')).text, /has been rotated/)
  t.is((await get<SecretOrConfigJson>('/configs/site')).Spec.Data, base64('four'))
})

test('with the label, creating an object that exists rotates it', async (t) => {
  const { call, get, usedId } = await startSwarm(t, { team: 'a' })
  const create = (Labels: object) =>
    call('POST', '/configs/create', { Name: 'site', Labels, Data: base64('two') })
  t.is((await create({ 'skein.rotate': 'false' })).status, 409)
  t.is((await create({ 'skein.rotate': 'maybe' })).status, 400)
  t.regex((await create({ 'skein.rotate': 'true', ...STACK })).text, /does not work in a stack/)
  t.deepEqual((await create({ 'skein.rotate': 'True' })).json(), { ID: await usedId('web') })
  const { Spec } = await get<SecretOrConfigJson>('/configs/site')
  t.deepEqual(Spec, { Name: 'site', Labels: { team: 'a' }, Data: base64('two') })
})

test('a rollback to a deleted version does not claim that the config is gone', async (t) => {
  const { call, get, rotate } = await startSwarm(t)
  await rotate({ Data: base64('two') })
  await call('DELETE', '/services/web')
  t.is((await call('DELETE', '/configs/site.v1')).status, 204)
  const { Version, Spec } = await get<ServiceJson>('/services/job')
  const path = `/services/job/update?version=${Version.Index}&rollback=previous`
  t.regex((await call('POST', path, Spec)).text, /config not found: an earlier version of site/)
})

test("a deployment restores a bind mount's archive even after a rotation", async (t) => {
  const Labels = { ...STACK, 'skein.files': 'site' }
  const { call, rotate, firstId } = await startSwarm(t, Labels)
  await rotate({ Data: base64('two') })
  const body = { Name: 'site', Labels, Data: base64('one') }
  const reply = await call('POST', '/configs/site/update?version=0&rotate=changed', body)
  t.deepEqual(reply.json(), { ID: firstId, Warnings: [] })
})
