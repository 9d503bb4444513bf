/** Restoring an external state into a running cluster. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import {
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  numberedCommands,
  others,
  source,
} from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'

test('a restore replaces the state on every member, and writes continue after it', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 20))
  const before = leader.lastIndex
  const index = await cluster.settled(leader.restore(source('x\ny', '\nz\n'), { sizeBytes: 6 }))
  t.true(index > before)
  await cluster.apply(leader, ['after'])
  await cluster.converged()
  for (const id of cluster.nodes.keys()) {
    t.deepEqual(cluster.commands(id), ['x', 'y', 'z', 'after'])
    t.is(cluster.raft(id).configuration.servers.length, 3)
  }
  for (const id of cluster.nodes.keys()) await cluster.down(id)
  for (const id of cluster.nodes.keys()) await cluster.up(id)
  await cluster.leader()
  await cluster.converged()
  for (const id of cluster.nodes.keys()) {
    t.deepEqual(cluster.commands(id), ['x', 'y', 'z', 'after'])
  }
})

test('a restore aborts pending proposals and rejects writes and other restores', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const gate = Promise.withResolvers<void>()
  async function* slow(): AsyncGenerator<Uint8Array> {
    yield bytes('x\n')
    await gate.promise
    yield bytes('y\n')
  }
  const waiting = errorCodeOf(leader.apply(bytes('waits')))
  const restore = leader.restore(slow())
  t.is(await cluster.settled(waiting), 'ABORTED')
  t.is(await errorCodeOf(leader.apply(bytes('z'))), 'UNAVAILABLE')
  t.is(await errorCodeOf(leader.restore(source('q'))), 'FAILED_PRECONDITION')
  await cluster.clock.advance(100)
  t.is(await errorCodeOf(leader.addLearner('n9', 'at-n9')), 'UNAVAILABLE')
  const { metadata } = await cluster.settled(leader.snapshot())
  gate.resolve()
  const index = await cluster.settled(restore)
  // The snapshot must predate all four entries (begin, two pieces, end), as it lacks the pieces.
  t.true(metadata.index <= index - 4)
  t.deepEqual(cluster.commands(leader.id), ['x', 'y'])
  t.is(await errorCodeOf(follower(cluster, leader).restore(source('q'))), 'NOT_LEADER')
})

test('a failed or incomplete restore changes nothing', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['kept'])
  async function* broken(): AsyncGenerator<Uint8Array> {
    yield bytes('x\n')
    throw new Error('source failed')
  }
  t.is(await runAndGetErrorCode(cluster, leader.restore(broken())), 'Error: source failed')
  t.is(
    await runAndGetErrorCode(cluster, leader.restore(source('x\n'), { sizeBytes: 3 })),
    'INVALID_ARGUMENT',
  )
  await cluster.apply(leader, ['more'])
  await cluster.converged()
  for (const id of cluster.nodes.keys()) t.deepEqual(cluster.commands(id), ['kept', 'more'])
  await cluster.settled(leader.snapshot())
})

test('all members abandon a restore when its leader is lost, and snapshots resume', async (t) => {
  await using cluster = await MemoryCluster.start(3, {
    raft: { snapshotThreshold: 20, trailingEntries: 5 },
  })
  const leader = await cluster.leader()
  await cluster.apply(leader, ['kept'])
  async function* endless(): AsyncGenerator<Uint8Array> {
    yield bytes('x\n')
    await new Promise(() => {})
  }
  void errorCodeOf(leader.restore(endless()))
  await cluster.clock.advance(200)
  cluster.network.cut([leader.id], others(cluster, leader.id))
  const next = await cluster.leader(others(cluster, leader.id))
  await cluster.apply(next, numberedCommands(0, 50))
  cluster.network.heal()
  await cluster.leader()
  await cluster.converged()
  for (const id of cluster.nodes.keys()) {
    t.deepEqual(cluster.commands(id), ['kept', ...numberedCommands(0, 50)])
  }
  t.true(next.stats().snapshotIndex > 20)
})

test('a member that was offline receives the restored state when it returns', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const offline = at(others(cluster, leader.id), 0)
  await cluster.down(offline)
  await cluster.settled(leader.restore(source('x\n')))
  await cluster.apply(leader, ['after'])
  await cluster.up(offline)
  await cluster.converged()
  t.deepEqual(cluster.commands(offline), ['x', 'after'])
})
