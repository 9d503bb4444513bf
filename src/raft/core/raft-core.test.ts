/** Guarantees that the core makes beyond those in the Raft paper. */
import test from 'ava'
import { appendAck, append, ofType, vote } from '../testing/core-messages.ts'
import {
  LEASE,
  SAFE,
  entry,
  normalEntry,
  TestGroup,
  TestMember,
  TEST_TICKS,
} from '../testing/test-member.ts'
import type { Term } from './log/entry.ts'
import type { Message } from './message.ts'

const { electionTicks } = TEST_TICKS

test('a partitioned member rejoins without disrupting the leader', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  group.isolate(3)
  group.tick(10 * electionTicks)
  t.is(group.member(3).role, 'preCandidate')
  group.heal()
  group.tick(3 * electionTicks)
  t.deepEqual(group.leaders(), [1])
  t.is(leader.term, 1)
  t.is(group.member(3).term, 1)
})

test('a leader that reaches only a bridge node yields to the connected majority', (t) => {
  const group = TestGroup.of(5, SAFE)
  group.elect(1)
  group.shouldDrop = ({ from, to }) => (from === 1 && to > 2) || (to === 1 && from > 2)
  group.tick(6 * electionTicks)
  const [leader] = group.leaders().filter((id) => id !== 1)
  t.truthy(leader)
  const member = group.member(leader ?? 0)
  member.core.propose([normalEntry('on')])
  group.settle()
  t.deepEqual(member.applied.at(-1)?.data, normalEntry('on').data)
})

test('a leader without a quorum steps down', (t) => {
  const group = TestGroup.of(3, SAFE)
  group.elect(1)
  group.isolate(1)
  group.tick(2 * electionTicks)
  t.not(group.member(1).role, 'leader')
})

test('a member with a live leader ignores candidates, except during a transfer', (t) => {
  const group = TestGroup.of(3, SAFE)
  group.elect(1)
  const voter = group.member(2)
  voter.core.step(vote({ term: 5, transfer: false }))
  t.is(voter.term, 1)
  voter.core.step(vote({ term: 5, transfer: true }))
  t.is(voter.term, 5)
  t.deepEqual(ofType(voter.drain(), 'voteResp')[0]?.reject, false)
})

test('a vote survives stepping down within the same term', (t) => {
  const member = new TestMember(1, { voters: [1, 2, 3] })
  member.core.campaign()
  member.drain()
  member.receive(append({ term: 1 }))
  t.is(member.role, 'follower')
  const request: Message = { ...vote({ term: 1, transfer: false }), to: 1 }
  t.true(ofType(member.receive(request), 'voteResp')[0]?.reject)
})

test('in-flight appends to a follower are limited by count and by bytes', (t) => {
  const sizes = { maxBytesPerMessage: 30, maxInflightBytes: 60 }
  for (const [options, sent] of [
    [{ maxInflightMessages: 3 }, 3],
    [{ ...sizes, maxInflightMessages: 100 }, 2],
  ] as const) {
    const group = TestGroup.of(3, options)
    const leader = group.elect(1)
    for (let i = 0; i < 10; i += 1) leader.core.propose([normalEntry('x'.repeat(30))])
    const first = ofType(leader.drain(), 'app').filter(({ to }) => to === 2)
    t.is(first.length, sent)
    t.true(leader.core.progress().get(2)?.paused)
    // An acknowledgement opens the window again.
    const more = leader.receive(appendAck(2, 1, first[0]?.entries.at(-1)?.index ?? 0))
    t.is(ofType(more, 'app').filter(({ entries }) => entries.length > 0).length, 1)
  }
})

test('a follower whose in-flight appends were lost catches up after a heartbeat', (t) => {
  const group = TestGroup.of(3, { maxInflightMessages: 2 })
  const leader = group.elect(1)
  group.isolate(3)
  for (let i = 0; i < 5; i += 1) leader.core.propose([normalEntry()])
  group.settle()
  group.heal()
  group.tick(2)
  t.deepEqual(group.member(3).terms, leader.terms)
})

