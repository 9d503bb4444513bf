/**
 * Raft's transport over TCP. Without `tls` nobody is authenticated and nothing is encrypted: for
 * networks that are trusted. Each member calls every other, so each direction has connections of
 * its own:
 *
 *   bulk     entries and their answers; one frame holds what one turn has
 *   urgent   heartbeats and votes: never behind entries
 *   snapshot one for each snapshot, with back-pressure
 *   commands for the leader, when there are any (`Raft.submit`)
 *
 * A message to a member that cannot be reached, or whose queue is full, is lost: Raft repeats it.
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
import type { Server, ServerId, SnapshotTransfer } from '../runtime/ports.ts'
import type { Transport, TransportHandler } from '../runtime/ports.ts'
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

/** What the transport is built from; all have defaults. */
export type TcpTransportComponents = Partial<Environment>

/** What the transport is built with. */
export interface TcpTransportOptions {
  readonly id: ServerId
  /** `host:port` to listen on; port 0 takes a free one. */
  readonly listen: string
  /** Where others reach this member, `host:port`; default: where it listens. */
  readonly address?: string
  readonly tls?: TlsSettings
}

/** Moves Raft's messages over TCP. */
export class TcpTransport implements Transport {
  readonly #components: Environment
  readonly #options: TcpTransportOptions
  readonly #server: NetServer
  /** Whom this member calls; made when it listens. */
  #peers: TcpPeers | undefined
  /** Connections that others made, and those of outgoing snapshots. */
  readonly #connections = new Set<Connection>()
  #handler: TransportHandler | undefined
  #timer: Timer | undefined
  #status: 'new' | 'started' | 'closed' = 'new'

  /** Binds the address at once; takes messages after `start`. @throws UNAVAILABLE */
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
        this.#components.log.warn({ err: errorText(error) }, 'refused a raft connection')
      })
    }
  }

  /** Where this member can be reached from here: `host:port`. */
  get address(): string {
    const { host } = parseAddress(this.#options.listen)
    const bound = this.#server.address()
    assert(bound !== null && typeof bound === 'object', 'the transport listens')
    return `${host.includes(':') ? `[${host}]` : host}:${bound.port}`
  }

  /** What others are told: `host:port`. */
  get advertised(): string {
    return this.#options.address ?? this.address
  }

  /**
   * Who is called, and where; replaces what was given before. Needed only where the addresses of
   * the configuration are not those to call: without it, they are.
   */
  setPeers(addresses: ReadonlyMap<ServerId, string>): void {
    this.#peers?.setExplicit(addresses)
  }

  setMembers(servers: readonly Server[]): void {
    // Where addresses mean something else, their owner calls `setPeers`.
    const callable = servers.filter(({ address }) => isAddress(address))
    this.#peers?.follow(new Map(callable.map(({ id, address }) => [id, address])))
  }

  start(handler: TransportHandler): void {
    assert(this.#status === 'new', 'a raft transport starts once')
    this.#status = 'started'
    this.#handler = handler
    this.#arm()
  }

  send(to: ServerId, messages: readonly Message[]): void {
    this.#peers?.get(to)?.send(messages)
  }

  async sendSnapshot(
    to: ServerId,
    transfer: SnapshotTransfer,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<void> {
    const { address } = this.#peerOf(to)
    const snapshot = new OutgoingSnapshot()
    const events: ConnectionEvents = {
      onFrame: (kind, body) => snapshot.onFrame(kind, body),
      onClose: (_reason, cause) => snapshot.onClose(cause),
    }
    const called = { id: to, address, lane: 'snapshot' } as const
    const connection = await connectTo(this.#caller, called, events, signal)
    const onAbort = (): void => connection.close('closed', 'withdrawn')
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
    return this.#peerOf(to).forward(command, signal)
  }

  async close(): Promise<void> {
    if (this.#status === 'closed') return
    this.#status = 'closed'
    this.#handler = undefined
    this.#timer?.cancel()
    this.#peers?.close()
    this.#peers = undefined
    for (const connection of this.#connections) connection.close('closed', 'this member stops')
    await new Promise<void>((resolve) => this.#server.close(() => resolve()))
  }

  /** @throws UNAVAILABLE */
  #peerOf(id: ServerId): TcpPeer {
    const peer = this.#peers?.get(id)
    if (peer === undefined) throw new RaftError('UNAVAILABLE', `server ${id}: is unknown`)
    return peer
  }

  get #caller(): Dialer {
    const { id, tls } = this.#options
    const caller = { clock: this.#components.clock, id, address: this.advertised }
    return tls === undefined ? caller : { ...caller, tls }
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
      caller: this.#caller,
      onUnreachable: (id, reason) => this.#handler?.onUnreachable(id, reason),
    })
  }

  #arm(): void {
    this.#timer = this.#components.clock.after(TICK_MS, () => {
      this.#peers?.tick()
      for (const connection of this.#connections) connection.tick()
      this.#arm()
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
        const { from, lane } = this.#greet(socket, kind, body)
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
        this.#components.log.debug({ cause }, 'a raft connection ended')
        snapshot?.onClose()
      },
    })
    this.#connections.add(connection)
  }

  #greet(socket: Socket, kind: FrameKind, body: Uint8Array): Hello {
    if (kind !== FRAME.hello) throw new RaftError('INVALID_ARGUMENT', 'raft hello: is missing')
    const hello = decodeHello(body)
    if (hello.to !== this.#options.id) {
      throw new RaftError('INVALID_ARGUMENT', `raft hello: is for ${hello.to}`)
    }
    assertIdentity(socket, hello.from)
    this.#peers?.onIncoming(hello.from, returnAddress(hello.address, socket))
    return hello
  }

  #newSnapshot(from: ServerId, connection: Connection): IncomingSnapshot {
    return new IncomingSnapshot(connection, async (transfer) => {
      if (this.#handler === undefined) {
        throw new RaftError('SHUTTING_DOWN', 'raft: this member takes no snapshot now')
      }
      await this.#handler.onSnapshot(from, transfer)
    })
  }

  async #onCommand(from: ServerId, command: Uint8Array): Promise<EntryId> {
    const place = this.#handler?.onCommand?.(from, command)
    if (place !== undefined) return place
    throw new RaftError('UNAVAILABLE', 'raft: this member takes no commands now')
  }

  #onMessages(from: ServerId, kind: FrameKind, body: Uint8Array): void {
    if (kind !== FRAME.messages) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected frame')
    }
    // Entries live on in the log: a copy keeps the socket's buffers from living on with them.
    for (const message of decodeMessages(new Uint8Array(body))) {
      this.#handler?.onMessage(from, message)
    }
  }
}
