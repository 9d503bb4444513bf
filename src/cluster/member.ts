/**
 * This node as a swarm member: the mesh, the Raft group, the replica, and the components that
 * depend on them. A member is created when the daemon starts in a swarm, when `swarm init` creates
 * one, and when `swarm join` succeeds. It is closed by `swarm leave` and at shutdown. Nothing here
 * outlives `close`.
 *
 * Start-up order: mesh (started by the caller) → stores → Raft → components that watch the replica
 * (roles, data key, node description) → services from `daemon/` (agent, network) → `connect`.
 * Connecting last ensures that every handler is registered before a request arrives. Shutdown runs
 * in the reverse order.
 */
import { LoopRunner } from '../store/loops/loop-runner.ts'
import type { SwarmContext } from './interfaces.ts'
import { SwarmError, errorText, ignoreCode } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { formatHostPort, buildMultiaddr, parseHostPort } from '../mesh/addresses.ts'
import type { MeshHost } from '../mesh/mesh.ts'
import { servePathProbes } from '../mesh/links/path-probe.ts'
import type { Origin } from '../store/audit/audit-event.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Node, NodeDescription } from '../store/tables/nodes.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Action } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { publishedAddresses, inferAddressOrigin } from './discovery/advertise.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import { clearTextLoop } from './upgrade/clear-text.ts'
import type { ClusterKeys } from './keys/cluster-keys.ts'
import { DataKeyExchange } from './upgrade/data-key-exchange.ts'
import { Discovery, type SearchSettings } from './discovery/discovery.ts'
import {
  decryptCredentials,
  decryptEnvironment,
  decryptMounts,
  decryptSecretContent,
} from './keys/task-secrets.ts'
import { SealedSpecs } from './keys/sealed-specs.ts'
import type { HistoryWatch } from './links/history-watch.ts'
import { Introducer } from './links/introducer.ts'
import type { Introductions } from './links/introductions.ts'
import { joinAuthority } from './join/join-authority.ts'
import { KeyLock, type NodeKeyFileState } from './keys/key-lock.ts'
import { LEAVE_METHOD, handleLeaveRequest } from './join/leave-cluster.ts'
import { failuresQuery } from './leader-failures.ts'
import { Leadership } from './leadership.ts'
import { MeshLeases } from './mesh-leases.ts'
import { checkReport, selfReportLoop, type OnHostChange } from './self-report.ts'
import type { ManagerProofs } from './roles/manager-proofs.ts'
import type { MemberFormats } from './upgrade/member-formats.ts'
import { MemberLinks } from './links/member-links.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { DecryptedStore } from './keys/decrypted-store.ts'
import { OutageNotices } from './links/outage-notices.ts'
import { openReplica } from './open-replica.ts'
import type { Replica, ReplicaComponents, ReplicaOptions } from './open-replica.ts'
import type { RaftMetrics } from './raft-metrics.ts'
import { RaftProposer } from './raft-proposer.ts'
import { raftSettingsLoop } from './raft-settings.ts'
import { buildReachability } from './links/reachability.ts'
import { RemovalWatch } from './join/removal.ts'
import { outageError } from './resumption.ts'
import { DuplicateNotices } from './links/duplicate-notices.ts'
import { StepDownNotices } from './links/step-down-notices.ts'
import type { TpmUnlock } from './tpm/tpm-unlock.ts'
import { serveUpgrades } from './upgrade/upgrade.ts'
import { recordDamage } from './swarm-directory.ts'
import { PeerClocks } from './links/peer-clocks.ts'

export interface MemberComponents extends ReplicaComponents {
  readonly keys: ClusterKeys
  readonly keyFile: NodeKeyFileState
  readonly tpm?: TpmUnlock | undefined
  readonly describe: () => NodeDescription
  /** If this is omitted, changes to the host are only detected by polling. */
  readonly onHostChange?: OnHostChange
  /** If this is omitted, the member only dials known addresses and does not search for others. */
  readonly search?: SearchSettings | undefined
}

