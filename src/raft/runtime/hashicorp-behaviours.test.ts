/**
 * The behaviours that hashicorp/raft's suite (`raft_test.go`, `integ_test.go`, `fuzzy/`) requires,
 * as independently written tests on a simulated clock. Not covered: protocol versions 0–3 and
 * peers.json (no equivalent here), the config store (the state machine plays no part in
 * membership), LogCache and MonotonicLogStore (there is one store and one cache, always on), and
 * enqueue timeouts (there is no queue: overload fails immediately with RESOURCE_EXHAUSTED).
 */
import test from 'ava'
import { at } from '../base/assert.ts'
import { RaftError } from '../base/errors.ts'
import type { Message } from '../core/message.ts'
import { MemoryLogStore } from '../storage/memory-log-store.ts'
import {
  SMALL_SNAPSHOTS as small,
  isConsistent,
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  numberedCommands,
  others,
  writeAll,
} from '../testing/cluster-helpers.ts'
import { MemoryCluster } from '../testing/memory-cluster.ts'
import { memberNumber } from './membership/member-numbers.ts'
import { Raft } from './raft.ts'

// Start, stop and bootstrap

test('a member that never joined a cluster starts and stops cleanly', async (t) => {
  const cluster = new MemoryCluster()
  const raft = await cluster.up('n1')
  t.is(raft.role, 'follower')
  t.is(raft.leader, undefined)
  await raft.shutdown()
  await raft.shutdown()
  t.is(cluster.clock.pendingTimers, 0)
})

test('before bootstrap, the configuration is empty and the member does not campaign', async (t) => {
  await using cluster = new MemoryCluster()
  const raft = await cluster.up('n1')
  await cluster.clock.advance(10_000)
  t.deepEqual(raft.configuration, { servers: [], index: 0, joint: false })
  t.is(raft.term, 0)
  t.is(await errorCodeOf(raft.apply(bytes('x'))), 'NOT_LEADER')
})

test('bootstrap is rejected while a member is running on the stores', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const servers = [{ id: 'n1', address: 'x', suffrage: 'voter' }] as const
  t.is(await errorCodeOf(Raft.bootstrap(cluster.node('n1'), servers)), 'FAILED_PRECONDITION')
  await cluster.apply(await cluster.leader(), ['a'])
})

test('bootstrap with only a learner is rejected', async (t) => {
  const cluster = new MemoryCluster()
  const servers = [{ id: 'n1', address: 'x', suffrage: 'learner' }] as const
  t.is(await errorCodeOf(Raft.bootstrap(cluster.node('n1'), servers)), 'INVALID_ARGUMENT')
})

test('a learner in the initial configuration replicates but never leads', async (t) => {
  await using cluster = new MemoryCluster()
  const servers = ['n1', 'n2'].map(
    (id, index) => ({ id, address: id, suffrage: index === 0 ? 'voter' : 'learner' }) as const,
  )
  for (const { id } of servers) await Raft.bootstrap(cluster.node(id), servers)
  for (const { id } of servers) await cluster.up(id)
  const leader = await cluster.leader()
  t.is(leader.id, 'n1')
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  t.deepEqual(cluster.commands('n2'), ['a'])
  await cluster.down('n1')
  await cluster.clock.advance(10_000)
  t.is(cluster.raft('n2').role, 'follower')
})

test('a cluster recovers from the loss of its quorum with and without a snapshot', async (t) => {
  for (const options of [{}, { raft: small }]) {
    await using cluster = await MemoryCluster.start(3, options)
    const leader = await cluster.leader()
    for (let turn = 0; turn < 5; turn += 1)
      await cluster.apply(leader, numberedCommands(turn * 20, 20))
    await cluster.converged()
    for (const id of cluster.nodes.keys()) await cluster.down(id)
    const servers = ['n1', 'n2'].map((id) => ({ id, address: 'new', suffrage: 'voter' }) as const)
    await Raft.recover(cluster.node('n1'), servers)
    await cluster.up('n1')
    await cluster.up('n2')
    const next = await cluster.leader()
    await cluster.apply(next, ['more'])
    await cluster.converged()
    t.deepEqual(cluster.commands('n2'), [...numberedCommands(0, 100), 'more'])
    t.deepEqual(next.configuration.servers, servers)
  }
})

// Replication

