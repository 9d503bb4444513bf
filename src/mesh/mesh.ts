/**
 * One node's mesh: a libp2p host, a link to every member, and the traffic on those links (requests,
 * byte streams and Raft frames). It also serves the join protocol to non-members.
 *
 * `createMesh` starts listening immediately, but only members are accepted and there are none until
 * `setMembers` is called. Handlers registered between those two calls therefore miss nothing.
 */
import { assert } from '../base/assert.ts'
import type { Clock, Timer } from '../base/clock.ts'
import { MESH_PROTOCOL_VERSION } from './streams/control-message.ts'
import { deadline, type Deadline } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { base36 } from '../base/identifiers.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { Semaphore } from '../base/semaphore.ts'
import { nodeKey } from '../identity/node-key.ts'
import { DuplexStream, type StreamHeader } from './streams/duplex-stream.ts'
import { startHost, UPGRADE_TIMEOUT_MS, type Host, type StreamHandler } from './transport/host.ts'
import { INQUIRY_PROTOCOL, InquiryServer, inquire } from './join/inquiry.ts'
import type { InquiryHandler, Inquiry } from './join/inquiry.ts'
import { JOIN_PROTOCOL } from './join/join-message.ts'
import { JoinServer, type JoinAuthority } from './join/join-server.ts'
import { Link } from './links/link.ts'
import { DEFAULT_LINK_TIMERS, type LinkSelf, type LinkTimers } from './links/link-interfaces.ts'
import { meteredHeartbeatMs } from './links/heartbeat-intervals.ts'
import {
  type Duplex,
  type Member,
  type Mesh,
  type PeerState,
  REQUEST_TIMEOUT_MS,
  type RequestOptions,
} from './ports.ts'
import type { RaftLane, RaftReceiver } from './raft/raft-lane.ts'
import { CONTROL_PROTOCOL, type LossReason, RAFT_PROTOCOL, type Session } from './links/session.ts'
import { serveStream, STREAM_PROTOCOL } from './streams/stream-lane.ts'
import { readTcpStats, type TcpStats } from './transport/tcp-options.ts'
import { type TunnelTransport, Tunnels } from './tunnel/tunnels.ts'
import { shouldCompressFor } from './links/peer-features.ts'

/** Size of the random value that distinguishes one start of a node from the next. */
const INCARNATION_BYTES = 8
/**
 * Number of times that the links are checked per `deadAfterMs`, the time after which a silent peer
 * is declared dead.
 */
const TICKS_PER_DEADLINE = 6

/**
 * Maximum number of concurrent dials. Without a limit, the nodes of a site that comes back after a
 * power cut would spend their CPU time on handshakes that time out.
 */
const PARALLEL_DIALS_MAX = 8

/**
 * If more members than this are unreachable, they are not redialled early and each waits for its
 * own backoff timer. Otherwise this node would do nothing but dial.
 */
const EARLY_REDIAL_LINKS_MAX = 32

interface MeshComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Starts the transport. Defaults to libp2p, which simulations replace. */
  readonly startHost?: typeof startHost
}

export interface MeshOptions {
  /** The node's Ed25519 seed, 32 bytes. */
  readonly privateKeySeed: Uint8Array
  /** Multiaddrs to listen on. Port 0 picks a free port. */
  readonly listenAddresses: readonly string[]
  /** Addresses to advertise to peers instead of the listen addresses. */
  readonly announceAddresses?: readonly string[]
  readonly timers?: Partial<LinkTimers>
  /** The newest log format that this node can read, which is advertised to peers. Defaults to 1. */
  readonly format?: number
  /** The mesh protocol version to advertise. Only tests override it. */
  readonly version?: number
}

