/* Log compaction, and catching members up with snapshots. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { seededRandom } from '../../base/random.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { MemorySnapshotStore } from '../../storage/memory-snapshot-store.ts'
import {
  SMALL_SNAPSHOTS as small,
  numberedCommands,
  others,
} from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import { SlowLogStore } from '../../testing/slow-log-store.ts'

test('the log is compacted after snapshots, and a restart uses the latest one', async (t) => {
  await using cluster = await MemoryCluster.start(1, { raft: small })
  let raft = await cluster.leader()
  for (let turn = 0; turn < 10; turn += 1)
    await cluster.apply(raft, numberedCommands(turn * 20, 20))
  const { firstIndex, snapshotIndex } = raft.stats()
  t.true(snapshotIndex >= 150)
  t.true(firstIndex > 100 && firstIndex <= snapshotIndex)
  await cluster.down('n1')
  raft = await cluster.up('n1')
  t.is(cluster.node('n1').machine.restores, 1)
  t.is(raft.configuration.servers.length, 1)
  await cluster.leader()
  t.deepEqual(cluster.commands('n1'), numberedCommands(0, 200))
})

test('a follower and a new learner that are far behind get a snapshot', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: small })
  const leader = await cluster.leader()
  const behind = at(others(cluster, leader.id), 0)
  await cluster.down(behind)
  for (let turn = 0; turn < 10; turn += 1)
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
  await cluster.up(behind)
  await cluster.up('n4')
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.apply(leader, ['last'])
  await cluster.converged()
  for (const id of [behind, 'n4']) {
    t.deepEqual(cluster.commands(id), [...numberedCommands(0, 200), 'last'])
    t.true(cluster.node(id).machine.restores > 0)
    t.is(cluster.raft(id).configuration.servers.length, 4)
  }
  await cluster.down('n4')
  await cluster.up('n4')
  await cluster.converged()
  t.deepEqual(cluster.commands('n4'), [...numberedCommands(0, 200), 'last'])
})

test('newer snapshots do not restart a slow transfer', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: small })
  const leader = await cluster.leader()
  const behind = at(others(cluster, leader.id), 0)
  await cluster.down(behind)
  for (let turn = 0; turn < 10; turn += 1)
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
  const before = leader.stats().snapshotIndex
  cluster.network.snapshotChunkMs = 10
  await cluster.up(behind)
  for (let turn = 10; turn < 40; turn += 1) {
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
    await cluster.clock.advance(50)
  }
  t.true(leader.stats().snapshotIndex > before + 300, 'newer snapshots should have been taken')
  await cluster.converged()
  t.is(cluster.node(behind).machine.restores, 1)
  t.deepEqual(cluster.commands(behind), numberedCommands(0, 800))
  await cluster.apply(leader, numberedCommands(800, 100))
  t.true(leader.stats().firstIndex > 700, 'the log is no longer held')
})

test('a member that cold-boots alone applies everything it knew to be committed', async (t) => {
  await using cluster = await MemoryCluster.start(3, {
    stores: (_id, clock) => ({
      logStore: new SlowLogStore({ disk: new MemoryLogStore(), clock, random: seededRandom(1) }, 5),
      snapshotStore: new MemorySnapshotStore(),
    }),
  })
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a', 'b'])
  await cluster.converged()
  await cluster.clock.advance(1000)
  for (const id of cluster.nodes.keys()) {
    const { logStore } = cluster.node(id)
    if (logStore instanceof SlowLogStore) logStore.crash()
  }
  for (const id of [...cluster.nodes.keys()]) await cluster.settled(cluster.down(id))
  const restarted = await cluster.settled(cluster.up('n2'))
  await cluster.clock.advance(5000)
  t.deepEqual(cluster.commands('n2'), ['a', 'b'])
  t.is(restarted.configuration.servers.length, 3)
  t.is(restarted.leader, undefined)
})

test('a broken snapshot transfer is retried', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: small })
  const leader = await cluster.leader()
  const behind = at(others(cluster, leader.id), 0)
  await cluster.down(behind)
  for (let turn = 0; turn < 10; turn += 1)
    await cluster.apply(leader, numberedCommands(turn * 20, 20))
  cluster.network.breakSnapshots(3)
  await cluster.up(behind)
  await cluster.converged()
  t.deepEqual(cluster.commands(behind), numberedCommands(0, 200))
})

test('eraseHistory leaves no older snapshots or log entries', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 20))
  await cluster.settled(leader.snapshot())
  t.is(leader.stats().firstIndex, 1)
  await cluster.apply(leader, ['last'])
  await cluster.settled(leader.eraseHistory())
  const { firstIndex, snapshotIndex, appliedIndex } = leader.stats()
  t.is(snapshotIndex, appliedIndex)
  t.is(firstIndex, snapshotIndex + 1)
  const retained = await cluster.node(leader.id).snapshotStore.list()
  t.deepEqual(
    retained.map(({ metadata }) => metadata.index),
    [snapshotIndex, snapshotIndex],
  )
  await cluster.apply(leader, ['later'])
  await cluster.down(leader.id)
  await cluster.up(leader.id)
  await cluster.converged()
  t.deepEqual(cluster.commands(leader.id), [...numberedCommands(0, 20), 'last', 'later'])
})
