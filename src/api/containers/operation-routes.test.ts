import test from 'ava'
import { ApiClient } from '../../client/connection.ts'
import { AllContainers } from '../../containers/all-containers.ts'
import { HostOperations } from '../../containers/testing/host-operations.ts'
import type { ContainerLifecycle } from '../../runtime/standalone-container.ts'
import { taskDraft } from '../../store/testing/fixtures.ts'
import { startFixture } from '../testing/fixture.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'

test('only a signal that asks a restarting container to stop ends its restarts', async (t) => {
  const container = {
    id: 'c1',
    name: 'web',
    task: taskDraft('c1'),
    local: { status: 'restarting' },
  }
  const stopped: string[] = []
  const stop = (id: string): Promise<boolean> => Promise.resolve(stopped.push(id) > 0)
  using host = new HostOperations({})
  const fixture = await startFixture({
    operations: host.operations,
    containers: new AllContainers([() => [container as NodeContainer]]),
    lifecycle: { stop } as ContainerLifecycle,
  })
  t.teardown(() => fixture.close())
  const client = new ApiClient(`unix://${fixture.socketPath}`, 'test')
  const kill = (signal: string) =>
    client.call('POST', '/containers/web/kill', { query: { signal } })
  await t.throwsAsync(kill('HUP'), { message: /is not running/ })
  t.deepEqual(stopped, [])
  await kill('TERM')
  t.deepEqual(stopped, ['c1'])
})
