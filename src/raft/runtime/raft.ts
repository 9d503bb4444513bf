/**
 * The public API for one member of a Raft cluster, modelled on hashicorp/raft. A `Raft` owns its
 * stores and transport from `open` to `shutdown`. Getters are synchronous and reflect this member's
 * local view. Calls that wait accept `{ signal, timeoutMs }`.
 *
 * Calls fail with a `RaftError`, whose code says whether the call took effect (the full table is in
 * the README):
 * - NOT_LEADER: no effect. Retry on `leader`.
 * - UNAVAILABLE: no effect, because a leadership transfer or restore is in progress. Retry.
 * - RESOURCE_EXHAUSTED: no effect, because too much is pending.
 * - TIMED_OUT, ABORTED: the call may still take effect.
 * - SHUTTING_DOWN, STORAGE_…, INTERNAL: the member has stopped. Its last calls may still take
 *   effect.
 */
import { RaftError, errorText } from '../base/errors.ts'
import { withDefaultEnvironment } from '../base/environment.ts'
import type { Index, Term } from '../core/log/entry.ts'
import type { Role } from '../core/ready.ts'
import type { StoredSnapshot } from '../storage/interfaces.ts'
import { AppliedWaiters } from './log/applied-waiters.ts'
import { bootstrap } from './membership/bootstrap.ts'
import { boundedRead } from './log/bounded-read.ts'
import { Driver } from './driver.ts'
import type { DriverHooks } from './driver-hooks.ts'
import type { DriverStats } from './observability/stats.ts'
import * as leadershipChanges from './leadership/leadership-changes.ts'
import type { SyncStatus } from './leadership/sync-tracker.ts'
import type { Leadership } from './leadership/leadership-changes.ts'
import { LatestValue } from './observability/latest-value.ts'
import { Listeners } from './observability/listeners.ts'
import { memberNumber } from './membership/member-numbers.ts'
import { assertUnchanged, toConfChange } from './membership/membership-changes.ts'
import type { MembershipChange, MembershipOptions } from './membership/membership-changes.ts'
import { MetricsReporter, withMetrics } from './observability/metrics.ts'
import { Observers } from './observability/observations.ts'
import type { Observation, ObservationFilter } from './observability/observations.ts'
import type { ObservationStream, ObserveOptions } from './observability/observations.ts'
import { resolveRaftOptions, type OpenComponents, type RaftComponents } from './options.ts'
import type { RaftOptions, ResolvedRaftOptions } from './options.ts'
import type { CallOptions } from './log/pending-calls.ts'
import type { Configuration, ServerId } from './interfaces.ts'
import { assertCommand, assertAccepted, BARRIER, changePendingError } from './log/proposals.ts'
import { restoreInProgressError } from './log/proposals.ts'
import type { Applied } from './log/proposals.ts'
import { recover, type Recovered } from './recovery/recovery.ts'
import { pickReloadable, applyReload, type ReloadableConfig } from './reloadable-config.ts'
import { Restore, type RestoreOptions } from './recovery/restore.ts'
import { notCaughtUpError, Staging, type AddVoterOptions } from './membership/staging.ts'
import { prepareStart, type StartSettings } from './start.ts'
import { submit, applyForwarded } from './log/submission.ts'
import { hasNoReachableSuccessor, type MemberProgress } from './leadership/succession.ts'
import { hasExistingState, readConfiguration, recoverCluster } from './stored-state.ts'
import { markFree, markInUse } from './stores-in-use.ts'

/** Statistics about a member, for display and metrics. */
export interface RaftStats extends DriverStats {
  readonly id: ServerId
  readonly leader: ServerId | undefined
}

