/**
 * Message handling for followers, which accept the leader's messages and forward requests to it.
 * Source: Raft §5.2; follows the semantics of etcd-io/raft `raft.go` (`stepFollower`).
 */
import { onLeaderMessage } from './append-handler.ts'
import { hup } from './elections.ts'
import { NO_PEER, type PeerId } from '../log/entry.ts'
import { isOneOf } from '../message.ts'
import type { Message, Proposal, ReadIndexRequest, ReadIndexResponse } from '../message.ts'
import type { Raft } from '../raft.ts'
import type { StepResult } from '../step-result.ts'

const isFollowerMessage = isOneOf([
  'app',
  'forgetLeader',
  'heartbeat',
  'prop',
  'readIndex',
  'readIndexResp',
  'snap',
  'timeoutNow',
  'transferLeader',
])

/** Handles a message of the current term. Messages meant for other roles are ignored. */
export function stepFollower(raft: Raft, message: Message): StepResult {
  if (!isFollowerMessage(message)) return 'ok'
  switch (message.type) {
    case 'app':
    case 'heartbeat':
    case 'snap':
      raft.electionElapsed = 0
      raft.lead = message.from
      onLeaderMessage(raft, message)
      return 'ok'
    case 'prop':
      return forwardProposal(raft, message)
    case 'transferLeader':
      if (hasLeader(raft, 'transferLeader'))
        raft.send({ ...message, to: raft.lead, term: raft.term })
      return 'ok'
    case 'forgetLeader':
      forgetLeader(raft)
      return 'ok'
    case 'timeoutNow':
      // Skip the pre-vote: the leader requested this, so there is no partition to recover from.
      emitTimeoutNow(raft, message.from, true)
      hup(raft, 'transfer')
      return 'ok'
    case 'readIndex':
      forwardRead(raft, message)
      return 'ok'
    case 'readIndexResp':
      onReadIndexResponse(raft, message)
      return 'ok'
    default:
      return message satisfies never
  }
}

function forwardProposal(raft: Raft, message: Proposal): StepResult {
  if (!hasLeader(raft, 'prop')) return 'dropped'
  if (raft.options.disableProposalForwarding) {
    const { lead, term } = raft
    raft.emit({ type: 'proposalDropped', reason: 'forwardingDisabled', peer: lead, term })
    return 'dropped'
  }
  raft.send({ ...message, to: raft.lead })
  return 'ok'
}

/**
 * Forwards a read to the leader, but only if it is this member's own. Another follower that sent
 * its read here by mistake will retry.
 */
function forwardRead(raft: Raft, message: ReadIndexRequest): void {
  if (!hasLeader(raft, 'readIndex') || message.from !== raft.id) return
  const context = raft.forwardedReads.register(message.context)
  raft.send({ ...message, to: raft.lead, context })
}

function onReadIndexResponse(raft: Raft, message: ReadIndexResponse): void {
  const context = raft.forwardedReads.take(message.context)
  if (context !== undefined) raft.readStates.push({ index: message.index, context })
}

/**
 * Forgets the leader so that this follower can vote immediately. Ignored with lease reads, because
 * a lease relies on followers not voting.
 */
function forgetLeader(raft: Raft): void {
  if (raft.options.readOnly === 'lease') {
    raft.emit({ type: 'forgetLeaderRefused' })
    return
  }
  if (raft.lead === NO_PEER) return
  raft.emit({ type: 'leaderForgotten', leader: raft.lead, term: raft.term })
  raft.lead = NO_PEER
}

/** Emits an event for a TimeoutNow request. */
export function emitTimeoutNow(raft: Raft, from: PeerId, obeyed: boolean): void {
  const { term, role } = raft
  raft.emit({ type: 'timeoutNow', from, term, role, obeyed })
}

function hasLeader(raft: Raft, message: 'prop' | 'transferLeader' | 'readIndex'): boolean {
  if (raft.lead !== NO_PEER) return true
  raft.emit({ type: 'noLeader', message, term: raft.term })
  return false
}
