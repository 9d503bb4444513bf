import test from 'ava'
import { at } from '../base/assert.ts'
import {
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  numberedCommands,
  others,
  source,
} from '../testing/cluster-helpers.ts'
import { MemoryCluster } from '../testing/memory-cluster.ts'

test('a batch of commands is appended contiguously and in order', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const results = await cluster.settled(leader.applyBatch(numberedCommands(0, 100).map(bytes)))
  t.deepEqual(
    results.map(({ response }) => response),
    Array.from({ length: 100 }, (_, position) => position + 1),
  )
  t.is(at(results, 99).index - at(results, 0).index, 99)
  t.deepEqual(cluster.commands(leader.id), numberedCommands(0, 100))
  t.deepEqual(await cluster.settled(leader.applyBatch([])), [])
  t.is(await errorCodeOf(leader.applyBatch([bytes('a'), new Uint8Array()])), 'INVALID_ARGUMENT')
  t.is(await errorCodeOf(follower(cluster, leader).applyBatch([bytes('a')])), 'NOT_LEADER')
})

test('stepDown transfers to the best voter, or just steps down if that fails', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(leader.stepDown())
  t.is(leader.role, 'follower')
  const next = await cluster.leader()
  t.not(next.id, leader.id)
  cluster.network.drop((_from, _to, { type }) => type === 'timeoutNow')
  const { term } = next
  await cluster.settled(next.stepDown())
  t.is(next.role, 'follower')
  t.is(next.term, term)
  cluster.network.heal()
  await cluster.apply(await cluster.leader(), ['a'])
  await using single = await MemoryCluster.start(1)
  t.is(await errorCodeOf((await single.leader()).stepDown()), 'FAILED_PRECONDITION')
})

test('campaign does not depose a live leader, but wins if there is none', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { term } = leader
  const member = follower(cluster, leader)
  t.is(await runAndGetErrorCode(cluster, member.campaign()), 'TIMED_OUT')
  t.is(leader.role, 'leader')
  t.is(leader.term, term)
  await cluster.settled(leader.campaign())
  await cluster.down(leader.id)
  await cluster.clock.advance(1000)
  await cluster.settled(member.campaign())
  t.is(member.role, 'leader')
  await cluster.settled(member.addLearner('n4', 'at-n4'))
  const learner = await cluster.up('n4')
  await cluster.converged()
  t.is(await errorCodeOf(learner.campaign()), 'FAILED_PRECONDITION')
})

test('writes and further transfers are rejected during a leadership transfer', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [first, second] = others(cluster, leader.id)
  cluster.network.drop((_from, _to, { type }) => type === 'timeoutNow')
  const transfer = errorCodeOf(leader.transferLeadership(first))
  t.is(await errorCodeOf(leader.transferLeadership(second)), 'FAILED_PRECONDITION')
  t.is(await runAndGetErrorCode(cluster, leader.apply(bytes('x'))), 'UNAVAILABLE')
  t.is(await runAndGetErrorCode(cluster, leader.addLearner('n4', 'at-n4')), 'UNAVAILABLE')
  t.is(await cluster.settled(transfer), 'TIMED_OUT')
  await cluster.apply(leader, ['a'])
})

test('a transfer interrupted by quorum loss does not outlive its term', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const followers = others(cluster, leader.id)
  cluster.network.drop((_from, _to, { type }) => type === 'timeoutNow')
  const transfer = errorCodeOf(leader.transferLeadership(followers[0]))
  cluster.network.cut([leader.id], followers)
  t.is(await cluster.settled(transfer), 'TIMED_OUT')
  await cluster.until(() => leader.role !== 'leader', 'the leader to step down')
  cluster.network.heal()
  let next = await cluster.leader()
  for (let turn = 0; next.id !== leader.id && turn < 10; turn += 1) {
    await cluster.settled(next.transferLeadership(leader.id))
    next = await cluster.leader()
  }
  t.is(next.id, leader.id)
  await cluster.apply(leader, ['a'])
})

