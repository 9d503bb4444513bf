/**
 * This node as a member: the mesh, the Raft group, the replica, and what follows from them. Built
 * when the daemon starts in a swarm, when `swarm init` makes one, and when `swarm join` was
 * admitted; closed by `swarm leave` and by the daemon's end. Nothing here outlives `close`.
 *
 * Order of start: mesh (by the caller) → stores → Raft → followers of the replica (roles, data key,
 * own description) → attachments of `daemon/` (agent, network) → `connect`: nobody asks
 * before all that answers is there. Closed in reverse.
 */
import type { SwarmContext } from '../api/ports.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { hostPortText, multiaddrOf, parseHostPort } from '../mesh/addresses.ts'
import type { MeshHost } from '../mesh/mesh.ts'
import { servePathProbes } from '../mesh/links/path-probe.ts'
import { RaftTransport } from '../mesh/raft/raft-transport.ts'
import { SiteFeed } from '../mesh/raft/site-relay.ts'
import { Raft } from '../raft/index.ts'
import { StoreStateMachine } from '../store/state-machine.ts'
import type { Origin } from '../store/audit/audit-event.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Node, NodeDescription } from '../store/tables/nodes.ts'
import type { Store } from '../store/store.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Action } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { toldAddresses, withOrigin } from './discovery/advertise.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import { AuthorityGate } from './roles/authority-gate.ts'
import { ClearText } from './upgrade/clear-text.ts'
import type { ClusterKeys } from './keys/cluster-keys.ts'
import { DataKeyExchange } from './upgrade/data-key-exchange.ts'
import { Discovery } from './discovery/discovery.ts'
import type { SearchSettings } from './discovery/discovery.ts'
import { accountOf, environmentOf, mountsOf, secretOf } from './keys/task-secrets.ts'
import { SealedSpecs } from './keys/sealed-specs.ts'
import { fedSites } from './links/relayed-sites.ts'
import { FormatGate } from './upgrade/format-gate.ts'
import { HistoryWatch } from './links/history-watch.ts'
import { joinAuthority } from './join/join-authority.ts'
import { HEARTBEAT_TICKS, WORKER_HEARTBEAT_TICKS } from './limits.ts'
import { KeyLock } from './keys/key-lock.ts'
import type { LockedKey } from './keys/key-lock.ts'
import { LEAVE_METHOD, onLeave } from './join/retire.ts'
import { Leadership } from './leadership.ts'
import { SelfReport } from './self-report.ts'
import type { OnHostChange } from './self-report.ts'
import { ManagerProofs } from './roles/manager-proofs.ts'
import { MemberFormats } from './upgrade/member-formats.ts'
import { MemberLinks } from './links/member-links.ts'
import type { MembershipRecord } from './membership-file.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { OpenedStore } from './keys/decrypted-store.ts'
import { OutageNotices } from './links/outage-notices.ts'
import { RaftProposer } from './raft-proposer.ts'
import { RaftSettings } from './raft-settings.ts'
import { reachabilityOf } from './links/reachability.ts'
import { RemovalWatch } from './join/removal.ts'
import { outage } from './resumption.ts'
import { TwinNotices } from './links/duplicate-notices.ts'
import { serveUpgrades } from './upgrade/upgrade.ts'
import { assertLogThere, assertUndamaged, raftStores, noteDamage } from './swarm-directory.ts'

/** What a member is built from. */
export interface MemberComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Listening already; closed with the member. */
  readonly mesh: MeshHost
  readonly keys: ClusterKeys
  readonly keyFile: LockedKey
  readonly describe: () => NodeDescription
  /** Absent: changes of the host are noticed now and then. */
  readonly onHostChange?: OnHostChange
  /** Absent: it dials the addresses that it knows, and looks for no others. */
  readonly search?: SearchSettings | undefined
}

/** What a member is built with. */
interface MemberOptions {
  readonly record: MembershipRecord
  /** `<data>/swarm` */
  readonly directory: string
  readonly addresses: NodeAddresses
  /** This node is the first member: found the Raft group. */
  readonly bootstrap: boolean
}

