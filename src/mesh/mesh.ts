/**
 * One node's mesh: a libp2p host, the links to other members, and the traffic on those links
 * (requests, byte streams and Raft frames). It also serves the join protocol to non-members.
 *
 * `createMesh` starts listening immediately, but only members are accepted and there are none until
 * `setMembers` is called. Handlers registered between those two calls therefore miss nothing.
 */
import type { Connection } from '@libp2p/interface'
import { assert } from '../base/assert.ts'
import { Listeners } from '../base/listeners.ts'
import { MESH_PROTOCOL_VERSION } from './streams/control-message.ts'
import { deadline, whenAborted } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { base36 } from '../base/identifiers.ts'
import type { Logger } from '../base/log.ts'
import { nodeKey } from '../identity/node-key.ts'
import { DuplexStream, type StreamHeader } from './streams/duplex-stream.ts'
import { startHost, UPGRADE_TIMEOUT_MS, type Host, type StreamHandler } from './transport/host.ts'
import { API_PROTOCOL, API_STREAMS_MAX, LOGIN_PROTOCOL } from './join/client-protocols.ts'
import type { ClientHandlers } from './join/client-protocols.ts'
import { INQUIRY_PROTOCOL, InquiryServer, inquire } from './join/inquiry.ts'
import type { InquiryHandler, Inquiry } from './join/inquiry.ts'
import { JOIN_PROTOCOL } from './join/join-message.ts'
import { JoinServer, type JoinAuthority } from './join/join-server.ts'
import { DEFAULT_LINK_TIMERS, type LinkSelf, type LinkTimers } from './links/link-interfaces.ts'
import {
  type Duplex,
  type Member,
  type Mesh,
  type PeerState,
  REQUEST_TIMEOUT_MS,
  type RequestOptions,
} from './interfaces.ts'
import type { RaftLane, RaftReceiver } from './raft/raft-lane.ts'
import { CONTROL_PROTOCOL, RAFT_PROTOCOL, type Session } from './links/session.ts'
import { serveStream, STREAM_PROTOCOL } from './streams/stream-lane.ts'
import { readTcpStats, type TcpStats } from './transport/tcp-options.ts'
import { HandshakePacer } from './links/handshake-pacer.ts'
import { LinkManager, notMemberError } from './topology/link-manager.ts'
import { unreachableError, type Peer } from './topology/peer.ts'
import { shouldCompressFor } from './links/peer-features.ts'
import {
  type ManagerCheck,
  guarded,
  ignored,
  type MeshMethod,
  type MeshStream,
  type Sent,
  type MethodHandler,
} from '../base/mesh-method.ts'
import type { BaseComponents } from '../base/components.ts'

/** Size of the random value that distinguishes one start of a node from the next. */
const INCARNATION_BYTES = 8

