/** Tests nodes that were offline while a manager joined, with real members and links. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { until } from '../../base/testing/until.ts'
import { votersOf } from '../roles/votes.ts'
import { liveSwarm } from '../testing/live-swarm.ts'

test('a worker catches up with a leader whose join it missed', async (t) => {
  await using swarm = await liveSwarm(1, 1)
  const { a, b, c, d } = swarm
  await b.stop()
  await c.join(a, 'manager')
  await d.join(a, 'worker')
  await until(() => votersOf(c.member).length === 2)
  await a.member.raft.transferLeadership(c.id)
  await c.demote(a)
  await until(() => votersOf(c.member).length === 1)
  await c.write('late')

  await b.start()
  // A worker cannot introduce itself, even with a manager's certificate.
  const { peerId } = defined(c.nodeRecord(d), 'worker')
  for (const proof of [c.member.proofs.ownProof(), d.member.proofs.ownProof()]) {
    const introduce = () => b.member.introductions.accept({ peerId, addresses: [], proof }, d.id)
    t.throws(introduce, { code: 'PERMISSION_DENIED' })
  }
  await until(() => b.labels.includes('late'))
  t.deepEqual(b.member.introductions.members(), [])
})

test('a manager forms a quorum with one whose join it missed', async (t) => {
  await using swarm = await liveSwarm(3)
  const { a, b, c, d } = swarm
  await b.stop()
  await d.join(a, 'manager')
  await until(() => votersOf(d.member).length === 4)
  await a.demote(c)
  await until(() => votersOf(d.member).length === 3)
  await d.write('late')
  await until(() => d.labels.includes('late'))
  await Promise.all([c.stop(), d.stop()])
  await a.stop()

  await Promise.all([b.start(), d.start()])
  await until(() => b.labels.includes('late'))
  t.is(b.member.raft.leader, d.id)
})