/** A running mesh, including the methods that only the daemon's wiring code needs. */
export interface MeshHost extends Mesh, AsyncDisposable {
  readonly raft: RaftLane
  /**
   * Returns the kernel's statistics for the link to a member, or undefined if there is no direct
   * link.
   */
  measure(nodeId: string): TcpStats | undefined
  /** Returns the number of open connections, roughly one per reachable peer. */
  connectionCount(): number
  /**
   * Starts serving join requests from non-members. A node that is not a manager replies with an
   * error.
   */
  serveJoins(authority: JoinAuthority): void
  /** Serves inquiries from nodes that are not, or no longer, members. Requires `serveJoins`. */
  serveInquiries(handler: InquiryHandler): void
  /**
   * Sends an inquiry to a node that may not consider this node a member.
   * @throws UNAVAILABLE
   */
  inquire(member: Member, inquiry: Inquiry): Promise<unknown>
  /**
   * Returns the peer ID of the node that answers at a multiaddr.
   * @throws UNAVAILABLE, TIMED_OUT
   */
  identify(address: string, signal?: AbortSignal): Promise<string>
  /** Closes every link and stops libp2p, leaving no timers or sockets. */
  close(): Promise<void>
}

/**
 * Starts a mesh that is listening and has no members yet.
 * @throws UNAVAILABLE if it cannot listen
 */
export async function createMesh(
  components: MeshComponents,
  options: MeshOptions,
): Promise<MeshHost> {
  const mesh = new NodeMesh(components, options)
  await mesh.start()
  return mesh
}

class NodeMesh implements MeshHost {
  readonly raft: RaftLane
  readonly #components: MeshComponents
  readonly #options: MeshOptions
  readonly #timers: LinkTimers
  readonly #log: Logger
  readonly #self: LinkSelf
  readonly #handlers = new Map<string, Parameters<Mesh['handle']>[1]>()
  readonly #streamHandlers = new Map<string, Parameters<Mesh['handleStream']>[1]>()
  readonly #listeners = new Set<(peer: PeerState) => void>()
  /** Links by node ID, and the same links by peer ID. */
  readonly #links = new Map<string, Link>()
  readonly #linksByPeerId = new Map<string, Link>()
  readonly #dialSlots = new Semaphore(PARALLEL_DIALS_MAX)
  readonly #tunnelSlots = new Semaphore(PARALLEL_DIALS_MAX)
  #tunnels: Tunnels | undefined
  #host: Host | undefined
  #raftReceiver: RaftReceiver | undefined
  #joins: JoinServer | undefined
  #inquiries: InquiryServer | undefined
  #tickTimer: Timer | undefined
  /** Whether this node's own connection is metered, which makes all of its links metered. */
  #isMetered = false
  #status: 'running' | 'closed' = 'running'

