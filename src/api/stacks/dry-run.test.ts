/** The problems that a dry run finds are tested through `stack deploy`, in `cli/stack.test.ts`. */
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'

test('a dry run changes nothing, and lets the event loop run between its steps', async (t) => {
  let turn = 0
  let timer = setImmediate(function count() {
    turn++
    timer = setImmediate(count)
  })
  t.teardown(() => clearImmediate(timer))
  // Every step reads the clock.
  const busyTurns = new Set<number>()
  const wallMs = (): number => {
    busyTurns.add(turn)
    return systemClock.wallMs()
  }
  const fixture = await startFixture({ clock: { ...systemClock, wallMs } })
  t.teardown(() => fixture.close())
  const post = (path: string, body: object): ReturnType<typeof send> =>
    send(fixture.socketPath, { method: 'POST', path, body })
  await post('/swarm/init', { ListenAddr: '127.0.0.1:2377' })
  const state = (): unknown => [fixture.swarm.store.index, fixture.components.events.history()]
  const before = state()

  const Steps = Array.from({ length: 10 }, (_, index) => {
    const Name = `n${index}`
    const TaskTemplate = { ContainerSpec: { Image: 'web:1' }, Networks: [{ Target: Name }] }
    return [
      { Action: 'create', Kind: 'networks', Spec: { Name, Driver: 'overlay' } },
      { Action: 'create', Kind: 'secrets', Spec: { Name, Data: btoa('key') } },
      { Action: 'create', Kind: 'services', Spec: { Name, TaskTemplate } },
    ]
  }).flat()
  t.deepEqual((await post('/skein/dry-run', { Steps })).json(), { Problems: [] })
  t.deepEqual(state(), before)
  t.true(busyTurns.size >= Steps.length)
})
