/**
 * Message handling for leaders. Source: Raft §5.3; follows the semantics of etcd-io/raft `raft.go`
 * (`stepLeader`).
 */
import { assert } from '../../base/assert.ts'
import { validateConfChanges } from '../membership/conf-changes.ts'
import { NO_PEER, type PeerId } from '../log/entry.ts'
import {
  isOneOf,
  type AppendResponse,
  type HeartbeatResponse,
  type Message,
  type MessageOf,
  type ProposedEntry,
} from '../message.ts'
import { isSilent, isLinkIdle, allowedSilenceTicks } from '../peer-timing.ts'
import type { Progress } from '../membership/progress.ts'
import type { LeaderState, Raft } from '../raft.ts'
import {
  respondToConfirmedReads,
  onReadIndex,
  heartbeatRound,
  serveEarlyReads,
} from '../reads/read-requests.ts'
import {
  appendEntries,
  broadcastAppend,
  broadcastHeartbeat,
  broadcastProposals,
  maybeCommit,
  maybeSendEntries,
  sendAppend,
} from './replication.ts'
import type { StepResult } from '../step-result.ts'
import { maybeFinishTransfer, startTransfer } from './transfer.ts'

/** Matches messages from or about a particular member. */
const isMemberMessage = isOneOf([
  'appResp',
  'heartbeatResp',
  'snapStatus',
  'transferLeader',
  'unreachable',
])

/** Matches the leader's messages to itself, and client requests. */
const isLeaderRequest = isOneOf(['beat', 'checkQuorum', 'prop', 'readIndex'])

/** Handles a message of the current term. Messages meant for other roles are ignored. */
export function stepLeader(raft: Raft, leader: LeaderState, message: Message): StepResult {
  if (isMemberMessage(message)) onMemberMessage(raft, leader, message)
  if (!isLeaderRequest(message)) return 'ok'
  switch (message.type) {
    case 'beat':
      sendHeartbeats(raft, leader)
      return 'ok'
    case 'checkQuorum':
      checkQuorum(raft)
      return 'ok'
    case 'prop':
      return propose(raft, leader, message.entries)
    case 'readIndex':
      onReadIndex(raft, leader, message)
      return 'ok'
    default:
      return message satisfies never
  }
}

type MemberMessage = MessageOf<
  'appResp' | 'heartbeatResp' | 'snapStatus' | 'transferLeader' | 'unreachable'
>

function onMemberMessage(raft: Raft, leader: LeaderState, message: MemberMessage): void {
  const { from } = message
  const progress = raft.tracker.progress(from)
  if (progress === undefined) {
    raft.emit({ type: 'noProgress', peer: from })
    return
  }
  switch (message.type) {
    case 'appResp':
      progress.markActive()
      if (message.reject) onRejection(raft, message, progress)
      else onAcceptance(raft, leader, { message, progress })
      break
    case 'heartbeatResp':
      onHeartbeatResponse(raft, leader, { message, progress })
      break
    case 'snapStatus':
      onSnapshotStatus(raft, from, { ok: !message.reject, progress })
      break
    case 'transferLeader':
      startTransfer(raft, leader, { to: from, progress })
      break
    case 'unreachable':
      // The in-flight messages were probably lost.
      if (progress.mode === 'replicate') progress.becomeProbe()
      emitProgress(raft, 'peerUnreachable', from)
      break
    default:
      message satisfies never
  }
}

/** Sends a heartbeat to every member that needs one. */
function sendHeartbeats(raft: Raft, leader: LeaderState): void {
  const elapsed = Math.max(raft.options.heartbeatTicks, raft.heartbeatElapsed)
  const toLearners = learnersAreDue(raft, leader, elapsed)
  broadcastHeartbeat(raft, heartbeatRound(raft, leader), (peer, progress) => {
    progress.ticksSinceHeartbeat += elapsed
    if (progress.isLearner && !toLearners) return false
    if (ticksUntilHeartbeat(raft, leader, { peer, progress, elapsed: 0 }) > 0) return false
    progress.ticksSinceHeartbeat = 0
    return true
  })
}

