/**
 * Drives the pure core, one cycle at a time. It feeds in ticks, messages, proposals and completed
 * writes, and dispatches the resulting `Ready`s.
 *
 *   transport ─► step ┐                ┌─► transport        (at once)
 *   clock ────► tick ─┼─► core ─ ready ┼─► AppendWriter ─► durable ─► responses ─► core, transport
 *   apply() ► propose ┘                └─► Applier ─► state machine ─► responses ─► core
 *
 * Invariants: the core is only accessed synchronously; a message that depends on a write is sent
 * after it, because the core attaches it to the write; a failed node sends nothing more. Source:
 * etcd-io/raft `doc.go` (asynchronous storage writes).
 */
import { RaftError, errorText } from '../base/errors.ts'
import { decodeConfChange } from '../core/membership/conf-change-codec.ts'
import { NO_PEER, type Entry, type EntryId, type HardState } from '../core/log/entry.ts'
import type { Index, PeerId } from '../core/log/entry.ts'
import type { CoreEvent } from '../core/core-event.ts'
import type { Message, SnapshotRequest } from '../core/message.ts'
import { RaftCore } from '../core/raft-core.ts'
import type { Ready, Role, SoftState } from '../core/ready.ts'
import type { SnapshotMetadata } from '../core/log/entry.ts'
import { ObservationEmitter } from './leadership/observation-emitter.ts'
import { AppendWriter } from './log/append-writer.ts'
import { coreOptions } from './core-settings.ts'
import { Applier } from './log/applier.ts'
import type { DriverHooks } from './driver-hooks.ts'
import { EventReporter } from './observability/event-reporter.ts'
import { Failover } from './leadership/failover.ts'
import { SyncTracker } from './leadership/sync-tracker.ts'
import { removalNotices } from './membership/removal-notice.ts'
import { collectStats, type DriverStats } from './observability/stats.ts'
import { DeferredAppends } from './log/deferred-appends.ts'
import { LogCache } from './log/log-cache.ts'
import { install } from './snapshots/install.ts'
import { LeaderLease } from './reads/lease.ts'
import { LinkTimings } from './wire/link-timings.ts'
import { detectLostEntries } from './recovery/lost-entries.ts'
import { memberNumber } from './membership/member-numbers.ts'
import { Members } from './membership/members.ts'
import { decodeContext, type Membership } from './membership/membership.ts'
import { isWireMessage } from './wire/message-rows.ts'
import { LOCAL_ONLY_MESSAGE_TYPES, sortMessages } from './wire/message-sorting.ts'
import type * as limits from './options.ts'
import { PendingCalls } from './log/pending-calls.ts'
import type { ServerId, SnapshotTransfer, TransportHandler } from './interfaces.ts'
import { Proposals } from './log/proposals.ts'
import { Reads } from './reads/reads.ts'
import { RecentResponses } from './wire/recent-responses.ts'
import type { Recovered } from './recovery/recovery.ts'
import { SnapshotManager } from './snapshots/snapshot-manager.ts'
import { SnapshotTransfers } from './snapshots/snapshot-transfers.ts'
import { Ticker } from './ticker.ts'

type Status = 'running' | 'stopped' | 'failed'

/** The event loop of one running member. */
export class Driver<R> implements TransportHandler {
  readonly #components: limits.RaftComponents<R>
  readonly #hooks: DriverHooks
  readonly #members: Members
  readonly core: RaftCore
  readonly calls: PendingCalls
  readonly proposals: Proposals<R>
  readonly reads: Reads
  /** The state machine's responses to commands that were proposed through another member. */
  readonly responses = new RecentResponses<R>()
  readonly snapshots: SnapshotManager
  readonly #cache: LogCache
  readonly writer: AppendWriter
  readonly #applier: Applier<R>
  readonly #transfers: SnapshotTransfers
  readonly #failover: Failover
  readonly ticker: Ticker
  readonly #deferredAppends: DeferredAppends
  readonly #lease: LeaderLease
  readonly links: LinkTimings
  readonly emitter: ObservationEmitter
  readonly sync: SyncTracker
  #options: limits.ResolvedRaftOptions
  #soft: SoftState = { lead: NO_PEER, role: 'follower' }
  #status: Status = 'running'
  #stopping: Promise<void> | undefined
  #cycleScheduled = false
  /** The last log index at the moment this node became leader. */
  leadershipIndex: Index = 0