interface MemberOptions extends ReplicaOptions {
  readonly addresses: NodeAddresses
}

/** A running member. */
export class SwarmMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly raft: SwarmRaft
  readonly raftMetrics: RaftMetrics
  readonly proposer: RaftProposer
  readonly mesh: MeshHost
  readonly keys: ClusterKeys
  readonly formats: MemberFormats
  readonly proofs: ManagerProofs
  readonly introductions: Introductions
  readonly sealedSpecs: SealedSpecs
  readonly duplicates: DuplicateNotices
  readonly stepDowns: StepDownNotices
  readonly leases: MeshLeases
  readonly loops: LoopRunner
  /** Returns whether this node's record is up to date, and starts to update it if not. */
  readonly checkReport: () => boolean
  readonly #context: SwarmContext
  readonly leadership: Leadership
  readonly notices: OutageNotices
  #failure: SwarmError | undefined
  /** Resolves when a failed member has disconnected. */
  #disconnected: Promise<void> | undefined
  #closing: Promise<void> | undefined
  readonly #log: Logger
  readonly #directory: string
  readonly #keyLock: KeyLock
  readonly #removalWatch: RemovalWatch
  readonly #introducer: Introducer
  readonly #historyWatch: HistoryWatch
  #onRemoved: ((manager: string) => void) | undefined
  readonly #connect: () => Connections
  #connections: Connections | undefined

  private constructor(
    components: MemberComponents,
    options: MemberOptions,
    { raft, store, formats, proofs, introductions, histories, metrics }: Replica,
  ) {
    const { mesh, keys, clock, random, log, describe, onHostChange } = components
    const { record } = options
    const { nodeId } = record
    this.nodeId = nodeId
    this.store = store
    this.raft = raft
    this.raftMetrics = metrics
    this.mesh = mesh
    this.keys = keys
    this.formats = formats
    this.proofs = proofs
    this.introductions = introductions
    this.#log = log
    this.#historyWatch = histories
    this.#directory = options.directory
    this.sealedSpecs = new SealedSpecs({ store, keys, random })
    const sealed = (actions: readonly Action[]) => this.sealedSpecs.sealed(actions)
    this.proposer = new RaftProposer({ raft, mesh, store, formats, sealed, clock, random }, nodeId)
    const { proposer, sealedSpecs } = this
    const decrypted = new DecryptedStore(store, sealedSpecs)
    const shared = { raft, mesh, store, keys, formats, clock, random, log, proposer, sealedSpecs }
    const loops = new LoopRunner({ ...shared, onFailingChange: (): void => report.wake() }, nodeId)
    this.loops = loops
    this.notices = new OutageNotices({ mesh, store })
    this.duplicates = new DuplicateNotices(shared)
    this.stepDowns = new StepDownNotices(shared, nodeId)
    const reachability = buildReachability({ ...shared, histories, notices: this.notices }, nodeId)
    this.leadership = new Leadership({ ...shared, reachability, loops }, nodeId)
    this.leases = new MeshLeases({ raft, mesh, leadership: this.leadership }, nodeId)
    const leaderFailures = failuresQuery({ ...shared, leadership: this.leadership }, nodeId)
    const clocks = new PeerClocks(shared)
    const observed = { leaderFailures, clocks, failingLoops: () => loops.failing() }
    this.#context = { nodeId, store: decrypted, sealedStore: store, proposer, ...observed }
    const reachedAt = (node: Node) =>
      publishedAddresses(inferAddressOrigin(options.addresses, node), node.advertiseHost)
    const inquiries = { ...shared, proofs, introductions, duplicates: this.duplicates }
    this.#removalWatch = new RemovalWatch(inquiries, record, (by) => this.#onRemoved?.(by))
    this.#introducer = new Introducer({ ...shared, proofs }, nodeId)
    this.#keyLock = new KeyLock({ ...shared, tpm: components.tpm }, components.keyFile, nodeId)
    loops.add(new DataKeyExchange(shared, nodeId).loop)
    loops.add(clearTextLoop(shared, options.directory))
    loops.add(this.#keyLock.loop)
    loops.add(raftSettingsLoop(raft, store))
    const self = { store, proposer, loops, describe, onHostChange }
    const report = loops.add(selfReportLoop(self, { nodeId, reachedAt }))
    this.checkReport = () => checkReport(self, { nodeId, reachedAt }, report)
    const { search } = components
    this.#connect = () =>
      connectMember({ ...shared, loops, introductions, onHostChange, search }, options)
    mesh.handle(LEAVE_METHOD, (body, from) => handleLeaveRequest(this, from, body))
    serveUpgrades(this, mesh)
    servePathProbes(mesh)
    mesh.serveJoins(joinAuthority({ store, keys, proposer: this.proposer }, nodeId))
    raft.onFatal((error) => this.#onFatal(error))
  }

  /** Opens the stores and starts Raft. @throws STORAGE_CORRUPT, STORAGE_FULL */
  static async open(components: MemberComponents, options: MemberOptions): Promise<SwarmMember> {
    return new SwarmMember(components, options, await openReplica(components, options))
  }

  /** Opens the links to the other members. Call it once all request handlers are registered. */
  connect(): void {
    this.#connections ??= this.#connect()
    this.#removalWatch.start()
    this.#introducer.start()
  }

  /**
   * Adds `address` (`host[:port]`) to the addresses at which a member is dialled. Returns false if
   * nothing responds there yet.
   * @throws INVALID_ARGUMENT if a different node responds
   */
  async reach(nodeId: string, address: string): Promise<boolean> {
    const endpoint = parseHostPort(address)
    const found = await this.mesh.identify(buildMultiaddr(endpoint)).catch(ignoreCode())
    const owner = found === undefined ? nodeId : this.#connections?.links.nodeIdForPeer(found)
    if (owner !== nodeId) {
      const actual = owner === undefined ? 'is not a member of this swarm' : `is node ${owner}`
      const message = `${formatHostPort(endpoint)}: the peer there ${actual}, not node ${nodeId}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    this.#connections?.links.saveAddress(nodeId, buildMultiaddr(endpoint))
    return found !== undefined
  }

  /**
   * Notifies the managers that the daemon is stopping but its containers are not. Never rejects.
   */
  announceStop(): Promise<void> {
    return this.notices.notifyStop()
  }

  /** Raises the swarm's format. Leader only. @throws NOT_LEADER, FAILED_PRECONDITION */
  readonly raiseFormat = (format: number, origin?: Origin): Promise<void> =>
    this.leadership.raiseFormat(format, origin)

  /** The store and proposer that the API uses. */
  get context(): SwarmContext {
    return this.#context
  }

  /**
   * Returns the decrypted environment of a task on this node.
   * @throws UNAVAILABLE if the node has not received its key yet; STORAGE_CORRUPT
   */
  decryptTaskEnvironment(task: Task): readonly string[] {
    return decryptEnvironment(task, this.keys)
  }

  /** Returns the decrypted mounts of a task on this node. @throws UNAVAILABLE, STORAGE_CORRUPT */
  mountsOf(task: Task): readonly MountSpec[] {
    return decryptMounts(task, this.keys)
  }

  /** Returns the registry credentials for a task's image, in `X-Registry-Auth` format. */
  credentialsOf(task: Task): string | undefined {
    return decryptCredentials(task, this.keys)
  }

  /** Decrypts a secret that a task on this node references. @throws UNAVAILABLE, STORAGE_CORRUPT */
  decryptTaskSecret(task: Task, secret: Secret): Uint8Array {
    return decryptSecretContent(task, secret, this.keys)
  }

  /** The unlock key that encrypts this node's key on disk, if any. */
  get unlockKey(): Uint8Array | undefined {
    return this.#keyLock.unlockKey
  }

  /**
   * Resolves once this node's key is on disk, encrypted or not according to the swarm's autolock
   * setting.
   */
  untilKeyStored(): Promise<void> {
    return this.#keyLock.untilStored()
  }

  /** This node's role according to the replica. */
  get role(): 'manager' | 'worker' | undefined {
    return this.store.get('nodes', this.nodeId)?.spec.Role
  }

  /** A user-facing explanation of why this member is isolated although it can reach managers. */
  get notice(): string | undefined {
    return this.#historyWatch.notice ?? this.#removalWatch.notice
  }

  /** Sets the single listener that is called when a manager reports that this node was removed. */
  onRemoved(listener: (manager: string) => void): void {
    this.#onRemoved = listener
  }

  /** Calls `listener` when this member fails, or immediately if it has already failed. */
  onFailure(listener: (failure: SwarmError, disconnected?: Promise<void>) => void): void {
    this.raft.onFatal(() => {
      if (this.#failure !== undefined) listener(this.#failure, this.#disconnected)
    })
  }

  /**
   * Stops everything and closes the mesh. Idempotent. With `transfer`, it transfers leadership
   * first. The replica remains readable afterwards.
   */
  close(options: { readonly transfer: boolean }): Promise<void> {
    this.#closing ??= this.#close(options)
    return this.#closing
  }

  async #close(options: { readonly transfer: boolean }): Promise<void> {
    this.proposer.close()
    await this.#connections?.discovery?.stop()
    await this.#connections?.links.stop()
    await this.#introducer.stop()
    await this.#removalWatch.stop()
    await this.loops[Symbol.asyncDispose]()
    try {
      await this.raft.shutdown({ transfer: options.transfer })
    } catch (error) {
      // After a disk failure the shutdown fails too, so only log the error. If a store is left
      // open, the next `SwarmMember` reports that when it starts.
      if (this.#failure === undefined) throw error
      this.#log.warn({ err: error }, 'could not close the stores of a failed member')
    } finally {
      await this.#disconnected
      await this.mesh.close()
    }
  }

  /**
   * Takes this member offline after a fatal Raft error. A member that can no longer persist
   * anything must not appear to be alive: its replica is frozen, so it would never start the tasks
   * assigned to it. It reports the cause and disconnects, and the other nodes continue without it.
   * Its containers keep running, as in a partition. This instance never recovers: `swarm.ts` opens
   * a new one from the data on disk.
   */
  #onFatal(cause: SwarmError): void {
    this.#failure = outageError('this node is not participating in the swarm', cause)
    this.proposer.fail(this.#failure)
    this.#disconnected = this.#disconnect(cause)
  }

  async #disconnect(cause: SwarmError): Promise<void> {
    await recordDamage(this.#directory, cause, this.#log)
    await this.notices.notify(errorText(cause))
    try {
      await this.mesh.close()
    } catch (error) {
      this.#log.error({ err: error }, 'could not close the mesh')
    }
  }
}

/** A member's links, and the discovery that searches for unreachable members. */
interface Connections {
  readonly links: MemberLinks
  readonly discovery: Discovery | undefined
}

type ConnectionComponents = ConstructorParameters<typeof MemberLinks>[0] &
  Omit<ConstructorParameters<typeof Discovery>[0], 'links'> &
  Pick<MemberComponents, 'search'>

function connectMember(components: ConnectionComponents, options: MemberOptions): Connections {
  const links = new MemberLinks(components, options)
  const { search } = components
  if (search === undefined) return { links, discovery: undefined }
  const { nodeId, clusterId, hasLog = false } = options.record
  const settings = { nodeId, clusterId, listen: options.addresses.listen, search, isNew: !hasLog }
  return { links, discovery: new Discovery({ ...components, links }, settings) }
}
