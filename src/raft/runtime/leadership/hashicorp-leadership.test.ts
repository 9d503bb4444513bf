/*
 * Leadership behaviours from hashicorp/raft's suite: leases, verification and transfers. See
 * hashicorp-behaviours.test.ts.
 */
import test from 'ava'
import { at } from '../../base/assert.ts'
import {
  isConsistent,
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  numberedCommands,
  others,
  writeAll,
} from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import type { Leadership } from './leadership-changes.ts'

test('a leader that loses its quorum steps down within two election timeouts', async (t) => {
  await using cluster = await MemoryCluster.start(2)
  const leader = await cluster.leader()
  const startMs = cluster.clock.monotonicMs()
  await cluster.down(at(others(cluster, leader.id), 0))
  await cluster.until(() => leader.role !== 'leader', 'the leader to step down')
  t.true(cluster.clock.monotonicMs() - startMs <= 2100)
  t.is(leader.leader, undefined)
})

test('verifyLeader succeeds with any quorum and fails without one', async (t) => {
  await using isolated = await MemoryCluster.start(1)
  await isolated.settled((await isolated.leader()).verifyLeader())
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(leader.verifyLeader())
  const [one = '', two = ''] = others(cluster, leader.id)
  cluster.network.cut([leader.id], [one])
  await cluster.settled(leader.verifyLeader())
  cluster.network.cut([leader.id], [one, two])
  const outcome = await runAndGetErrorCode(cluster, leader.verifyLeader({ timeoutMs: 3000 }))
  t.true(['TIMED_OUT', 'NOT_LEADER'].includes(outcome))
  t.is(await errorCodeOf(cluster.raft(one).verifyLeader()), 'NOT_LEADER')
})

test('listeners are notified when leadership is lost', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  const changes: Leadership[] = []
  leader.onLeadership((one) => changes.push(one))
  await using group = await MemoryCluster.start(3)
  const first = await group.leader()
  const seen: boolean[] = []
  first.onLeadership(({ isLeader }) => seen.push(isLeader))
  group.network.cut([first.id], others(group, first.id))
  await group.until(() => first.role !== 'leader', 'the leader to step down')
  group.network.heal()
  await group.leader()
  t.is(seen[0], false)
  t.deepEqual(changes, [])
})

test("every member knows the leader's ID", async (t) => {
  await using cluster = await MemoryCluster.start(5)
  const leader = await cluster.leader()
  t.true(cluster.running.every((raft) => raft.leader === leader.id))
  t.is(leader.configuration.servers.find(({ id }) => id === leader.id)?.address, `at-${leader.id}`)
})

test('no vote is granted while the leader is alive', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { term } = leader
  const member = follower(cluster, leader)
  for (let turn = 0; turn < 5; turn += 1) {
    void errorCodeOf(member.campaign({ timeoutMs: 200 }))
    await cluster.clock.advance(300)
  }
  t.is(leader.role, 'leader')
  t.is(leader.term, term)
})

test('members that rejoin after a long partition do not trigger an election', async (t) => {
  await using cluster = await MemoryCluster.start(5)
  const leader = await cluster.leader()
  const { term } = leader
  const isolated = others(cluster, leader.id).slice(0, 2)
  cluster.network.cut(isolated, [leader.id, ...others(cluster, leader.id).slice(2)])
  await cluster.clock.advance(60_000)
  for (const id of isolated) t.is(cluster.raft(id).term, term)
  cluster.network.heal()
  await cluster.clock.advance(5000)
  t.is(leader.term, term)
  t.is(leader.role, 'leader')
})

test('a member that can send but not receive never deposes the leader', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { term } = leader
  const sendOnly = at(others(cluster, leader.id), 0)
  for (const id of others(cluster, sendOnly)) cluster.network.cutOneWay(id, sendOnly)
  await cluster.clock.advance(30_000)
  t.is(leader.term, term)
  await cluster.apply(leader, ['a'])
})

test('a follower whose disk is slow does not slow the group down', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const slow = follower(cluster, leader)
  cluster.network.drop((_from, to, { type }) => to === slow.id && type === 'app')
  const startMs = cluster.clock.monotonicMs()
  await cluster.apply(leader, numberedCommands(0, 100))
  t.true(cluster.clock.monotonicMs() - startMs < 200)
})

test('a transfer picks the most current voter and never a learner', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.up('n4')
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  const [behind = '', current = ''] = others(cluster, leader.id)
  cluster.network.cut([behind], [leader.id])
  await cluster.apply(leader, numberedCommands(0, 10))
  await cluster.settled(leader.transferLeadership())
  t.is(leader.leader, current)
})

test('a transfer fails in a single-member cluster', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  t.is(await errorCodeOf((await cluster.leader()).transferLeadership()), 'FAILED_PRECONDITION')
})

test('a transfer in a group of seven succeeds', async (t) => {
  await using cluster = await MemoryCluster.start(7)
  const leader = await cluster.leader()
  const target = at(others(cluster, leader.id), 3)
  await cluster.settled(leader.transferLeadership(target))
  t.is((await cluster.leader()).id, target)
})

test('transfers under write load lose no acknowledged writes', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const acknowledged: string[] = []
  for (let turn = 0; turn < 5; turn += 1) {
    const leader = await cluster.leader()
    writeAll(leader, numberedCommands(turn * 100, 50), acknowledged)
    await cluster.clock.advance(1)
    await runAndGetErrorCode(cluster, leader.transferLeadership())
    writeAll(leader, numberedCommands(turn * 100 + 50, 10), acknowledged)
  }
  await cluster.clock.advance(30_000)
  t.true(await isConsistent(cluster, acknowledged))
  t.true(acknowledged.length > 100)
})

test('a transfer to a non-member or a learner is rejected', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  t.is(await errorCodeOf(leader.transferLeadership('n9')), 'NOT_FOUND')
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  t.is(await errorCodeOf(leader.transferLeadership('n4')), 'NOT_FOUND')
  await cluster.apply(leader, ['a'])
})

test('a transfer to the current leader succeeds immediately', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await leader.transferLeadership(leader.id)
  t.is(leader.role, 'leader')
})

test('a transfer waits until its target has caught up', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const target = at(others(cluster, leader.id), 0)
  cluster.network.cut([target], others(cluster, target))
  await cluster.apply(leader, numberedCommands(0, 500))
  cluster.network.heal()
  await cluster.settled(leader.transferLeadership(target))
  t.is(cluster.raft(target).role, 'leader')
  t.true(await isConsistent(cluster, numberedCommands(0, 500)))
})

test('a transfer to an unreachable member is aborted, and writes resume', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const target = at(others(cluster, leader.id), 0)
  cluster.network.cut([target], others(cluster, target))
  await cluster.apply(leader, ['a'])
  const transfer = errorCodeOf(leader.transferLeadership(target))
  t.is(await runAndGetErrorCode(cluster, leader.apply(bytes('x'))), 'UNAVAILABLE')
  t.is(await cluster.settled(transfer), 'TIMED_OUT')
  await cluster.apply(leader, ['b'])
})

test('a member can shut down right after requesting a transfer', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const transfer = errorCodeOf(leader.transferLeadership())
  await cluster.down(leader.id)
  t.true(['SHUTTING_DOWN', 'ok'].includes(await transfer))
  await cluster.apply(await cluster.leader(), ['a'])
})
