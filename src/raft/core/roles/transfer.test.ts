/** Leadership transfer. */
import test from 'ava'
import { appendAck, change } from '../../testing/core-messages.ts'
import { SAFE, normalEntry, TestGroup, TestMember, TEST_TICKS } from '../../testing/test-member.ts'

const { electionTicks } = TEST_TICKS

test('leadership is transferred immediately and the old leader becomes a follower', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  leader.core.transferLeader(3)
  t.is(leader.core.propose([normalEntry()]), 'dropped')
  group.settle()
  t.deepEqual(group.leaders(), [3])
  t.is(leader.core.status().lead, 3)
  t.is(leader.core.status().transferee, 0)
})

test('the target catches up first, even when a follower requests the transfer', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  group.isolate(3)
  leader.core.propose([normalEntry('x')])
  group.settle()
  group.heal()
  group.member(2).core.transferLeader(3)
  group.tick(2)
  t.deepEqual(group.leaders(), [3])
  t.deepEqual(group.member(3).terms, [1, 1, 2])
})

test('a failed transfer is aborted after an election timeout', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  group.isolate(3)
  leader.core.transferLeader(3)
  group.settle()
  t.is(leader.core.propose([normalEntry()]), 'dropped')
  leader.tick(electionTicks)
  t.is(leader.core.propose([normalEntry()]), 'ok')
  t.is(leader.term, 1)
})

test('a transfer to a learner, a non-member or the leader itself is ignored', (t) => {
  const start = { voters: [1, 2], learners: [3] }
  const group = new TestGroup([1, 2, 3].map((id) => new TestMember(id, start)))
  const leader = group.elect(1)
  for (const to of [1, 3, 9]) leader.core.transferLeader(to)
  group.settle()
  t.is(leader.core.status().transferee, 0)
  t.is(leader.core.propose([normalEntry()]), 'ok')
})

test('a transfer ends when its target is removed', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  leader.core.proposeConfChange(change('r3'))
  leader.drain()
  group.isolate(3)
  leader.core.transferLeader(3)
  leader.receive(appendAck(2, 1, 2))
  t.deepEqual(leader.core.status().conf.voters, [1, 2])
  t.is(leader.core.status().transferee, 0)
})
