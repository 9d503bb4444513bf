/**
 * The state machine for this node's swarm membership, with the four transitions that users can
 * request.
 *
 *             init, join                    admitted, caught up
 *   inactive ───────────► pending ─────────────────────────────► active ◄─────┐
 *      ▲                     │ rejected                           │  │ failed │ resumed
 *      ├─────────────────────┘                leave               │  ▼        │
 *      ├──────────────────────────────────────────────────────────┘ error ────┘
 *      └────────────────────────────────────────────────────────────┘ leave --force
 *
 * An active node also leaves when it learns that it was removed (`removal.ts`).
 *
 * In the `error` state the node keeps trying to resume its membership, unless its data is corrupt
 * (`resumption.ts`). The services attached to the failed member keep running until the member is
 * replaced.
 *
 * A failed init or join leaves only the node's key behind. Leaving removes the key, so a machine
 * that rejoins is a new node and a Raft ID is never reused (`swarm-directory.ts`).
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { Listeners } from '../base/listeners.ts'
import type {
  InitRequest,
  JoinRequest,
  LinkReport,
  LinkState,
  ReplicaFreshness,
  SwarmControl,
} from './interfaces.ts'
import type { SwarmStatus } from './swarm-status.ts'
import { errorText, preconditionError, SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { withBallast } from '../host/ballast.ts'
import { parseUnlockKey } from '../identity/unlock-key.ts'
import type { Requester } from '../identity/requester.ts'
import type { Commit } from '../store/view.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import { Management } from './management.ts'
import { initCluster } from './join/init-cluster.ts'
import { Unlocker } from './keys/unlocker.ts'
import { DamageReporter } from './links/damage-reporter.ts'
import { linkStateOf, reachabilityOf, reportLinks } from './links/link-report.ts'
import { joinCluster, describeJoinProgress, untilCaughtUp } from './join/join-cluster.ts'
import type { AutoJoin } from './join/token-file/auto-join.ts'
import { INIT_TIMEOUT_MS, LEAVE_NOTICE_TIMEOUT_MS } from './limits.ts'
import type { SwarmMember } from './member.ts'
import { readMembership, writeMembership, type AddressOptions } from './membership-file.ts'
import { Resumption, isTransient, outageError } from './resumption.ts'
import {
  membershipMissing,
  alreadyInSwarm,
  notInSwarm,
  notManager,
  removedReason,
  wrongUnlockKey,
} from './membership-errors.ts'
import { prepareLeave, remoteManagers, announceLeave } from './join/leave-cluster.ts'
import {
  addressesFor,
  addressesIn,
  applyOptions,
  openMember,
  openStartContext,
} from './join/start.ts'
import type { StartContext, StartOptions } from './join/start.ts'
import {
  clearFailedAttempt,
  readRemovalReason,
  removeSwarmDirectory,
  writeRemovalReason,
} from './swarm-directory.ts'
import type { SwarmComponents, SwarmOptions } from './swarm-components.ts'
import type { ActiveMember, AttachedServices, Outage, State } from './swarm-state.ts'

type LeaveOptions = Parameters<SwarmControl['leave']>[0]

/** This node's membership. */
export class Swarm<A extends AttachedServices> implements SwarmControl {
  readonly #components: SwarmComponents<A>
  readonly #options: SwarmOptions
  readonly #resumption: Resumption
  readonly #unlocker: Unlocker
  readonly #damageReporter = new DamageReporter()
  readonly #listeners = new Listeners<[commit: Commit]>()
  /** Calls `listener` after each commit, even if the member is replaced. */
  readonly onCommit = this.#listeners.subscribe
  readonly management: Management
  #state: State<A> = { type: 'inactive' }
  /** The manager addresses of the join in progress. */
  #joinTargets: readonly string[] | undefined
  /** The clean-up that started when the swarm removed this node. */
  #removal: Promise<void> | undefined
  #autoJoin: AutoJoin | undefined

