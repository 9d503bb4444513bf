/**
 * Whether and how this node is in a swarm: the one state, and the four transitions that users ask
 * for.
 *
 *             init, join                    admitted, caught up
 *   inactive ───────────► pending ─────────────────────────────► active ◄─────┐
 *      ▲                     │ refused                            │  │ failed │ taken up again
 *      ├─────────────────────┘                leave               │  ▼        │
 *      ├──────────────────────────────────────────────────────────┘ error ────┘
 *      └────────────────────────────────────────────────────────────┘ leave --force
 *
 * An active node that learns that it was removed (`removal.ts`) leaves, too.
 *
 * In the state `error` this node tries to take its membership up again until that works, unless its
 * data is damaged (`resumption.ts`). What was attached to the failed member runs on until then.
 *
 * A failed init or join leaves no trace but the node's key. Leaving removes the key: who joins
 * again is a new node, so a Raft id is never used twice (`swarm-directory.ts`).
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type {
  InitRequest,
  JoinRequest,
  LinkReport,
  SwarmControl,
  SwarmStatus,
} from '../api/ports.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { parseUnlockKey, readUnlockKey } from '../identity/unlock-key.ts'
import type { PeerState } from '../mesh/ports.ts'
import type { Requester } from '../identity/requester.ts'
import type { Commit } from '../store/view.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import { Management } from './management.ts'
import { assertForceable, forceNewCluster } from './join/force-new-cluster.ts'
import { foundCluster } from './join/found-cluster.ts'
import { reportLinks } from './links/link-report.ts'
import { joinCluster, joiningText, untilCaughtUp } from './join/join-cluster.ts'
import { INIT_TIMEOUT_MS, LEAVE_NOTICE_TIMEOUT_MS } from './limits.ts'
import type { SwarmMember } from './member.ts'
import { readMembership, writeMembership } from './membership-file.ts'
import type { AddressOptions } from './membership-file.ts'
import { Resumption, isTransient, outage } from './resumption.ts'
import {
  membershipMissing,
  alreadyInSwarm,
  notInSwarm,
  notManager,
  removedReason,
  wrongUnlockKey,
} from './membership-errors.ts'
import { prepareLeave, remoteManagers, retire } from './join/retire.ts'
import { addressesFor, addressesOf, continued, openMember, openStart } from './join/start.ts'
import type { Start, StartComponents, StartOptions } from './join/start.ts'
import {
  clearAttempt,
  raftStores,
  readRemoval,
  removeSwarmDirectory,
  writeRemoval,
} from './swarm-directory.ts'

/** What runs on a member besides membership; `daemon/` attaches it. */
export interface Attachment {
  /** `purge`: the node leaves, so tasks are stopped and all they left is removed. */
  stop(options: { readonly purge: boolean }): Promise<void>
}

/** What the swarm is built from. */
interface SwarmComponents<A extends Attachment> extends StartComponents {
  readonly attach: (member: SwarmMember, addresses: NodeAddresses) => Promise<A>
  /** Removes all tasks of a membership that could not be taken up and is given up now. */
  readonly abandonTasks: (nodeId: string) => Promise<void>
  /** Whether the host shuts down. Never rejects. */
  readonly isHostStopping: () => Promise<boolean>
  /** Asked before a membership is taken up. @throws STORAGE_FULL */
  readonly assertSpace: () => Promise<void>
}

/** What the swarm is built with. */
interface SwarmOptions {
  readonly dataDirectory: string
  /** The daemon's `--listen-addr` and `--advertise-addr`. */
  readonly listenAddress: string
  readonly advertiseAddress: string
  /** A file that has the unlock key; looked for again while it is missing. */
  readonly unlockKeyFile?: string | undefined
}

interface Active<A extends Attachment> {
  readonly member: SwarmMember
  readonly attachment: A
  readonly addresses: NodeAddresses
}

/** A membership that this node has but takes no part in. */
interface Outage<A extends Attachment> {
  readonly nodeId: string
  readonly failure: SwarmError
  /** What failed; it runs on, cut off from the swarm, until another one takes its place. */
  readonly stalled: Active<A> | undefined
}

type State<A extends Attachment> =
  /** `reason`: the swarm has removed this node. */
  | { readonly type: 'inactive'; readonly reason?: string | undefined }
  | { readonly type: 'pending' }
  | ({ readonly type: 'active' } & Active<A>)
  | ({ readonly type: 'error' } & Outage<A>)