/** Its share of the group. */
interface MemberParts {
  readonly raft: SwarmRaft
  readonly store: Store
  readonly formats: MemberFormats
  readonly proofs: ManagerProofs
  readonly histories: HistoryWatch
}

/** A running member. */
export class SwarmMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly raft: SwarmRaft
  readonly proposer: RaftProposer
  readonly mesh: MeshHost
  readonly keys: ClusterKeys
  readonly formats: MemberFormats
  readonly sealedSpecs: SealedSpecs
  readonly twins: TwinNotices
  readonly #context: SwarmContext
  readonly #leadership: Leadership
  readonly #notices: OutageNotices
  #failure: SwarmError | undefined
  /** Resolves when a failed member has hung up. */
  #withdrawn: Promise<void> | undefined
  #closing: Promise<void> | undefined
  readonly #log: Logger
  readonly #directory: string
  readonly #followers: readonly { stop(): Promise<void> }[]
  readonly #keyLock: KeyLock
  readonly #removal: RemovalWatch
  readonly #histories: HistoryWatch
  #onRemoved: ((manager: string) => void) | undefined
  readonly #connect: () => Connected
  #connected: Connected | undefined

  private constructor(
    components: MemberComponents,
    options: MemberOptions,
    { raft, store, formats, proofs, histories }: MemberParts,
  ) {
    const { mesh, keys, clock, random, log, describe, onHostChange } = components
    const { nodeId } = options.record
    this.nodeId = nodeId
    this.store = store
    this.raft = raft
    this.mesh = mesh
    this.keys = keys
    this.formats = formats
    this.#log = log
    this.#histories = histories
    this.#directory = options.directory
    this.sealedSpecs = new SealedSpecs({ store, keys, random })
    const sealed = (actions: readonly Action[]) => this.sealedSpecs.sealed(actions)
    this.proposer = new RaftProposer({ raft, mesh, store, formats, sealed, clock, random }, nodeId)
    const { proposer } = this
    const { sealedSpecs } = this
    const opened = new OpenedStore(store, sealedSpecs)
    this.#context = { nodeId, store: opened, proposer: this.proposer }
    const shared = { raft, mesh, store, keys, formats, clock, random, log, proposer, sealedSpecs }
    this.#notices = new OutageNotices({ mesh, store })
    this.twins = new TwinNotices(shared)
    const reachability = reachabilityOf({ ...shared, histories, notices: this.#notices }, nodeId)
    this.#leadership = new Leadership({ ...shared, reachability }, nodeId)
    const reachedAt = (told: Node) =>
      toldAddresses(withOrigin(options.addresses, told), told.advertiseHost)
    const self = onHostChange === undefined ? { describe } : { describe, onHostChange }
    this.#removal = new RemovalWatch({ ...shared, proofs }, nodeId, (manager) => {
      this.#onRemoved?.(manager)
    })
    this.#keyLock = new KeyLock(shared, components.keyFile, nodeId)
    this.#followers = [
      this.#removal,
      new DataKeyExchange(shared, nodeId),
      new ClearText(shared, options.directory),
      this.#keyLock,
      new RaftSettings(shared),
      new SelfReport({ ...shared, ...self }, { nodeId, reachedAt }),
    ]
    const { search } = components
    this.#connect = () => connected({ ...shared, onHostChange, search }, options)
    mesh.handle(LEAVE_METHOD, (body, from) => onLeave(this, from, body))
    serveUpgrades(this, mesh)
    servePathProbes(mesh)
    mesh.serveJoins(joinAuthority({ store, keys, proposer: this.proposer }, nodeId))
    this.#leadership.start()
    raft.onFatal((error) => this.#onFatal(error))
  }

  /** Opens the stores and joins the group's traffic. @throws STORAGE_CORRUPT, STORAGE_FULL */
  static async open(components: MemberComponents, options: MemberOptions): Promise<SwarmMember> {
    const { clock, random, log, mesh } = components
    const { nodeId, hasLog } = options.record
    await assertUndamaged(options.directory)
    if (hasLog === true) await assertLogThere(options.directory)
    const stores = raftStores(options.directory, log)
    const stateMachine = new StoreStateMachine()
    const address = mesh.self.peerId
    if (options.bootstrap) {
      const servers = [{ id: nodeId, address, suffrage: 'voter' } as const]
      await Raft.bootstrap(stores, servers)
    }
    const { store } = stateMachine
    const formats = new MemberFormats({ mesh, store }, nodeId)
    const proofs = new ManagerProofs({ store, mesh, clock, log }, options.record)
    const siteOf = fedSites({ store, formats }, nodeId)
    const mayLead = (id: string) => !proofs.isRequired || proofs.isManager(id)
    const feed = new SiteFeed({ mesh, clock, log, siteOf, mayLead })
    const term = (): number => raft.term
    const histories = new HistoryWatch({ store, formats, clock, term })
    const transport = new AuthorityGate({
      transport: new FormatGate(new RaftTransport({ mesh, log, feed }), formats),
      proofs,
      formats,
      histories,
      term,
      clock,
      log,
    })
    const raft: SwarmRaft = await Raft.open(
      { ...stores, transport, stateMachine, clock, random, log },
      {
        id: nodeId,
        address,
        heartbeatTicks: HEARTBEAT_TICKS,
        learnerHeartbeatTicks: WORKER_HEARTBEAT_TICKS,
      },
    )
    try {
      // Nobody decides on a replica that still reads its own log, however long that takes.
      await raft.waitApplied(raft.commitIndex, { timeoutMs: Number.POSITIVE_INFINITY })
      assertOwn(store, options.record)
    } catch (error) {
      await raft.shutdown()
      throw error
    }
    return new SwarmMember(components, options, { raft, store, formats, proofs, histories })
  }

  /** Opens the links to the other members; called when everything that answers them is in place. */
  connect(): void {
    this.#connected ??= this.#connect()
    this.#removal.start()
  }

  /**
   * Dials a member at `address` (`host[:port]`) from now on, too. False when nobody answers there
   * yet. @throws INVALID_ARGUMENT when another one does
   */
  async reach(nodeId: string, address: string): Promise<boolean> {
    const place = parseHostPort(address)
    const found = await this.mesh.identify(multiaddrOf(place)).catch((error: unknown) => {
      if (isSwarmError(error)) return undefined
      throw error
    })
    const owner = found === undefined ? nodeId : this.#connected?.links.memberWith(found)
    if (owner !== nodeId) {
      const who = owner === undefined ? 'is no member of this swarm' : `is node ${owner}`
      const message = `${hostPortText(place)}: who answers there ${who}, not node ${nodeId}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    this.#connected?.links.keep(nodeId, multiaddrOf(place))
    return found !== undefined
  }

  /** Tells the managers that this daemon stops and its containers run on. Never rejects. */
  announceStop(): Promise<void> {
    return this.#notices.tellStop()
  }

  /** Raises the swarm's format, on its leader. @throws NOT_LEADER, FAILED_PRECONDITION */
  readonly raiseFormat = (format: number, origin?: Origin): Promise<void> =>
    this.#leadership.raiseFormat(format, origin)

  /** What the API reads and writes by. */
  get context(): SwarmContext {
    return this.#context
  }

  /**
   * The environment of a task of this node.
   * @throws UNAVAILABLE the node has not been given its key yet; STORAGE_CORRUPT
   */
  environmentOf(task: Task): readonly string[] {
    return environmentOf(task, this.keys)
  }

  /** The mounts of a task of this node, whole. @throws UNAVAILABLE, STORAGE_CORRUPT */
  mountsOf(task: Task): readonly MountSpec[] {
    return mountsOf(task, this.keys)
  }

  /** By which this node pulls the image of its task, as `X-Registry-Auth` has it. */
  accountOf(task: Task): string | undefined {
    return accountOf(task, this.keys)
  }

  /** The content of a secret that this node's task names. @throws UNAVAILABLE, STORAGE_CORRUPT */
  secretOf(task: Task, secret: Secret): Uint8Array {
    return secretOf(task, secret, this.keys)
  }

  /** Under which this node's key lies on its disk, if any. */
  get unlockKey(): Uint8Array | undefined {
    return this.#keyLock.unlockKey
  }

  /** Resolves when this node's key is on disk, locked or not as its replica says. */
  untilKeyStored(): Promise<void> {
    return this.#keyLock.untilStored()
  }

  /** The role that the replica says this node has. */
  get role(): 'manager' | 'worker' | undefined {
    return this.store.get('nodes', this.nodeId)?.spec.Role
  }

  /** Why this member is on its own, though it can reach managers; for people. */
  get notice(): string | undefined {
    return this.#histories.notice ?? this.#removal.notice
  }

  /** Calls `listener`, the only one, when a manager says that this node was removed. */
  onRemoved(listener: (manager: string) => void): void {
    this.#onRemoved = listener
  }

  /** Calls `listener` when this member takes no part any more, at once if that is so already. */
  onFailure(listener: (failure: SwarmError) => void): void {
    this.raft.onFatal(() => {
      if (this.#failure !== undefined) listener(this.#failure)
    })
  }

  /**
   * Stops everything and closes the mesh; once, however often it is called. With `transfer`, hands
   * leadership over first. What was read stays readable.
   */
  close(options: { readonly transfer: boolean }): Promise<void> {
    this.#closing ??= this.#close(options)
    return this.#closing
  }

  async #close(options: { readonly transfer: boolean }): Promise<void> {
    this.proposer.close()
    await this.#connected?.discovery?.stop()
    await this.#connected?.links.stop()
    for (const follower of this.#followers.toReversed()) await follower.stop()
    await this.#leadership.stop()
    try {
      await this.raft.shutdown({ transfer: options.transfer })
    } catch (error) {
      // The disk that failed refuses this too. If a store is still open, the next member says so.
      if (this.#failure === undefined) throw error
      this.#log.warn({ err: errorText(error) }, 'the stores of a failed member were not closed')
    } finally {
      await this.#withdrawn
      await this.mesh.close()
    }
  }

  /**
   * A member that can keep nothing any more must not look alive: its replica stands still, it would
   * never start what it is given. So it says why and hangs up, and the others go on without it. Its
   * containers run on, as in a partition. It does not come back: `swarm.ts` opens another one on
   * what is on disk.
   */
  #onFatal(cause: SwarmError): void {
    this.#failure = outage('this node does not take part in the swarm', cause)
    this.proposer.fail(this.#failure)
    this.#withdrawn = this.#withdraw(cause)
  }

  async #withdraw(cause: SwarmError): Promise<void> {
    await noteDamage(this.#directory, cause, this.#log)
    await this.#notices.tell(errorText(cause))
    try {
      await this.mesh.close()
    } catch (error) {
      this.#log.error({ err: errorText(error) }, 'mesh was not closed')
    }
  }
}

/** The links of a member, and what looks for those that are missing. */
interface Connected {
  readonly links: MemberLinks
  readonly discovery: Discovery | undefined
}

type ConnectedComponents = ConstructorParameters<typeof MemberLinks>[0] &
  Omit<ConstructorParameters<typeof Discovery>[0], 'links'> &
  Pick<MemberComponents, 'search'>

function connected(components: ConnectedComponents, options: MemberOptions): Connected {
  const links = new MemberLinks(components, options)
  const { search } = components
  if (search === undefined) return { links, discovery: undefined }
  const { nodeId, clusterId } = options.record
  const { listen } = options.addresses
  const discovery = new Discovery({ ...components, links }, { nodeId, clusterId, listen, search })
  return { links, discovery }
}

/** A replica restored from elsewhere must not speak for this node. @throws STORAGE_CORRUPT */
function assertOwn(store: StoreView, { clusterId }: MembershipRecord): void {
  const found = store.cluster()?.id
  if (found === undefined || found === clusterId) return
  const message = `raft log: belongs to swarm ${found}, but this node is in ${clusterId}`
  throw new SwarmError('STORAGE_CORRUPT', message)
}
