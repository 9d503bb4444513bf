import test from 'ava'
import { ApiClient } from '../client/connection.ts'
import { createService, startManagerFixture } from '../api/testing/manager-steps.ts'
import { ACCESS_HEADER } from './callers.ts'

const TEMPLATE = { ContainerSpec: { Image: 'web:1', Env: ['PASSWORD=hunter2'] } }

test('a connection from inside the daemon has the access of its caller', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await createService(fixture, { Name: 'web', TaskTemplate: TEMPLATE })
  const as = (access: 'none' | 'read' | 'change') =>
    new ApiClient('this node', 'test', () => fixture.connect({ user: 'ann', access }))
  t.regex(JSON.stringify(await as('change').get('/services/web')), /PASSWORD=hunter2/)
  t.regex(JSON.stringify(await as('read').get('/services/web')), /PASSWORD=\*{6}/)
  await t.throwsAsync(as('read').call('DELETE', '/services/web'), { message: /read-only/ })
  const headers = { [ACCESS_HEADER]: 'read' }
  await t.throwsAsync(as('none').call('GET', '/services', { headers }), { message: /may not use/ })
})

test('a client can reduce its own access to reading', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await createService(fixture, { Name: 'web', TaskTemplate: TEMPLATE })
  const client = new ApiClient(`unix://${fixture.socketPath}`, 'test')
  const headers = { [ACCESS_HEADER]: 'read' }
  t.regex(JSON.stringify(await client.call('GET', '/services/web', { headers })), /PASSWORD=\*{6}/)
  await t.throwsAsync(client.call('DELETE', '/services/web', { headers }), {
    message: 'this request is read-only, but needs full access',
  })
})
