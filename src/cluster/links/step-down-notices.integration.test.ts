/* Tests between real members, with Raft and the mesh on loopback ports. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { liveSwarm } from '../testing/live-swarm.ts'
import { STEP_DOWN_METHOD } from './step-down-notices.ts'

test('a worker learns from its leader, and from no other node, that the quorum is lost', async (t) => {
  await using swarm = await liveSwarm(2, 1)
  const { a, b, c: worker } = swarm
  await a.write('replicated')
  await until(() => worker.labels.length > 0 && worker.swarm.freshness().isCurrent)
  const [leader, other] = worker.swarm.leaderId() === a.id ? [a, b] : [b, a]
  const { term } = leader.member.raft
  const send = (from: typeof a, body: { term: number; ageMs: number }): Promise<unknown> =>
    from.member.mesh.request(worker.id, STEP_DOWN_METHOD, body, { timeoutMs: 60_000 })
  await t.throwsAsync(send(other, { term, ageMs: 0 }), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(send(leader, { term: term - 1, ageMs: 0 }), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(send(leader, { term, ageMs: -1 }), { code: 'INVALID_ARGUMENT' })
  t.true(worker.swarm.freshness().isCurrent)

  await other.stop()
  await until(() => !worker.swarm.freshness().isCurrent)
  t.is(worker.member.raft.leader, leader.id, 'Raft has not noticed yet')
  t.is(worker.swarm.leaderId(), undefined)
  t.is(typeof worker.swarm.freshness().ageMs, 'number')

  await other.start()
  await until(() => worker.swarm.freshness().isCurrent)
  t.not(worker.swarm.leaderId(), undefined)
})
