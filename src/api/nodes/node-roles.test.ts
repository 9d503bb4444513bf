/** Tests demotions and removals that would leave the swarm without a manager or a quorum. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { withRole } from '../../store/demotion.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'

/** Starts a swarm with two managers, `self` and `other`. */
async function startTwoManagers(t: ExecutionContext, clock: Clock = systemClock) {
  const fixture = await startFixture({ clock })
  t.teardown(() => fixture.close())
  const { swarm, socketPath } = fixture
  await send(socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  const other = await swarm.addNode({ role: 'manager', host: '127.0.0.2', hostname: 'mast' })
  const node = (id: string) => defined(swarm.store.get('nodes', id), id)
  const demote = (id: string) => {
    const path = `/nodes/${id}/update?version=${versionOfSpec(node(id))}`
    return send(socketPath, { method: 'POST', path, body: { ...node(id).spec, Role: 'worker' } })
  }
  const remove = (id: string) =>
    send(socketPath, { method: 'DELETE', path: `/nodes/${id}?force=1` })
  return { swarm, self: swarm.status().nodeId, other, node, demote, remove }
}

test('the only manager that is up cannot be demoted', async (t) => {
  const { swarm, self, node, demote } = await startTwoManagers(t)
  Object.assign(swarm, {
    reachability: (id: string) => (id === self ? 'reachable' : 'unreachable'),
  })
  t.regex((await demote(self)).text, /is the only manager that is up/)
  t.is(node(self).spec.Role, 'manager')
})

test('a demoted manager cannot be removed while it is still a voter', async (t) => {
  let onWait = (_timeOut: () => void): void => {}
  const clock: Clock = {
    ...systemClock,
    after: (delayMs, callback) => {
      onWait(callback)
      return systemClock.after(delayMs, callback)
    },
  }
  const { swarm, other, node, remove } = await startTwoManagers(t, clock)
  const certificate = Uint8Array.of(1)
  await swarm.proposer.propose([withRole({ ...node(other), certificate }, 'worker')])
  onWait = (timeOut) => timeOut()
  t.regex((await remove(other)).text, /node mast was demoted but is still a voter/)

  const waitStarted = Promise.withResolvers<unknown>()
  onWait = waitStarted.resolve
  const removal = remove(other)
  await waitStarted.promise
  const { certificate: _removed, ...worker } = node(other)
  await swarm.proposer.propose([withRole(worker, 'worker')])
  t.is((await removal).status, 200)
})
