/**
 * Helpers for testing a single member. The test plays the other members by supplying their
 * responses.
 */
import { acceptance, voteResponse } from './core-messages.ts'
import { firstPeers, TestMember } from './test-member.ts'

/** Creates member 1 of a group of `size`, as leader with its first entry committed. */
export function leaderOf(size: number): TestMember {
  const member = new TestMember(1, { voters: firstPeers(size) })
  campaignTo(member, size)
  commitEverything(member, size)
  return member
}

/** Makes a member win an election in a group of `size`. */
export function campaignTo(member: TestMember, size: number): void {
  member.core.campaign()
  member.drain()
  for (const id of firstPeers(size).slice(1))
    if (member.role === 'candidate') member.receive(voteResponse(id, member.term, false))
}

/** Makes every other member acknowledge the leader's entire log. */
export function commitEverything(member: TestMember, size: number): void {
  for (const id of firstPeers(size).slice(1))
    member.receive(acceptance(id, member.term, member.log.lastIndex()))
}
