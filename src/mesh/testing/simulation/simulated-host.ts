/**
 * A replacement for the libp2p host, on a simulated network. Its handshake has the three messages
 * of Noise XX and charges their CPU time, but the peers only state their IDs. It applies the real
 * host's gate and its limits on pending handshakes and non-members.
 */
import type { Connection, MessageStreamDirection, MultiaddrConnection } from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import { deadline } from '../../../base/deadline.ts'
import { SwarmError } from '../../../base/errors.ts'
import { nodeKey } from '../../../identity/node-key.ts'
import { rateLimitKey } from '../../addresses.ts'
import { HANDSHAKES_PER_SOURCE_MAX, NonMembers } from '../../links/non-members.ts'
import { QUEUED_UPGRADE_TIMEOUT_MS } from '../../transport/host.ts'
import type { Host, startHost, StreamHandler } from '../../transport/host.ts'
import { Handshake } from './handshake.ts'
import { SimulatedConnection } from './simulated-connection.ts'
import { idleModeProperties, KeepaliveTimer } from './simulated-keepalive.ts'
import { SimulatedSocket, type Endpoint, type SimulatedNetwork } from './simulated-network.ts'
import { wireOverTunnel, type Wire } from './wire.ts'

/** The same limit as in the real host. */
const PENDING_CONNECTIONS_MAX = 4 * HANDSHAKES_PER_SOURCE_MAX

type HostOptions = Parameters<typeof startHost>[1]
type Gate = Parameters<typeof startHost>[2]

/** Receives the events of a host, for statistics. */
export interface HostObserver {
  /** This end has spent CPU time on a handshake, which may still fail. */
  onHandshake(): void
  onConnection(connection: Connection): void
}

interface Machine extends Endpoint {
  readonly network: SimulatedNetwork
  readonly observer?: HostObserver
}

/** Returns the `startHost` component for a mesh that runs in `machine.process`. */
export function simulatedHost(machine: Machine): typeof startHost {
  return async (_components, options, gate) => new SimulatedHost(machine, options, gate)
}

class SimulatedHost implements Host {
  readonly readLimiter = { onStreamOpened: (): void => {} }
  readonly #machine: Machine
  readonly #gate: Gate
  readonly #peerId: string
  readonly #addresses: readonly string[]
  readonly #handlers = new Map<string, StreamHandler>()
  readonly #connections = new Set<SimulatedConnection>()
  readonly #nonMembers: NonMembers
  readonly #keepalives: KeepaliveTimer
  readonly #stopListening: readonly (() => void)[]
  /** Inbound wires whose handshake has not finished. */
  readonly #pending = new Set<Wire>()
  #lastConnectionId = 0

