/** One test for each rule in the Raft paper about terms and elections (§5.1 and §5.2). */
import test from 'ava'
import { seededRandom } from '../../base/random.ts'
import { append, ofType, voteRequest, voteResponse } from '../../testing/core-messages.ts'
import { createLeader } from '../../testing/scripted-group.ts'
import { entry, peerIds, TestMember, TEST_TICKS } from '../../testing/test-member.ts'

const { electionTicks, heartbeatTicks } = TEST_TICKS

const ROLES = ['follower', 'candidate', 'leader'] as const

function memberAs(role: (typeof ROLES)[number]): TestMember {
  const member = new TestMember(1, { voters: [1, 2, 3], hard: { term: 1 } })
  if (role === 'follower') member.receive(append({ term: 1 }))
  else member.core.campaign()
  member.drain()
  if (role === 'leader') member.receive(voteResponse(2, member.term, false))
  return member
}

for (const role of ROLES) {
  test(`§5.1: a ${role} that sees a higher term adopts it and becomes a follower`, (t) => {
    const member = memberAs(role)
    t.is(member.role, role)
    const term = member.term + 1
    member.receive(append({ term }))
    t.is(member.term, term)
    t.is(member.role, 'follower')
  })
}

test('§5.1: a request from an earlier term is ignored', (t) => {
  const member = new TestMember(1, { voters: [1, 2, 3], hard: { term: 2 } })
  const sent = member.receive(append({ term: 1, entries: [entry(1, 1)] }))
  t.deepEqual(sent, [])
  t.deepEqual(member.terms, [])
  t.is(member.term, 2)
})

test('§5.2: a member starts as a follower', (t) => {
  t.is(new TestMember(1, { voters: [1, 2, 3] }).role, 'follower')
})

test('§5.2: a leader sends empty heartbeats to all others every interval', (t) => {
  const leader = createLeader(3)
  leader.tick(heartbeatTicks)
  const heartbeats = leader.drain()
  t.deepEqual(
    heartbeats.map(({ type, to }) => [type, to]),
    [
      ['heartbeat', 2],
      ['heartbeat', 3],
    ],
  )
  t.false('entries' in (heartbeats[0] ?? {}))
})

for (const role of ['follower', 'candidate'] as const) {
  test(`§5.2: a ${role} campaigns after an election timeout without a leader`, (t) => {
    const member = memberAs(role)
    const term = member.term + 1
    for (let i = 0; i < 2 * electionTicks && member.term < term; i += 1) member.tick()
    t.is(member.term, term)
    t.is(member.role, 'candidate')
    const requests = ofType(member.drain(), 'vote')
    t.deepEqual(
      requests.map(({ to, term: requestTerm }) => [to, requestTerm]),
      [
        [2, term],
        [3, term],
      ],
    )
    t.is(member.log.initialState().hard.vote, 1)
  })
}

const ELECTIONS = [
  { size: 1, votes: {}, role: 'leader' },
  { size: 3, votes: { 2: true, 3: true }, role: 'leader' },
  { size: 3, votes: { 2: true }, role: 'leader' },
  { size: 5, votes: { 2: true, 3: true, 4: true, 5: true }, role: 'leader' },
  { size: 5, votes: { 2: true, 3: true, 4: true }, role: 'leader' },
  { size: 5, votes: { 2: true, 3: true }, role: 'leader' },
  { size: 3, votes: { 2: false, 3: false }, role: 'follower' },
  { size: 5, votes: { 2: false, 3: false, 4: false, 5: false }, role: 'follower' },
  { size: 5, votes: { 2: true, 3: false, 4: false, 5: false }, role: 'follower' },
  { size: 3, votes: {}, role: 'candidate' },
  { size: 5, votes: { 2: true }, role: 'candidate' },
  { size: 5, votes: { 2: false, 3: false }, role: 'candidate' },
  { size: 5, votes: {}, role: 'candidate' },
]

test('§5.2: an election is won by a majority, lost by a majority, or undecided', (t) => {
  for (const { size, votes, role } of ELECTIONS) {
    const member = new TestMember(1, { voters: peerIds(size) })
    member.core.campaign()
    member.drain()
    for (const [id, granted] of Object.entries(votes))
      member.receive(voteResponse(Number(id), member.term, !granted))
    t.is(member.role, role, `${size}: ${JSON.stringify(votes)}`)
    t.is(member.term, 1)
  }
})

test('§5.2: a member votes for the first candidate in a term, and only for that one', (t) => {
  const rows = [
    { vote: 0, candidate: 2, refused: false },
    { vote: 0, candidate: 3, refused: false },
    { vote: 2, candidate: 2, refused: false },
    { vote: 3, candidate: 3, refused: false },
    { vote: 2, candidate: 3, refused: true },
    { vote: 3, candidate: 2, refused: true },
  ]
  for (const { vote, candidate, refused: rejected } of rows) {
    const member = new TestMember(1, { voters: [1, 2, 3], hard: { term: 1, vote } })
    const [response] = ofType(member.receive(voteRequest(candidate, 1)), 'voteResp')
    t.like(response, { to: candidate, term: 1, reject: rejected })
  }
})

test('§5.2: a candidate follows a leader of the same or a later term', (t) => {
  for (const termOffset of [0, 1]) {
    const member = memberAs('candidate')
    const term = member.term + termOffset
    member.receive(append({ term }))
    t.is(member.role, 'follower')
    t.is(member.term, term)
    t.is(member.core.status().lead, 2)
  }
})

/** Returns the distinct election timeouts, in ticks, seen in a three-member group. */
function observedTimeouts(role: 'follower' | 'candidate', rounds: number): Set<number> {
  const member = new TestMember(1, { voters: [1, 2, 3] }, { random: seededRandom(7) })
  const seen = new Set<number>()
  for (let round = 0; round < rounds; round += 1) {
    if (role === 'follower') member.receive(append({ term: member.term + 1 }))
    else if (member.role !== 'candidate') member.core.campaign()
    const { term } = member
    let ticks = 0
    while (member.term === term) {
      member.tick()
      ticks += 1
    }
    member.drain()
    seen.add(ticks)
  }
  return seen
}

for (const role of ['follower', 'candidate'] as const) {
  test(`§5.2: a ${role}'s election timeout takes every value in [T, 2T)`, (t) => {
    const seen = [...observedTimeouts(role, 50 * electionTicks)].toSorted((a, b) => a - b)
    t.deepEqual(
      seen,
      Array.from({ length: electionTicks }, (_, i) => electionTicks + i),
    )
  })

  test(`§5.2: five ${role}s rarely campaign in the same tick`, (t) => {
    const random = seededRandom(11)
    const voters = peerIds(5)
    const rounds = 300
    let conflicts = 0
    for (let round = 0; round < rounds; round += 1) {
      const members = voters.map((id) => new TestMember(id, { voters }, { random }))
      if (role === 'candidate') for (const { core } of members) core.campaign()
      const before = members.map(({ term }) => term)
      let started = 0
      while (started === 0) {
        for (const member of members) member.tick()
        started = members.filter(({ term }, position) => term > (before[position] ?? 0)).length
      }
      if (started > 1) conflicts += 1
    }
    t.true(conflicts / rounds <= 0.3, `${conflicts} of ${rounds}`)
  })
}
