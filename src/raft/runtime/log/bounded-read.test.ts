import test from 'ava'
import { bytes, errorCodeOf, follower, others } from '../../testing/cluster-helpers.ts'
import { BOUNDED_READS_IDLE_MS, Freshness } from '../reads/freshness.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import type { Raft } from '../raft.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'

const BOUND_MS = 500

function readBounded(
  raft: Raft<number>,
  maxStalenessMs = BOUND_MS,
  timeoutMs?: number,
): Promise<number> {
  const wait = timeoutMs === undefined ? {} : { timeoutMs }
  return raft.read((index) => index, { consistency: 'bounded', maxStalenessMs, ...wait })
}

test('a bounded read fails until freshness is confirmed, then returns immediately', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  for (const raft of cluster.running) {
    t.is(
      await errorCodeOf(readBounded(raft)),
      'UNAVAILABLE',
      'no read index has been requested yet',
    )
    await cluster.clock.advance(100)
    t.is(
      await readBounded(raft),
      raft.appliedIndex,
      'the failed read should have requested a read index',
    )
  }
})

test('a bounded read with a timeout waits for freshness to be confirmed', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { index } = await cluster.settled(leader.apply(bytes('a')))
  for (const raft of cluster.running) {
    t.true((await cluster.settled(readBounded(raft, BOUND_MS, 1000))) >= index)
  }
})

test('freshness is renewed while bounded reads continue, and not when idle', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const reader = follower(cluster, leader)
  await cluster.settled(readBounded(reader, BOUND_MS, 1000))
  for (let turn = 0; turn < 40; turn += 1) {
    await cluster.clock.advance(BOUND_MS / 2)
    await t.notThrowsAsync(readBounded(reader), `turn ${turn}`)
  }
  await cluster.clock.advance(BOUNDED_READS_IDLE_MS + 2 * BOUND_MS)
  t.is(await errorCodeOf(readBounded(reader)), 'UNAVAILABLE')
})

test('a partitioned member serves bounded reads only until the bound expires', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const reader = follower(cluster, leader)
  await cluster.settled(readBounded(reader, BOUND_MS, 1000))
  cluster.network.cut([reader.id], others(cluster, reader.id))
  await cluster.apply(leader, ['unseen'])
  await t.notThrowsAsync(readBounded(reader))
  await cluster.clock.advance(BOUND_MS + 1)
  t.is(await errorCodeOf(readBounded(reader)), 'UNAVAILABLE')
  t.is(await errorCodeOf(cluster.settled(readBounded(reader, BOUND_MS, 700))), 'TIMED_OUT')
  cluster.network.heal()
  await cluster.settled(readBounded(reader, BOUND_MS, 10_000))
  t.deepEqual(cluster.commands(reader.id), ['unseen'])
})

test('a leader whose heartbeats go unanswered cannot serve bounded reads either', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(readBounded(leader, BOUND_MS, 1000))
  for (const id of others(cluster, leader.id)) await cluster.down(id)
  await cluster.clock.advance(BOUND_MS + 1)
  t.is(leader.role, 'leader')
  t.is(await errorCodeOf(readBounded(leader)), 'UNAVAILABLE')
})

test('a leader with a lease serves bounded reads locally', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: { leaseReads: true } })
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.clock.advance(300)
  await t.notThrowsAsync(readBounded(leader))
})

test('the staleness bound is required and must be positive', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const raft = await cluster.leader()
  for (const bound of [0, -1, Number.NaN]) {
    t.is(await errorCodeOf(readBounded(raft, bound)), 'INVALID_ARGUMENT')
  }
  t.is(
    await errorCodeOf(raft.read((index) => index, { consistency: 'bounded' })),
    'INVALID_ARGUMENT',
  )
})

test("once a read index is applied, the state's age counts from when it was requested", async (t) => {
  const clock = new SimulatedClock()
  const freshness = new Freshness(clock)
  const startMs = clock.monotonicMs()
  t.is(freshness.ageMs(100), Number.POSITIVE_INFINITY)
  await clock.advance(50)
  freshness.record(startMs, 7)
  t.is(freshness.ageMs(6), Number.POSITIVE_INFINITY, 'not applied yet')
  t.is(freshness.ageMs(7), 50, 'the age should include the response time')
  freshness.record(startMs + 40, 9)
  freshness.record(startMs + 10, 8)
  t.is(freshness.ageMs(8), 40)
  freshness.record(startMs + 20, 9)
  t.is(freshness.ageMs(9), 10, 'a late response to an older request should not increase the age')
  freshness.record(startMs + 45, 12)
  freshness.record(startMs + 48, 11)
  t.is(freshness.ageMs(11), 2, 'a later request with a lower index should count')
})
