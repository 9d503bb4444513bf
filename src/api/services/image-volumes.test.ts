import test from 'ava'
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'

test("a deployment names and pins an image's volumes, and keeps them if it cannot read the image", async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  fixture.images.add('db:1', `sha256:${'d'.repeat(64)}`)
  fixture.images.volumes = () => Promise.resolve(['/data/', '/run'])
  const sent = {
    Type: 'volume',
    Target: '/sent',
    VolumeOptions: { Labels: { 'skein.files': 'a' } },
  }
  const ContainerSpec = { Image: 'db:1', Mounts: [{ Type: 'tmpfs', Target: '/run' }, sent] }
  const body = { Name: 'db', TaskTemplate: { ContainerSpec } }
  const post = (path: string) => send(fixture.socketPath, { method: 'POST', path, body })
  const service = () => at(fixture.swarm.store.list('services'), 0)
  const update = (query: string) =>
    post(`/services/db/update?version=${versionOfSpec(service())}&${query}`)
  const sources = () =>
    service().spec.TaskTemplate.ContainerSpec.Mounts?.flatMap(({ Source }) => Source ?? [])

  await post('/services/create?keepVolumes=1')
  t.deepEqual(sources(), ['db-bd47413b-{{.Task.Slot}}'])
  t.is(service().spec.Labels?.['skein.volumes'], 'pin')
  t.regex((await update('keepVolumes=1&skipUnchanged=1')).text, /SkeinUnchanged/)
  fixture.images.volumes = () => Promise.reject(new SwarmError('UNAVAILABLE', 'offline'))
  t.regex((await update('keepVolumes=1&skipUnchanged=1')).text, /could not read.*SkeinUnchanged/)
  await update('')
  t.deepEqual(sources(), [])
})