test('100 concurrent commands are each applied once, in the same order everywhere', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  await cluster.apply(await cluster.leader(), numberedCommands(0, 100))
  t.true(await isConsistent(cluster, numberedCommands(0, 100)))
})

test('a call fails at its deadline, regardless of what happens to its entry', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  cluster.network.latencyMs = 500
  t.is(await runAndGetErrorCode(cluster, leader.apply(bytes('x'), { timeoutMs: 1 })), 'TIMED_OUT')
})

test('a follower that was cut off catches up with thousands of entries', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const behind = at(others(cluster, leader.id), 0)
  cluster.network.cut([behind], others(cluster, behind))
  await cluster.apply(leader, numberedCommands(0, 3000))
  t.deepEqual(cluster.commands(behind), [])
  cluster.network.heal()
  t.true(await isConsistent(cluster, numberedCommands(0, 3000)))
})

test('a partitioned leader eventually fails the commands that it cannot commit', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  cluster.network.cut([leader.id], others(cluster, leader.id))
  const outcome = errorCodeOf(leader.apply(bytes('lost'), { timeoutMs: 100_000 }))
  const next = await cluster.leader(others(cluster, leader.id))
  await cluster.apply(next, ['kept'])
  t.is(await errorCodeOf(leader.apply(bytes('late'))), 'NOT_LEADER')
  cluster.network.heal()
  t.is(await cluster.settled(outcome), 'NOT_LEADER')
  t.true(await isConsistent(cluster, ['kept']))
})

test('a deposed leader discards its unreplicated entries when it rejoins', async (t) => {
  await using cluster = await MemoryCluster.start(5)
  const leader = await cluster.leader()
  const remaining = others(cluster, leader.id)
  cluster.network.cut([leader.id], remaining)
  const lost: string[] = []
  writeAll(leader, numberedCommands(1000, 50), lost)
  const next = await cluster.leader(remaining)
  await cluster.apply(next, numberedCommands(0, 5))
  cluster.network.heal()
  t.true(await isConsistent(cluster, numberedCommands(0, 5)))
  t.deepEqual(lost, [])
  t.deepEqual(cluster.commands(leader.id), numberedCommands(0, 5))
})

test('a barrier resolves after all earlier commands are applied', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const acknowledged: string[] = []
  writeAll(leader, numberedCommands(0, 100), acknowledged)
  await cluster.settled(leader.barrier())
  t.is(cluster.commands(leader.id).length, 100)
})

test('after a barrier, a new leader has applied everything the old one acknowledged', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 10))
  await cluster.down(leader.id)
  const next = await cluster.leader()
  await cluster.settled(next.barrier())
  t.deepEqual(cluster.commands(next.id), numberedCommands(0, 10))
})

// Membership

test('a server receives the whole log when it joins, and again when it rejoins', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 50))
  await cluster.up('n2')
  await cluster.settled(leader.addVoter('n2', 'at-n2', { staging: true }))
  t.true(await isConsistent(cluster, numberedCommands(0, 50)))
  await cluster.settled(leader.removeServer('n2'))
  await cluster.apply(leader, ['alone'])
  await cluster.settled(leader.addLearner('n2', 'at-n2'))
  t.true(await isConsistent(cluster, ['alone']))
})

test('a removed follower does not disrupt the cluster', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const removed = follower(cluster, leader)
  await cluster.settled(leader.removeServer(removed.id))
  const { term } = leader
  await cluster.clock.advance(30_000)
  t.is(leader.term, term)
  t.is(removed.role, 'follower')
  t.false(leader.configuration.servers.some(({ id }) => id === removed.id))
})

test('a removed leader steps down and never becomes leader again', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(leader.removeServer(leader.id))
  const remaining = others(cluster, leader.id)
  const next = await cluster.leader(remaining)
  await cluster.apply(next, ['a'])
  await cluster.clock.advance(10_000)
  t.is(leader.role, 'follower')
  t.is(next.role, 'leader')
  t.is(await errorCodeOf(leader.apply(bytes('x'))), 'NOT_LEADER')
})