  constructor(components: SwarmComponents<A>, options: SwarmOptions) {
    this.#components = components
    this.#options = options
    this.#unlocker = new Unlocker(components, { ...options, directory: this.#directory })
    this.management = new Management({
      manager: () => this.#manager(),
      forceNewCluster: (requester) =>
        this.#resumption.suspendFor(() => this.#forceNewCluster(requester)),
      clock: components.clock,
    })
    this.#resumption = new Resumption(components, {
      isNeeded: () => this.#state.type === 'error' && this.#isRetryable(this.#state.failure),
      attempt: (log) => this.#resume(log),
    })
  }

  /** Resumes the membership in the data directory, if there is one. */
  async resume(): Promise<this> {
    await this.#resume(this.#components.log)
    return this
  }

  /** Joins with the token file at `path` whenever this node is not a member. */
  async watchTokenFile(path: string): Promise<void> {
    const { AutoJoin } = await import('./join/token-file/auto-join.ts')
    this.#autoJoin = new AutoJoin(
      this.#components,
      { ...this.#options, path },
      {
        isMember: () => this.#state.type === 'active' || this.#state.type === 'error',
        join: (request, unattended) =>
          this.#initOrJoin(request, (start) => joinCluster(start, request, unattended)),
      },
    )
  }

  get member(): SwarmMember | undefined {
    return this.#active?.member
  }

  get attachment(): A | undefined {
    return this.#active?.attachment
  }

  get addresses(): NodeAddresses | undefined {
    return this.#active?.addresses
  }

  status(): SwarmStatus {
    const { member, addresses } = this
    const state = this.#state
    const failure = this.#failure
    const formerId = state.type === 'error' ? state.nodeId : ''
    const nodeId = member?.nodeId ?? formerId
    const advertiseHost = member?.store.get('nodes', nodeId)?.advertiseHost
    return {
      state: failure?.code === 'LOCKED' ? 'locked' : state.type,
      nodeId,
      nodeAddress: advertiseHost ?? addresses?.advertised.host ?? '',
      controlAvailable: failure === undefined && member?.role === 'manager',
      error: failure === undefined ? this.#notice : errorText(failure),
      failure,
      ...this.#unlocker.status,
      remoteManagers: member === undefined ? [] : remoteManagers(member.store),
    }
  }

  init(request: InitRequest, requester?: Requester): Promise<string> {
    if (request.forceNewCluster && this.#state.type !== 'inactive') {
      return this.#resumption.suspendFor(() => this.#forceNewCluster(requester, request))
    }
    return this.#withoutAutoJoin(() =>
      this.#initOrJoin(request, (start) => initCluster(start, request, requester)),
    )
  }

  async join(request: JoinRequest): Promise<void> {
    this.#joinTargets ??= request.remoteAddresses
    try {
      await this.#withoutAutoJoin(() =>
        this.#initOrJoin(request, (start) => joinCluster(start, request)),
      )
      const { member } = this
      if (member !== undefined) await untilCaughtUp(member, this.#components.clock)
    } finally {
      if (this.#joinTargets === request.remoteAddresses) this.#joinTargets = undefined
    }
  }

  leave(options: LeaveOptions, requester?: Requester): Promise<void> {
    return this.#withoutAutoJoin(() =>
      this.#resumption.suspendFor(() => this.#leave(options, requester)),
    )
  }

  async unlock(text: string): Promise<void> {
    if (this.#failure?.code !== 'LOCKED') {
      throw preconditionError('swarm is not locked')
    }
    const key = parseUnlockKey(text)
    await this.#resumption.suspendFor(async () => {
      // An automatic attempt may have succeeded in the meantime.
      if (this.#failure !== undefined) await this.#resume(this.#components.log, key)
    })
    if (this.status().state === 'locked') throw wrongUnlockKey()
    // Wait until the key is sealed to the TPM, because the caller may reboot next.
    await this.member?.untilKeyStored()
  }

  async reach(nodeId: string, address: string): Promise<boolean> {
    if (this.#failure !== undefined) throw this.#failure
    if (this.member === undefined) throw notInSwarm()
    return await this.member.reach(nodeId, address)
  }

  leaderId(): string | undefined {
    return this.member?.stepDowns.leader
  }

  freshness(): ReplicaFreshness {
    return this.member?.stepDowns.freshness ?? { isCurrent: false }
  }

  reachability(nodeId: string): 'reachable' | 'unreachable' | 'unknown' {
    return this.member === undefined ? 'unknown' : reachabilityOf(this.member, nodeId)
  }

  async links(nodeId?: string): Promise<readonly LinkReport[]> {
    const { member } = this
    return member === undefined ? [] : reportLinks(member.mesh, this.#components.clock, nodeId)
  }

  linkState(nodeId: string): LinkState | undefined {
    return this.member && linkStateOf(this.member, nodeId)
  }

  /** Stops everything except the containers, for daemon shutdown. */
  async close(): Promise<void> {
    await this.#autoJoin?.stop()
    await this.#removal
    await this.#resumption.stop()
    await this.#damageReporter.stop()
    const active = this.#active
    if (active === undefined) return
    this.#state = { type: 'pending' }
    const announced = this.#announceStop(active.member)
    await active.attachment.stop({ purge: false })
    await announced
    await active.member.close({ transfer: true })
  }

  /**
   * Tells the managers that only the daemon is stopping. This is skipped during a host shutdown,
   * which also stops the containers, so that the managers do not wait for them.
   */
  async #announceStop(member: SwarmMember): Promise<void> {
    if (!(await this.#components.isHostStopping())) await member.announceStop()
  }

  /** Restarts the membership with this node as the only manager. Containers keep running. */
  async #forceNewCluster(requester?: Requester, request?: AddressOptions): Promise<string> {
    const forcing = await import('./join/force-new-cluster.ts')
    const { raftStores } = await import('./raft-stores.ts')
    const member = this.#manager()
    const { nodeId } = member
    forcing.assertCanForceNewCluster(member, request, this.addresses)
    const failure = new SwarmError('UNAVAILABLE', 'swarm: this manager is forcing a new cluster')
    this.#state = { type: 'error', nodeId, failure, stalled: this.#active }
    await member.close({ transfer: false })
    const { clock, random, log, events } = this.#components
    const stores = raftStores(this.#directory, log)
    await forcing.forceNewCluster({ stores, clock, random }, nodeId, requester)
    events?.emit({ type: 'swarm', action: 'force-new-cluster', id: '', attributes: {} })
    await this.#resume(log)
    await this.#manager().raft.readIndex({ timeoutMs: INIT_TIMEOUT_MS })
    return nodeId
  }

  async #leave(options: LeaveOptions, requester: Requester | undefined): Promise<void> {
    const { member } = this
    const { clock } = this.#components
    if (member !== undefined) await prepareLeave(member, { ...options, clock })
    const state = this.#state
    if (state.type === 'inactive') throw notInSwarm()
    if (state.type === 'pending') {
      throw new SwarmError('UNAVAILABLE', 'swarm: this node is still joining; try again shortly')
    }
    if (this.#active === undefined) await this.#abandon(options)
    else await this.#stopAndLeave(this.#active, requester)
    await this.#damageReporter.stop()
    await removeSwarmDirectory(this.#directory)
    this.#state = { type: 'inactive' }
    this.#components.log.info({}, 'left the swarm')
  }

  /** Like `leave`, but for a removed node, which needs no checks and notifies no other node. */
  async #onRemoved(active: ActiveMember<A>, manager: string): Promise<void> {
    const { member, attachment } = active
    if (this.#state.type !== 'active' || this.#state.member !== member) return
    const reason = removedReason(manager)
    this.#components.log.warn({ manager, reason }, 'this node was removed from the swarm')
    this.#state = { type: 'pending' }
    try {
      await attachment.stop({ purge: true })
      await member.close({ transfer: false })
      await removeSwarmDirectory(this.#directory)
      await writeRemovalReason(this.#directory, reason)
      this.#state = { type: 'inactive', reason }
    } catch (error) {
      // Once the membership is resumed, the node learns of its removal again and retries the
      // clean-up.
      const failure = outageError("could not delete the removed node's swarm data", error)
      this.#enterError({ nodeId: member.nodeId, failure, stalled: undefined })
    }
  }

  /** Stops the member and its services, and notifies the swarm if this node is participating. */
  async #stopAndLeave(
    { member, attachment }: ActiveMember<A>,
    requester: Requester | undefined,
  ): Promise<void> {
    this.#state = { type: 'pending' }
    const signal = AbortSignal.timeout(LEAVE_NOTICE_TIMEOUT_MS)
    const { clock } = this.#components
    await announceLeave(member, { signal, requester, clock }).catch((error: unknown) => {
      this.#components.log.warn({ err: error }, 'left the swarm without notifying the other nodes')
    })
    await attachment.stop({ purge: true })
    await member.close({ transfer: true })
  }

  /** Abandons a membership that could not be resumed, and removes its tasks from this node. */
  async #abandon({ force }: LeaveOptions): Promise<void> {
    const { failure } = this.status()
    if (!force && failure !== undefined) {
      throw preconditionError(`swarm: ${errorText(failure)}; use --force to leave`)
    }
    await this.#components.abandonTasks(this.status().nodeId)
  }

  /** The running member and its services, whether or not it is participating in the swarm. */
  get #active(): ActiveMember<A> | undefined {
    const state = this.#state
    if (state.type === 'active') return state
    return state.type === 'error' ? state.stalled : undefined
  }

  /** A status message for users when nothing has failed on this node. */
  get #notice(): string {
    const state = this.#state
    if (this.#joinTargets !== undefined)
      return describeJoinProgress(this.#joinTargets, this.member?.mesh)
    if (state.type !== 'inactive') return this.member?.notice ?? ''
    return [state.reason, this.#autoJoin?.notice].filter(Boolean).join('; ')
  }

  #withoutAutoJoin<T>(operation: () => Promise<T>): Promise<T> {
    return this.#autoJoin?.suspendFor(operation) ?? operation()
  }

  get #failure(): SwarmError | undefined {
    return this.#state.type === 'error' ? this.#state.failure : undefined
  }

  #isRetryable(failure: SwarmError): boolean {
    return isTransient(failure) || (failure.code === 'LOCKED' && this.#unlocker.isAutomatic)
  }

  get #directory(): string {
    return join(this.#options.dataDirectory, 'swarm')
  }

  #manager(): SwarmMember {
    const { member } = this
    if (this.#failure !== undefined) throw this.#failure
    if (member === undefined) throw notInSwarm()
    if (member.role !== 'manager') throw notManager()
    return member
  }

  /**
   * The common part of init and join. It moves the node from `inactive` to `active`. On failure the
   * node returns to `inactive` and keeps only its key.
   */
  async #initOrJoin(
    request: AddressOptions,
    createMember: (start: StartContext) => Promise<SwarmMember>,
  ): Promise<string> {
    if (this.#state.type !== 'inactive') throw alreadyInSwarm()
    const addresses = addressesFor(request, this.#options)
    this.#state = { type: 'pending' }
    try {
      await clearFailedAttempt(this.#directory)
      await mkdir(this.#directory, { recursive: true, mode: 0o700 })
      const start = await this.#openStartContext({ addresses })
      return await this.#activate(start, () => createMember(start))
    } catch (error) {
      await clearFailedAttempt(this.#directory)
      this.#state = { type: 'inactive' }
      throw error
    }
  }

  #openStartContext(
    options: Omit<StartOptions, 'daemonOptions'>,
    log = this.#components.log,
  ): Promise<StartContext> {
    const { listenAddress, advertiseAddress } = this.#options
    const daemonOptions = { listenAddress, advertiseAddress }
    const components = { ...this.#components, log }
    return openStartContext(components, this.#directory, { ...options, daemonOptions })
  }

  /** Creates the member and attaches its services. Closes everything if that fails. */
  async #activate(start: StartContext, create: () => Promise<SwarmMember>): Promise<string> {
    const { mesh, addresses } = start
    let member: SwarmMember | undefined
    try {
      member = await create()
      await this.#stopFailedServices()
      const attachment = await this.#components.attach(member, addresses)
      member.connect()
      this.#enterActive({ member, attachment, addresses }, start)
      return member.nodeId
    } catch (error) {
      if (member === undefined) await mesh.close()
      else await member.close({ transfer: false })
      if (this.#state.type !== 'pending') this.#damageReporter.onFailure(error, start)
      throw error
    }
  }

  /** Stops the failed member's services so that new ones can start. Containers keep running. */
  async #stopFailedServices(): Promise<void> {
    const state = this.#state
    if (state.type !== 'error') return
    this.#state = { ...state, stalled: undefined }
    await state.stalled?.attachment.stop({ purge: false })
  }

  #enterActive(active: ActiveMember<A>, start: StartContext): void {
    const { member } = active
    this.#state = { type: 'active', ...active }
    this.#resumption.succeeded()
    this.#components.log.info({ node: member.nodeId }, 'this node is an active swarm member')
    member.store.onCommit((commit) => this.#listeners.notify(commit))
    member.onRemoved((manager) => {
      this.#removal = this.#withoutAutoJoin(() => this.#onRemoved(active, manager))
    })
    member.onFailure((failure, disconnected) => {
      if (this.#state.type !== 'active' || this.#state.member !== member) return
      this.#enterError({ nodeId: member.nodeId, failure, stalled: active })
      this.#damageReporter.onFailure(failure, start, disconnected)
    })
  }

  #enterError(details: Outage<A>): void {
    this.#state = { type: 'error', ...details }
    this.#resumption.failed(details.failure)
  }

  /** Resumes the membership on disk, if there is one. A failure moves the node to `error`. */
  async #resume(log: Logger, enteredKey?: Uint8Array): Promise<void> {
    const isFirstAttempt = this.#state.type === 'inactive'
    let nodeId = isFirstAttempt ? '' : this.status().nodeId
    try {
      const stored = await readMembership(this.#directory)
      if (stored === undefined && isFirstAttempt) {
        this.#state = { type: 'inactive', reason: await readRemovalReason(this.#directory) }
        return
      }
      if (stored === undefined) throw membershipMissing(this.#directory)
      nodeId = stored.nodeId
      const record = applyOptions(stored, this.#options)
      await this.#components.assertSpace()
      // Release the old member's files and port.
      await this.member?.close({ transfer: false })
      const unlockKey = await this.#unlocker.findKey(enteredKey ?? this.member?.unlockKey)
      const options = { addresses: addressesIn(record), unlockKey }
      if (!isDeepStrictEqual(record, stored))
        await withBallast(this.#options.dataDirectory, () =>
          writeMembership(this.#directory, record),
        )
      const start = await this.#openStartContext(options, log)
      await this.#activate(start, () => openMember(start, record, { bootstrap: false }))
    } catch (error) {
      const failure = outageError('could not resume the swarm membership', error)
      const stalled = this.#active
      this.#enterError({ nodeId, failure, stalled })
    }
  }
}
