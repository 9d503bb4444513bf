/**
 * Helpers for testing a single member. The test plays the other members by supplying their
 * responses.
 */
import { appendAck, voteResponse } from './core-messages.ts'
import { peerIds, TestMember } from './test-member.ts'

/** Creates member 1 of a group of `size`, as leader with its first entry committed. */
export function createLeader(size: number): TestMember {
  const member = new TestMember(1, { voters: peerIds(size) })
  winElection(member, size)
  commitEverything(member, size)
  return member
}

/** Makes a member win an election in a group of `size`. */
export function winElection(member: TestMember, size: number): void {
  member.core.campaign()
  member.drain()
  for (const id of peerIds(size).slice(1))
    if (member.role === 'candidate') member.receive(voteResponse(id, member.term, false))
}

/** Makes every other member acknowledge the leader's entire log. */
export function commitEverything(member: TestMember, size: number): void {
  for (const id of peerIds(size).slice(1))
    member.receive(appendAck(id, member.term, member.log.lastIndex()))
}
