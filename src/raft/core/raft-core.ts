/**
 * The public interface of the consensus core: a synchronous, deterministic state machine with no
 * timers, I/O or clock. `tick` advances time, `step` feeds in a message, and `ready` returns the
 * work to do.
 *
 *   loop:  tick / step / propose ...      while hasReady():  ready() -> do it -> advance()
 *
 * Handle a `Ready` in this order: install its snapshot, persist its entries and hard state in one
 * write, send its messages, apply its committed entries (passing each configuration change to
 * `applyConfChange`), and call `advance`. With `asyncStorageWrites`, all of this work is expressed
 * as messages (`message.ts`) and `advance` is never called. Source: Ongaro's thesis; follows the
 * semantics of etcd-io/raft `rawnode.go`.
 */
import { assert } from '../base/assert.ts'
import { applyConfChange } from './membership/conf-changes.ts'
import { encodeConfChange } from './membership/conf-change-codec.ts'
import { resolveOptions, type CoreOptions } from './core-options.ts'
import { NO_PEER, type ConfChange, type ConfState } from './log/entry.ts'
import type { Index, PeerId, Term } from './log/entry.ts'
import type { LocalMessage, Message, ProposedEntry } from './message.ts'
import { Outbox } from './outbox.ts'
import type { PeerTiming } from './peer-timing.ts'
import { Raft } from './raft.ts'
import type { LogView, Ready, Role } from './ready.ts'
import type { LeaseRounds } from './reads/reads.ts'
import { committedInTerm } from './roles/replication.ts'
import type { CoreStatus, ProgressStatus } from './status.ts'
import { step } from './step.ts'
import type { StepResult } from './step-result.ts'
import { skipTicks, idleTicks, tick } from './ticking.ts'

/** Message types that only this member and its storage threads may send. */
const LOCAL_TYPES: ReadonlySet<Message['type']> = new Set<Message['type']>([
  'hup',
  'beat',
  'checkQuorum',
  'unreachable',
  'snapStatus',
  'forgetLeader',
  'storageAppend',
  'storageAppendResp',
  'storageApply',
  'storageApplyResp',
])

/** Response types, which are ignored unless they come from a member. */
const RESPONSE_TYPES: ReadonlySet<Message['type']> = new Set<Message['type']>([
  'appResp',
  'voteResp',
  'preVoteResp',
  'heartbeatResp',
  'readIndexResp',
])

/** One member of a Raft group. */
export class RaftCore {
  readonly #raft: Raft
  readonly #outbox: Outbox

  private constructor(raft: Raft) {
    this.#raft = raft
    this.#outbox = new Outbox(raft)
  }

  /** Restores a member from its durable state, or creates a new one if `view` is empty. */
  static restore(options: CoreOptions, view: LogView): RaftCore {
    return new RaftCore(new Raft(resolveOptions(options), view))
  }

