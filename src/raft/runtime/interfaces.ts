/**
 * The interfaces that the application provides: the state machine and the transport. Members are
 * identified by `ServerId`, which is any string; the core's numeric IDs stay internal
 * (`member-numbers.ts`). Source: hashicorp/raft `fsm.go`, `transport.go`.
 */
import type { EntryId, Index, Term } from '../core/log/entry.ts'
import type { Message } from '../core/message.ts'
import type { SnapshotIdentity } from '../storage/interfaces.ts'

/** A unique server ID. It must not be reused after the server is removed. */
export type ServerId = string

/** A member of the cluster. Its address is opaque to Raft. */
export interface Server {
  readonly id: ServerId
  readonly address: string
  readonly suffrage: 'voter' | 'learner'
}

/** The cluster membership as of log position `index`. */
export interface Configuration {
  readonly servers: readonly Server[]
  readonly index: Index
  /** Whether a joint change is in progress. */
  readonly joint: boolean
}

/** A committed command. */
export interface CommittedEntry {
  readonly index: Index
  readonly term: Term
  readonly data: Uint8Array
}

/**
 * The replicated state machine. It must be deterministic: the same entries must produce the same
 * results on every server.
 */
export interface StateMachine<R> {
  /**
   * Applies a batch synchronously and in order, returning one result per entry. **Never throw for
   * an invalid command: return an error result instead.** An exception is fatal to the node and,
   * because the entry stays in the log, to every other node and on every restart.
   */
  apply(entries: readonly CommittedEntry[]): readonly R[]
  /**
   * Throws if `apply` would be unable to handle `command`. The leader calls this before appending a
   * command, because an invalid command in the log would stop every member.
   */
  check?(command: Uint8Array): void
  /** Captures a consistent view of the state, which is streamed while later entries are applied. */
  snapshot(): AsyncIterable<Uint8Array>
  /**
   * Called with the current membership: in log order when it changes, after a snapshot is restored,
   * and at startup. It must be synchronous, and an exception is fatal to the node. Equivalent to
   * hashicorp/raft's `ConfigurationStore`.
   */
  configurationChanged?(configuration: Configuration): void
  /**
   * Replaces the entire state. Reads continue during a restore, so the old state must stay visible
   * until the whole source has been read, and then be swapped out synchronously.
   */
  restore(source: AsyncIterable<Uint8Array>, index: Index): Promise<void>
}

/** Callbacks through which a transport delivers incoming traffic. */
export interface TransportHandler {
  onMessage(from: ServerId, message: Message): void
  /**
   * Handles an incoming snapshot and resolves once it is stored. The handler chooses the offset to
   * read from, and does not read at all if it does not need the content.
   */
  onSnapshot(from: ServerId, transfer: SnapshotTransfer): Promise<void>
  /**
   * Handles a command that `from` forwarded to this leader. Resolves once it is applied locally.
   * @throws the same errors as `Raft.apply`
   */
  onCommand?(from: ServerId, command: Uint8Array): Promise<EntryId>
  /**
   * Reports a broken or failed connection to `peer`. `closed` means that the peer's process closed
   * the connection.
   */
  onUnreachable(peer: ServerId, reason: 'closed' | 'timeout'): void
}

/** Describes a snapshot that is being offered, without its content. */
export interface SnapshotOffer extends SnapshotIdentity {
  readonly message: Message
}

/** A snapshot being transferred. */
export interface SnapshotTransfer extends SnapshotOffer {
  /**
   * Streams the content from byte `offset` in checksummed chunks (`snapshot-chunks.ts`). A
   * transport must pass the bytes on unchanged, but may split and merge them freely. The receiver
   * calls this at most once, and that call tells the sender where to start. Throws if the stream
   * breaks.
   */
  read(offset: number): AsyncIterable<Uint8Array>
}

/** Timing of the link to another member, as measured by or configured in the transport. */
export interface Line {
  /**
   * Extra delay to allow compared with a fast network, or 0 on a fast link. On a slow link this
   * should cover several round trips, because lost packets are retransmitted.
   */
  readonly lateMs: number
  /**
   * Minimum interval between an idle leader's heartbeats on a metered link, or 0 for the normal
   * interval. The peer must know about this too, so that it expects heartbeats just as rarely.
   */
  readonly beatMs: number
  /**
   * Set if the transport itself monitors liveness at both ends, well within Raft's timeouts, so
   * that an idle leader can skip heartbeats. `silentMs` is the time since any traffic arrived from
   * the peer, and `beatMs` is the longest expected heartbeat interval. Both ends must support this.
   */
  readonly watched?: {
    readonly silentMs: number
    readonly beatMs: number
    /**
     * The whole silence, if `silentMs` leaves out a part that the transport excuses, such as the
     * pause between pings on a metered link. Only `Raft.syncStatus` uses it.
     */
    readonly totalSilentMs?: number
    /**
     * Set while the link is idle. Raft then stops polling it and registers a listener, which
     * replaces any earlier one. The transport must call the listener when the link closes, when its
     * timing changes, and before `silentMs` reaches the election timeout plus `lateMs`.
     */
    readonly onIdleEnd?: (listener: () => void) => void
  }
}

/**
 * Delivers messages between servers. Sends are fire-and-forget, ordered per peer, coalesced and
 * bounded. Messages may be lost.
 */
export interface Transport {
  start(handler: TransportHandler): void
  send(to: ServerId, messages: readonly Message[]): void
  /**
   * Sends a snapshot and resolves once the peer has stored it. It makes one attempt: the caller
   * retries, and the receiver resumes where it stopped. It must not delay other messages.
   */
  sendSnapshot(
    to: ServerId,
    transfer: SnapshotTransfer,
    options: { readonly signal: AbortSignal },
  ): Promise<void>
  /**
   * Forwards a command to the leader `to`, and resolves with its entry ID once it is applied there.
   * If this is omitted, `Raft.submit` only works on the leader.
   * @throws any error from the leader's `onCommand`; UNAVAILABLE if the command was not delivered;
   * TIMED_OUT if the outcome is unknown
   */
  forward?(
    to: ServerId,
    command: Uint8Array,
    options: { readonly signal: AbortSignal },
  ): Promise<EntryId>
  /**
   * Called with the members at startup and after every change. Implement this if the transport
   * understands the addresses; otherwise the application must tell it where to connect.
   */
  setMembers?(servers: readonly Server[]): void
  /**
   * Returns the timing of the link to `peer`. Raft polls this and adjusts its timeouts
   * (`link-timings.ts`), but never lengthens leases. By default, links are assumed to be fast.
   */
  line?(peer: ServerId): Line | undefined
  close(): Promise<void>
}