  constructor(
    components: limits.RaftComponents<R>,
    options: limits.ResolvedRaftOptions,
    start: { readonly recovered: Recovered; readonly hooks: DriverHooks },
  ) {
    const { recovered, hooks } = start
    this.#components = components
    this.#hooks = hooks
    this.#options = options
    this.#members = new Members(options.id, recovered.membership)
    this.#deferredAppends = new DeferredAppends(components.clock, (peer, messages) => {
      const name = this.#members.nameOf(peer)
      if (name !== undefined) components.transport.send(name, messages)
    })
    this.emitter = new ObservationEmitter(components.clock, this.#members, hooks.onObservation)
    this.calls = new PendingCalls(components.clock, options.timeoutMs, () => {
      this.ticker.reschedule()
    })
    this.proposals = new Proposals(this.calls)
    const retryMs = (options.tickMs * options.electionTicks) / 2
    this.reads = new Reads({ ...components, calls: this.calls }, retryMs)
    this.#cache = new LogCache(recovered, () => this.snapshots.sendable())
    this.#applier = this.#newApplier(recovered)
    this.writer = this.#newWriter(recovered.hardState)
    this.#transfers = new SnapshotTransfers(components, {
      status: () => this.core.status(),
      onEnd: (peer, ok) => this.#onSnapshotSent(peer, ok),
      emit: hooks.onObservation,
    })
    this.snapshots = this.#newSnapshotManager(options, recovered)
    const identity = { id: this.#members.self, applied: recovered.applied.index }
    const events = new EventReporter(components, (peer) => this.#members.nameOf(peer))
    this.#failover = new Failover(components, {
      lateMs: () => this.links.lateMs,
      isLeaderless: () => this.core.lead === NO_PEER,
      isVoter: () => this.#members.isVoter,
      forgetLeader: () => this.act(() => this.core.forgetLeader()),
      campaign: () => this.act(() => this.core.campaign()),
    })
    const onEvent = (event: CoreEvent): void => {
      events.report(event)
      this.#failover.onEvent(event)
    }
    const settings = { ...coreOptions(options), ...identity, random: components.random, onEvent }
    this.core = RaftCore.restore(settings, this.#cache)
    const timed = { members: this.#members, core: this.core, onChange: () => this.schedule() }
    this.links = new LinkTimings({ ...components, ...timed })
    this.#lease = new LeaderLease({ clock: components.clock, core: this.core })
    const { contacts } = this.emitter
    this.sync = new SyncTracker({ ...components, ...timed, contacts, applier: this.#applier })
    this.ticker = new Ticker(components.clock, options.tickMs, {
      onTick: () => this.#tick(),
      onIdleTicks: (ticks) => this.core.skipTicks(ticks),
      idleTicks: () => this.#idleTicks(),
    })
  }

  #newWriter(hardState: HardState): AppendWriter {
    const { logStore, clock } = this.#components
    const { writeBytes } = this.#options
    return new AppendWriter({ logStore, clock, writeBytes, cache: this.#cache }, hardState, {
      onDurable: (responses) => this.act(() => this.#deliver(responses)),
      install: (metadata, hard) => this.#install(metadata, hard),
      onIdle: () => this.schedule(),
      onFailure: (error) => this.fail(error),
    })
  }

  #newApplier({ applied }: Recovered): Applier<R> {
    return new Applier(this.#components, applied, {
      onEntry: (entry, response) => {
        this.proposals.onApplied(entry.index, entry.term, response)
        this.responses.record(entry, response)
      },
      onConfChange: (entry) => this.#onConfChange(entry),
      onRestored: ({ index }, sizeBytes) => {
        this.#hooks.onObservation({ type: 'restored', index, sizeBytes })
        this.snapshots.onRestored()
      },
      onProgress: (sizeBytes) => {
        this.#hooks.onApplied()
        this.snapshots.onApplied(sizeBytes)
      },
      onDone: (responses) => this.act(() => this.#deliver(responses)),
      onFailure: (error) => this.fail(error),
    })
  }

  #newSnapshotManager(options: limits.ResolvedRaftOptions, recovered: Recovered): SnapshotManager {
    const dependencies = { ...this.#components, cache: this.#cache }
    return new SnapshotManager(dependencies, options, {
      newest: recovered.snapshot,
      hooks: {
        position: () => ({ ...this.#applier.snapshotPosition, membership: this.membership }),
        exclusive: (run) => this.writer.exclusive(run),
        heldIndex: () => this.#transfers.heldIndex(this.#options.trailingEntries),
        canSnapshot: () => !this.#applier.restoring,
        onTaken: (stored) => this.emitter.onSnapshot('snapshotTaken', stored),
      },
    })
  }

  get role(): Role {
    return this.#soft.role
  }

  get leader(): ServerId | undefined {
    return this.#soft.lead === NO_PEER ? undefined : this.#members.nameOf(this.#soft.lead)
  }

  get membership(): Membership {
    return this.#members.membership
  }

  get appliedIndex(): Index {
    return this.#applier.appliedIndex
  }

  get isRunning(): boolean {
    return this.#status === 'running'
  }

  get options(): limits.ResolvedRaftOptions {
    return this.#options
  }

  /** Applies new limits and timeouts. */
  reconfigure(options: limits.ResolvedRaftOptions): void {
    this.#options = options
    this.snapshots.setLimits(options)
    this.ticker.catchUp()
    this.core.reconfigure(options)
    this.ticker.reschedule()
  }

  /** Reports whether this leader holds a valid lease, so that no other member can be leader. */
  holdsLease(): boolean {
    return this.#lease.isHeld(this.#options, this.#members.isOnlyVoter)
  }

  /** Returns statistics for display and metrics. */
  stats(): DriverStats {
    const { role, core, proposals, snapshots, appliedIndex } = this
    return collectStats({ role, core, proposals, snapshots, appliedIndex, cache: this.#cache })
  }

  start(): void {
    this.ticker.start()
    this.#components.transport.start(this)
    this.schedule()
  }

  /** Stops accepting input, flushes queued writes, and closes the stores. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop()
    return this.#stopping
  }

  async #stop(): Promise<void> {
    const failed = this.#status === 'failed'
    this.#status = 'stopped'
    this.#halt(new RaftError('SHUTTING_DOWN', 'raft: shutting down'))
    const { transport, logStore, snapshotStore } = this.#components
    await transport.close()
    await this.#transfers.stop()
    await this.snapshots.stop()
    if (!failed) await this.writer.stop()
    // Close the log first, so that it can be reopened even if closing the snapshot store fails.
    await logStore.close()
    await snapshotStore.close()
  }

  /** Handles a fatal error. The node stops participating in the cluster. */
  fail(cause: unknown): void {
    if (this.#status !== 'running') return
    this.#status = 'failed'
    const error =
      cause instanceof RaftError ? cause : new RaftError('INTERNAL', 'raft: failed', { cause })
    this.#components.log.error({ code: error.code, err: errorText(error) }, 'raft has failed')
    this.writer.abort()
    this.#halt(error)
    this.#soft = { lead: NO_PEER, role: 'follower' }
    this.sync.onLeader(undefined)
    this.#hooks.onLeadership()
    this.#hooks.onFatal(error)
  }

  #halt(error: RaftError): void {
    this.ticker.stop()
    this.#failover.stop()
    this.#deferredAppends.stop()
    this.#applier.stop()
    this.calls.close(error)
  }

  /** Runs `action` on the core and schedules a cycle to process the output. */
  act(action: () => void): void {
    if (this.#status !== 'running') return
    this.ticker.catchUp()
    action()
    this.schedule()
  }

  /** Schedules a cycle in a microtask. All input that arrives before it runs is batched. */
  schedule(): void {
    if (this.#cycleScheduled || this.#status !== 'running') return
    this.#cycleScheduled = true
    void Promise.resolve().then(() => this.#cycle())
  }

  onMessage(from: ServerId, message: Message): void {
    if (this.#status !== 'running' || !isWireMessage(message)) return
    if (!this.#isValidEnvelope(from, message) || LOCAL_ONLY_MESSAGE_TYPES.has(message.type)) {
      this.#components.log.warn({ peer: from, type: message.type }, 'rejected a raft message')
      return
    }
    this.emitter.contacts.recordContact(from)
    const loss = detectLostEntries(message, this.core)
    if (loss !== undefined) {
      this.fail(loss)
      return
    }
    if (message.type === 'preVote' || message.type === 'vote') this.links.poll(this.#options)
    this.#failover.onMessage(message)
    if (message.type === 'timeoutNow') void this.#campaignAfterApplying(message)
    else this.act(() => this.core.step(message))
    if (message.type === 'app') this.sync.onLeaderCommit(message.term, message.commit)
  }

  /**
   * Handles a `timeoutNow` message once the committed entries are applied, because an unapplied
   * membership change would block the campaign.
   */
  async #campaignAfterApplying(message: Message): Promise<void> {
    await Promise.resolve() // Let the pending cycle deliver what was just committed.
    await this.#applier.drained()
    this.act(() => this.core.step(message))
  }

  /** Reports whether `message` names its real sender and is addressed to this member. */
  #isValidEnvelope(from: ServerId, message: Message): boolean {
    return message.from === this.#members.recordSender(from) && message.to === this.#members.self
  }

  async onSnapshot(from: ServerId, transfer: SnapshotTransfer): Promise<void> {
    const { message, metadata } = transfer
    if (
      this.#status !== 'running' ||
      message.type !== 'snap' ||
      !this.#isValidEnvelope(from, message)
    ) {
      throw new RaftError('UNAVAILABLE', 'this node cannot accept a snapshot at the moment')
    }
    if (this.writer.installing) {
      throw new RaftError('UNAVAILABLE', 'another snapshot is being installed')
    }
    const isNeeded = metadata.index > this.core.commitIndex && message.term >= this.core.term
    this.sync.onLeaderCommit(message.term, metadata.index)
    if (isNeeded) await this.#transfers.receive(transfer)
    this.act(() => this.core.step(message))
  }

  onCommand(_from: ServerId, command: Uint8Array): Promise<EntryId> {
    return this.#hooks.onCommand(command)
  }

  onUnreachable(peer: ServerId, reason: 'closed' | 'timeout'): void {
    if (this.#status !== 'running') return
    const number = memberNumber(peer)
    this.emitter.contacts.onUnreachable(peer)
    this.act(() => this.core.reportUnreachable(number))
    if (this.core.lead === number && this.core.role === 'follower')
      this.#failover.onLeaderLost(reason)
  }

  #tick(): void {
    this.links.poll(this.#options)
    const startMs = this.#components.clock.monotonicMs()
    const openedRound = this.core.leaseRounds?.openedRound
    this.act(() => (this.#canCampaignAlone() ? this.core.campaign() : this.core.tick()))
    this.#lease.onTick(this.#options, { startMs, openedRound })
    const limitMs = this.#options.tickMs * this.#options.electionTicks
    this.emitter.checkContacts({
      limitMs,
      allowanceMs: (peer) => this.links.allowanceMs(peer),
      lastTrafficMs: (peer) => this.links.lastTrafficMs(peer),
    })
    if (this.reads.freshness.needsRenewal(this.appliedIndex)) this.reads.renew()
    this.reads.retry()
    this.calls.sweep()
  }

  /** Returns how many ticks the ticker may skip. None are while calls or reads are pending. */
  #idleTicks(): number {
    const isBusy = !this.calls.isEmpty || !this.reads.isIdle
    return isBusy || this.#canCampaignAlone() ? 0 : this.core.idleTicks
  }

  /**
   * Reports whether this member is the only voter and can campaign without waiting. With lease
   * reads it must wait, because it may have granted a lease to a leader that has since been
   * removed.
   */
  #canCampaignAlone(): boolean {
    return this.role !== 'leader' && !this.#options.leaseReads && this.#members.isOnlyVoter
  }

  #cycle(): void {
    this.#cycleScheduled = false
    if (this.#status !== 'running') return
    this.reads.flush((context) => this.core.readIndex(context))
    if (!this.writer.busy) this.proposals.flush(this.core)
    while (this.isRunning && this.core.hasReady()) this.#handle(this.core.ready())
    this.ticker.reschedule()
    this.#hooks.onCycle()
  }

  #handle(ready: Ready): void {
    if (ready.soft !== undefined) this.#onSoftState(ready.soft)
    this.reads.onReadStates(ready.readStates)
    this.#deliver(ready.messages)
  }

  /** Routes messages to the storage threads, the local core or other members. */
  #deliver(messages: readonly Message[]): void {
    const sorted = sortMessages(messages, this.#members.self)
    // Send to peers first, because entries cannot be committed until the peers have written them.
    for (const [peer, group] of sorted.toOthers)
      this.#deferredAppends.send(peer, group, this.core.needsEntriesAtOnce(peer))
    for (const message of sorted.toWrite) this.writer.enqueue(message)
    for (const message of sorted.toSelf) this.core.step(message)
    for (const message of sorted.snapshots) this.#sendSnapshot(message)
    for (const message of sorted.toApply) this.#applier.enqueue(message)
  }

  #sendSnapshot(message: SnapshotRequest): void {
    const name = this.#members.nameOf(message.to)
    if (name !== undefined) this.#transfers.send(name, message)
  }

  #onSnapshotSent(peer: PeerId, ok: boolean): void {
    this.act(() => this.core.reportSnapshot(peer, ok))
    this.snapshots.compact()
  }

  #onSoftState(soft: SoftState): void {
    const before = this.#soft
    this.#soft = soft
    const { term, lastIndex } = this.core
    if (soft.role === 'leader' && before.role !== 'leader') this.leadershipIndex = lastIndex
    if (soft.role !== 'leader') this.proposals.onLeadershipLost()
    if (soft.role === before.role && soft.lead === before.lead) return
    const fields = { role: soft.role, term, leader: this.leader }
    this.#components.log.info(fields, 'raft role changed')
    this.sync.onLeader(this.leader)
    this.emitter.onSoftState(before, soft, term)
    this.#hooks.onLeadership()
  }

  #onNewMembers(): void {
    this.#lease.forget()
    this.emitter.membersChanged()
    this.#hooks.onConfiguration()
  }

  #onConfChange(entry: Entry): void {
    const change = decodeConfChange(entry.data)
    this.#deliver(removalNotices(this.core.status(), change, entry.index))
    this.ticker.catchUp()
    const conf = this.core.applyConfChange(change)
    this.#members.change(conf, decodeContext(change.context), entry.index)
    this.#onNewMembers()
    this.schedule()
  }

  async #install(metadata: SnapshotMetadata, hardState: HardState): Promise<void> {
    const { proposals, snapshots } = this
    const dependencies = {
      transfers: this.#transfers,
      applier: this.#applier,
      cache: this.#cache,
      components: this.#components,
      members: this.#members,
    }
    const stored = await install({ ...dependencies, proposals, snapshots }, metadata, hardState)
    this.emitter.onSnapshot('snapshotInstalled', stored)
    this.#onNewMembers()
    this.#hooks.onApplied()
  }
}