  constructor(machine: Machine, options: HostOptions, gate: Gate) {
    const { network, ip, process } = machine
    this.#machine = machine
    this.#gate = gate
    this.#peerId = nodeKey(options.privateKeySeed).peerId
    this.#addresses = options.listenAddresses
    this.#nonMembers = new NonMembers(process, gate)
    this.#keepalives = new KeepaliveTimer(process)
    const onConnection = (socket: SimulatedSocket): void => void this.#onSocket(socket)
    this.#stopListening = this.#addresses.map((address) =>
      network.listen(address, { ip, process, onConnection }),
    )
  }

  addresses(): readonly string[] {
    return this.#addresses
  }

  connectionCount(): number {
    return this.#connections.size
  }

  async handle(protocol: string, handler: StreamHandler): Promise<void> {
    this.#handlers.set(protocol, handler)
  }

  async dial(
    address: string,
    peerId: string | undefined,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<Connection> {
    signal.throwIfAborted()
    const connected = Promise.withResolvers<void>()
    const socket = this.#machine.network.connect(this.#machine, address, connected.resolve)
    using handshake = this.#handshake(socket, signal)
    await handshake.waitFor(connected.promise)
    onProgress?.()
    const remotePeerId = await handshake.initiate(peerId)
    onProgress?.()
    return this.#open(socket, 'outbound', remotePeerId)
  }

  async upgradeOutbound(raw: MultiaddrConnection, signal: AbortSignal): Promise<Connection> {
    const wire = wireOverTunnel(raw)
    using handshake = this.#handshake(wire, signal)
    const remotePeerId = await handshake.initiate(raw.remoteAddr.getComponents().at(-1)?.value)
    return this.#open(wire, 'outbound', remotePeerId)
  }

  upgradeInbound(raw: MultiaddrConnection, signal: AbortSignal): Promise<void> {
    return this.#accept(wireOverTunnel(raw), signal)
  }

  exemptFromLimits(connection: Connection): void {
    this.#nonMembers.onClose(connection)
  }

  hangUp(peerId: string, cause: string): void {
    for (const connection of this.#connections) {
      if (connection.remotePeer.toString() !== peerId) continue
      connection.abort(new SwarmError('ABORTED', `connection: ${cause}`))
    }
  }

  async stop(): Promise<void> {
    for (const stop of this.#stopListening) stop()
    const error = new SwarmError('SHUTTING_DOWN', 'connection: this node is stopping')
    for (const open of [...this.#pending, ...this.#connections]) open.abort(error)
  }

  /** Never rejects. As with libp2p, the dialler learns of a failure from the closed socket. */
  async #onSocket(socket: SimulatedSocket): Promise<void> {
    using timeout = deadline(this.#machine.process, QUEUED_UPGRADE_TIMEOUT_MS, 'inbound handshake')
    try {
      await this.#accept(socket, timeout.signal)
    } catch (error) {
      socket.abort(error as Error)
    }
  }

  async #accept(wire: Wire, signal: AbortSignal): Promise<void> {
    if (this.#pending.size >= PENDING_CONNECTIONS_MAX) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'connection: too many pending handshakes')
    }
    this.#pending.add(wire)
    try {
      using handshake = this.#handshake(wire, signal)
      await handshake.waitFor(this.#awaitTurn(() => handshake.isOpen))
      await handshake.respond((peerId) => {
        if (this.#admits(peerId, wire)) this.#open(wire, 'inbound', peerId)
        else throw new SwarmError('PERMISSION_DENIED', 'connection: the peer is not a member')
      })
    } finally {
      this.#pending.delete(wire)
    }
  }

  async #awaitTurn(isOpen: () => boolean): Promise<void> {
    if ((await this.#gate.admitHandshake?.(isOpen)) !== false) return
    throw new SwarmError('RESOURCE_EXHAUSTED', 'connection: the handshake was not admitted')
  }

  #admits(peerId: string, { remoteAddr }: Wire): boolean {
    if (this.#gate.isMember(peerId)) return true
    const source = rateLimitKey(remoteAddr.toString())
    return this.#gate.admitsNonMembers() && this.#nonMembers.tryAdmit(source)
  }

  #handshake(wire: Wire, signal: AbortSignal): Handshake {
    const { process, observer } = this.#machine
    const onWork = (): void => observer?.onHandshake()
    return new Handshake({ wire, process, signal, onWork }, this.#peerId)
  }

  #open(wire: Wire, direction: MessageStreamDirection, peerId: string): Connection {
    const { process, observer } = this.#machine
    const maConn = wire instanceof SimulatedSocket ? idleModeProperties(wire, this.#keepalives) : {}
    this.#lastConnectionId += 1
    const opened = new SimulatedConnection(
      { wire, process, handlers: this.#handlers, maConn },
      { id: String(this.#lastConnectionId), direction, remotePeer: peerIdFromString(peerId) },
    )
    const connection = opened.asConnection
    this.#connections.add(opened)
    this.#nonMembers.onOpen(connection)
    opened.addEventListener('close', () => {
      this.#connections.delete(opened)
      this.#nonMembers.onClose(connection)
    })
    observer?.onConnection(connection)
    return connection
  }
}
