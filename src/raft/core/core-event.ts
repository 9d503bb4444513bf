/**
 * Events emitted by the core. The core does not log: the runtime turns events into log lines and
 * metrics, and the harness for etcd's test scripts formats them the way etcd does.
 */
import type { ConfChange, ConfState, EntryId, Index, PeerId, Term } from './log/entry.ts'
import type { MessageType } from './message.ts'
import type { Role } from './ready.ts'
import type { ProgressStatus } from './status.ts'

/** A snapshot's position. */
type SnapshotId = EntryId

/** Elections and roles. */
type ElectionEvent =
  | { readonly type: 'roleChanged'; readonly role: Role; readonly term: Term }
  | { readonly type: 'electionStarted'; readonly term: Term }
  | {
      readonly type: 'campaignRefused'
      readonly reason: 'leader' | 'unpromotable' | 'unappliedConfChange' | 'lease'
      readonly term: Term
    }
  | {
      readonly type: 'voteRequested'
      readonly kind: 'vote' | 'preVote'
      readonly to: PeerId
      readonly last: EntryId
      readonly term: Term
    }
  | {
      readonly type: 'voteAnswered'
      /** `ignored` means that the leader's lease is still valid, for another `leaseTicks`. */
      readonly decision: 'granted' | 'refused' | 'ignored'
      readonly kind: 'vote' | 'preVote'
      readonly candidate: PeerId
      readonly candidateLast: EntryId
      readonly last: EntryId
      readonly vote: PeerId
      readonly term: Term
      readonly leaseTicks: number
    }
  | {
      readonly type: 'voteReceived'
      readonly kind: 'voteResp' | 'preVoteResp'
      readonly from: PeerId
      readonly granted: boolean
      readonly term: Term
    }
  | {
      readonly type: 'votesCounted'
      readonly kind: 'voteResp' | 'preVoteResp'
      readonly granted: number
      readonly rejected: number
    }
  | { readonly type: 'quorumLost'; readonly term: Term }
  | { readonly type: 'leaderForgotten'; readonly leader: PeerId; readonly term: Term }
  | { readonly type: 'forgetLeaderRefused' }

/** Messages from a different term. */
type TermEvent =
  | {
      /** `staleAppendIgnored`: the persisted entries may have been replaced in a later term. */
      readonly type: 'higherTerm' | 'lowerTermIgnored' | 'staleAppendIgnored'
      readonly message: MessageType
      readonly from: PeerId
      readonly messageTerm: Term
      readonly term: Term
    }
  | {
      /** The message was dropped because there is no leader to forward it to. */
      readonly type: 'noLeader'
      readonly message: 'prop' | 'transferLeader' | 'readIndex'
      readonly term: Term
    }

type ProposalEvent =
  | {
      readonly type: 'proposalDropped'
      readonly reason: 'forwardingDisabled' | 'transfer' | 'uncommittedBytes' | 'removed'
      /** The leader, or the target of a leadership transfer. */
      readonly peer: PeerId
      readonly term: Term
    }
  | {
      readonly type: 'confChangeIgnored'
      readonly entryType: 'confChange' | 'confChangeV2'
      readonly change: ConfChange
      readonly conf: ConfState
      readonly reason: string
    }

type ReplicationEvent =
  | {
      readonly type: 'appendRefused'
      readonly from: PeerId
      readonly at: EntryId
      readonly ownTerm: Term
    }
  | {
      readonly type: 'appendRefusal'
      readonly from: PeerId
      readonly index: Index
      readonly hint: EntryId
    }
  | {
      readonly type:
        | 'progressDecreased'
        | 'replicationPaused'
        | 'snapshotAcknowledged'
        | 'peerUnreachable'
      readonly peer: PeerId
      readonly progress: ProgressStatus
    }
  | { readonly type: 'noProgress'; readonly peer: PeerId }
  | {
      readonly type: 'snapshotReported'
      readonly peer: PeerId
      readonly ok: boolean
      readonly progress: ProgressStatus
    }
  | {
      readonly type: 'snapshotSent'
      readonly peer: PeerId
      readonly snapshot: SnapshotId
      readonly firstIndex: Index
      readonly commit: Index
      readonly progress: ProgressStatus
    }
  | {
      readonly type: 'snapshotNotSent'
      readonly peer: PeerId
      readonly reason: 'inactive' | 'unavailable'
    }
  /** The log view returned `unavailable`. The next heartbeat response triggers a retry. */
  | { readonly type: 'entriesUnavailable'; readonly peer: PeerId; readonly next: Index }

/** Changes to the log. */
export type LogEvent =
  | {
      readonly type: 'conflictFound'
      readonly index: Index
      readonly existingTerm: Term
      readonly conflictingTerm: Term
    }
  | { readonly type: 'unstableReplaced' | 'unstableTruncated'; readonly from: Index }
  | {
      /** An obsolete storage acknowledgement. `entryTerm` is the term now at that index. */
      readonly type: 'stableIgnored'
      readonly reason: 'missing' | 'snapshot' | 'mismatch'
      readonly id: EntryId
      readonly entryTerm: Term
    }
  | {
      readonly type: 'logRestoring'
      readonly snapshot: SnapshotId
      readonly committed: Index
      readonly applied: Index
      readonly applying: Index
      readonly offset: Index
      readonly offsetInProgress: Index
      readonly unstableLength: number
    }
  | {
      readonly type: 'snapshotRestored' | 'snapshotFastForwarded'
      readonly snapshot: SnapshotId
      readonly commit: Index
      readonly last: EntryId
    }
  | {
      readonly type: 'snapshotInstalled' | 'snapshotIgnored'
      readonly snapshot: SnapshotId
      readonly commit: Index
    }
  | {
      readonly type: 'snapshotRefused'
      readonly reason: 'role' | 'notMember'
      /** The configuration in the snapshot. */
      readonly conf: ConfState
    }

/** Membership changes and leadership transfers. */
type MembershipEvent =
  | { readonly type: 'configurationChanged'; readonly conf: ConfState }
  | { readonly type: 'autoLeave'; readonly conf: ConfState; readonly proposed: boolean }
  | {
      readonly type: 'transfer'
      readonly phase:
        | 'started'
        | 'repeated'
        | 'replaced'
        | 'toSelf'
        | 'toLearner'
        | 'upToDate'
        | 'caughtUp'
      readonly peer: PeerId
      readonly term: Term
    }
  | {
      readonly type: 'timeoutNow'
      readonly from: PeerId
      readonly term: Term
      readonly role: Role
      readonly obeyed: boolean
    }
  | {
      readonly type: 'restored'
      readonly voters: readonly PeerId[]
      readonly term: Term
      readonly commit: Index
      readonly applied: Index
      readonly last: EntryId
    }

/** An event emitted by the member identified by `CoreOptions.id`. */
export type CoreEvent =
  | ElectionEvent
  | TermEvent
  | ProposalEvent
  | ReplicationEvent
  | LogEvent
  | MembershipEvent