test('proposals are dropped while too many bytes are uncommitted', (t) => {
  const group = TestGroup.of(3, { maxUncommittedBytes: 100 })
  const leader = group.elect(1)
  const big = [normalEntry('x'.repeat(200))]
  t.is(leader.core.propose(big), 'ok')
  t.is(leader.core.propose(big), 'dropped')
  t.is(leader.core.propose([normalEntry()]), 'ok')
  group.settle()
  t.is(leader.core.propose(big), 'ok')
})

test('a follower commits no entry that the leader has not confirmed', (t) => {
  const follower = new TestMember(1, { voters: [1, 2, 3], terms: [1, 1, 1] })
  follower.receive(append({ term: 2, index: 1, logTerm: 1, commit: 3 }))
  t.is(follower.commit, 1)
  follower.receive(append({ term: 2, index: 1, logTerm: 1, entries: [entry(2, 1)], commit: 3 }))
  t.is(follower.commit, 2)
})

test('a long divergent tail costs one rejection per term, not one per entry', (t) => {
  const voters = [1, 2, 3]
  const tail = (term: Term): Term[] => Array.from({ length: 500 }, () => term)
  const leader = new TestMember(1, { voters, terms: [1, ...tail(3)] })
  const follower = new TestMember(2, { voters, terms: [1, ...tail(2)], hard: { term: 3 } })
  const group = new TestGroup([leader, follower, new TestMember(3, { voters })])
  leader.core.campaign()
  const delivered = group.settle()
  t.deepEqual(follower.terms, leader.terms)
  t.true(ofType(delivered, 'appResp').filter(({ reject }) => reject).length <= 3)
})

test('entries that are temporarily unavailable are sent after the next heartbeat', (t) => {
  const group = TestGroup.of(3)
  const leader = group.elect(1)
  group.isolate(2, 3)
  leader.core.propose([normalEntry('late')])
  group.settle()
  const entries = leader.log.entries.bind(leader.log)
  leader.core.reportUnreachable(2)
  leader.log.entries = () => 'unavailable' as never
  group.heal()
  group.shouldDrop = ({ to, from }) => to === 3 || from === 3
  group.tick()
  t.is(group.member(2).log.lastIndex(), 1)
  leader.log.entries = entries
  group.tick()
  t.is(group.member(2).log.lastIndex(), 2)
})

test('the same seed and input produce the same output', (t) => {
  const run = (): unknown => {
    const group = TestGroup.of(5, SAFE)
    group.tick(30)
    for (const { core } of group.members.values()) core.propose([normalEntry('x')])
    return [group.settle(), [...group.members.values()].map(({ core }) => core.status())]
  }
  t.deepEqual(run(), run())
})

test('a follower forwards proposals unless forwarding is disabled', (t) => {
  for (const disableProposalForwarding of [false, true]) {
    const group = TestGroup.of(3, { disableProposalForwarding })
    const leader = group.elect(1)
    const result = group.member(2).core.propose([normalEntry('x')])
    group.settle()
    t.is(result, disableProposalForwarding ? 'dropped' : 'ok')
    t.is(leader.applied.length, disableProposalForwarding ? 1 : 2)
  }
})

test('local messages from the network and responses from non-members are rejected', (t) => {
  const { core } = TestGroup.of(3).elect(1)
  for (const type of ['hup', 'beat', 'checkQuorum', 'unreachable', 'forgetLeader'] as const)
    t.is(core.step({ type, from: 2, to: 1, term: 0 }), 'localMessage')
  t.is(core.step(appendAck(9, 1, 1)), 'peerNotFound')
})

test('a follower that forgets its leader can vote immediately, except with leases', (t) => {
  for (const [options, forgets] of [
    [SAFE, true],
    [LEASE, false],
  ] as const) {
    const group = TestGroup.of(3, options)
    group.elect(1)
    const follower = group.member(2)
    follower.core.forgetLeader()
    t.is(follower.core.status().lead === 0, forgets)
    follower.core.step(vote({ term: 5, transfer: false }))
    t.is(follower.term === 5, forgets)
  }
})
