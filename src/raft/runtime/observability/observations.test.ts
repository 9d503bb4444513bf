/** Observations, failure notifications and metrics. */
import test from 'ava'
import { RaftError } from '../../base/errors.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { bytes, errorCodeOf, collect, others } from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'

test('observations report leaders, roles, members, lost contact and snapshots', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [partitioned = '', other = ''] = others(cluster, leader.id)
  const stream = leader.observe()
  await cluster.clock.advance(1000)
  cluster.network.cut([leader.id], [partitioned])
  await cluster.clock.advance(3000)
  cluster.network.heal()
  await cluster.clock.advance(500)
  await cluster.apply(leader, ['a'])
  await cluster.settled(leader.snapshot())
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.settled(leader.transferLeadership(other))
  await cluster.down(leader.id)
  const seen = await collect(stream, [])
  const types = seen.map(({ type }) => type)
  t.deepEqual(types.slice(0, 2), ['failedHeartbeat', 'resumedHeartbeat'])
  t.like(seen[0], { peer: partitioned })
  for (const type of ['snapshotTaken', 'configuration', 'role', 'leader'] as const) {
    t.true(types.includes(type), type)
  }
  const n4 = { id: 'n4', address: 'at-n4', suffrage: 'learner' } as const
  t.deepEqual(
    seen.find(({ type }) => type === 'peerAdded'),
    { type: 'peerAdded', peer: n4 },
  )
  t.deepEqual(
    seen.findLast(({ type }) => type === 'leader'),
    {
      type: 'leader',
      leader: other,
      term: cluster.raft(other).term,
    },
  )
  t.is(stream.dropped, 0)
})

test('a slow observer loses the oldest observations and does not block the member', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  const stream = leader.observe(['configuration'], { limit: 3 })
  for (let turn = 0; turn < 10; turn += 1) {
    await cluster.settled(leader.addLearner(`l${turn}`, 'nowhere'))
  }
  t.is(stream.dropped, 7)
  await cluster.down('n1')
  const seen = await collect(stream, [])
  const sizes = seen.map((event) =>
    event.type === 'configuration' ? event.configuration.servers.length : 0,
  )
  t.deepEqual(sizes, [9, 10, 11])
})

test('a stream ends on abort, when its loop exits, and on shutdown', async (t) => {
  const cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  const stop = new AbortController()
  const aborted = collect(leader.observe(undefined, { signal: stop.signal }), [])
  stop.abort()
  t.deepEqual(await aborted, [])
  const exitedEarly = leader.observe(['configuration'])
  await cluster.settled(leader.addLearner('n2', 'nowhere'))
  for await (const { type } of exitedEarly) {
    t.is(type, 'configuration')
    break
  }
  await cluster.settled(leader.addLearner('n3', 'nowhere'))
  t.deepEqual(await collect(exitedEarly, []), [], 'the stream should have stopped collecting')
  const untilShutdown = collect(leader.observe(), [])
  const leadership = (async () => {
    let count = 0
    for await (const _ of leader.leadership()) count += 1
    return count
  })()
  await cluster[Symbol.asyncDispose]()
  await untilShutdown
  t.true((await leadership) >= 1)
  t.deepEqual(await collect(leader.observe(), []), [])
})

test('a fatal error is the last observation', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  const stream = leader.observe(['fatal'])
  const { logStore } = cluster.node('n1')
  if (logStore instanceof MemoryLogStore) logStore.failWith(new RaftError('STORAGE_FULL', 'full'))
  void errorCodeOf(leader.apply(bytes('x')))
  await cluster.clock.advance(100)
  const [last] = await collect(stream, [])
  t.true(last?.type === 'fatal' && last.error.code === 'STORAGE_FULL')
})

test('metrics are reported to the sink', async (t) => {
  const counters = new Map<string, number>()
  const gauges = new Map<string, number>()
  const timings: number[] = []
  await using cluster = await MemoryCluster.start(1, {
    metrics: {
      count: (name, value) => counters.set(name, (counters.get(name) ?? 0) + value),
      gauge: (name, value) => gauges.set(name, value),
      timing: (_name, seconds) => void timings.push(seconds),
    },
  })
  const leader = await cluster.leader()
  await cluster.apply(leader, ['abc', 'de'])
  await cluster.settled(leader.snapshot())
  t.is(counters.get('raft_log_write_bytes_total'), 5)
  t.true((counters.get('raft_log_writes_total') ?? 0) >= 2)
  t.is(counters.get('raft_leadership_won_total'), 1)
  t.is(counters.get('raft_snapshots_taken_total'), 1)
  t.is(gauges.get('raft_is_leader'), 1)
  t.is(gauges.get('raft_applied_index'), leader.appliedIndex)
  t.is(gauges.get('raft_snapshot_index'), leader.appliedIndex)
  t.is(gauges.get('raft_first_index'), leader.stats().firstIndex)
  t.is(timings.length, counters.get('raft_log_writes_total') ?? 0)
})

test('a metrics sink neither wakes an idle member nor is called by it', async (t) => {
  let calls = 0
  const record = (): void => void (calls += 1)
  const metrics = { count: record, gauge: record, timing: record }
  const countIdleTimers = async (options: { metrics?: typeof metrics }): Promise<number> => {
    await using cluster = await MemoryCluster.start(1, options)
    await cluster.leader()
    await cluster.clock.advance(10_000)
    calls = 0
    let timers = 0
    const after = cluster.clock.after.bind(cluster.clock)
    cluster.clock.after = (...timer) => {
      timers += 1
      return after(...timer)
    }
    await cluster.clock.advance(120_000)
    t.is(calls, 0)
    return timers
  }
  const withoutSink = await countIdleTimers({})
  t.true(withoutSink > 0)
  t.is(await countIdleTimers({ metrics }), withoutSink)
})

test('observers are notified of added and removed peers', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [removed = ''] = others(cluster, leader.id)
  const stream = leader.observe(['peerAdded', 'peerRemoved'])
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.settled(leader.demoteVoter(removed))
  await cluster.settled(leader.removeServer(removed))
  await leader.shutdown()
  const seen = await collect(stream, [])
  const ids = seen.map((event) =>
    'peer' in event && typeof event.peer === 'object' ? event.peer.id : '',
  )
  t.deepEqual(ids, ['n4', removed])
  t.deepEqual(
    seen.map(({ type }) => type),
    ['peerAdded', 'peerRemoved'],
  )
  cluster.node(leader.id).raft = undefined
})

test('the state machine learns the membership from the log, a snapshot or a restart', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: { trailingEntries: 0 } })
  const leader = await cluster.leader()
  const ids = (id: string): readonly string[] => cluster.node(id).machine.members
  t.deepEqual(ids(leader.id), ['n1', 'n2', 'n3'])
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.apply(leader, ['a'])
  t.deepEqual(ids(leader.id), ['n1', 'n2', 'n3', 'n4'])
  await cluster.settled(leader.snapshot())
  await cluster.settled(cluster.up('n4'))
  await cluster.converged()
  t.deepEqual(ids('n4'), ['n1', 'n2', 'n3', 'n4'], "from the leader's snapshot")
  await cluster.settled(cluster.raft('n4').snapshot())
  await cluster.down('n4')
  await cluster.settled(cluster.up('n4'))
  t.deepEqual(ids('n4'), ['n1', 'n2', 'n3', 'n4'], 'from its own snapshot')
})