  constructor(components: MeshComponents, options: MeshOptions) {
    this.#components = components
    this.#options = options
    this.#timers = { ...DEFAULT_LINK_TIMERS, ...options.timers }
    this.#log = components.log.child({ component: 'mesh' })
    const { nodeId, peerId } = nodeKey(options.privateKeySeed)
    const incarnation = base36(components.random.bytes(INCARNATION_BYTES), 1)
    const { format = 1, version = MESH_PROTOCOL_VERSION } = options
    this.#self = { version, nodeId, peerId, incarnation, format }
    this.raft = {
      setReceiver: (receiver) => (this.#raftReceiver = receiver),
      send: (to, body) => this.#links.get(to)?.raft?.write(body) ?? false,
      sendLatest: (to, key, body) => this.#links.get(to)?.raft?.writeLatest(key, body) ?? false,
      lineOf: (id) => this.#links.get(id)?.line,
      formatOf: (id) => this.#links.get(id)?.session?.format,
      shouldCompress: (id) => shouldCompressFor(this.#links.get(id)?.session),
    }
  }

  get self(): Member {
    const { nodeId, peerId } = this.#self
    const addresses = this.#options.announceAddresses ?? this.#host?.addresses() ?? []
    return { nodeId, peerId, addresses }
  }

  async start(): Promise<void> {
    const start = this.#components.startHost ?? startHost
    const host = await start(this.#components, this.#options, {
      isMember: (peerId) => this.#linksByPeerId.has(peerId),
      admitsNonMembers: () => this.#joins !== undefined,
    })
    this.#host = host
    await host.handle(RAFT_PROTOCOL, (stream, connection) => {
      this.#memberSession(stream, connection)?.attachRaft(stream)
    })
    await host.handle(CONTROL_PROTOCOL, (stream, connection) => {
      this.#memberSession(stream, connection)?.attachControl(stream)
    })
    await host.handle(STREAM_PROTOCOL, (stream, connection) => {
      const session = this.#memberSession(stream, connection)
      if (session !== undefined) this.#onStream(session, stream)
    })
    const onJoin: StreamHandler = (stream, connection) => {
      if (this.#joins === undefined) stream.abort(notMember())
      else this.#joins.onStream(stream, connection)
    }
    await host.handle(JOIN_PROTOCOL, onJoin, 1)
    const onInquiry: StreamHandler = (stream, connection) => {
      if (this.#inquiries === undefined) stream.abort(notMember())
      else void this.#inquiries.onStream(stream, connection)
    }
    await host.handle(INQUIRY_PROTOCOL, onInquiry, 1)
    const { clock } = this.#components
    const onLinksChanged = (): void =>
      this.#unreachableLinks().forEach((link) => link.retryTunnelSoon())
    const transport = this.#tunnelTransport()
    const dependencies = { clock, log: this.#log, transport, host, onLinksChanged }
    this.#tunnels = new Tunnels(this.#self, dependencies)
    this.#log.info({ ...this.self }, 'mesh is listening')
  }

  setMembers(members: readonly Member[]): void {
    if (this.#status === 'closed') return
    const desired = new Map(members.map((member) => [member.nodeId, member]))
    this.#isMetered = desired.get(this.#self.nodeId)?.isMetered === true
    desired.delete(this.#self.nodeId)
    for (const [nodeId, link] of this.#links) {
      if (desired.get(nodeId)?.peerId !== link.member.peerId) this.#removeLink(link)
    }
    for (const member of desired.values()) {
      const link = this.#links.get(member.nodeId)
      if (link === undefined) this.#addLink(member)
      else link.update(member)
    }
    for (const link of this.#links.values()) link.updateHeartbeatInterval()
    this.#tunnels?.changed()
  }

  peers(): readonly PeerState[] {
    return [...this.#links.values()].map((link) => link.state)
  }

  peer(nodeId: string): PeerState | undefined {
    return this.#links.get(nodeId)?.state
  }

  onPeer(listener: (peer: PeerState) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  async request(
    nodeId: string,
    method: string,
    body: unknown,
    options?: RequestOptions,
  ): Promise<unknown> {
    const control = this.#links.get(nodeId)?.control
    if (control === undefined) throw this.#unreachableError(nodeId)
    return control.request(method, body, options)
  }

  handle(method: string, handler: (body: unknown, nodeId: string) => Promise<unknown>): void {
    assert(!this.#handlers.has(method), `method "${method}" already has a handler`)
    this.#handlers.set(method, handler)
  }

  async openStream(
    nodeId: string,
    method: string,
    header: unknown,
    options: RequestOptions = {},
  ): Promise<Duplex> {
    const session = this.#links.get(nodeId)?.session
    if (session === undefined) throw this.#unreachableError(nodeId)
    return this.#openStreamOn(session, { method, header }, options)
  }

  async #openStreamOn(
    session: Session,
    streamHeader: StreamHeader,
    options: RequestOptions,
  ): Promise<Duplex> {
    const timeoutMs = options.timeoutMs ?? REQUEST_TIMEOUT_MS
    const subject = `stream ${streamHeader.method} to node ${session.nodeId}`
    using timeout = deadline(this.#components.clock, timeoutMs, subject, options.signal)
    const { signal } = timeout
    const stream = await session.connection
      .newStream(STREAM_PROTOCOL, { signal })
      .catch((error: unknown) => {
        if (signal.aborted) throw signal.reason
        throw new SwarmError('UNAVAILABLE', `${subject} could not be opened`, { cause: error })
      })
    this.#host?.readLimiter.onStreamOpened(session.connection)
    const duplex = this.#createDuplex(session, stream)
    const onAbort = (): void => duplex.abort(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
    try {
      signal.throwIfAborted()
      await duplex.sendHeader(streamHeader)
      return duplex
    } catch (error) {
      duplex.abort(error as Error)
      throw error
    } finally {
      signal.removeEventListener('abort', onAbort)
    }
  }

  handleStream(method: string, handler: (header: unknown, stream: Duplex) => Promise<void>): void {
    assert(!this.#streamHandlers.has(method), `stream "${method}" already has a handler`)
    this.#streamHandlers.set(method, handler)
  }

  measure(nodeId: string): TcpStats | undefined {
    const socket = this.#links.get(nodeId)?.direct?.socket
    return socket && readTcpStats(socket)
  }

  connectionCount(): number {
    return this.#host?.connectionCount() ?? 0
  }

  serveJoins(authority: JoinAuthority): void {
    const { clock } = this.#components
    const components = { clock, log: this.#log, authority }
    this.#joins = new JoinServer(components, { peerId: this.#self.peerId })
  }

  serveInquiries(handler: InquiryHandler): void {
    this.#inquiries = new InquiryServer(this.#components.clock, handler)
  }

  async inquire(member: Member, inquiry: Inquiry): Promise<unknown> {
    const host = this.#host
    if (host === undefined || this.#status === 'closed') throw this.#unreachableError(member.nodeId)
    return inquire({ host, clock: this.#components.clock }, member, inquiry)
  }

  async identify(address: string, callerSignal?: AbortSignal): Promise<string> {
    const host = this.#host
    assert(host !== undefined, 'the mesh must be started before it dials')
    const { clock } = this.#components
    using timeout = deadline(clock, UPGRADE_TIMEOUT_MS, `dial ${address}`, callerSignal)
    const { signal } = timeout
    try {
      const connection = await host.dial(address, undefined, signal)
      connection.abort(new SwarmError('ABORTED', 'identify: done'))
      return connection.remotePeer.toString()
    } catch (error) {
      if (signal.aborted) throw signal.reason
      throw new SwarmError('UNAVAILABLE', `no response from ${address}`, { cause: error })
    }
  }

  async close(): Promise<void> {
    if (this.#status === 'closed') return
    this.#status = 'closed'
    this.#tickTimer?.cancel()
    this.#dialSlots.close()
    this.#tunnelSlots.close()
    this.#tunnels?.close()
    this.#joins = undefined
    this.#inquiries = undefined
    for (const link of this.#links.values()) this.#removeLink(link, 'this node is stopping')
    await this.#host?.stop()
    this.#log.info({}, 'mesh stopped')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  #addLink(member: Member): void {
    const host = this.#host
    assert(host !== undefined, 'the mesh must be started before it gets members')
    const components = {
      ...this.#components,
      log: this.#log,
      handlers: this.#handlers,
      slots: this.#dialSlots,
      dial: (peerId: string, address: string, { signal, extend }: Deadline) =>
        host.dial(address, peerId, signal, extend),
      tunnel: async (nodeId: string) => this.#tunnels?.open(nodeId),
      tunnelSlots: this.#tunnelSlots,
      heartbeatMs: ({ isMetered = false }: Member) =>
        isMetered || this.#isMetered ? meteredHeartbeatMs(this.#links.size) : 0,
      disconnect: (peerId: string) => host.hangUp(peerId, 'no longer a member'),
    }
    const link = new Link(member, this.#self, components, {
      timers: this.#timers,
      events: {
        onReachable: (state, reason) => this.#onReachable(state, reason),
        onPathChange: (state) => this.#onPathChange(state),
        onRaftFrame: (nodeId, body) => this.#raftReceiver?.onFrame(nodeId, body),
        onBusy: () => this.#scheduleTick(),
      },
    })
    this.#links.set(member.nodeId, link)
    this.#linksByPeerId.set(member.peerId, link)
  }

  #removeLink(link: Link, cause = 'no longer a member'): void {
    this.#links.delete(link.member.nodeId)
    this.#linksByPeerId.delete(link.member.peerId)
    link.close(cause)
  }

  #onReachable(state: PeerState, reason: LossReason | undefined): void {
    if (!state.reachable && reason !== undefined) this.#raftReceiver?.onLost(state.nodeId, reason)
    if (state.reachable) this.#redialOthers()
  }

  #onPathChange(state: PeerState): void {
    this.#tunnels?.changed()
    for (const listener of this.#listeners) listener(state)
  }

  /** Returns the transport that tunnels run on: the direct links to members. */
  #tunnelTransport(): TunnelTransport {
    const directSession = (nodeId: string): Session => {
      const session = this.#links.get(nodeId)?.direct
      if (session === undefined) throw this.#unreachableError(nodeId)
      return session
    }
    return {
      members: () => [...this.#links.keys()],
      peerIdOf: (nodeId) => this.#links.get(nodeId)?.member.peerId,
      neighbours: () => [...this.#links.values()].flatMap((link) => link.neighbour ?? []),
      request: async (nodeId, method, body, options) =>
        directSession(nodeId).control?.request(method, body, options),
      openStream: async (nodeId, method, header, options) =>
        this.#openStreamOn(directSession(nodeId), { method, header }, options),
      handle: (method, handler) => this.handle(method, handler),
      handleStream: (method, handler) => this.handleStream(method, handler),
    }
  }

  /**
   * Redials the other members early when one peer returns, because those behind the same uplink may
   * have returned too.
   */
  #redialOthers(): void {
    const links = [...this.#links.values()].filter((link) => link.direct === undefined)
    if (links.length > EARLY_REDIAL_LINKS_MAX) return
    for (const link of links) link.retrySoon()
  }

  #unreachableLinks(): readonly Link[] {
    return [...this.#links.values()].filter((link) => link.session === undefined)
  }

  /** Returns the caller's session, or aborts the stream if the caller is not a member. */
  #memberSession(
    stream: Parameters<Session['attachRaft']>[0],
    connection: Session['connection'],
  ): Session | undefined {
    const link = this.#linksByPeerId.get(connection.remotePeer.toString())
    if (link !== undefined) return link.getOrCreateSession(connection)
    stream.abort(notMember())
    return undefined
  }

  #onStream(session: Session, stream: Parameters<Session['attachRaft']>[0]): void {
    const duplex = this.#createDuplex(session, stream)
    // This promise settles when the stream ends, and every operational error is sent to the peer.
    void serveStream(duplex, this.#streamHandlers, this.#log)
  }

  #createDuplex(session: Session, stream: Parameters<Session['attachRaft']>[0]): DuplexStream {
    const duplex = new DuplexStream(session.nodeId, stream, {
      clock: this.#components.clock,
      window: session.congestionWindow,
      onBytes: () => session.recordFrame(),
    })
    void session.trackDuplex(duplex.closed())
    return duplex
  }

  /** Schedules the next check of the links. The checks repeat until every connection is idle. */
  #scheduleTick(): void {
    if (this.#tickTimer !== undefined || this.#status === 'closed') return
    const { clock } = this.#components
    const intervalMs = this.#timers.deadAfterMs / TICKS_PER_DEADLINE
    const dueMs = clock.monotonicMs() + intervalMs
    this.#tickTimer = clock.after(intervalMs, () => {
      this.#tickTimer = undefined
      const stalledMs = Math.max(0, clock.monotonicMs() - dueMs)
      const links = [...this.#links.values()]
      for (const link of links) link.tick(stalledMs)
      if (links.some((link) => !link.isIdle)) this.#scheduleTick()
    })
  }

  #unreachableError(nodeId: string): SwarmError {
    const reason = this.#links.has(nodeId) ? 'is currently unreachable' : 'is not a member'
    return new SwarmError('UNAVAILABLE', `node ${nodeId} ${reason}`)
  }
}

function notMember(): SwarmError {
  return new SwarmError('PERMISSION_DENIED', 'mesh: the caller is not a member')
}
