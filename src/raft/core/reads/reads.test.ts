/**
 * Linearizable reads: confirmed by heartbeats, served under a lease, or forwarded to the leader.
 */
import test from 'ava'
import { seededRandom } from '../../base/random.ts'
import { append, ofType, vote } from '../../testing/core-messages.ts'
import {
  SAFE,
  LEASE,
  normalEntry,
  TestGroup,
  TestMember,
  TEST_TICKS,
} from '../../testing/test-member.ts'

const { electionTicks } = TEST_TICKS

test('a read returns the commit index at request time, after a heartbeat round', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  leader.core.propose([normalEntry()])
  group.settle()
  leader.core.readIndex(7)
  t.deepEqual(leader.reads, [])
  group.settle()
  t.deepEqual(leader.reads, [{ index: 2, context: 7 }])
})

test("a read waits for the leader's first commit", (t) => {
  for (const size of [1, 3]) {
    const group = TestGroup.of(size)
    const leader = group.member(1)
    leader.core.campaign()
    group.shouldDrop = ({ type }) => type === 'app'
    if (size > 1) group.settle()
    else leader.core.advance(leader.core.ready())
    t.is(leader.role, 'leader')
    leader.core.readIndex(1)
    t.false(leader.core.hasReady() && leader.core.status().hard.commit > 0)
    if (size > 1) group.settle()
    t.deepEqual(leader.reads, [])
    group.heal()
    group.tick(2)
    t.deepEqual(leader.reads, [{ index: 1, context: 1 }])
  }
})

test('a leader that cannot confirm its leadership serves no reads', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  group.isolate(1)
  leader.core.readIndex(1)
  group.tick(3)
  t.deepEqual(leader.reads, [])
  group.heal()
  group.tick()
  t.is(leader.reads.length, 1)
})

test('a late response for one read does not confirm a later one', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  leader.core.readIndex(1)
  const [late] = group
    .member(2)
    .receive(ofType(leader.drain(), 'heartbeat')[0] ?? append({ term: 0 }))
  t.is(late?.type, 'heartbeatResp')
  leader.core.propose([normalEntry()])
  leader.core.readIndex(2)
  leader.drain()
  if (late !== undefined) leader.receive(late)
  t.deepEqual(
    leader.reads.map(({ context }) => context),
    [1],
  )
})

test('a follower forwards reads and ignores responses from before a restart', (t) => {
  const group = TestGroup.of(3)
  group.elect(1)
  const follower = group.member(2)
  follower.core.readIndex(42)
  const [request] = ofType(follower.drain(), 'readIndex')
  t.truthy(request)
  if (request !== undefined) group.member(1).core.step(request)
  const delivered = group.settle()
  t.deepEqual(follower.reads, [{ index: 1, context: 42 }])
  // After a restart, the follower's read IDs start at a different offset.
  const [old] = ofType(delivered, 'readIndexResp')
  const restarted = new TestMember(2, { voters: [1, 2, 3] }, { random: seededRandom(99) })
  restarted.receive(append({ from: 1, to: 2, term: 1 }))
  restarted.core.readIndex(42)
  restarted.drain()
  if (old !== undefined) restarted.receive(old)
  t.deepEqual(restarted.reads, [])
})

test('a lease serves reads without messages until it expires', (t) => {
  const group = TestGroup.of(3, LEASE)
  const leader = group.elect(1)
  group.tick(2)
  group.isolate(1)
  leader.core.readIndex(1)
  t.deepEqual(leader.drain(), [])
  t.deepEqual(leader.reads, [{ index: 1, context: 1 }])
  leader.tick(electionTicks - 2)
  leader.core.readIndex(2)
  leader.drain()
  t.is(leader.reads.length, 1)
})

test('a transfer ends the lease for the rest of the term, even if it fails', (t) => {
  const group = TestGroup.of(3, LEASE)
  const leader = group.elect(1)
  group.tick(2)
  group.shouldDrop = ({ type }) => type === 'timeoutNow'
  leader.core.transferLeader(2)
  group.tick(2 * electionTicks)
  t.is(leader.core.status().transferee, 0)
  t.is(leader.role, 'leader')
  group.isolate(1)
  leader.core.readIndex(1)
  leader.drain()
  t.deepEqual(leader.reads, [])
})

test('a restarted member honours a lease that it may have acknowledged', (t) => {
  const start = { voters: [1, 2, 3], hard: { term: 4 } }
  for (const [options, honoursLease] of [
    [LEASE, true],
    [SAFE, false],
  ] as const) {
    const member = new TestMember(2, start, options)
    member.core.step(vote({ term: 5, transfer: false }))
    t.is(member.term, honoursLease ? 4 : 5)
    member.core.campaign()
    t.is(member.role === 'follower', honoursLease)
    if (!honoursLease) continue
    member.tick(electionTicks)
    member.core.step(vote({ term: 5, transfer: false }))
    t.is(member.term, 5)
  }
})