test('in an even split, neither side can remove members of the other', async (t) => {
  await using cluster = await MemoryCluster.start(4)
  const leader = await cluster.leader()
  const [a = '', b = '', c = ''] = others(cluster, leader.id)
  cluster.network.cut([leader.id, a], [b, c])
  const removal = errorCodeOf(leader.removeServer(b, { timeoutMs: 4000 }))
  t.is(await cluster.settled(removal), 'TIMED_OUT')
  await cluster.clock.advance(5000)
  t.false(cluster.running.some(({ role }) => role === 'leader'))
  cluster.network.heal()
  await cluster.apply(await cluster.leader(), ['a'])
})

test('adding an existing voter again is harmless', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const voterId = follower(cluster, leader).id
  await cluster.settled(leader.addVoter(voterId, `at-${voterId}`))
  t.is(leader.configuration.servers.length, 3)
  t.is(await runAndGetErrorCode(cluster, leader.addLearner(voterId, 'x')), 'FAILED_PRECONDITION')
})

test('an unknown server cannot be removed or demoted', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  t.is(await runAndGetErrorCode(cluster, leader.removeServer('n9')), 'NOT_FOUND')
  t.is(await runAndGetErrorCode(cluster, leader.demoteVoter('n9')), 'NOT_FOUND')
})

test('a demoted voter keeps replicating, never campaigns and is not needed for quorum', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const demoted = follower(cluster, leader)
  await cluster.settled(leader.demoteVoter(demoted.id))
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  cluster.network.cut([demoted.id], others(cluster, demoted.id))
  const { term } = leader
  await cluster.clock.advance(20_000)
  cluster.network.heal()
  await cluster.clock.advance(5000)
  t.is(leader.term, term)
  t.is(demoted.term, term)
})

test('a non-member that requests votes does not become leader', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.down(leader.id)
  const request: Message = {
    type: 'vote',
    from: memberNumber('outsider'),
    to: memberNumber('n1'),
    term: 50,
    index: 1000,
    logTerm: 49,
    transfer: false,
  }
  const responses: Message[] = []
  const transport = cluster.network.transport('outsider')
  transport.start({
    onMessage: (_from, message) => void responses.push(message),
    onSnapshot: () => Promise.reject(new RaftError('UNAVAILABLE', 'not a member')),
    onUnreachable: () => undefined,
  })
  for (const { id } of cluster.running) transport.send(id, [{ ...request, to: memberNumber(id) }])
  await cluster.clock.advance(100)
  await cluster.leader()
  t.true(responses.length <= 2, 'each running member should respond at most once')
  t.false(cluster.running.some((raft) => raft.leader === 'outsider'))
  await transport.close()
})

test('the cluster stabilises after a learner with a higher term joins', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.up('n4')
  await cluster.converged()
  await cluster.down('n4')
  const { logStore } = cluster.node('n4')
  const { hardState } = await logStore.open()
  await logStore.append({ entries: [], hardState: { ...hardState, term: 40, vote: 0 } })
  await logStore.close()
  await cluster.up('n4')
  await cluster.clock.advance(10_000)
  const next = await cluster.leader()
  t.true(next.term >= 40)
  t.not(next.id, 'n4')
  await cluster.apply(next, ['a'])
  t.true(await isConsistent(cluster, ['a']))
})

// Timeouts and failures

test('reloading shorter timeouts at runtime speeds up elections', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: { electionTicks: 50 } })
  const leader = await cluster.leader()
  for (const raft of cluster.running) raft.reloadConfig({ electionTicks: 5 })
  const startMs = cluster.clock.monotonicMs()
  await cluster.down(leader.id)
  await cluster.leader()
  t.true(cluster.clock.monotonicMs() - startMs < 2500)
})

test('an event loop that stalls for seconds does not trigger an election', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { term } = leader
  for (let turn = 0; turn < 5; turn += 1) {
    cluster.clock.stall(7000)
    await cluster.clock.advance(1000)
  }
  t.is(leader.term, term, 'each stall should count as one tick, not seventy')
})

test('a log store failure stops the member and fails its pending calls', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { logStore } = cluster.node(leader.id)
  if (logStore instanceof MemoryLogStore) logStore.failWith(new RaftError('STORAGE_FULL', 'full'))
  const outcomes = await cluster.settled(
    Promise.all(
      numberedCommands(0, 10).map((command) => errorCodeOf(leader.apply(bytes(command)))),
    ),
  )
  t.true(outcomes.every((code) => code === 'STORAGE_FULL'))
  await cluster.apply(await cluster.leader(others(cluster, leader.id)), ['a'])
})
