/** Tests which services may take their image from Docker Hub, and the swarm's offline setting. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { at, defined } from '../../base/assert.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { LOCAL_REPOSITORIES_MAX, localRepositoryId } from '../../store/tables/local-repositories.ts'
import type { Service } from '../../store/tables/services.ts'
import { writeTo } from '../../store/testing/fixtures.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { send } from '../testing/client.ts'
import { startFixture, type ApiFixture } from '../testing/fixture.ts'
import { createService } from '../testing/manager-steps.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`

async function startManager(t: ExecutionContext, format: number): Promise<ApiFixture> {
  const fixture = await startFixture({
    pullPolicy: { decide: () => ({ sources: 'all' }), isLocal: (name) => name.startsWith('own') },
  })
  t.teardown(() => fixture.close())
  fixture.swarm.format = format
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  return fixture
}

function onlyService({ swarm }: ApiFixture): Service {
  return at(swarm.store.list('services'), 0)
}

/** Updates the service's image and returns the lookup that is stored for it. */
async function update(fixture: ApiFixture, Image: string, extra: object = {}): Promise<unknown> {
  const path = `/services/web/update?version=${versionOfSpec(onlyService(fixture))}`
  const body = { Name: 'web', TaskTemplate: { ContainerSpec: { Image }, ...extra } }
  const { status, text } = await send(fixture.socketPath, { method: 'POST', path, body })
  if (status !== 200) throw new Error(text)
  return onlyService(fixture).spec.TaskTemplate.ImageLookup
}

test('a new service may use Docker Hub unless its image name is local to the swarm', async (t) => {
  const fixture = await startManager(t, LATEST_FORMAT)
  await createService(fixture, { Name: 'web' })
  const { spec, specVersion } = onlyService(fixture)
  t.is(spec.TaskTemplate.ImageLookup, 'hub')
  t.notRegex((await send(fixture.socketPath, { path: '/services/web' })).text, /ImageLookup/)
  t.is(await update(fixture, 'web:1'), 'hub')
  t.is(onlyService(fixture).specVersion, specVersion, 'an unchanged spec must not be an update')
  t.is(await update(fixture, 'own:1', { ImageLookup: 'hub' }), 'swarm')
  t.is(await update(fixture, 'registry.example/web:1'), undefined)
})

test('an older service does not use Docker Hub until it gets a new image', async (t) => {
  const fixture = await startManager(t, LATEST_FORMAT)
  await createService(fixture, { Name: 'web' })
  const { meta, ...service } = onlyService(fixture)
  const spec = { ...service.spec, TaskTemplate: { ContainerSpec: { Image: 'app' } } }
  const object = { ...service, spec }
  writeTo(fixture.swarm.store, { type: 'update', table: 'services', object, version: meta.version })
  for (const image of ['app', 'app:latest', `app:latest@${DIGEST}`, 'library/app']) {
    t.is(await update(fixture, image, { ImageLookup: 'hub', ForceUpdate: 1 }), undefined, image)
  }
  t.is(await update(fixture, 'app:2'), 'hub')
  t.is(await update(fixture, 'app'), undefined, 'going back to the previous image is a rollback')
})

test('a swarm with older nodes never uses Docker Hub for a short name', async (t) => {
  const fixture = await startManager(t, 2)
  const { text } = await createService(fixture, { Name: 'web' })
  t.regex(text, /before all nodes ran Skein 0\.3\.0.*skein image pull docker\.io\/library\/web:1/)
  t.is(await update(fixture, 'web:2'), undefined)
})

test('a restored service uses Docker Hub only if the local names are restored too', async (t) => {
  const original = await startManager(t, LATEST_FORMAT)
  await createService(original, { Name: 'web' })
  const ids = Array.from({ length: LOCAL_REPOSITORIES_MAX }, (_, n) => localRepositoryId(`app${n}`))
  writeTo(original.swarm.store, { type: 'recordRepositories', ids })
  const { text } = await send(original.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const restoreAt = async (format: number): Promise<readonly unknown[]> => {
    const fixture = await startManager(t, format)
    await send(fixture.socketPath, { method: 'POST', path: '/skein/backup', body })
    const { ImageLookup } = onlyService(fixture).spec.TaskTemplate
    return [ImageLookup, fixture.swarm.store.list('localRepositories').length]
  }
  t.deepEqual(await restoreAt(LATEST_FORMAT), ['hub', ids.length])
  t.deepEqual(await restoreAt(2), [undefined, 0])
})

test('an update that leaves out the offline setting keeps it', async (t) => {
  const { swarm, socketPath } = await startManager(t, LATEST_FORMAT)
  const isOfflineAfter = async (body: object): Promise<boolean> => {
    const path = `/swarm/update?version=${versionOfSpec(defined(swarm.store.cluster(), 'cluster'))}`
    t.is((await send(socketPath, { method: 'POST', path, body })).status, 200)
    return (await send(socketPath, { path: '/info' })).text.includes('["Offline","the swarm"]')
  }
  t.false(await isOfflineAfter({}))
  t.true(await isOfflineAfter({ Offline: true }))
  t.true(await isOfflineAfter({ Name: 'default' }))
  t.false(await isOfflineAfter({ Offline: false }))
})
