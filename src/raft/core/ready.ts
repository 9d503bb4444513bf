/**
 * The core's storage input (`LogView`) and its output (`Ready`). Source: etcd-io/raft `storage.go`,
 * `rawnode.go`, `node.go`.
 */
import type { ConfState, Entry, HardState, Index, PeerId, Snapshot, Term } from './log/entry.ts'
import type { Message } from './message.ts'

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader'

/** Volatile state of interest to the runtime. */
export interface SoftState {
  readonly lead: PeerId
  readonly role: Role
}

/** A confirmed read index: reads at `index` or later are linearizable. */
export interface ReadState {
  readonly index: Index
  readonly context: number
}

/**
 * A synchronous view of the stable log. The runtime serves it from memory (`LogCache`) or returns
 * `unavailable`. It only ever exposes durable state.
 */
export interface LogView {
  initialState(): { readonly hard: HardState; readonly conf: ConfState }
  /** Index of the first entry still in the log: snapshot index + 1. */
  firstIndex(): Index
  lastIndex(): Index
  /** Returns the term of the entry at `index`, which may also be `firstIndex() - 1`. */
  term(index: Index): Term | 'compacted' | 'unavailable'
  /** Returns as many entries in [low, high) as fit in `maxBytes`, but at least one. */
  entries(low: Index, high: Index, maxBytes: number): readonly Entry[] | 'compacted' | 'unavailable'
  /** Returns the latest snapshot, for a follower that is too far behind. */
  snapshot(): Snapshot | 'unavailable'
}

/** One batch of output. Handle the fields in the order in which they are declared. */
export interface Ready {
  readonly soft?: SoftState
  readonly hard?: HardState
  readonly readStates: readonly ReadState[]
  /** Entries to persist. They replace any existing entries from `entries[0].index` onwards. */
  readonly entries: readonly Entry[]
  /** A snapshot to install. */
  readonly snapshot?: Snapshot
  /** Entries to apply. They are already durable or, in synchronous mode, in this `Ready`. */
  readonly committed: readonly Entry[]
  /** Messages to send: after the write in synchronous mode, immediately in asynchronous mode. */
  readonly messages: readonly Message[]
  /** Whether the write must reach the disk before `advance`. */
  readonly mustSync: boolean
}