/**
 * Returns how long the heartbeat to `peer` can wait, `elapsed` ticks after the last round. It can
 * wait only if the link has a longer heartbeat interval, no reads are pending, and the member is up
 * to date. Such heartbeats are due at multiples of their interval, so that one round serves all
 * the members that have the same interval.
 */
function ticksUntilHeartbeat(
  raft: Raft,
  leader: LeaderState,
  member: { readonly peer: PeerId; readonly progress: Progress; readonly elapsed: number },
): number {
  const { peer, progress, elapsed } = member
  const intervalTicks = raft.peerTimings.get(peer)?.idleHeartbeatTicks ?? 0
  const isBehind = progress.match < raft.log.lastIndex || progress.mode !== 'replicate'
  if (intervalTicks === 0 || isBehind || leader.reads.pendingRound !== 0) return 0
  const sinceDue = raft.now % intervalTicks
  return progress.ticksSinceHeartbeat + elapsed > sinceDue ? 0 : intervalTicks - sinceDue
}

/** Returns the number of ticks until any member needs a heartbeat, if the group stays idle. */
export function ticksUntilAnyHeartbeat(raft: Raft, leader: LeaderState): number {
  if (raft.peerTimings.size === 0 || raft.options.readOnly === 'lease') return 0
  return minimumOverPeers(raft, (peer, progress) =>
    ticksUntilHeartbeat(raft, leader, { peer, progress, elapsed: raft.heartbeatElapsed }),
  )
}

/** Reports whether this round of heartbeats includes the learners. */
function learnersAreDue(raft: Raft, leader: LeaderState, elapsed: number): boolean {
  leader.learnersElapsed += elapsed
  if (leader.learnersElapsed < raft.options.learnerHeartbeatTicks) return false
  leader.learnersElapsed = 0
  return true
}

/** Appends proposals and replicates them. */
export function propose(
  raft: Raft,
  leader: LeaderState,
  proposals: readonly ProposedEntry[],
): StepResult {
  assert(proposals.length > 0, 'a proposal must have entries')
  const removed = raft.tracker.progress(raft.id) === undefined
  if (removed || leader.transferee !== NO_PEER) {
    const reason = removed ? 'removed' : 'transfer'
    raft.emit({ type: 'proposalDropped', reason, peer: leader.transferee, term: raft.term })
    return 'dropped'
  }
  const { admitted, refused } = validateConfChanges(raft, leader, proposals)
  if (!appendEntries(raft, leader, admitted)) return 'dropped'
  broadcastProposals(raft)
  return refused ? 'refused' : 'ok'
}

/**
 * Steps down if the active members no longer form a quorum (see the bug family
 * `partial-partition`).
 */
function checkQuorum(raft: Raft): void {
  for (const [id, progress] of raft.tracker.entries()) {
    if (isSilent(raft, id)) progress.recentActive = false
  }
  if (!raft.tracker.quorumActive()) {
    raft.emit({ type: 'quorumLost', term: raft.term })
    raft.becomeFollower(raft.term, NO_PEER)
  }
  countSilence(raft, raft.options.electionTicks)
}

/** Adds `ticks` to the time for which the other members have sent no Raft message. */
export function countSilence(raft: Raft, ticks: number): void {
  for (const [id, progress] of raft.tracker.entries()) {
    if (id === raft.id) continue
    progress.silentTicks += ticks
    progress.recentActive = progress.silentTicks < allowedSilenceTicks(raft, id)
  }
}

/** Returns the number of ticks in which every quorum check will find all members active. */
export function ticksWithAllActive(raft: Raft, leader: LeaderState): number {
  if (leader.transferee !== NO_PEER) return 0
  return minimumOverPeers(raft, (peer, { recentActive, silentTicks }) => {
    if (!recentActive || !isLinkIdle(raft, peer)) return 0
    return allowedSilenceTicks(raft, peer) - silentTicks - raft.options.electionTicks
  })
}

