/**
 * Ports of raft-ts' runtime: the user's state machine and the transport. Members are named by
 * `ServerId` (any string) here; the core's numbers stay inside (`member-numbers.ts`).
 * Source: hashicorp/raft `fsm.go`, `transport.go`.
 */
import type { EntryId, Index, Term } from '../core/log/entry.ts'
import type { Message } from '../core/message.ts'
import type { SnapshotIdentity } from '../storage/ports.ts'

/** A member's name; never reused after removal. */
export type ServerId = string

/** A member. Address is opaque to Raft. */
export interface Server {
  readonly id: ServerId
  readonly address: string
  readonly suffrage: 'voter' | 'learner'
}

/** Who is a member, as of `index`. */
export interface Configuration {
  readonly servers: readonly Server[]
  readonly index: Index
  /** Whether a joint change is under way. */
  readonly joint: boolean
}

/** A committed command. */
export interface CommittedEntry {
  readonly index: Index
  readonly term: Term
  readonly data: Uint8Array
}

/**
 * The replicated state machine. Deterministic: the same entries give the same results everywhere.
 */
export interface StateMachine<R> {
  /**
   * Applies a batch in order; one result an entry. Synchronous. **Never throw for a command that is
   * wrong: answer with a refusal.** Throwing is fatal to the node, and since the entry stays in the
   * log, to every node, and again at each start.
   */
  apply(entries: readonly CommittedEntry[]): readonly R[]
  /**
   * Throws when `command` is one that `apply` cannot take. Asked by the leader before the command
   * enters the log: there it would stop every member.
   */
  check?(command: Uint8Array): void
  /** A consistent view of now, written out while later entries are applied. */
  snapshot(): AsyncIterable<Uint8Array>
  /**
   * The membership in force at this place of the log: between the entries before and behind it,
   * after a snapshot was restored, and at a start. Synchronous; throwing is fatal to the node.
   * hashicorp/raft `ConfigurationStore`.
   */
  configurationChanged?(configuration: Configuration): void
  /**
   * Replaces the whole state. Reads go on meanwhile: the new state comes into force in one turn, at
   * the end, and only when the whole of it could be read; until then the old one is there.
   */
  restore(source: AsyncIterable<Uint8Array>, index: Index): Promise<void>
}

/** What the transport delivers. */
export interface TransportHandler {
  onMessage(from: ServerId, message: Message): void
  /**
   * A snapshot with its message; resolves when it is stored. Reads from where it wants the content,
   * or does not read when it needs nothing of it.
   */
  onSnapshot(from: ServerId, transfer: SnapshotTransfer): Promise<void>
  /**
   * A command that `from` forwards to this leader; resolves when it is applied here.
   * @throws as `Raft.apply`
   */
  onCommand?(from: ServerId, command: Uint8Array): Promise<EntryId>
  /** The link to `peer` broke or could not be made; `closed` = its process ended the connection. */
  onUnreachable(peer: ServerId, reason: 'closed' | 'timeout'): void
}

/** A snapshot that is offered, without its content. */
export interface SnapshotOffer extends SnapshotIdentity {
  readonly message: Message
}

/** A snapshot on its way. */
export interface SnapshotTransfer extends SnapshotOffer {
  /**
   * The content from byte `offset` on, in checked chunks (`snapshot-chunks.ts`), whose bytes a
   * transport passes on as they are, cut and joined as it likes. Called once at most, by the
   * receiver: with it, the sender learns where to begin. Throws when the stream breaks.
   */
  read(offset: number): AsyncIterable<Uint8Array>
}

/** How another member is reached, as a transport has measured it or was told. */
export interface Line {
  /**
   * How much later than on a fast network something may come from there, milliseconds: several
   * round trips of a slow line, since what is lost is sent again. 0 on a fast one.
   */
  readonly lateMs: number
  /**
   * Least time between two heartbeats of an idle leader, milliseconds, where each costs something;
   * 0: as everybody. Only for members that know of it: they must expect as few.
   */
  readonly beatMs: number
  /**
   * Where the transport itself shows both ends that the other one lives, and much sooner than
   * members of Raft have to: how long ago anything came from there, milliseconds, and how rarely
   * heartbeats may come. So an idle leader need not beat. Only where both ends know of it.
   */
  readonly watched?: { readonly silentMs: number; readonly beatMs: number }
}

/** Moves messages. Fire and forget, ordered per peer, coalesced, bounded; loss is allowed. */
export interface Transport {
  start(handler: TransportHandler): void
  send(to: ServerId, messages: readonly Message[]): void
  /**
   * Resolves when the far side has stored the snapshot. One attempt: who called repeats it, and the
   * receiver goes on where it was. Must not delay messages.
   */
  sendSnapshot(
    to: ServerId,
    transfer: SnapshotTransfer,
    options: { readonly signal: AbortSignal },
  ): Promise<void>
  /**
   * Brings a command to the leader `to`; resolves with its place when it is applied there. Without
   * this, `Raft.submit` works on the leader only. @throws what `onCommand` does over there;
   * UNAVAILABLE when it has not arrived, TIMED_OUT when nobody knows
   */
  forward?(
    to: ServerId,
    command: Uint8Array,
    options: { readonly signal: AbortSignal },
  ): Promise<EntryId>
  /**
   * The members: told at the start and after each change. For transports that understand the
   * addresses; others are told by their owner whom to call.
   */
  setMembers?(servers: readonly Server[]): void
  /**
   * How `peer` is reached; asked again and again, and timeouts follow (`lines.ts`). Undefined, or
   * without this: quickly. Leases stay as short as the options say.
   */
  line?(peer: ServerId): Line | undefined
  close(): Promise<void>
}
