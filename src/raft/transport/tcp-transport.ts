/**
 * The Raft transport over TCP. Without `tls`, traffic is neither authenticated nor encrypted, so
 * use that mode only on trusted networks. Every member connects to every other, so each direction
 * has its own connections:
 *
 *   bulk     entries and their responses, batched into frames
 *   urgent   heartbeats and votes, which never queue behind entries
 *   snapshot one connection per snapshot, with back-pressure
 *   commands commands forwarded to the leader, opened on demand (`Raft.submit`)
 *
 * A message is dropped if its recipient is unreachable or its queue is full. Raft resends it.
 */
import { createServer, type Server as NetServer, type Socket } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import { assert } from '../base/assert.ts'
import type { Timer } from '../base/clock.ts'
import { errorText, RaftError } from '../base/errors.ts'
import { withDefaultEnvironment, type Environment } from '../base/environment.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Message } from '../core/message.ts'
import { decodeMessages } from '../runtime/wire/codec.ts'
import type { Server, ServerId, SnapshotTransfer } from '../runtime/interfaces.ts'
import type { Transport, TransportHandler } from '../runtime/interfaces.ts'
import { serveCommands } from './tcp-commands.ts'
import { Connection, TICK_MS, type ConnectionEvents } from './tcp-connection.ts'
import { connectTo, returnAddress, isAddress, parseAddress, type Dialer } from './tcp-dial.ts'
import { FRAME, type FrameKind } from './tcp-frames.ts'
import { decodeHello, type Hello } from './tcp-hello.ts'
import type { TcpPeer } from './tcp-peer.ts'
import { TcpPeers } from './tcp-peers.ts'
import { IncomingSnapshot, OutgoingSnapshot } from './tcp-snapshot.ts'
import { assertIdentity, tlsOptions, type TlsSettings } from './tcp-tls.ts'

type Receiver = (kind: FrameKind, body: Uint8Array) => void

/** Dependencies of the transport. All have defaults. */
export type TcpTransportComponents = Partial<Environment>

/** Options for `TcpTransport`. */
export interface TcpTransportOptions {
  readonly id: ServerId
  /** The `host:port` to listen on. Port 0 picks a free port. */
  readonly listen: string
  /** The `host:port` at which peers reach this member. Defaults to the listen address. */
  readonly address?: string
  readonly tls?: TlsSettings
}

/** Carries Raft messages over TCP. */
export class TcpTransport implements Transport {
  readonly #components: Environment
  readonly #options: TcpTransportOptions
  readonly #server: NetServer
  /** Outgoing connections to peers. Created once the transport is listening. */
  #peers: TcpPeers | undefined
  /** Incoming connections, and the connections of outgoing snapshots. */
  readonly #connections = new Set<Connection>()
  #handler: TransportHandler | undefined
  #timer: Timer | undefined
  #status: 'new' | 'started' | 'closed' = 'new'

  /** Binds the address immediately. Messages are delivered after `start`. @throws UNAVAILABLE */
  static async listen(
    components: TcpTransportComponents,
    options: TcpTransportOptions,
  ): Promise<TcpTransport> {
    const transport = new TcpTransport(components, options)
    await transport.#listen()
    return transport
  }