interface MeshComponents extends BaseComponents {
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

export interface LinkStats extends TcpStats {
  /** When the connection came up (monotonic milliseconds). */
  readonly upSinceMs: number
}

/** A running mesh, including the methods that only the daemon's wiring code needs. */
export interface MeshHost extends Mesh, AsyncDisposable {
  readonly raft: RaftLane
  /**
   * Returns the kernel's statistics for the link to a member, or undefined if there is no direct
   * link.
   */
  measure(nodeId: string): LinkStats | undefined
  /**
   * Opens a link to a reachable member, unless there is one.
   * @throws UNAVAILABLE, TIMED_OUT
   */
  connect(nodeId: string): Promise<void>
  /** Until this is called, the methods that are reserved for managers refuse every caller. */
  setManagerCheck(check: ManagerCheck): void
  /** Returns the number of open connections, roughly one per link. */
  connectionCount(): number
  /**
   * Starts serving join requests from non-members. A node that is not a manager replies with an
   * error.
   */
  serveJoins(authority: JoinAuthority): void
  /** Serves inquiries from nodes that are not, or no longer, members. Requires `serveJoins`. */
  serveInquiries(handler: InquiryHandler): void
  /** Serves API clients that are not members. Requires `serveJoins`. */
  serveClients(handlers: ClientHandlers): void
  /** Lifts the limits on a non-member's connection. The caller must then enforce its own. */
  exemptFromLimits(connection: Connection): void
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
  readonly #handlers = new Map<string, (body: unknown, from: string) => Promise<unknown>>()
  readonly #streamHandlers = new Map<string, (header: unknown, stream: Duplex) => Promise<void>>()
  readonly #isManager: ManagerCheck = (...caller) => this.#managerCheck?.(...caller) ?? false
  readonly #listeners = new Listeners<[peer: PeerState]>()
  readonly onPeer = this.#listeners.subscribe
  readonly #handshakes: HandshakePacer
  #managerCheck: ManagerCheck | undefined
  #links: LinkManager | undefined
  #host: Host | undefined
  #raftReceiver: RaftReceiver | undefined
  #joins: JoinServer | undefined
  #inquiries: InquiryServer | undefined
  #clients: ClientHandlers | undefined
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
    this.#handshakes = new HandshakePacer(components.clock)
    const linkTo = (id: string): Peer['link'] => this.#links?.linkTo(id)
    this.raft = {
      setReceiver: (receiver) => (this.#raftReceiver = receiver),
      send: (to, body) => linkTo(to)?.raft?.write(body) ?? false,
      sendLatest: (to, key, body) => linkTo(to)?.raft?.writeLatest(key, body) ?? false,
      lineOf: (id) => linkTo(id)?.line,
      formatOf: (id) => linkTo(id)?.session?.format,
      shouldCompress: (id) => shouldCompressFor(linkTo(id)?.session),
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
      isMember: (peerId) => this.#links?.withPeerId(peerId) !== undefined,
      admitsNonMembers: () => this.#joins !== undefined,
      admitHandshake: (isOpen) => this.#handshakes.admit(isOpen),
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
    const toClients =
      (name: keyof ClientHandlers): StreamHandler =>
      (stream, connection) => {
        if (this.#clients === undefined) stream.abort(notMember())
        else this.#clients[name](stream, connection)
      }
    await host.handle(LOGIN_PROTOCOL, toClients('onLogin'), 1)
    await host.handle(API_PROTOCOL, toClients('onApi'), API_STREAMS_MAX)
    this.#links = this.#createLinkManager(host)
    this.#log.info({ ...this.self }, 'mesh is listening')
  }

  setMembers(members: readonly Member[]): void {
    assert(this.#links !== undefined, 'the mesh must be started before it gets members')
    this.#links.setMembers(members)
  }

  peers(): readonly PeerState[] {
    return [...(this.#links?.peers.values() ?? [])].map((peer) => peer.state)
  }

  peer(nodeId: string): PeerState | undefined {
    return this.#links?.peers.get(nodeId)?.state
  }

  setManagerCheck(check: ManagerCheck): void {
    this.#managerCheck = check
  }

  async request<Request, Response>(
    nodeId: string,
    method: MeshMethod<Request, Response>,
    request: Sent<Request>,
    options: RequestOptions = {},
  ): Promise<Response> {
    return this.#withSession(nodeId, options, async ({ control }, remaining) => {
      if (control === undefined) throw unreachableError(nodeId)
      return control.request(method, request, remaining)
    })
  }

  async connect(nodeId: string): Promise<void> {
    await this.#withSession(nodeId, {}, () => Promise.resolve())
  }

  /** Calls `use` as soon as there is a session, with what is left of the timeout. */
  async #withSession<T>(
    nodeId: string,
    options: RequestOptions,
    use: (session: Session, remaining: RequestOptions) => Promise<T>,
  ): Promise<T> {
    const peer = this.#links?.peers.get(nodeId)
    if (peer === undefined) throw notMemberError(nodeId)
    if (options.isIncidental !== true) peer.markUsed()
    const existing = peer.session
    if (existing !== undefined) return use(existing, options)
    const { clock } = this.#components
    const { timeoutMs = REQUEST_TIMEOUT_MS, signal } = options
    const dueMs = clock.monotonicMs() + timeoutMs
    using timeout = deadline(clock, timeoutMs, `link to node ${nodeId}`, signal)
    const session = await peer.connect(timeout.signal)
    return await use(session, { ...options, timeoutMs: Math.ceil(dueMs - clock.monotonicMs()) })
  }

  handle<Request, Response>(
    method: MeshMethod<Request, Response>,
    handler: MethodHandler<Request, Response>,
  ): void {
    assert(!this.#handlers.has(method.name), `method "${method.name}" already has a handler`)
    this.#logMethod(method)
    this.#handlers.set(method.name, guarded(method, this.#isManager, handler))
  }

  async openStream<Header>(
    nodeId: string,
    method: MeshStream<Header>,
    header: Sent<Header>,
    options: RequestOptions = {},
  ): Promise<Duplex> {
    return this.#withSession(nodeId, options, (session, remaining) =>
      this.#openStreamOn(session, { method: method.name, header }, remaining),
    )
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
    using held = new DisposableStack()
    held.use(whenAborted(signal, () => duplex.abort(signal.reason as Error)))
    try {
      signal.throwIfAborted()
      await duplex.sendHeader(streamHeader)
      return duplex
    } catch (error) {
      duplex.abort(error as Error)
      throw error
    }
  }

  handleStream<Header>(
    method: MeshStream<Header>,
    handler: (header: Header, stream: Duplex) => Promise<void>,
  ): void {
    assert(!this.#streamHandlers.has(method.name), `stream "${method.name}" already has a handler`)
    this.#logMethod(method)
    this.#streamHandlers.set(method.name, guarded(method, this.#isManager, handler))
  }

  /** `cluster-tests/security/mesh-methods.test.ts` finds a daemon's methods by this message. */
  #logMethod(method: MeshMethod | MeshStream): void {
    const isStream = 'header' in method
    const readsBody = (isStream ? method.header : method.request) !== ignored
    const fields = { method: method.name, callers: method.callers, isStream, readsBody }
    this.#log.debug(fields, 'serving a mesh method')
  }

  measure(nodeId: string): LinkStats | undefined {
    const session = this.#links?.linkTo(nodeId)?.direct
    const stats = session?.socket && readTcpStats(session.socket)
    return stats && { ...stats, upSinceMs: session.upSinceMs }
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

  serveClients(handlers: ClientHandlers): void {
    this.#clients = handlers
  }

  exemptFromLimits(connection: Connection): void {
    this.#host?.exemptFromLimits(connection)
  }

  async inquire(member: Member, inquiry: Inquiry): Promise<unknown> {
    const host = this.#host
    if (host === undefined || this.#status === 'closed') throw unreachableError(member.nodeId)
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
    this.#handshakes.close()
    this.#joins = undefined
    this.#inquiries = undefined
    this.#clients = undefined
    this.#links?.close()
    await this.#host?.stop()
    this.#log.info({}, 'mesh stopped')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  #createLinkManager(host: Host): LinkManager {
    const components: ConstructorParameters<typeof LinkManager>[0] = {
      ...this.#components,
      log: this.#log,
      host,
      handlers: this.#handlers,
      raft: {
        onFrame: (nodeId, body) => this.#raftReceiver?.onFrame(nodeId, body),
        onLost: (nodeId, reason) => this.#raftReceiver?.onLost(nodeId, reason),
      },
      handle: (method, handler) => this.handle(method, handler),
      handleStream: (method, handler) => this.handleStream(method, handler),
      openStream: (session, header, options) => this.#openStreamOn(session, header, options),
      onPeer: (state) => this.#listeners.notify(state),
    }
    return new LinkManager(components, this.#self, this.#timers)
  }

  /** Returns the caller's session, or aborts the stream if the caller is not a member. */
  #memberSession(
    stream: Parameters<Session['attachRaft']>[0],
    connection: Session['connection'],
  ): Session | undefined {
    const peer = this.#links?.withPeerId(connection.remotePeer.toString())
    if (peer === undefined) stream.abort(notMember())
    return peer?.accept()?.getOrCreateSession(connection)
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
}

function notMember(): SwarmError {
  return new SwarmError('PERMISSION_DENIED', 'mesh: the caller is not a member')
}
