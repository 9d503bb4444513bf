import test from 'ava'
import { manager, skein } from '../../cli/testing/skein.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { send } from '../testing/client.ts'

test('the last update lists the changed fields, and environment variables only by name', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const lastUpdate = (name: string) =>
    send(fixture.socketPath, { method: 'GET', path: `/skein/services/${name}/last-update` })
  const update = (...args: string[]) =>
    skein(fixture, 'service', 'update', '--detach', ...args, 'web')
  await send(fixture.socketPath, {
    method: 'POST',
    path: '/services/create',
    body: serviceSpec('web', 2),
  })
  t.deepEqual((await lastUpdate('web')).json(), { Changes: [] })

  await update('--env-add', 'PASSWORD=first', '--env-add', 'SAME=kept')
  await update('--env-add', 'PASSWORD=second', '--replicas', '3')
  const { Changes } = (await lastUpdate('web')).json() as { Changes: { Field: string }[] }
  t.deepEqual(
    Changes.toSorted((a, b) => a.Field.localeCompare(b.Field)),
    [
      { Field: 'Mode.Replicated.Replicas', Before: 2, After: 3 },
      { Field: 'TaskTemplate.ContainerSpec.Env.PASSWORD', Before: '(hidden)', After: '(hidden)' },
    ],
  )
  t.is((await lastUpdate('missing')).status, 404)
})
