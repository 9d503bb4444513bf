/**
 * Elections: campaigning, voting and counting votes. Source: Raft §5.2, §5.4.1; Ongaro §9.6
 * (pre-vote), §4.2.3 (leader stickiness). Follows the semantics of etcd-io/raft `raft.go` (`hup`,
 * `campaign`, `poll`).
 */
import { compareLogs, NO_PEER, type EntryId } from '../log/entry.ts'
import type { VoteRequest, VoteResponse } from '../message.ts'
import type { Raft } from '../raft.ts'
import { appendEntries, broadcastAppend, broadcastHeartbeat } from './replication.ts'

/**
 * The kind of campaign. A `transfer` campaign is requested by the leader, so leader stickiness does
 * not apply to it.
 */
type CampaignKind = 'preVote' | 'vote' | 'transfer'

/** Returns the kind of campaign that this member starts on its own. */
export function defaultCampaignKind(raft: Raft): CampaignKind {
  return raft.options.preVote ? 'preVote' : 'vote'
}

/**
 * Starts a campaign (`hup` is etcd's name for this). No campaign starts if this member is the
 * leader, is not promotable, or has yet to apply a committed configuration change. In the last case
 * it would count votes in an outdated configuration (see the bug family `unapplied-change`).
 */
export function hup(raft: Raft, kind: CampaignKind): void {
  const reason = campaignBlocker(raft)
  if (reason !== undefined) {
    raft.emit({ type: 'campaignRefused', reason, term: raft.term })
    return
  }
  raft.emit({ type: 'electionStarted', term: raft.term })
  campaign(raft, kind)
}

function campaignBlocker(
  raft: Raft,
): 'leader' | 'unpromotable' | 'unappliedConfChange' | undefined {
  if (raft.role === 'leader') return 'leader'
  if (!raft.promotable) return 'unpromotable'
  const { applied, committed } = raft.log
  if (raft.log.containsConfChange(applied, committed)) return 'unappliedConfChange'
  return undefined
}

function campaign(raft: Raft, kind: CampaignKind): void {
  const isPreVote = kind === 'preVote'
  if (isPreVote) raft.becomePreCandidate()
  else raft.becomeCandidate()
  const term = isPreVote ? raft.term + 1 : raft.term
  const last = raft.log.last
  for (const to of raft.tracker.membership.voters.ids) {
    const envelope = { from: raft.id, to, term }
    if (to === raft.id) {
      // The member's own vote is counted when this response is delivered, once the vote is on disk.
      raft.send({ type: isPreVote ? 'preVoteResp' : 'voteResp', ...envelope, reject: false })
      continue
    }
    const type = isPreVote ? 'preVote' : 'vote'
    raft.emit({ type: 'voteRequested', kind: type, to, last, term: raft.term })
    const transfer = kind === 'transfer'
    const committed = lastCommitted(raft)
    raft.send({ type, ...envelope, logTerm: last.term, index: last.index, transfer, committed })
  }
}

/**
 * Reports whether to ignore a vote request and its term because a leader was heard from recently.
 */
export function ignoresVote(raft: Raft, request: VoteRequest): boolean {
  const { from } = request
  // Heartbeats on a monitored link are rare, so do not wait for the next one. A follower forgets
  // its leader if that leader is campaigning, and a leader sends the candidate a heartbeat
  // immediately.
  const isMonitored = raft.peerTimings.get(from)?.watched !== undefined
  if (isMonitored && raft.lead === from && raft.options.readOnly !== 'lease') raft.lead = NO_PEER
  if (request.transfer || !raft.inLease) return false
  if (isMonitored && raft.leader !== undefined) broadcastHeartbeat(raft, 0, (peer) => peer === from)
  emitVoteDecision(raft, request, 'ignored')
  return true
}

/** Rejects a pre-vote from an earlier term, so that its sender learns the current term. */
export function rejectStalePreVote(raft: Raft, request: VoteRequest): void {
  emitVoteDecision(raft, request, 'refused')
  const committed = lastCommitted(raft)
  raft.send({ type: 'preVoteResp', ...raft.envelope(request.from), reject: true, committed })
}

/**
 * Handles a vote request. Learners vote too, because the candidate may know of a configuration in
 * which they are voters (see the bug family `unaware-voter`). A repeated request is answered again
 * (see the bug family `repeated-request`).
 */
export function onVoteRequest(raft: Raft, request: VoteRequest): void {
  const { type, from, term, index, logTerm } = request
  const mayVote =
    raft.vote === from ||
    (raft.vote === NO_PEER && raft.lead === NO_PEER) ||
    (type === 'preVote' && term > raft.term)
  const granted = mayVote && raft.log.isUpToDate({ term: logTerm, index })
  emitVoteDecision(raft, request, granted ? 'granted' : 'refused')
  const responseType = type === 'vote' ? 'voteResp' : 'preVoteResp'
  if (!granted) {
    const committed = lastCommitted(raft)
    raft.send({ type: responseType, ...raft.envelope(from), reject: true, committed })
    return
  }
  // Respond with the request's term, which for a pre-vote differs from this member's.
  raft.send({ type: responseType, from: raft.id, to: from, term, reject: false })
  if (type === 'vote') {
    raft.electionElapsed = 0
    raft.vote = from
  } else if (shouldWithdraw(raft, request)) raft.becomeFollower(raft.term, NO_PEER)
}