  private constructor(components: TcpTransportComponents, options: TcpTransportOptions) {
    this.#components = withDefaultEnvironment(components)
    this.#options = options
    const onSocket = (socket: Socket): void => this.#onSocket(socket)
    const { tls } = options
    if (tls === undefined) this.#server = createServer({ noDelay: true }, onSocket)
    else {
      const settings = { ...tlsOptions(tls), requestCert: true, rejectUnauthorized: true }
      this.#server = createTlsServer(settings, onSocket)
      this.#server.on('tlsClientError', (error: Error) => {
        this.#components.log.warn({ err: errorText(error) }, 'rejected a raft connection')
      })
    }
  }

  /** The `host:port` that the transport is bound to. */
  get address(): string {
    const { host } = parseAddress(this.#options.listen)
    const bound = this.#server.address()
    assert(bound !== null && typeof bound === 'object', 'the transport must be listening')
    return `${host.includes(':') ? `[${host}]` : host}:${bound.port}`
  }

  /** The `host:port` that is advertised to peers. */
  get advertised(): string {
    return this.#options.address ?? this.address
  }

  /**
   * Sets the peers to connect to, replacing any previous list. By default the transport dials the
   * addresses in the configuration, so this is only needed when peers must be reached at other
   * addresses.
   */
  setPeers(addresses: ReadonlyMap<ServerId, string>): void {
    this.#peers?.setExplicit(addresses)
  }

  setMembers(servers: readonly Server[]): void {
    // If the addresses are not `host:port`, the owner is expected to call `setPeers`.
    const dialable = servers.filter(({ address }) => isAddress(address))
    this.#peers?.setFromConfiguration(new Map(dialable.map(({ id, address }) => [id, address])))
  }

  start(handler: TransportHandler): void {
    assert(this.#status === 'new', 'a raft transport can be started only once')
    this.#status = 'started'
    this.#handler = handler
    this.#scheduleTick()
  }

  send(to: ServerId, messages: readonly Message[]): void {
    this.#peers?.get(to)?.send(messages)
  }

  async sendSnapshot(
    to: ServerId,
    transfer: SnapshotTransfer,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<void> {
    const { address } = this.#requirePeer(to)
    const snapshot = new OutgoingSnapshot()
    const events: ConnectionEvents = {
      onFrame: (kind, body) => snapshot.onFrame(kind, body),
      onClose: (_reason, cause) => snapshot.onClose(cause),
    }
    const target = { id: to, address, lane: 'snapshot' } as const
    const connection = await connectTo(this.#dialer, target, events, signal)
    const onAbort = (): void => connection.close('closed', 'aborted')
    this.#connections.add(connection)
    signal.addEventListener('abort', onAbort, { once: true })
    try {
      await snapshot.send(connection, transfer)
    } finally {
      signal.removeEventListener('abort', onAbort)
      this.#connections.delete(connection)
      connection.close('closed', 'done')
    }
  }

  async forward(
    to: ServerId,
    command: Uint8Array,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<EntryId> {
    return this.#requirePeer(to).forward(command, signal)
  }

  async close(): Promise<void> {
    if (this.#status === 'closed') return
    this.#status = 'closed'
    this.#handler = undefined
    this.#timer?.cancel()
    this.#peers?.close()
    this.#peers = undefined
    for (const connection of this.#connections) connection.close('closed', 'shutting down')
    await new Promise<void>((resolve) => this.#server.close(() => resolve()))
  }

  /** @throws UNAVAILABLE */
  #requirePeer(id: ServerId): TcpPeer {
    const peer = this.#peers?.get(id)
    if (peer === undefined) throw new RaftError('UNAVAILABLE', `unknown server ${id}`)
    return peer
  }

  get #dialer(): Dialer {
    const { id, tls } = this.#options
    const dialer = { clock: this.#components.clock, id, address: this.advertised }
    return tls === undefined ? dialer : { ...dialer, tls }
  }

  async #listen(): Promise<void> {
    const { listen } = this.#options
    const { host, port } = parseAddress(listen)
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', (cause) => {
        reject(new RaftError('UNAVAILABLE', `raft: cannot listen on ${listen}`, { cause }))
      })
      this.#server.listen(port, host, resolve)
    })
    this.#peers = new TcpPeers(this.#components, {
      dialer: this.#dialer,
      onUnreachable: (id, reason) => this.#handler?.onUnreachable(id, reason),
    })
  }

  #scheduleTick(): void {
    this.#timer = this.#components.clock.after(TICK_MS, () => {
      this.#peers?.tick()
      for (const connection of this.#connections) connection.tick()
      this.#scheduleTick()
    })
  }

  #onSocket(socket: Socket): void {
    let receive: Receiver | undefined
    let snapshot: IncomingSnapshot | undefined
    const connection: Connection = new Connection(socket, {
      onFrame: (kind, body) => {
        if (receive !== undefined) {
          receive(kind, body)
          return
        }
        const { from, lane } = this.#onHello(socket, kind, body)
        if (lane === 'snapshot') {
          const incoming = this.#newSnapshot(from, connection)
          snapshot = incoming
          receive = (next, content) => incoming.onFrame(next, content)
        } else if (lane === 'commands') {
          receive = serveCommands(connection, (command) => this.#onCommand(from, command))
        } else receive = (next, content) => this.#onMessages(from, next, content)
      },
      onClose: (_reason, cause) => {
        this.#connections.delete(connection)
        this.#components.log.debug({ cause }, 'raft connection closed')
        snapshot?.onClose()
      },
    })
    this.#connections.add(connection)
  }

  #onHello(socket: Socket, kind: FrameKind, body: Uint8Array): Hello {
    if (kind !== FRAME.hello)
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: expected a hello frame')
    const hello = decodeHello(body)
    if (hello.to !== this.#options.id) {
      throw new RaftError('INVALID_ARGUMENT', `the raft hello is addressed to ${hello.to}`)
    }
    assertIdentity(socket, hello.from)
    this.#peers?.onIncoming(hello.from, returnAddress(hello.address, socket))
    return hello
  }

  #newSnapshot(from: ServerId, connection: Connection): IncomingSnapshot {
    return new IncomingSnapshot(connection, async (transfer) => {
      if (this.#handler === undefined) {
        throw new RaftError('SHUTTING_DOWN', 'raft: this member is not accepting snapshots')
      }
      await this.#handler.onSnapshot(from, transfer)
    })
  }

  async #onCommand(from: ServerId, command: Uint8Array): Promise<EntryId> {
    const entryId = this.#handler?.onCommand?.(from, command)
    if (entryId !== undefined) return entryId
    throw new RaftError('UNAVAILABLE', 'raft: this member is not accepting commands')
  }

  #onMessages(from: ServerId, kind: FrameKind, body: Uint8Array): void {
    if (kind !== FRAME.messages) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected frame')
    }
    // The log retains entries, so copy them to avoid retaining the socket's buffers too.
    for (const message of decodeMessages(new Uint8Array(body))) {
      this.#handler?.onMessage(from, message)
    }
  }
}
