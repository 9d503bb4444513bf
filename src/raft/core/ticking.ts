/** Logical time: election timeouts, heartbeats, quorum checks. Source: etcd-io/raft `raft.go`. */
import { maybeLeaveJoint } from './log/applied.ts'
import { hup, informVoters, ownKind } from './roles/elections.ts'
import { NO_PEER } from './log/entry.ts'
import { responseTimeoutTicks, leaderTimeoutTicks, silentTicks } from './pace.ts'
import { needsNoBeat } from './roles/leader.ts'
import type { LeaderState, Raft } from './raft.ts'
import { step } from './step.ts'

/** One tick has passed. */
export function tick(raft: Raft): void {
  raft.now += 1
  raft.electionElapsed += 1
  if (raft.leader !== undefined) {
    tickLeader(raft, raft.leader)
    return
  }
  if (ticksLeft(raft) > 0) return
  if (raft.promotable) {
    raft.electionElapsed = 0
    hup(raft, ownKind(raft))
  } else if (raft.options.informVoters) {
    raft.electionElapsed = 0
    // Not heard for so long: it holds no lease any more, and must not seem to by the line above.
    raft.lead = NO_PEER
    informVoters(raft)
  }
}

/**
 * How much is left of the timeout drawn for this role, in proportion to what the lines demand: for
 * the next word of the leader's Raft, and for anything at all from a leader that is watched.
 */
function ticksLeft(raft: Raft): number {
  const { electionTimeout, electionElapsed, lead, options } = raft
  const drawn = (ticks: number): number => (electionTimeout * ticks) / options.electionTicks
  const forWord = drawn(leaderTimeoutTicks(raft)) - electionElapsed
  if (raft.paces.get(lead)?.watched === undefined) return forWord
  return Math.min(forWord, drawn(responseTimeoutTicks(raft, lead)) - silentTicks(raft, lead))
}

function tickLeader(raft: Raft, leader: LeaderState): void {
  const { electionTicks, heartbeatTicks, checkQuorum } = raft.options
  raft.heartbeatElapsed += 1
  if (raft.electionElapsed >= electionTicks) {
    raft.electionElapsed = 0
    if (checkQuorum) step(raft, local(raft, 'checkQuorum'))
    if (raft.leader === leader && isTransferLate(raft, leader)) {
      leader.transferee = NO_PEER
      maybeLeaveJoint(raft)
    }
  }
  if (raft.leader === leader && raft.heartbeatElapsed >= heartbeatTicks) {
    step(raft, local(raft, 'beat'))
    raft.heartbeatElapsed = 0
  }
}

function isTransferLate(raft: Raft, { transferee, transferSince }: LeaderState): boolean {
  return (
    transferee !== NO_PEER && raft.now - transferSince >= responseTimeoutTicks(raft, transferee)
  )
}

/** A message of a member to itself. */
function local(
  raft: Raft,
  type: 'beat' | 'checkQuorum',
): { type: 'beat' | 'checkQuorum'; from: number; to: number; term: 0 } {
  return { type, from: raft.id, to: raft.id, term: 0 }
}

/** Ticks that a leader without followers may rest: it has nobody to beat for. */
const ALONE_TICKS = 600

/** In how many of the next ticks nothing happens but that they pass. */
export function restTicks(raft: Raft): number {
  const { leader, options, tracker } = raft
  if (leader === undefined) return Math.max(0, Math.ceil(ticksLeft(raft)) - 1)
  if (tracker.entries().length === 1 && tracker.progress(raft.id) !== undefined) return ALONE_TICKS
  const toCheck = options.electionTicks - raft.electionElapsed
  const hasTime = needsNoBeat(raft, leader, raft.heartbeatElapsed + toCheck)
  const toBeat = hasTime ? toCheck : options.heartbeatTicks - raft.heartbeatElapsed
  return Math.max(0, Math.min(toBeat, toCheck) - 1)
}

/** So many ticks have passed, no more than `restTicks` allowed. */
export function rest(raft: Raft, ticks: number): void {
  raft.now += ticks
  raft.electionElapsed += ticks
  if (raft.leader !== undefined) raft.heartbeatElapsed += ticks
}
