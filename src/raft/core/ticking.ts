/** Logical time: election timeouts, heartbeats, quorum checks. Source: etcd-io/raft `raft.go`. */
import { maybeLeaveJoint } from './log/applied.ts'
import { hup, informVoters, defaultCampaignKind } from './roles/elections.ts'
import { NO_PEER } from './log/entry.ts'
import { isLinkIdle, responseTimeoutTicks, leaderTimeoutTicks, silentTicks } from './peer-timing.ts'
import { countSilence, ticksUntilAnyHeartbeat, ticksWithAllActive } from './roles/leader.ts'
import type { LeaderState, Raft } from './raft.ts'
import { step } from './step.ts'

/** Advances the logical clock by one tick. */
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
    hup(raft, defaultCampaignKind(raft))
  } else if (raft.options.informVoters) {
    raft.electionElapsed = 0
    // The leader's lease has expired. Forget the leader, or resetting `electionElapsed` above would
    // appear to renew the lease.
    raft.lead = NO_PEER
    if (shouldInform(raft)) informVoters(raft)
  }
}

/** About this many members inform the voters per election timeout, however large the group is. */
const INFORMERS_MAX = 8

/** If hundreds of learners all informed the voters, they would hold up the election. */
function shouldInform({ tracker, options }: Raft): boolean {
  const groups = Math.ceil(tracker.entries().length / INFORMERS_MAX)
  return groups <= 1 || options.random.integer(groups) === 0
}

/**
 * Returns the ticks left until the election timeout. The randomised timeout is scaled up for slow
 * links. It limits the wait for the leader's next Raft message and, if the link to the leader is
 * monitored and not idle, also the wait for any traffic from the leader.
 */
function ticksLeft(raft: Raft): number {
  const { electionTimeout, electionElapsed, lead, options } = raft
  const scaled = (ticks: number): number => (electionTimeout * ticks) / options.electionTicks
  const untilMessageDue = scaled(leaderTimeoutTicks(raft)) - electionElapsed
  const isMonitored = raft.peerTimings.get(lead)?.watched !== undefined
  if (!isMonitored || isLinkIdle(raft, lead)) return untilMessageDue
  return Math.min(
    untilMessageDue,
    scaled(responseTimeoutTicks(raft, lead)) - silentTicks(raft, lead),
  )
}

function tickLeader(raft: Raft, leader: LeaderState): void {
  const { electionTicks, heartbeatTicks, checkQuorum } = raft.options
  raft.heartbeatElapsed += 1
  if (raft.electionElapsed >= electionTicks) {
    raft.electionElapsed = 0
    if (checkQuorum) step(raft, localMessage(raft, 'checkQuorum'))
    if (raft.leader === leader && hasTransferTimedOut(raft, leader)) {
      leader.transferee = NO_PEER
      maybeLeaveJoint(raft)
    }
  }
  if (raft.leader === leader && raft.heartbeatElapsed >= heartbeatTicks) {
    step(raft, localMessage(raft, 'beat'))
    raft.heartbeatElapsed = 0
  }
}

function hasTransferTimedOut(raft: Raft, { transferee, transferSince }: LeaderState): boolean {
  return (
    transferee !== NO_PEER && raft.now - transferSince >= responseTimeoutTicks(raft, transferee)
  )
}

/** Builds a self-addressed message. */
function localMessage(
  raft: Raft,
  type: 'beat' | 'checkQuorum',
): { type: 'beat' | 'checkQuorum'; from: number; to: number; term: 0 } {
  return { type, from: raft.id, to: raft.id, term: 0 }
}

/** How long a leader with no followers may idle, since it has no heartbeats to send. */
const SOLE_MEMBER_IDLE_TICKS = 600

/** Returns the number of upcoming ticks that will trigger nothing. */
export function idleTicks(raft: Raft): number {
  const { leader, options, tracker } = raft
  if (leader === undefined) return Math.max(0, Math.ceil(ticksLeft(raft)) - 1)
  if (tracker.entries().length === 1 && tracker.progress(raft.id) !== undefined)
    return SOLE_MEMBER_IDLE_TICKS
  const untilCheck = Math.max(
    options.electionTicks - raft.electionElapsed,
    ticksWithAllActive(raft, leader),
  )
  const untilHeartbeat = Math.max(
    options.heartbeatTicks - raft.heartbeatElapsed,
    ticksUntilAnyHeartbeat(raft, leader),
  )
  return Math.max(0, Math.min(untilHeartbeat, untilCheck) - 1)
}

/** Advances the logical clock by `ticks`, which must not exceed `idleTicks`. */
export function skipTicks(raft: Raft, ticks: number): void {
  raft.now += ticks
  raft.electionElapsed += ticks
  if (raft.leader === undefined) return
  raft.heartbeatElapsed += ticks
  // The skipped quorum checks would have passed, but they also count the members' silence.
  const sinceCheck = raft.electionElapsed % raft.options.electionTicks
  const checkedTicks = raft.electionElapsed - sinceCheck
  raft.electionElapsed = sinceCheck
  if (checkedTicks > 0 && raft.options.checkQuorum) countSilence(raft, checkedTicks)
}