interface Forced {
  readonly force: boolean
}

/** This node's membership. */
export class Swarm<A extends Attachment> implements SwarmControl {
  readonly #components: SwarmComponents<A>
  readonly #options: SwarmOptions
  readonly #resumption: Resumption
  readonly #listeners = new Set<(commit: Commit) => void>()
  readonly management: Management
  #state: State<A> = { type: 'inactive' }
  /** The last one that this node was given, or had. */
  #unlockKey: Uint8Array | undefined
  /** Who is asked while this node joins. */
  #joins: readonly string[] | undefined
  /** What is under way since the swarm removed this node. */
  #removal: Promise<void> | undefined

  private constructor(components: SwarmComponents<A>, options: SwarmOptions) {
    this.#components = components
    this.#options = options
    this.management = new Management({
      manager: () => this.#manager(),
      goOnAlone: (asker) => this.#resumption.suspendFor(() => this.#goOnAlone(asker)),
      clock: components.clock,
    })
    this.#resumption = new Resumption(components, {
      isNeeded: () => this.#state.type === 'error' && this.#mayPass(this.#state.failure),
      attempt: (log) => this.#resume(log),
    })
  }

  /** Takes up the membership that the data directory holds, if any. */
  static async open<A extends Attachment>(
    components: SwarmComponents<A>,
    options: SwarmOptions,
  ): Promise<Swarm<A>> {
    const swarm = new Swarm(components, options)
    await swarm.#resume(components.log)
    return swarm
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

  /** Calls `listener` after each commit of whatever replica this node has; returns the undo. */
  onCommit(listener: (commit: Commit) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  status(): SwarmStatus {
    const { member, addresses } = this
    const state = this.#state
    const failure = this.#failure
    const formerId = state.type === 'error' ? state.nodeId : ''
    const nodeId = member?.nodeId ?? formerId
    const told = member?.store.get('nodes', nodeId)?.advertiseHost
    return {
      state: failure?.code === 'LOCKED' ? 'locked' : state.type,
      nodeId,
      nodeAddress: told ?? addresses?.advertised.host ?? '',
      controlAvailable: failure === undefined && member?.role === 'manager',
      error: failure === undefined ? this.#notice : errorText(failure),
      failure,
      remoteManagers: member === undefined ? [] : remoteManagers(member.store),
    }
  }

  init(request: InitRequest, asker?: Requester): Promise<string> {
    if (request.forceNewCluster && this.#state.type !== 'inactive') {
      return this.#resumption.suspendFor(() => this.#goOnAlone(asker))
    }
    return this.#enter(request, (start) => foundCluster(start, request, asker))
  }

  async join(request: JoinRequest): Promise<void> {
    this.#joins ??= request.remoteAddresses
    try {
      await this.#enter(request, (start) => joinCluster(start, request))
      const { member } = this
      if (member !== undefined) await untilCaughtUp(member, this.#components.clock)
    } finally {
      if (this.#joins === request.remoteAddresses) this.#joins = undefined
    }
  }

  leave(options: Forced, asker?: Requester): Promise<void> {
    return this.#resumption.suspendFor(() => this.#leave(options, asker))
  }

  async unlock(text: string): Promise<void> {
    if (this.#failure?.code !== 'LOCKED') {
      throw new SwarmError('FAILED_PRECONDITION', 'swarm is not locked')
    }
    this.#unlockKey = parseUnlockKey(text)
    await this.#resumption.suspendFor(() => this.#resume(this.#components.log))
    if (this.status().state === 'locked') throw wrongUnlockKey()
  }

  async reach(nodeId: string, address: string): Promise<boolean> {
    if (this.#failure !== undefined) throw this.#failure
    if (this.member === undefined) throw notInSwarm()
    return await this.member.reach(nodeId, address)
  }

  leaderId(): string | undefined {
    return this.member?.raft.leader
  }

  reachability(nodeId: string): 'reachable' | 'unreachable' | 'unknown' {
    if (nodeId === this.member?.nodeId) return 'reachable'
    const peer = this.linkState(nodeId)
    if (peer === undefined) return 'unknown'
    return peer.reachable ? 'reachable' : 'unreachable'
  }

  async links(nodeId?: string): Promise<readonly LinkReport[]> {
    const { member } = this
    return member === undefined ? [] : reportLinks(member.mesh, this.#components.clock, nodeId)
  }

  linkState(nodeId: string): PeerState | undefined {
    const peer = this.member?.mesh.peers().find((one) => one.nodeId === nodeId)
    return peer && { ...peer, twins: peer.twins ?? this.member?.duplicates.placesOf(nodeId) }
  }

  /** The daemon ends: everything stops but the containers. */
  async close(): Promise<void> {
    await this.#removal
    await this.#resumption.stop()
    const active = this.#active
    if (active === undefined) return
    this.#state = { type: 'pending' }
    const announced = this.#announceStop(active.member)
    await active.attachment.stop({ purge: false })
    await announced
    await active.member.close({ transfer: true })
  }

  /** A host that goes down takes its containers along: nobody is to wait for those. */
  async #announceStop(member: SwarmMember): Promise<void> {
    if (!(await this.#components.isHostStopping())) await member.announceStop()
  }

  /** Takes the membership up again with this node as the only manager; containers run on. */
  async #goOnAlone(asker: Requester | undefined): Promise<string> {
    const member = this.#manager()
    const { nodeId } = member
    assertForceable(member)
    const failure = new SwarmError('UNAVAILABLE', 'swarm: this manager is to go on alone')
    this.#state = { type: 'error', nodeId, failure, stalled: this.#active }
    await member.close({ transfer: false })
    const { clock, random, log } = this.#components
    const stores = raftStores(this.#directory, log)
    await forceNewCluster({ stores, clock, random }, nodeId, asker)
    await this.#resume(log)
    await this.#manager().raft.readIndex({ timeoutMs: INIT_TIMEOUT_MS })
    return nodeId
  }

  async #leave(options: Forced, asker: Requester | undefined): Promise<void> {
    const { member } = this
    const { clock } = this.#components
    if (member !== undefined) await prepareLeave(member, { ...options, clock })
    const state = this.#state
    if (state.type === 'inactive') throw notInSwarm()
    if (state.type === 'pending') {
      throw new SwarmError('UNAVAILABLE', 'swarm: this node is still joining; try again shortly')
    }
    if (this.#active === undefined) await this.#abandon(options)
    else await this.#retire(this.#active, asker)
    await removeSwarmDirectory(this.#directory)
    this.#state = { type: 'inactive' }
    this.#components.log.info({}, 'left the swarm')
  }

  /** As `leave`, for a node that was removed: nobody is asked, and nobody need be told. */
  async #onRemoved(active: Active<A>, manager: string): Promise<void> {
    const { member, attachment } = active
    if (this.#state.type !== 'active' || this.#state.member !== member) return
    const reason = removedReason(manager)
    this.#components.log.warn({ manager, reason }, 'this node was removed from the swarm')
    this.#state = { type: 'pending' }
    try {
      await attachment.stop({ purge: true })
      await member.close({ transfer: false })
      await removeSwarmDirectory(this.#directory)
      await writeRemoval(this.#directory, reason)
      this.#state = { type: 'inactive', reason }
    } catch (error) {
      // Taken up again, it learns the same again.
      const failure = outage('what the removed node had could not be deleted', error)
      this.#enterError({ nodeId: member.nodeId, failure, stalled: undefined })
    }
  }

  /** Ends what runs, and tells the swarm so if this node takes part in it. */
  async #retire({ member, attachment }: Active<A>, asker: Requester | undefined): Promise<void> {
    this.#state = { type: 'pending' }
    const signal = AbortSignal.timeout(LEAVE_NOTICE_TIMEOUT_MS)
    const { clock } = this.#components
    await retire(member, { signal, asker, clock }).catch((error: unknown) => {
      this.#components.log.warn(
        { err: errorText(error) },
        'left the swarm without telling the other nodes',
      )
    })
    await attachment.stop({ purge: true })
    await member.close({ transfer: true })
  }

  /** Gives up a membership that could not be taken up, and what it left on this node. */
  async #abandon({ force }: Forced): Promise<void> {
    const { failure } = this.status()
    if (!force && failure !== undefined) {
      const message = `swarm: ${errorText(failure)}; use --force to leave`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    await this.#components.abandonTasks(this.status().nodeId)
  }

  /** What runs, whether or not it takes part in the swarm. */
  get #active(): Active<A> | undefined {
    const state = this.#state
    if (state.type === 'active') return state
    return state.type === 'error' ? state.stalled : undefined
  }

  /** What people should know though nothing has failed here. */
  get #notice(): string {
    const state = this.#state
    if (this.#joins !== undefined) return joiningText(this.#joins, this.member?.mesh)
    const notice = state.type === 'inactive' ? state.reason : this.member?.notice
    return notice ?? ''
  }

  get #failure(): SwarmError | undefined {
    return this.#state.type === 'error' ? this.#state.failure : undefined
  }

  #mayPass(failure: SwarmError): boolean {
    const awaitsKey = failure.code === 'LOCKED' && this.#options.unlockKeyFile !== undefined
    return isTransient(failure) || awaitsKey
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

  /** Init and join alike: from inactive to active, or back without a trace but the key. */
  async #enter(
    request: AddressOptions,
    found: (start: Start) => Promise<SwarmMember>,
  ): Promise<string> {
    if (this.#state.type !== 'inactive') throw alreadyInSwarm()
    const addresses = addressesFor(request, this.#options)
    this.#state = { type: 'pending' }
    try {
      await clearAttempt(this.#directory)
      await mkdir(this.#directory, { recursive: true, mode: 0o700 })
      const start = await this.#open({ addresses })
      return await this.#activate(start, () => found(start))
    } catch (error) {
      await clearAttempt(this.#directory)
      this.#state = { type: 'inactive' }
      throw error
    }
  }

  #open(options: Omit<StartOptions, 'daemonOptions'>, log = this.#components.log): Promise<Start> {
    const { listenAddress, advertiseAddress } = this.#options
    const daemonOptions = { listenAddress, advertiseAddress }
    const components = { ...this.#components, log }
    return openStart(components, this.#directory, { ...options, daemonOptions })
  }

  /** Has `found` make the member and attaches the rest; closes all of it when that fails. */
  async #activate({ mesh, addresses }: Start, found: () => Promise<SwarmMember>): Promise<string> {
    let member: SwarmMember | undefined
    try {
      member = await found()
      await this.#detachStalled()
      const attachment = await this.#components.attach(member, addresses)
      member.connect()
      this.#enterActive({ member, attachment, addresses })
      return member.nodeId
    } catch (error) {
      if (member === undefined) await mesh.close()
      else await member.close({ transfer: false })
      throw error
    }
  }

  /** What the failed member was attached to makes room for its successor; containers run on. */
  async #detachStalled(): Promise<void> {
    const state = this.#state
    if (state.type !== 'error') return
    this.#state = { ...state, stalled: undefined }
    await state.stalled?.attachment.stop({ purge: false })
  }

  #enterActive(active: Active<A>): void {
    const { member } = active
    this.#state = { type: 'active', ...active }
    this.#resumption.succeeded()
    this.#components.log.info({ node: member.nodeId }, 'this node is in the swarm')
    member.store.onCommit((commit) => {
      for (const listener of this.#listeners) listener(commit)
    })
    member.onRemoved((manager) => {
      this.#removal = this.#onRemoved(active, manager)
    })
    member.onFailure((failure) => {
      if (this.#state.type !== 'active' || this.#state.member !== member) return
      this.#enterError({ nodeId: member.nodeId, failure, stalled: active })
    })
  }

  #enterError(found: Outage<A>): void {
    this.#state = { type: 'error', ...found }
    this.#resumption.failed(found.failure)
  }

  /** Takes up the membership that is on disk, if any; what prevents it is the state then. */
  async #resume(log: Logger): Promise<void> {
    const isFirst = this.#state.type === 'inactive'
    let nodeId = isFirst ? '' : this.status().nodeId
    try {
      const stored = await readMembership(this.#directory)
      if (stored === undefined && isFirst) {
        this.#state = { type: 'inactive', reason: await readRemoval(this.#directory) }
        return
      }
      if (stored === undefined) throw membershipMissing(this.#directory)
      nodeId = stored.nodeId
      const record = continued(stored, this.#options)
      await this.#components.assertSpace()
      // It gives back its files and its port.
      await this.member?.close({ transfer: false })
      this.#unlockKey =
        this.member?.unlockKey ??
        (await readUnlockKey(this.#options.unlockKeyFile)) ??
        this.#unlockKey
      const options = { addresses: addressesOf(record), unlockKey: this.#unlockKey }
      if (!isDeepStrictEqual(record, stored)) await writeMembership(this.#directory, record)
      const start = await this.#open(options, log)
      await this.#activate(start, () => openMember(start, record, { bootstrap: false }))
    } catch (error) {
      const failure = outage('the swarm could not be taken up again', error)
      const stalled = this.#active
      this.#enterError({ nodeId, failure, stalled })
    }
  }
}
