/** Status of the core. All values are copies and safe to keep. Source: etcd-io/raft `status.go`. */
import type { ConfState, HardState, Index, PeerId } from './log/entry.ts'
import type { SoftState } from './ready.ts'

/** How a leader replicates to one member. */
export type ProgressMode = 'probe' | 'replicate' | 'snapshot'

/** A leader's view of one member. */
export interface ProgressStatus {
  readonly mode: ProgressMode
  /** Last index known to be durable on the member. */
  readonly match: Index
  /** Next index to send. */
  readonly next: Index
  /** Index of the snapshot in flight; 0 unless `mode` is `snapshot`. */
  readonly pendingSnapshot: Index
  /** Whether the member was heard from within the last election timeout. */
  readonly recentActive: boolean
  /** Whether sending is paused until a response arrives. */
  readonly paused: boolean
  readonly isLearner: boolean
  /** Number of append messages in flight. */
  readonly inflight: number
  /** Whether the in-flight window is full. */
  readonly inflightFull: boolean
}

/** The state of a core at one moment. */
export interface CoreStatus extends SoftState {
  readonly id: PeerId
  readonly hard: HardState
  readonly applied: Index
  readonly lastIndex: Index
  readonly conf: ConfState
  /** Target of the leadership transfer in progress, or 0 if there is none. */
  readonly transferee: PeerId
  /** Replication progress in ID order. Empty unless this member is the leader. */
  readonly progress: ReadonlyMap<PeerId, ProgressStatus>
}
