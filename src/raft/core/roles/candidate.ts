/**
 * Message handling for candidates and pre-candidates. Source: Raft §5.2; etcd-io/raft `raft.go`.
 */
import { onLeaderMessage } from './append-handler.ts'
import { onVoteResponse } from './elections.ts'
import { emitTimeoutNow } from './follower.ts'
import { isOneOf, type Message } from '../message.ts'
import type { Raft } from '../raft.ts'
import type { StepResult } from '../step-result.ts'

const isCandidateMessage = isOneOf([
  'app',
  'heartbeat',
  'preVoteResp',
  'prop',
  'snap',
  'timeoutNow',
  'voteResp',
])

/** Handles a message of the current term. Messages meant for other roles are ignored. */
export function stepCandidate(raft: Raft, message: Message): StepResult {
  if (!isCandidateMessage(message)) return 'ok'
  switch (message.type) {
    case 'prop':
      raft.emit({ type: 'noLeader', message: 'prop', term: raft.term })
      return 'dropped'
    case 'app':
    case 'heartbeat':
    case 'snap':
      raft.becomeFollower(message.term, message.from)
      onLeaderMessage(raft, message)
      return 'ok'
    case 'voteResp':
    case 'preVoteResp': {
      // Responses to the other kind of campaign are stale.
      const expected = raft.role === 'preCandidate' ? 'preVoteResp' : 'voteResp'
      if (message.type === expected) onVoteResponse(raft, message)
      return 'ok'
    }
    case 'timeoutNow':
      emitTimeoutNow(raft, message.from, false)
      return 'ok'
    default:
      return message satisfies never
  }
}
