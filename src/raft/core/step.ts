/**
 * The step function. It checks the term, handles the messages common to all roles, and then
 * dispatches on the role. Source: Raft §5.1; follows the semantics of etcd-io/raft `raft.go`
 * (`Step`).
 */
import { onEntriesApplied, onSnapshotApplied } from './log/applied.ts'
import { stepCandidate } from './roles/candidate.ts'
import {
  hup,
  ignoresVote,
  learnCommit,
  onVoteRequest,
  defaultCampaignKind,
  rejectStalePreVote,
} from './roles/elections.ts'
import { NO_PEER } from './log/entry.ts'
import { stepFollower } from './roles/follower.ts'
import { stepLeader } from './roles/leader.ts'
import { isOneOf, type Message, type StorageAppendResponse } from './message.ts'
import type { Raft } from './raft.ts'
import { sendAcceptance } from './roles/replication.ts'
import type { StepResult } from './step-result.ts'

const isCommonMessage = isOneOf(['hup', 'preVote', 'storageAppendResp', 'storageApplyResp', 'vote'])

const isElectionMessage = isOneOf(['preVote', 'preVoteResp', 'vote', 'voteResp'])

/** Handles one message. */
export function step(raft: Raft, message: Message): StepResult {
  if (isElectionMessage(message)) learnCommit(raft, message.committed)
  if (message.term > 0 && message.term < raft.term) {
    onLowerTerm(raft, message)
    return 'ok'
  }
  if (message.term > raft.term && !adoptTerm(raft, message)) return 'ok'
  if (!isCommonMessage(message)) return stepRole(raft, message)
  switch (message.type) {
    case 'hup':
      if (raft.options.readOnly === 'lease' && raft.role === 'follower' && raft.inLease)
        raft.emit({ type: 'campaignRefused', reason: 'lease', term: raft.term })
      else hup(raft, defaultCampaignKind(raft))
      return 'ok'
    case 'storageAppendResp':
      onStorageAppended(raft, message)
      return 'ok'
    case 'storageApplyResp':
      onEntriesApplied(raft, message.entries)
      return 'ok'
    case 'vote':
    case 'preVote':
      onVoteRequest(raft, message)
      return 'ok'
    default:
      return message satisfies never
  }
}

function stepRole(raft: Raft, message: Message): StepResult {
  if (raft.leader !== undefined) return stepLeader(raft, raft.leader, message)
  return raft.role === 'follower' ? stepFollower(raft, message) : stepCandidate(raft, message)
}

/** Handles a higher term. Returns false if the message and its term should be ignored. */
function adoptTerm(raft: Raft, message: Message): boolean {
  const { type, from, term } = message
  if (type === 'vote' || type === 'preVote') {
    if (ignoresVote(raft, message)) return false
  }
  // Pre-vote requests and granted pre-vote responses carry a future term that no member has entered
  // yet.
  if (type === 'preVote' || (type === 'preVoteResp' && !message.reject)) return true
  raft.emit({
    type: 'higherTerm',
    message: type,
    from,
    messageTerm: term,
    term: raft.term,
  })
  const fromLeader = type === 'app' || type === 'heartbeat' || type === 'snap'
  raft.becomeFollower(term, fromLeader ? from : NO_PEER)
  return true
}

/**
 * Handles a message from a lower term. With pre-vote or check-quorum, this member cannot spread its
 * higher term by campaigning. Instead it replies to a stale leader, which then sees the higher term
 * and steps down.
 */
function onLowerTerm(raft: Raft, message: Message): void {
  const { type, from } = message
  const { checkQuorum, preVote } = raft.options
  if ((checkQuorum || preVote) && (type === 'heartbeat' || type === 'app')) {
    sendAcceptance(raft, from, 0)
  } else if (type === 'preVote') {
    rejectStalePreVote(raft, message)
  } else if (type === 'storageAppendResp') {
    // The entries may have been replaced since, but a snapshot is valid in any term.
    if (message.index !== 0) emitIgnored(raft, 'staleAppendIgnored', message)
    if (message.snapshot !== undefined) onSnapshotApplied(raft, message.snapshot)
  } else {
    emitIgnored(raft, 'lowerTermIgnored', message)
  }
}

function emitIgnored(
  raft: Raft,
  type: 'lowerTermIgnored' | 'staleAppendIgnored',
  message: Message,
): void {
  raft.emit({
    type,
    message: message.type,
    from: message.from,
    messageTerm: message.term,
    term: raft.term,
  })
}

function onStorageAppended(raft: Raft, message: StorageAppendResponse): void {
  const { index, logTerm, snapshot } = message
  if (index !== 0) raft.log.unstable.stableTo({ index, term: logTerm })
  if (snapshot !== undefined) onSnapshotApplied(raft, snapshot)
}