  /** Advances the logical clock by one tick. */
  tick(): void {
    tick(this.#raft)
  }

  /** Number of upcoming ticks that will trigger nothing unless other input arrives. */
  get idleTicks(): number {
    return idleTicks(this.#raft)
  }

  /** Advances the logical clock by `ticks`, which must not exceed `idleTicks`. */
  skipTicks(ticks: number): void {
    skipTicks(this.#raft, ticks)
  }

  /** Processes a message from another member or from this member's storage threads. */
  step(message: Message): StepResult {
    const { type, from } = message
    const fromThread = from < NO_PEER
    if (LOCAL_TYPES.has(type) && !fromThread) return 'localMessage'
    if (RESPONSE_TYPES.has(type) && this.#raft.tracker.progress(from) === undefined)
      return 'peerNotFound'
    return step(this.#raft, message)
  }

  /** Starts an election now, as if the election timeout had passed. */
  campaign(): void {
    this.#stepLocal('hup')
  }

  /**
   * Proposes entries. The leader appends them, and a follower forwards them. `dropped` is final,
   * but `ok` is no guarantee: a proposal can be lost in forwarding or when the leader is deposed.
   */
  propose(entries: readonly ProposedEntry[]): StepResult {
    const { id } = this.#raft
    return step(this.#raft, { type: 'prop', from: id, to: id, term: 0, entries })
  }

  /** Proposes a configuration change. Returns `refused` if it is invalid or not allowed yet. */
  proposeConfChange(change: ConfChange): StepResult {
    return this.propose([{ type: 'confChangeV2', data: encodeConfChange(change) }])
  }

  /**
   * Applies a committed configuration change and returns the new configuration. Call it when
   * applying each such entry, before `advance` or before the apply thread responds.
   */
  applyConfChange(change: ConfChange): ConfState {
    return applyConfChange(this.#raft, change)
  }

  /**
   * Requests an index at which reads are linearizable. The result appears in `Ready.readStates`
   * with `context`. If there is no leader or the leader is lost, no result arrives, and the caller
   * should retry with a new `context`.
   */
  readIndex(context: number): void {
    const { id } = this.#raft
    step(this.#raft, { type: 'readIndex', from: id, to: id, term: 0, context })
  }

  /**
   * Asks the leader to transfer leadership to `to`. The transfer is aborted after one election
   * timeout.
   */
  transferLeader(to: PeerId): void {
    step(this.#raft, { type: 'transferLeader', from: to, to: this.#raft.id, term: 0 })
  }

  /** Makes a follower forget its leader so that it can vote at once. Ignored with lease reads. */
  forgetLeader(): void {
    this.#stepLocal('forgetLeader')
  }

  /** Reports that recent messages to `peer` may have been lost. */
  reportUnreachable(peer: PeerId): void {
    step(this.#raft, { type: 'unreachable', from: peer, to: this.#raft.id, term: 0 })
  }

  /**
   * Reports the outcome of a snapshot transfer. Replication to `peer` is paused until this is
   * called.
   */
  reportSnapshot(peer: PeerId, ok: boolean): void {
    const { id } = this.#raft
    step(this.#raft, { type: 'snapStatus', from: peer, to: id, term: 0, reject: !ok })
  }

  hasReady(): boolean {
    return this.#outbox.hasReady()
  }

  /** Removes and returns all pending work. In synchronous mode, `advance` must follow. */
  ready(): Ready {
    return this.#outbox.take()
  }

  /** Signals that the last `Ready` has been handled. Synchronous mode only. */
  advance(_ready?: Ready): void {
    assert(!this.#raft.options.asyncStorageWrites, 'advance requires synchronous writes')
    for (const message of this.#outbox.takeSteps()) step(this.#raft, message)
  }

  /** Overrides the randomised election timeout until the next role change. For test scripts. */
  setElectionTimeout(ticks: number): void {
    this.#raft.electionTimeout = ticks
  }

  /**
   * The current term. This getter and the following ones are cheaper than `status`, and are meant
   * for the runtime's hot paths.
   */
  get term(): Term {
    return this.#raft.term
  }

  get role(): Role {
    return this.#raft.role
  }

  /** The current leader, or 0 if none is known. */
  get lead(): PeerId {
    return this.#raft.lead
  }

  get lastIndex(): Index {
    return this.#raft.log.lastIndex
  }

  get commitIndex(): Index {
    return this.#raft.log.committed
  }

  /** Returns the term of the entry at `index`, or 0 if it is not in the log. */
  termAt(index: Index): Term {
    return this.#raft.log.termOrZero(index)
  }

  /** Target of the leadership transfer in progress, or 0 if there is none. */
  get transferee(): PeerId {
    return this.#raft.leader?.transferee ?? NO_PEER
  }

  /**
   * Returns the replication progress of `peer`; `undefined` if not leading or `peer` is unknown.
   */
  progressOf(peer: PeerId): ProgressStatus | undefined {
    if (this.#raft.leader === undefined) return undefined
    return this.#raft.tracker.progress(peer)?.status()
  }

  /** Whether `peer` is being probed, or is in the fastest quorum so that commits wait for it. */
  needsEntriesAtOnce(peer: PeerId): boolean {
    const { tracker, id } = this.#raft
    return tracker.progress(peer)?.mode !== 'replicate' || tracker.isInFastestQuorum(peer, id)
  }

  /**
   * The heartbeat rounds from which the runtime measures a lease in real time. `undefined` if this
   * member is not the leader, has committed nothing in this term, or has started a transfer.
   */
  get leaseRounds(): LeaseRounds | undefined {
    const { leader } = this.#raft
    if (leader === undefined || leader.reads.leaseForfeited) return undefined
    return committedInTerm(this.#raft) ? leader.reads : undefined
  }

  /** Makes a leader step down immediately without a successor, as if it had lost its quorum. */
  stepDown(): void {
    if (this.#raft.leader !== undefined) this.#raft.becomeFollower(this.#raft.term, NO_PEER)
  }

  /** Changes the timeouts. All members should use the same values. */
  reconfigure(ticks: Pick<CoreOptions, 'electionTicks' | 'heartbeatTicks'>): void {
    const { electionTicks, heartbeatTicks } = ticks
    this.#raft.options = resolveOptions({ ...this.#raft.options, electionTicks, heartbeatTicks })
    this.#raft.randomizeElectionTimeout()
  }

  /**
   * Sets the link timing for each peer. Peers that are not listed are assumed to have fast links.
   */
  setPeerTimings(peerTimings: ReadonlyMap<PeerId, PeerTiming>): void {
    this.#raft.peerTimings = peerTimings
  }

  /** Last index considered durable, or 0 while a snapshot is being installed. */
  get durableIndex(): Index {
    const { unstable } = this.#raft.log
    return unstable.snapshot === undefined ? unstable.offset - 1 : 0
  }

  status(): CoreStatus {
    const { id, lead, role, log, tracker, leader } = this.#raft
    return {
      id,
      lead,
      role,
      hard: this.#raft.hardState(),
      applied: log.applied,
      lastIndex: log.lastIndex,
      conf: tracker.confState(),
      transferee: leader?.transferee ?? NO_PEER,
      progress: this.progress(),
    }
  }

  /** Returns every member's replication progress in ID order; empty if not leading. */
  progress(): ReadonlyMap<PeerId, ProgressStatus> {
    const { leader, tracker } = this.#raft
    const copy = new Map<PeerId, ProgressStatus>()
    if (leader === undefined) return copy
    for (const [id, progress] of tracker.entries()) copy.set(id, progress.status())
    return copy
  }

  #stepLocal(type: LocalMessage['type']): void {
    const { id } = this.#raft
    step(this.#raft, { type, from: id, to: id, term: 0 })
  }
}