/**
 * Whether a pre-candidate should leave the election to a rival that it has granted a pre-vote. The
 * longer log wins, and then the lower ID. A learner's request is not a campaign (`informVoters`).
 */
function shouldWithdraw(raft: Raft, { from, index, logTerm }: VoteRequest): boolean {
  if (!raft.options.breakTies || raft.role !== 'preCandidate') return false
  if (!raft.tracker.membership.voters.ids.includes(from)) return false
  return from < raft.id || compareLogs({ term: logTerm, index }, raft.log.last) > 0
}

/** Counts a vote for this candidate, and acts on the outcome. */
export function onVoteResponse(raft: Raft, { type, from, reject }: VoteResponse): void {
  raft.emit({ type: 'voteReceived', kind: type, from, granted: !reject, term: raft.term })
  if (!raft.votes.has(from)) raft.votes.set(from, !reject)
  emitTally(raft, type)
  switch (raft.tracker.membership.voters.voteResult(raft.votes)) {
    case 'won':
      if (raft.role === 'preCandidate') campaign(raft, 'vote')
      else if (mayLead(raft)) lead(raft)
      break
    case 'lost':
      raft.becomeFollower(raft.term, NO_PEER)
      break
    case 'pending':
      break
  }
}

/**
 * Adopts the commit index from a vote request or response if doing so commits a configuration
 * change. A configuration only takes effect when applied, so a leader can demote or remove itself
 * and stop before the others know that the change is committed. They would then need the old
 * leader's vote, which they cannot win with their shorter logs (see the bug family
 * `unapplied-change`, etcd-io/etcd#12359 and raft-rs `maybe_commit_by_vote`). A commit is
 * permanent, so the message's term does not matter. Any campaign in the old configuration is
 * abandoned.
 */
export function learnCommit(raft: Raft, committed: EntryId | undefined): void {
  const { log, options } = raft
  if (!options.informVoters || committed === undefined || raft.leader !== undefined) return
  if (committed.index <= log.committed) return
  if (!log.matches(committed) || !log.containsConfChange(log.committed, committed.index)) return
  log.commitTo(committed.index)
  if (raft.role !== 'follower') raft.becomeFollower(raft.term, NO_PEER)
}

/**
 * Sends pre-vote requests from a member that has no leader and may not campaign. It does not need
 * the votes: the requests carry its commit index, from which the recipients may learn that they are
 * now the voters.
 */
export function informVoters(raft: Raft): void {
  const last = raft.log.last
  const committed = lastCommitted(raft)
  for (const to of raft.tracker.membership.voters.ids) {
    if (to === raft.id) continue
    const envelope = { from: raft.id, to, term: raft.term + 1 }
    const position = { logTerm: last.term, index: last.index }
    raft.send({ type: 'preVote', ...envelope, ...position, transfer: false, committed })
  }
}

function lastCommitted({ log }: Raft): EntryId {
  return { index: log.committed, term: log.termOrZero(log.committed) }
}

/**
 * Whether a candidate that has won may become leader. It must wait for its own vote to reach the
 * disk, even if the others form a quorum. Otherwise it could crash and be elected again in the same
 * term with a different log (found by the simulator, seed 2080).
 */
function mayLead(raft: Raft): boolean {
  return raft.options.leadsBeforeOwnVote || raft.votes.has(raft.id)
}

/** Becomes leader and appends an empty entry, to commit entries from earlier terms (Raft §8). */
function lead(raft: Raft): void {
  const leader = raft.becomeLeader()
  appendEntries(raft, leader, [{ type: 'normal', data: new Uint8Array() }])
  broadcastAppend(raft)
}

function emitTally(raft: Raft, kind: VoteResponse['type']): void {
  let granted = 0
  let rejected = 0
  for (const [id, progress] of raft.tracker.entries()) {
    const vote = progress.isLearner ? undefined : raft.votes.get(id)
    if (vote === true) granted += 1
    if (vote === false) rejected += 1
  }
  raft.emit({ type: 'votesCounted', kind, granted, rejected })
}

function emitVoteDecision(
  raft: Raft,
  request: VoteRequest,
  decision: 'granted' | 'refused' | 'ignored',
): void {
  raft.emit({
    type: 'voteAnswered',
    decision,
    kind: request.type,
    candidate: request.from,
    candidateLast: { term: request.logTerm, index: request.index },
    last: raft.log.last,
    vote: raft.vote,
    term: raft.term,
    leaseTicks: raft.options.electionTicks - raft.electionElapsed,
  })
}