/** Options for `Raft.read`. */
export interface ReadOptions extends CallOptions {
  /**
   * How fresh the read must be:
   * - `linearizable` (default): sees every previously acknowledged write. Works on any member and
   *   costs one round of messages.
   * - `lease`: the same guarantee, without messages on a leader that holds a lease (see
   *   `RaftOptions.leaseReads`).
   * - `bounded`: reads local state if it is known to include every write acknowledged more than
   *   `maxStalenessMs` ago. Otherwise fails with UNAVAILABLE or, given `timeoutMs`, waits until it
   *   does (`freshness.ts`).
   * - `stale`: reads local state immediately.
   */
  readonly consistency?: 'linearizable' | 'lease' | 'bounded' | 'stale'
  /** Maximum staleness of a `bounded` read. */
  readonly maxStalenessMs?: number
}

/** A member of a Raft cluster. `R` is the state machine's response type. */
export class Raft<R> implements AsyncDisposable {
  readonly #components: RaftComponents<R>
  readonly #driver: Driver<R>
  readonly #staging: Staging
  readonly #appliedWaiters: AppliedWaiters
  readonly #metrics: MetricsReporter | undefined
  readonly #observers = new Observers()
  readonly #onLeadership = new Listeners<Leadership>()
  readonly #onConfiguration = new Listeners<Configuration>()
  readonly #onFatal = new Listeners<RaftError>()
  /** Aborts when this member stops or fails. */
  readonly #stopped = new AbortController()
  /** The fatal error that stopped this member, if any. */
  #failure: RaftError | undefined
  /**
   * The last configuration change proposed by this member. Only relevant during the term in which
   * it was proposed.
   */
  #lastProposedChange: { readonly index: Index; readonly term: Term } = { index: 0, term: 0 }
  #isRestoring = false

  /**
   * Starts a member with file storage in `directory` and a TCP transport. A shortcut for `open`.
   * @throws INVALID_ARGUMENT, UNAVAILABLE if the port is in use, or any error from `open`
   */
  static async start<R>(settings: StartSettings<R>): Promise<Raft<R>> {
    const { components, options } = await prepareStart(settings)
    return Raft.open(components, options)
  }

  /**
   * Restores the state machine and starts the member. A member that has not been bootstrapped waits
   * for a leader to add it.
   * @throws STORAGE_CORRUPT, STORAGE_FULL, INVALID_ARGUMENT
   */
  static async open<R>(provided: OpenComponents<R>, options: RaftOptions): Promise<Raft<R>> {
    const resolved = resolveRaftOptions(options)
    const components: RaftComponents<R> = withDefaultEnvironment(provided)
    const { logStore, snapshotStore, transport } = components
    markInUse(logStore)
    try {
      const raft = new Raft(components, resolved, await recover(components))
      raft.#driver.start()
      transport.setMembers?.(raft.configuration.servers)
      return raft
    } catch (error) {
      await transport.close()
      await snapshotStore.close()
      await logStore.close()
      markFree(logStore)
      throw error
    }
  }

  /** Writes the initial configuration to empty stores. @throws FAILED_PRECONDITION */
  static readonly bootstrap = bootstrap
  /** Forces a new configuration into a stopped member's stores after quorum is lost. */
  static readonly recover = recoverCluster
  /** Reports whether a stopped member's stores contain any state. */
  static readonly hasExistingState = hasExistingState
  /** Returns the last committed configuration in a stopped member's stores. */
  static readonly readConfiguration = readConfiguration

