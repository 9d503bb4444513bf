/**
 * Raft messages: between members, from the runtime to the core (local messages), and to and from
 * the storage threads when writes are asynchronous. They form a discriminated union on `type`.
 * Source: etcd-io/raft `raftpb/raft.proto` (`MessageType`), `doc.go`.
 */
import type { Entry, EntryId, HardState, Index, PeerId, Snapshot, Term } from './log/entry.ts'

interface Envelope {
  readonly from: PeerId
  readonly to: PeerId
  /** 0 for local messages and proposals. */
  readonly term: Term
}

/** Commit information carried by vote requests and responses. */
interface CommitHint {
  /**
   * The last entry that the sender knows to be committed. A receiver that has this entry may commit
   * it too, which unblocks a member that is campaigning in an outdated configuration.
   */
  readonly committed?: EntryId
}

/** Requests a vote or pre-vote. `transfer` overrides leader stickiness. */
export interface VoteRequest extends Envelope, CommitHint {
  readonly type: 'vote' | 'preVote'
  readonly logTerm: Term
  readonly index: Index
  readonly transfer: boolean
}

export interface VoteResponse extends Envelope, CommitHint {
  readonly type: 'voteResp' | 'preVoteResp'
  readonly reject: boolean
}

/** Replicates entries. `index` and `logTerm` identify the entry before `entries[0]`. */
export interface AppendRequest extends Envelope {
  readonly type: 'app'
  readonly logTerm: Term
  readonly index: Index
  readonly entries: readonly Entry[]
  readonly commit: Index
}

export interface AppendResponse extends Envelope {
  readonly type: 'appResp'
  /** The last matching index if accepted, or the request's `index` if rejected. */
  readonly index: Index
  readonly reject: boolean
  /** On rejection, the index at which to retry. `logTerm` is the follower's term there. */
  readonly rejectHint: Index
  readonly logTerm: Term
  /** The follower's commit index (etcd sends it for lagging-commit detection). */
  readonly commit: Index
}

export interface HeartbeatRequest extends Envelope {
  readonly type: 'heartbeat'
  readonly commit: Index
  /** The read-index round being confirmed, or 0 if there is none. */
  readonly context: number
}

export interface HeartbeatResponse extends Envelope {
  readonly type: 'heartbeatResp'
  readonly context: number
}

export interface SnapshotRequest extends Envelope {
  readonly type: 'snap'
  readonly snapshot: Snapshot
}

interface TimeoutNow extends Envelope {
  readonly type: 'timeoutNow'
}

/** `from` is the target of the transfer. A follower forwards this message to the leader. */
interface TransferLeader extends Envelope {
  readonly type: 'transferLeader'
}

/** Proposals, possibly forwarded by a follower. */
export interface Proposal extends Envelope {
  readonly type: 'prop'
  readonly entries: readonly ProposedEntry[]
}

/** An entry that has not been assigned an index and term yet. */
export type ProposedEntry = Pick<Entry, 'type' | 'data'>

export interface ReadIndexRequest extends Envelope {
  readonly type: 'readIndex'
  /** The requester's ID for this read. A requester never reuses an ID. */
  readonly context: number
}

export interface ReadIndexResponse extends Envelope {
  readonly type: 'readIndexResp'
  readonly index: Index
  readonly context: number
}

interface Local<T extends string> extends Envelope {
  readonly type: T
}

/** Messages from the runtime to its own core. */
export type LocalMessage =
  | Local<'hup'>
  | Local<'beat'>
  | Local<'checkQuorum'>
  | Local<'unreachable'>
  | Local<'forgetLeader'>

/**
 * Sent by the runtime to report the outcome of a snapshot transfer. `from` is the member that the
 * snapshot was sent to.
 */
interface SnapshotStatus extends Envelope {
  readonly type: 'snapStatus'
  readonly reject: boolean
}

/** Asks the append thread to persist this state and then deliver `responses`. */
export interface StorageAppend extends Envelope {
  readonly type: 'storageAppend'
  readonly logTerm: Term
  readonly index: Index
  readonly entries: readonly Entry[]
  readonly hardState?: HardState
  readonly snapshot?: Snapshot
  readonly responses: readonly Message[]
}

/** Reports that the log is durable up to (`index`, `logTerm`). Ignored if stale. */
export interface StorageAppendResponse extends Envelope {
  readonly type: 'storageAppendResp'
  readonly logTerm: Term
  readonly index: Index
  readonly snapshot?: Snapshot
}

/** Asks the apply thread to apply the entries and then deliver `responses`. */
export interface StorageApply extends Envelope {
  readonly type: 'storageApply'
  readonly entries: readonly Entry[]
  readonly responses: readonly Message[]
}

export interface StorageApplyResponse extends Envelope {
  readonly type: 'storageApplyResp'
  readonly entries: readonly Entry[]
}

/** Any Raft message, discriminated by `type`. */
export type Message =
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | HeartbeatRequest
  | HeartbeatResponse
  | SnapshotRequest
  | TimeoutNow
  | TransferLeader
  | Proposal
  | ReadIndexRequest
  | ReadIndexResponse
  | LocalMessage
  | SnapshotStatus
  | StorageAppend
  | StorageAppendResponse
  | StorageApply
  | StorageApplyResponse

export type MessageType = Message['type']

/** Recipient of `storageAppend` messages. */
export const APPEND_THREAD = -1 as PeerId
/** Recipient of `storageApply` messages. */
export const APPLY_THREAD = -2 as PeerId

/** Narrows `Message` to the given types. */
export type MessageOf<T extends MessageType> = Message & { readonly type: T }

/** Returns a type guard that matches messages of the given types. */
export function isOneOf<const T extends MessageType>(
  types: readonly T[],
): (message: Message) => message is MessageOf<T> {
  const set: ReadonlySet<MessageType> = new Set<MessageType>(types)
  return (message): message is MessageOf<T> => set.has(message.type)
}