function minimumOverPeers(
  raft: Raft,
  ticksOf: (peer: PeerId, progress: Progress) => number,
): number {
  let minimum = Number.POSITIVE_INFINITY
  for (const [peer, progress] of raft.tracker.entries()) {
    if (peer !== raft.id) minimum = Math.min(minimum, ticksOf(peer, progress))
    if (minimum <= 0) return 0
  }
  return minimum
}

/**
 * Handles a rejected append, which means that the follower lacks the preceding entry. Backs off, by
 * whole terms if possible.
 */
function onRejection(raft: Raft, message: AppendResponse, progress: Progress): void {
  const { from, index, rejectHint, logTerm } = message
  raft.emit({ type: 'appendRefusal', from, index, hint: { index: rejectHint, term: logTerm } })
  const probe = logTerm > 0 ? raft.log.findConflictByTerm(rejectHint, logTerm).index : rejectHint
  if (!progress.maybeDecrease(index, probe)) return
  emitProgress(raft, 'progressDecreased', from)
  if (progress.mode === 'replicate') progress.becomeProbe()
  sendAppend(raft, from, progress)
}

/** Handles the acknowledgement that a member, possibly the leader, has persisted up to `index`. */
function onAcceptance(
  raft: Raft,
  leader: LeaderState,
  { message, progress }: { readonly message: AppendResponse; readonly progress: Progress },
): void {
  const { from, index } = message
  const advanced = progress.maybeUpdate(index)
  if (!advanced && !(progress.match === index && progress.mode === 'probe')) return
  advanceMode(raft, message, progress)
  if (maybeCommit(raft)) {
    serveEarlyReads(raft, leader)
    broadcastAppend(raft)
  } else if (from !== raft.id && progress.canBumpCommit(raft.log.committed)) {
    sendAppend(raft, from, progress)
  }
  if (from !== raft.id) {
    while (maybeSendEntries(raft, from, progress));
  }
  maybeFinishTransfer(raft, leader, from)
}

/** Moves a member to `replicate` after an accepted append, or frees its in-flight window. */
function advanceMode(raft: Raft, { from, index }: AppendResponse, progress: Progress): void {
  switch (progress.mode) {
    case 'probe':
      progress.becomeReplicate()
      break
    case 'snapshot':
      // Whichever snapshot the member installed, resume replication if the log still has all the
      // entries after it.
      if (progress.match + 1 >= raft.log.firstIndex) {
        emitProgress(raft, 'snapshotAcknowledged', from)
        progress.becomeProbe()
        progress.becomeReplicate()
      }
      break
    case 'replicate':
      progress.inflights.freeTo(index)
      break
    default:
      progress.mode satisfies never
  }
}

function onHeartbeatResponse(
  raft: Raft,
  leader: LeaderState,
  { message, progress }: { readonly message: HeartbeatResponse; readonly progress: Progress },
): void {
  const { from, context } = message
  progress.markActive()
  progress.flowPaused = false
  if (progress.match < raft.log.lastIndex || progress.mode === 'probe')
    sendAppend(raft, from, progress)
  if (context === 0) return
  leader.reads.acknowledge(from, context)
  respondToConfirmedReads(raft, leader)
}

/**
 * Returns to probing. Sending stays paused until the member responds or, if the transfer failed,
 * until the next heartbeat.
 */
function onSnapshotStatus(
  raft: Raft,
  peer: PeerId,
  { ok, progress }: { readonly ok: boolean; readonly progress: Progress },
): void {
  if (progress.mode !== 'snapshot') return
  if (!ok) progress.pendingSnapshot = 0
  progress.becomeProbe()
  raft.emit({ type: 'snapshotReported', peer, ok, progress: progress.status() })
  progress.flowPaused = true
}

function emitProgress(
  raft: Raft,
  type: 'progressDecreased' | 'snapshotAcknowledged' | 'peerUnreachable',
  peer: PeerId,
): void {
  const progress = raft.tracker.progress(peer)
  if (progress !== undefined) raft.emit({ type, peer, progress: progress.status() })
}
