/* Reads at each consistency level, and leases. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import {
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  numberedCommands,
  others,
} from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'

test('a linearizable read on any member sees all previously acknowledged writes', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  for (let turn = 0; turn < 5; turn += 1) {
    const { index } = await cluster.settled(leader.apply(bytes(`c${turn}`)))
    for (const raft of cluster.running) {
      const seen = await cluster.settled(
        raft.read((applied) => ({ applied, commands: [...cluster.commands(raft.id)] })),
      )
      t.true(seen.applied >= index)
      t.deepEqual(seen.commands, numberedCommands(0, turn + 1))
    }
  }
})

test('a stale read returns immediately, even without a leader', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  for (const id of others(cluster, leader.id)) await cluster.down(id)
  const alone = cluster.raft(leader.id)
  t.deepEqual(await alone.read(() => cluster.commands(leader.id), { consistency: 'stale' }), ['a'])
  t.is(
    await runAndGetErrorCode(
      cluster,
      alone.read(() => 0),
    ),
    'TIMED_OUT',
  )
})

const leases = { raft: { leaseReads: true } }

test('a leader with a valid lease serves a read without sending messages', async (t) => {
  await using cluster = await MemoryCluster.start(3, leases)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.clock.advance(500)
  const before = cluster.network.delivered
  const read = leader.read(() => cluster.commands(leader.id), { consistency: 'lease' })
  t.deepEqual(await read, ['a'], 'the read should not need the clock to advance')
  t.is(cluster.network.delivered, before)
})

test('without leaseReads, a lease read costs a round trip on every member', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.clock.advance(500)
  for (const raft of cluster.running) {
    const before = cluster.network.delivered
    t.is(await cluster.settled(raft.read(() => 1, { consistency: 'lease' })), 1)
    t.true(cluster.network.delivered > before)
  }
})

test('a leader that was suspended for longer than its lease does not serve a read', async (t) => {
  await using cluster = await MemoryCluster.start(3, leases)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.clock.advance(500)
  cluster.network.cut([leader.id], others(cluster, leader.id))
  cluster.clock.stall(5000)
  t.is(leader.role, 'leader', 'its tick count should not reflect the stall')
  const read = errorCodeOf(leader.read(() => 1, { consistency: 'lease', timeoutMs: 3000 }))
  t.is(await cluster.settled(read), 'TIMED_OUT')
})

test("a partitioned leader's lease expires before another leader is elected", async (t) => {
  for (let seed = 1; seed <= 10; seed += 1) {
    await using cluster = await MemoryCluster.start(3, { ...leases, seed: seed * 7 })
    const leader = await cluster.leader()
    await cluster.apply(leader, ['a'])
    await cluster.clock.advance(500)
    const followers = others(cluster, leader.id)
    cluster.network.cut([leader.id], followers)
    const elected = (): boolean => followers.some((id) => cluster.raft(id).role === 'leader')
    const outcomes: string[] = []
    while (!elected()) {
      const read = leader.read(() => 'served', { consistency: 'lease', timeoutMs: 1 })
      read.then(
        () => outcomes.push('served'),
        () => outcomes.push('failed'),
      )
      await cluster.clock.advance(5)
    }
    t.true(outcomes.includes('served'))
    const after = errorCodeOf(leader.read(() => 1, { consistency: 'lease', timeoutMs: 100 }))
    t.not(await cluster.settled(after), 'ok', `seed ${seed}: the old leader should not serve reads`)
  }
})

test('a lease ends when a transfer begins', async (t) => {
  await using cluster = await MemoryCluster.start(3, leases)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.clock.advance(500)
  const target = at(others(cluster, leader.id), 0)
  cluster.network.drop((_from, _to, { type }) => type === 'timeoutNow')
  const transfer = errorCodeOf(leader.transferLeadership(target))
  await Promise.resolve()
  const before = cluster.network.delivered
  t.is(await cluster.settled(leader.read(() => 1, { consistency: 'lease' })), 1)
  t.true(cluster.network.delivered > before, 'the read should contact the other members')
  t.is(await cluster.settled(transfer), 'TIMED_OUT')
  const later = cluster.network.delivered
  await cluster.settled(leader.read(() => 1, { consistency: 'lease' }))
  t.true(
    cluster.network.delivered > later,
    'the lease should stay disabled for the rest of the term',
  )
})

test('with leases, a member does not campaign while it hears from a leader', async (t) => {
  await using cluster = await MemoryCluster.start(3, leases)
  const leader = await cluster.leader()
  await cluster.clock.advance(500)
  const member = follower(cluster, leader)
  cluster.network.closeLink(member.id, leader.id)
  t.is(await runAndGetErrorCode(cluster, member.campaign()), 'TIMED_OUT')
  t.is(leader.role, 'leader')
})
