/**
 * The data that Raft replicates and stores. These are plain values that go over the wire and to
 * disk unchanged (`../../runtime/wire/codec.ts`). Follows the semantics of etcd-io/raft
 * `raftpb/raft.proto`.
 */

/** A position in the log. The first entry is 1, and 0 means none. */
export type Index = number & { readonly __brand?: 'Index' }
/** An election term. It starts at 0 and increases with every election. */
export type Term = number & { readonly __brand?: 'Term' }
/** A member's numeric ID inside the core. 0 means none. IDs are never reused. */
export type PeerId = number & { readonly __brand?: 'PeerId' }

export const NO_PEER = 0 as PeerId

/**
 * The type of an entry. Only configuration changes are interpreted by the core; `restore` entries
 * are handled by the runtime (`../../runtime/recovery/restore-entries.ts`).
 */
export type EntryType = 'normal' | 'confChange' | 'confChangeV2' | 'restore'

/** Whether entries of this type change the configuration. */
export function isConfChange(type: EntryType): type is 'confChange' | 'confChangeV2' {
  return type === 'confChange' || type === 'confChangeV2'
}

/** A log entry. `data` must not be mutated after the entry is created. */
export interface Entry {
  readonly index: Index
  readonly term: Term
  readonly type: EntryType
  readonly data: Uint8Array
}

/** Identifies a log entry by term and index. */
export interface EntryId {
  readonly term: Term
  readonly index: Index
}

/** State that must be durable before any message that depends on it is sent. */
export interface HardState {
  readonly term: Term
  readonly vote: PeerId
  readonly commit: Index
}

/** The core's view of the membership. All lists are sorted in ascending order. */
export interface ConfState {
  readonly voters: readonly PeerId[]
  /** The outgoing half of a joint configuration; empty when not joint. */
  readonly votersOutgoing: readonly PeerId[]
  readonly learners: readonly PeerId[]
  /** Voters that become learners when the joint configuration is left. */
  readonly learnersNext: readonly PeerId[]
  readonly autoLeave: boolean
}

/** The last entry that a snapshot covers, and the configuration at that point. */
export interface SnapshotMetadata {
  readonly index: Index
  readonly term: Term
  readonly conf: ConfState
}

/**
 * The core's view of a snapshot. Only tests and the script harness use `data`; the runtime streams
 * snapshots instead.
 */
export interface Snapshot {
  readonly metadata: SnapshotMetadata
  readonly data?: Uint8Array
}

/** One step of a configuration change. */
export interface ConfChangeSingle {
  readonly type: 'addVoter' | 'addLearner' | 'remove' | 'update'
  readonly peer: PeerId
}

/** A configuration change. An empty `changes` list means leaving a joint configuration. */
export interface ConfChange {
  readonly transition: 'auto' | 'implicit' | 'explicit'
  readonly changes: readonly ConfChangeSingle[]
  /** Opaque to the core. The runtime stores server IDs and addresses here. */
  readonly context?: Uint8Array
}

/** Compares logs by their last entries. Positive if `a` is more up to date (Raft §5.4.1). */
export function compareLogs(a: EntryId, b: EntryId): number {
  return a.term - b.term || a.index - b.index
}
