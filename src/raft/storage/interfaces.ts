/**
 * The storage interfaces of raft-ts. Each write is one atomic, durable batch of entries, truncation
 * and hard state (`torn-vote`, `unsynced-ack`). A failed write is fatal, because the node must
 * not guess what was stored (`failed-write`). Storage has its own folder so that file-based and
 * in-memory logs are interchangeable. Source: hashicorp/raft `LogStore`, `SnapshotStore`.
 */
import type {
  ConfState,
  Entry,
  HardState,
  Index,
  SnapshotMetadata,
  Term,
} from '../core/log/entry.ts'

/** One atomic durable write. */
export interface AppendBatch {
  /** Contiguous entries that replace everything in the log from `entries[0].index` on. */
  readonly entries: readonly Entry[]
  readonly hardState?: HardState
}

/** The state of the log when it was opened. */
export interface LogContents {
  /** The last hard state written, or zeros for a new log. */
  readonly hardState: HardState
  /** The snapshot position after which the log starts. The index is 0 if nothing was compacted. */
  readonly base: { readonly index: Index; readonly term: Term; readonly conf: ConfState }
  readonly lastIndex: Index
  /** Number of entries discarded because the last write was torn. Normally 0. */
  readonly tornEntries: number
}

/** The durable log. Calls never overlap, because the runtime has at most one write in flight. */
export interface LogStore {
  /**
   * Opens the log, verifies every checksum, checks for gaps and truncates a torn tail.
   * @throws STORAGE_CORRUPT if acknowledged entries may have been lost
   */
  open(): Promise<LogContents>
  /** Returns the entries in [low, high). @throws STORAGE_CORRUPT */
  read(low: Index, high: Index): Promise<readonly Entry[]>
  /**
   * Resolves once the batch is durable.
   * @throws STORAGE_FULL or another error, after which the node must stop
   */
  append(batch: AppendBatch): Promise<void>
  /** Drops entries up to and including `base.index`, which a snapshot covers. */
  compact(base: LogContents['base']): Promise<void>
  /** Atomically drops all entries and restarts the log after `base`, an installed snapshot. */
  reset(base: LogContents['base'], hardState: HardState): Promise<void>
  /**
   * Erases the bytes of dropped entries from the disk. If a store does not implement this, those
   * bytes may stay on the disk indefinitely.
   */
  purge?(): Promise<void>
  close(): Promise<void>
}

/** Identifies a snapshot by its content. Two members may produce identical snapshots. */
export interface SnapshotIdentity {
  readonly metadata: SnapshotMetadata
  /** The members' names and addresses, encoded by the runtime and opaque to the store. */
  readonly membership: Uint8Array
  readonly sizeBytes: number
  /** SHA-256 of the content, 64 hexadecimal digits. */
  readonly digest: string
}

/** A finished snapshot on disk. */
export interface StoredSnapshot extends SnapshotIdentity {
  readonly id: string
}

/** Receives a snapshot, which stays invisible until `commit`. */
export interface SnapshotSink {
  write(chunk: Uint8Array): Promise<void>
  /** Makes the snapshot durable and listed (write, fsync, rename, fsync the directory). */
  commit(): Promise<StoredSnapshot>
  cancel(): Promise<void>
}

/** Receives a snapshot whose identity is known in advance. Can be suspended and resumed. */
export interface PartialSink {
  /** Number of content bytes that are stored and verified. `write` continues from here. */
  readonly offset: number
  write(chunk: Uint8Array): Promise<void>
  /**
   * Like `SnapshotSink.commit`, but first compares the size and digest with the identity passed to
   * `resume`, and discards the snapshot if they differ.
   * @throws UNAVAILABLE if they differ
   */
  commit(): Promise<StoredSnapshot>
  /** Stops writing and keeps the data for the next `resume`. Does nothing after `commit`. */
  suspend(): Promise<void>
}

/** Keeps a snapshot from being deleted. */
export interface SnapshotPin {
  release(): Promise<void>
}

/** Stores snapshots, newest first. Keeps two generations plus any that are pinned or being read. */
export interface SnapshotStore {
  open(): Promise<void>
  create(metadata: SnapshotMetadata, membership: Uint8Array): Promise<SnapshotSink>
  /**
   * Resumes receiving this snapshot, or starts from the beginning. A store holds only one partial
   * snapshot, so an existing one with a different identity is dropped. The data that has been
   * received and can be verified survives a restart.
   * @throws FAILED_PRECONDITION while a partial snapshot is being written
   */
  resume(identity: SnapshotIdentity): Promise<PartialSink>
  list(): Promise<readonly StoredSnapshot[]>
  /** Keeps the snapshot until the pin is released, even if newer ones arrive. @throws NOT_FOUND */
  pin(id: string): SnapshotPin
  /**
   * Reads the content from `offset`. A read from offset 0 verifies the checksum at the end.
   * @throws STORAGE_CORRUPT, NOT_FOUND
   */
  read(id: string, offset?: number): AsyncIterable<Uint8Array>
  close(): Promise<void>
}