test('snapshot limits and timeouts can be reloaded at runtime', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 100))
  t.is(leader.stats().snapshotIndex, 0)
  leader.reloadConfig({ snapshotThreshold: 50, trailingEntries: 7 })
  t.like(leader.reloadableConfig, { snapshotThreshold: 50, trailingEntries: 7, electionTicks: 10 })
  await cluster.apply(leader, ['one more'])
  await cluster.until(() => leader.stats().snapshotIndex > 100, 'a snapshot')
  await cluster.until(() => leader.stats().firstIndex > 90, 'compaction')
  for (const raft of cluster.running) raft.reloadConfig({ electionTicks: 30, heartbeatTicks: 3 })
  const downMs = cluster.clock.monotonicMs()
  await cluster.down(leader.id)
  await cluster.leader()
  t.true(
    cluster.clock.monotonicMs() - downMs >= 2600,
    'the election should take longer after the reload',
  )
})

test('an invalid reload changes nothing', async (t) => {
  await using cluster = await MemoryCluster.start(1, { raft: { leaseReads: true } })
  const leader = await cluster.leader()
  const before = leader.reloadableConfig
  const attempts: readonly object[] = [
    { heartbeatTicks: 10 },
    { snapshotThreshold: 0 },
    { trailingEntries: -1 },
    { tickMs: 5 },
  ]
  for (const changes of attempts) {
    t.throws(() => leader.reloadConfig(changes), { code: 'INVALID_ARGUMENT' })
  }
  t.throws(() => leader.reloadConfig({ electionTicks: 20 }), { code: 'FAILED_PRECONDITION' })
  t.deepEqual(leader.reloadableConfig, before)
})

test('after shutdown, every call fails with SHUTTING_DOWN', async (t) => {
  const cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  await cluster.down('n1')
  const calls = [
    leader.apply(bytes('x')),
    leader.applyBatch([bytes('x')]),
    leader.barrier(),
    leader.verifyLeader(),
    leader.readIndex(),
    leader.read(() => 1),
    leader.read(() => 1, { consistency: 'stale' }),
    leader.addVoter('n2', 'x'),
    leader.removeServer('n2'),
    leader.transferLeadership(),
    leader.stepDown(),
    leader.campaign(),
    leader.snapshot(),
    leader.restore(source('x')),
    leader.waitApplied(1000),
  ]
  for (const call of calls) t.is(await errorCodeOf(call), 'SHUTTING_DOWN')
  await leader.shutdown()
})

test('learners can get fewer heartbeats than voters and still know the leader', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: { learnerHeartbeatTicks: 4 } })
  const leader = await cluster.leader()
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  const learner = await cluster.up('n4')
  await cluster.converged()
  const heartbeats = new Map<string, number>()
  cluster.network.drop((_from, to, { type }) => {
    if (type === 'heartbeat') heartbeats.set(to, (heartbeats.get(to) ?? 0) + 1)
    return false
  })
  for (let turn = 0; turn < 100; turn += 1) {
    await cluster.clock.advance(100)
    t.is(learner.leader, leader.id)
  }
  t.true((heartbeats.get('n4') ?? 0) <= 26)
  t.true((heartbeats.get(at(others(cluster, leader.id), 0)) ?? 0) >= 99)
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  t.deepEqual(cluster.commands('n4'), ['a'])
  t.true(
    (leader.progressOf('n4')?.recentActive ?? false) || leader.lastContactMs('n4') !== undefined,
  )
})

test('learnerHeartbeatTicks must be less than electionTicks', async (t) => {
  const cluster = new MemoryCluster({ raft: { learnerHeartbeatTicks: 10 } })
  t.is(await errorCodeOf(cluster.up('n1')), 'INVALID_ARGUMENT')
})

test('a snapshot call can be aborted, and a later one still succeeds', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  t.is(await errorCodeOf(leader.snapshot({ signal: AbortSignal.abort() })), 'ABORTED')
  const stored = await cluster.settled(leader.snapshot({ timeoutMs: 1000 }))
  t.is(stored.metadata.index, leader.appliedIndex)
})
