/**
 * The part of a libp2p connection that the mesh uses, multiplexed over a `Wire`. Streams extend
 * libp2p's base class, so they close and buffer as real ones do, but they have no send window.
 */
import { StreamCloseEvent, TypedEventEmitter } from '@libp2p/interface'
import type { AbortOptions, Connection, MessageStreamDirection, PeerId } from '@libp2p/interface'
import { AbstractStream } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import { rejectOnAbort } from '../../../base/deadline.ts'
import type { StreamHandler } from '../../transport/host.ts'
import { silentLog } from '../../transport/silent-logger.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { Packet, Wire } from './wire.ts'

interface ConnectionComponents {
  readonly wire: Wire
  readonly process: SimulatedProcess
  readonly handlers: ReadonlyMap<string, StreamHandler>
  /** Stands in for libp2p's underlying connection. */
  readonly maConn: object
}

interface ConnectionOptions {
  readonly id: string
  readonly direction: MessageStreamDirection
  readonly remotePeer: PeerId
}

export class SimulatedConnection extends TypedEventEmitter<{ close: StreamCloseEvent }> {
  readonly id: string
  readonly direction: MessageStreamDirection
  readonly remotePeer: PeerId
  readonly remoteAddr: Multiaddr
  readonly maConn: object
  status: 'open' | 'closed' = 'open'
  readonly #components: ConnectionComponents
  readonly #streams = new Map<number, SimulatedStream>()
  /** Streams that this end has opened and the peer has not accepted yet. */
  readonly #opening = new Map<number, PromiseWithResolvers<void>>()
  /** The dialling end uses odd numbers, and the other end even ones. */
  #nextStream: number

  constructor(components: ConnectionComponents, { id, direction, remotePeer }: ConnectionOptions) {
    super()
    this.#components = components
    this.id = id
    this.direction = direction
    this.remotePeer = remotePeer
    this.remoteAddr = components.wire.remoteAddr
    this.maConn = components.maConn
    this.#nextStream = direction === 'outbound' ? 1 : 2
    components.wire.reader = {
      onPacket: (packet) => this.#onPacket(packet),
      onClose: (error) => this.#onClose(error),
    }
  }

  get streams(): readonly SimulatedStream[] {
    return [...this.#streams.values()]
  }

  /** This connection with the type that the mesh expects. */
  get asConnection(): Connection {
    return this as unknown as Connection
  }

  /** Takes one round trip, like libp2p's protocol negotiation. */
  async newStream(protocol: string, { signal }: AbortOptions = {}): Promise<SimulatedStream> {
    signal?.throwIfAborted()
    if (this.status !== 'open') throw new Error('the connection is closed')
    const number = this.#nextStream
    this.#nextStream += 2
    const stream = this.#addStream(number, 'outbound')
    const accepted = Promise.withResolvers<void>()
    this.#opening.set(number, accepted)
    this.#send({ type: 'open', stream: number, protocol })
    try {
      await (signal === undefined ? accepted.promise : rejectOnAbort(signal, accepted.promise))
      return stream
    } catch (error) {
      stream.abort(error as Error)
      throw error
    } finally {
      this.#opening.delete(number)
    }
  }

  abort(error: Error): void {
    this.#components.wire.abort(error)
  }

  #addStream(number: number, direction: MessageStreamDirection): SimulatedStream {
    const stream = new SimulatedStream(number, direction, (packet) => this.#send(packet))
    this.#streams.set(number, stream)
    stream.addEventListener('close', ({ error }) => {
      this.#streams.delete(number)
      this.#opening.get(number)?.reject(error ?? new Error('the stream was closed'))
    })
    return stream
  }

  #send(packet: Packet): void {
    if (this.status !== 'open') return
    this.#charge(packet)
    this.#components.wire.send(packet)
  }

  #charge(packet: Packet): void {
    const { process } = this.#components
    const kibibytes = packet.type === 'data' ? packet.bytes.length / 1024 : 0
    process.spend(process.costs.messageMs + kibibytes * process.costs.kibibyteMs)
  }

  #onPacket(packet: Packet): void {
    this.#charge(packet)
    switch (packet.type) {
      case 'open':
        return this.#onOpen(packet.stream, packet.protocol)
      case 'accept':
        return this.#opening.get(packet.stream)?.resolve()
      case 'data':
        return this.#streams.get(packet.stream)?.onData(packet.bytes)
      case 'end':
        return this.#streams.get(packet.stream)?.onRemoteCloseWrite()
      case 'reset':
        return this.#streams.get(packet.stream)?.onRemoteReset()
      case 'handshake':
        throw new Error('received a handshake on an open connection')
      default:
        return packet satisfies never
    }
  }

  #onOpen(number: number, protocol: string): void {
    const handler = this.#components.handlers.get(protocol)
    this.#send({ type: handler === undefined ? 'reset' : 'accept', stream: number })
    handler?.(this.#addStream(number, 'inbound'), this.asConnection)
  }

  #onClose(error: Error): void {
    this.status = 'closed'
    this.dispatchEvent(new StreamCloseEvent(undefined, error))
    for (const stream of this.streams) stream.onTransportClosed(error)
  }
}

class SimulatedStream extends AbstractStream {
  readonly #number: number
  readonly #send: (packet: Packet) => void

  constructor(number: number, direction: MessageStreamDirection, send: (packet: Packet) => void) {
    super({ id: String(number), direction, log: silentLog })
    this.#number = number
    this.#send = send
  }

  override sendData(data: { subarray(): Uint8Array }): { sentBytes: number; canSendMore: true } {
    const bytes = data.subarray()
    this.#send({ type: 'data', stream: this.#number, bytes })
    return { sentBytes: bytes.length, canSendMore: true }
  }

  override sendReset(): void {
    this.#send({ type: 'reset', stream: this.#number })
  }

  override async sendCloseWrite(): Promise<void> {
    this.#send({ type: 'end', stream: this.#number })
  }

  // Without a send window, the peer does not need to know what the reader is doing.
  override async sendCloseRead(): Promise<void> {}
  override sendPause(): void {}
  override sendResume(): void {}
}
