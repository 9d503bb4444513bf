/** The results of both routes are tested through the commands that use them, in `cli/`. */
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'

for (const route of ['/skein/validate', '/skein/dry-run']) {
  test(`${route} changes nothing, and lets the event loop run between its steps`, async (t) => {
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
        { Method: 'POST', Path: '/networks/create', Body: { Name, Driver: 'overlay' } },
        { Method: 'POST', Path: '/secrets/create', Body: { Name, Data: btoa('key') } },
        { Method: 'POST', Path: '/services/create', Body: { Name, TaskTemplate } },
      ]
    }).flat()
    const expected = route === '/skein/validate' ? { Problems: [] } : { Changed: true }
    t.like((await post(route, { Steps })).json(), expected)
    t.deepEqual(state(), before)
    t.true(busyTurns.size >= Steps.length)

    // This handler acts on the swarm itself, which a copy of the store would not protect.
    const Path = `/skein/nodes/${fixture.swarm.status().nodeId}/revoke`
    const refused = await post(route, { Steps: [{ Method: 'POST', Path }] })
    t.regex(JSON.stringify(refused.json()), /"Status":501,.*not supported in a dry run/)
    t.deepEqual(state(), before)
  })
}