  private constructor(
    components: RaftComponents<R>,
    options: ResolvedRaftOptions,
    recovered: Recovered,
  ) {
    const { clock, metrics, logStore, stateMachine } = components
    this.#components = components
    this.#metrics = metrics && new MetricsReporter(metrics, () => this.#driver.stats())
    const store = metrics === undefined ? logStore : withMetrics(logStore, metrics, clock)
    const hooks = this.#driverHooks()
    this.#driver = new Driver<R>({ ...components, logStore: store }, options, { recovered, hooks })
    this.#appliedWaiters = new AppliedWaiters(this.#driver.calls)
    this.#staging = new Staging({
      raft: this,
      clock,
      options: () => this.#driver.options,
      isChangePending: () => this.#isChangePending(),
      emit: (observation) => this.#emit(observation),
      stopped: this.#stopped.signal,
    })
    if (this.configuration.index > 0) stateMachine.configurationChanged?.(this.configuration)
  }

  get id(): ServerId {
    return this.#driver.options.id
  }

  get role(): Role {
    return this.#driver.role
  }

  get leader(): ServerId | undefined {
    return this.#driver.leader
  }

  get term(): Term {
    return this.#driver.core.term
  }

  get lastIndex(): Index {
    return this.#driver.core.lastIndex
  }

  get commitIndex(): Index {
    return this.#driver.core.commitIndex
  }

  get appliedIndex(): Index {
    return this.#driver.appliedIndex
  }

  /** The cluster membership as of the last applied change. */
  get configuration(): Configuration {
    return this.#driver.membership.configuration
  }

  /** Returns the monotonic time of the last contact with `id`, like hashicorp's `LastContact`. */
  lastContactMs(id: ServerId): number | undefined {
    const { emitter, links } = this.#driver
    const lastMs = emitter.contacts.lastMs(id)
    return lastMs && Math.max(lastMs, links.lastTrafficMs(id) ?? lastMs)
  }

  /** Estimates, without sending anything, whether this member is keeping up with a leader. */
  get syncStatus(): SyncStatus {
    return this.#driver.sync.status
  }

  get reloadableConfig(): ReloadableConfig {
    return pickReloadable(this.#driver.options)
  }

  stats(): RaftStats {
    return { id: this.id, leader: this.leader, ...this.#driver.stats() }
  }

  /**
   * Returns the replication progress of `id`, or `undefined` if this member is not the leader or
   * `id` is unknown.
   */
  progressOf(id: ServerId): MemberProgress | undefined {
    if (!this.#driver.isRunning) return undefined
    const progress = this.#driver.core.progressOf(memberNumber(id))
    if (progress === undefined) return undefined
    const { match, recentActive, mode } = progress
    return { match, recentActive, mode, behind: Math.max(0, this.lastIndex - match) }
  }

  /** Calls `listener` whenever the leader or role changes. Returns a function that unsubscribes. */
  onLeadership(listener: (leadership: Leadership) => void): () => void {
    return this.#onLeadership.add(listener)
  }

  /**
   * Yields the current leadership state and then each change. A slow reader sees only the latest
   * value. Ends when `signal` aborts or this member stops. Like hashicorp/raft's `LeaderCh`.
   */
  leadership(options: { readonly signal?: AbortSignal } = {}): AsyncIterable<Leadership> {
    const latest = new LatestValue(this.#leadership())
    const stopped = this.#stopped.signal
    const { signal } = options
    return latest.iterate(
      this.onLeadership((value) => latest.set(value)),
      signal === undefined ? stopped : AbortSignal.any([signal, stopped]),
    )
  }

  /** Calls `listener` after each membership change. Returns a function that unsubscribes. */
  onConfiguration(listener: (configuration: Configuration) => void): () => void {
    return this.#onConfiguration.add(listener)
  }

  /**
   * Calls `listener` when this member hits a fatal error, or immediately if it already has. Returns
   * a function that unsubscribes.
   */
  onFatal(listener: (error: RaftError) => void): () => void {
    if (this.#failure !== undefined) listener(this.#failure)
    return this.#onFatal.add(listener)
  }

  /**
   * Returns a stream of future observations that match `filter`. It buffers up to `limit` unread
   * observations, then drops the oldest and counts them in `dropped`. Like hashicorp/raft's
   * `RegisterObserver`.
   */
  observe(filter?: ObservationFilter, options: ObserveOptions = {}): ObservationStream {
    return this.#observers.add(filter, options)
  }

  /**
   * Proposes a command and resolves once it is applied locally. Must be called on the leader.
   * @throws NOT_LEADER if this member is not the leader (see `leader`)
   * @throws UNAVAILABLE during a leadership transfer or restore; the command had no effect
   * @throws TIMED_OUT, ABORTED; the command may still take effect
   * @throws RESOURCE_EXHAUSTED, INVALID_ARGUMENT, SHUTTING_DOWN, or the member's fatal error
   */
  async apply(data: Uint8Array, options: CallOptions = {}): Promise<Applied<R>> {
    assertCommand(data)
    assertAccepted(this.#components.stateMachine, data)
    // The cast is safe: only entries without data have no response.
    return (await this.#propose(data, options)) as Applied<R>
  }

  /**
   * Like `apply`, but works on any member: it forwards the command to the leader, waiting for one
   * to be elected if necessary. `response` comes from the local state machine.
   * @throws the same errors as `apply`. NOT_LEADER and UNAVAILABLE are retried until the timeout,
   * and mean that the command had no effect
   */
  submit(data: Uint8Array, options: CallOptions = {}): Promise<Applied<R>> {
    const { clock, transport } = this.#components
    return submit({ raft: this, driver: this.#driver, clock, transport }, data, options)
  }

  /**
   * Proposes commands that are appended in the given order. The batch is not atomic: if it fails,
   * at least one command had no effect or an unknown outcome, but others may have been applied.
   * @throws the same errors as `apply`
   */
  async applyBatch(
    commands: readonly Uint8Array[],
    options: CallOptions = {},
  ): Promise<readonly Applied<R>[]> {
    for (const data of commands) assertCommand(data)
    return Promise.all(commands.map((data) => this.apply(data, options)))
  }

  /**
   * Waits until all earlier proposals are applied locally, and returns the barrier's index.
   * @throws the same errors as `apply`
   */
  async barrier(options: CallOptions = {}): Promise<Index> {
    return (await this.#propose(BARRIER, options)).index
  }

  /** Confirms with a quorum that this member is still the leader. @throws NOT_LEADER, TIMED_OUT */
  async verifyLeader(options: CallOptions = {}): Promise<void> {
    this.#assertLeader()
    const { term } = this
    await this.readIndex(options)
    this.#assertLeader()
    if (this.term !== term) throw this.#notLeader()
  }

  /**
   * Returns an index such that a local read after `waitApplied(index)` is linearizable (Ongaro
   * §6.4). Works on any member.
   * @throws TIMED_OUT if no leader confirms the index in time
   */
  readIndex(options: CallOptions = {}): Promise<Index> {
    const promise = this.#driver.reads.add(options)
    this.#driver.schedule()
    return promise
  }

  /**
   * Waits until the state machine is as fresh as requested, then calls `reader` with the applied
   * index. `reader` must read synchronously. At the end of a restore, the state may be newer than
   * that index. Works on any member.
   * @throws TIMED_OUT, SHUTTING_DOWN, ABORTED; for `bounded` also UNAVAILABLE, INVALID_ARGUMENT
   */
  async read<T>(reader: (appliedIndex: Index) => T, options: ReadOptions = {}): Promise<T> {
    const { consistency = 'linearizable', maxStalenessMs, ...call } = options
    this.#assertRunning()
    if (consistency === 'bounded') {
      const refresh = async (callOptions: CallOptions): Promise<void> =>
        this.waitApplied(await this.readIndex(callOptions), callOptions)
      const member = { clock: this.#components.clock, driver: this.#driver, refresh }
      return boundedRead(member, () => reader(this.appliedIndex), { maxStalenessMs, ...call })
    }
    if (consistency === 'lease' && this.#driver.holdsLease()) {
      await this.waitApplied(this.commitIndex, call)
    } else if (consistency !== 'stale') {
      await this.waitApplied(await this.readIndex(call), call)
    }
    return reader(this.appliedIndex)
  }

  /** Resolves once entry `index` is applied locally. @throws TIMED_OUT */
  async waitApplied(index: Index, options: CallOptions = {}): Promise<void> {
    if (this.appliedIndex >= index) return
    await this.#appliedWaiters.add(index, options)
  }

  /**
   * Adds a voter, promotes a learner, or updates a voter's address. To protect the quorum, a new
   * voter must already have caught up unless `staging` or `force` is set.
   * @throws FAILED_PRECONDITION if it has not caught up; any error from `changeMembership` or, with
   * `staging`, from {@link Staging.run}
   */
  async addVoter(id: ServerId, address: string, options: AddVoterOptions = {}): Promise<Index> {
    const { staging = false, force = false, ...call } = options
    this.#assertLeader()
    assertUnchanged(this.configuration.index, call)
    const isVoter = this.#driver.membership.suffrageOf(id) === 'voter'
    if (staging && !isVoter) return this.#staging.run(id, address, call)
    if (!force && !isVoter && !this.#staging.isCaughtUp(id)) throw notCaughtUpError(id)
    return this.changeMembership([{ type: 'addVoter', id, address }], call)
  }

  /** Adds a learner, which replicates the log but does not vote. Throws like `changeMembership`. */
  addLearner(id: ServerId, address: string, options?: MembershipOptions): Promise<Index> {
    return this.changeMembership([{ type: 'addLearner', id, address }], options)
  }

  /** Demotes a voter to a learner. Throws like `changeMembership`. */
  demoteVoter(id: ServerId, options?: MembershipOptions): Promise<Index> {
    return this.changeMembership([{ type: 'demoteVoter', id }], options)
  }

  /** Removes a voter or learner. Throws like `changeMembership`. */
  removeServer(id: ServerId, options?: MembershipOptions): Promise<Index> {
    return this.changeMembership([{ type: 'removeServer', id }], options)
  }

  /**
   * Changes the membership, using joint consensus if there are several changes (Ongaro §4.3).
   * Resolves once the change has taken effect locally and any joint phase is over. It does not
   * check whether new voters have caught up.
   * @throws FAILED_PRECONDITION if another change is in progress, no voter would remain, or the
   * configuration does not match `prevIndex`
   * @throws UNAVAILABLE during a leadership transfer or restore
   * @throws TIMED_OUT; the change may still take effect
   * @throws NOT_LEADER, NOT_FOUND, INVALID_ARGUMENT
   */
  async changeMembership(
    changes: readonly MembershipChange[],
    options: MembershipOptions = {},
  ): Promise<Index> {
    this.#assertLeader()
    // Wait until any changes that the previous leader left in the log are applied (see the
    // `overlapping-changes` bug family).
    await this.waitApplied(this.#driver.leadershipIndex, options)
    this.#assertLeader()
    if (this.#isRestoring) throw restoreInProgressError('UNAVAILABLE')
    if (this.#isChangePending()) throw changePendingError()
    assertUnchanged(this.configuration.index, options)
    const change = toConfChange(this.#driver.membership, changes)
    const proposed = this.#driver.proposals.proposeChange(this.#driver.core, change, options)
    if (proposed.index > 0) this.#lastProposedChange = { index: proposed.index, term: this.term }
    this.#driver.schedule()
    const { index } = await proposed.promise
    if (this.configuration.index < index) throw changePendingError()
    await this.#waitForJointExit(options)
    return index
  }

  /**
   * Transfers leadership to `to`, or to the most up-to-date voter, and resolves once this member is
   * a follower. Writes are rejected in the meantime. The transfer is aborted after an election
   * timeout (Ongaro §3.10).
   * @throws FAILED_PRECONDITION if there is no other voter or another transfer is in progress
   * @throws NOT_LEADER, NOT_FOUND, TIMED_OUT
   */
  async transferLeadership(to?: ServerId, options: CallOptions = {}): Promise<void> {
    this.#assertLeader()
    await leadershipChanges.transferLeadership({ raft: this, driver: this.#driver }, to, options)
  }

  /**
   * Gives up leadership. Tries a transfer first, and steps down anyway if that times out. The
   * member may be elected again.
   * @throws NOT_LEADER, or FAILED_PRECONDITION if this member is the only voter
   */
  async stepDown(options: CallOptions = {}): Promise<void> {
    this.#assertLeader()
    await leadershipChanges.stepDown({ raft: this, driver: this.#driver }, options)
  }

  /**
   * Starts an election without waiting for the timeout, and resolves once this member is leader. It
   * cannot depose a live leader, because that leader's followers reject it (Ongaro §9.6).
   * @throws FAILED_PRECONDITION if this member is not a voter, TIMED_OUT if it is not elected
   */
  async campaign(options: CallOptions = {}): Promise<void> {
    this.#assertRunning()
    await leadershipChanges.campaign({ raft: this, driver: this.#driver }, options)
  }

  /**
   * Takes a snapshot now. If the call times out or is aborted, the snapshot still continues.
   * @throws FAILED_PRECONDITION if nothing has been applied, or a storage error such as
   * STORAGE_FULL
   */
  async snapshot(options: CallOptions = {}): Promise<StoredSnapshot> {
    return this.#driver.calls.run('raft snapshot', () => this.#driver.snapshots.take(), options)
  }

  /**
   * Makes the commit index durable, so that this member applies the same entries again after a
   * crash, even without its peers. Call this before a side effect that an older state would undo.
   * @throws SHUTTING_DOWN, or a storage error such as STORAGE_FULL
   */
  flushCommit(): Promise<void> {
    return this.#driver.calls.run('raft flush', () => this.#driver.writer.flushCommit())
  }

  /**
   * Deletes all log entries and snapshots older than the current state from this member's disk. Use
   * this when old data must not remain on the disk. Lagging members then catch up from a snapshot.
   * @throws UNAVAILABLE while that data is being sent to a member, or a storage error such as
   * STORAGE_FULL
   */
  async eraseHistory(): Promise<void> {
    this.#assertRunning()
    await this.#driver.snapshots.eraseHistory()
  }

  /**
   * Replaces the state of the whole cluster with external data, such as an old snapshot, and keeps
   * the membership. Pending proposals fail with ABORTED, and new ones with UNAVAILABLE until it
   * finishes. The restore takes effect on all members at the returned index, or on none
   * (`restore-entries.ts`).
   * @throws NOT_LEADER, UNAVAILABLE; the restore had no effect
   * @throws FAILED_PRECONDITION if another restore is in progress
   * @throws INVALID_ARGUMENT if the size differs from `sizeBytes`
   * @throws RESOURCE_EXHAUSTED if the size exceeds `RESTORE_BYTES_MAX`
   * @throws TIMED_OUT; the restore may still take effect
   * @throws any error from `source`
   */
  async restore(source: AsyncIterable<Uint8Array>, options: RestoreOptions = {}): Promise<Index> {
    this.#assertLeader()
    if (this.#isRestoring) throw restoreInProgressError('FAILED_PRECONDITION')
    this.#isRestoring = true
    try {
      return await new Restore(this.#driver, options).run(source)
    } finally {
      this.#isRestoring = false
    }
  }

  /**
   * Changes options at runtime. All members should use the same timeouts.
   * @throws INVALID_ARGUMENT, FAILED_PRECONDITION; nothing is changed in either case
   */
  reloadConfig(changes: Partial<ReloadableConfig>): void {
    this.#driver.reconfigure(applyReload(this.#driver.options, changes))
  }

  /**
   * Stops the member. With `transfer`, a leader first tries to transfer leadership, and stops
   * anyway if that times out or `signal` aborts.
   */
  async shutdown(
    options: { readonly transfer?: boolean; readonly signal?: AbortSignal } = {},
  ): Promise<void> {
    const { transfer = false, signal } = options
    if (transfer && this.role === 'leader' && this.#driver.isRunning)
      await this.#tryTransfer(signal)
    this.#closeObservers(new RaftError('SHUTTING_DOWN', 'raft: shutting down'))
    await this.#driver.stop()
    markFree(this.#components.logStore)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.shutdown()
  }

  #driverHooks(): DriverHooks {
    return {
      onLeadership: () => this.#onLeadership.notify(this.#leadership()),
      onConfiguration: () => {
        const { stateMachine, transport } = this.#components
        stateMachine.configurationChanged?.(this.configuration)
        transport.setMembers?.(this.configuration.servers)
        this.#onConfiguration.notify(this.configuration)
      },
      onApplied: () => this.#appliedWaiters.onApplied(this.appliedIndex),
      onCycle: () => this.#metrics?.updateGauges(),
      onObservation: (observation) => this.#emit(observation),
      onCommand: (command) => applyForwarded(this, command),
      onFatal: (error) => this.#fail(error),
    }
  }

  #emit(observation: Observation): void {
    this.#observers.notify(observation)
    this.#metrics?.onObservation(observation)
  }

  /** Ends the observation streams and background work. */
  #closeObservers(reason: RaftError): void {
    this.#stopped.abort(reason)
    this.#observers.close()
  }

  #leadership(): Leadership {
    const isLeader = this.role === 'leader' && this.#driver.isRunning
    return { leader: this.leader, term: this.term, isLeader }
  }

  #fail(error: RaftError): void {
    this.#failure = error
    this.#emit({ type: 'fatal', error })
    this.#onFatal.notify(error)
    this.#closeObservers(error)
  }

  async #tryTransfer(signal: AbortSignal | undefined): Promise<void> {
    if (hasNoReachableSuccessor(this, this.#driver.emitter.contacts)) return
    try {
      await this.transferLeadership(undefined, { signal })
    } catch (error) {
      if (!(error instanceof RaftError)) throw error
      const fields = { err: errorText(error) }
      this.#components.log.warn(fields, 'leadership transfer failed')
    }
  }

  #propose(data: Uint8Array, options: CallOptions): ReturnType<Driver<R>['proposals']['add']> {
    this.#assertLeader()
    if (this.#isRestoring) throw restoreInProgressError('UNAVAILABLE')
    const promise = this.#driver.proposals.add(data, options)
    this.#driver.schedule()
    return promise
  }

  async #waitForJointExit(options: CallOptions): Promise<void> {
    if (!this.configuration.joint) return
    const message =
      'raft: timed out waiting to leave the joint configuration; the leader will still leave it'
    const call = this.#driver.calls.start<void>(options, message)
    const unsubscribe = this.onConfiguration(({ joint }) => {
      if (!joint) call.resolve()
    })
    try {
      await call.promise
    } finally {
      unsubscribe()
    }
  }

  #assertRunning(): void {
    if (this.#failure !== undefined) throw this.#failure
    if (!this.#driver.isRunning) throw new RaftError('SHUTTING_DOWN', 'raft: shutting down')
  }

  #assertLeader(): void {
    this.#assertRunning()
    if (this.role !== 'leader') throw this.#notLeader()
  }

  #notLeader(): RaftError {
    const leader = this.configuration.servers.find(({ id }) => id === this.leader)
    const hint = leader === undefined ? 'no leader is known' : `retry on ${leader.id}`
    const message = `raft: this member is not the leader; ${hint}`
    const leaderAddress = leader && { id: leader.id, address: leader.address }
    return new RaftError('NOT_LEADER', message, { leader: leaderAddress })
  }

  #isChangePending(): boolean {
    const { term, index } = this.#lastProposedChange
    return (term === this.term && index > this.appliedIndex) || this.configuration.joint
  }
}
