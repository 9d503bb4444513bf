/**
 * Uses a mesh byte stream as the transport of a libp2p connection, in place of a TCP socket. The
 * same Noise handshake and multiplexer run over it as over a socket, so relays see only ciphertext
 * and the two ends authenticate each other.
 *
 * Invariant: at most `WIRE_QUEUE_BYTES` plus one send of the multiplexer are queued here. Reading
 * stops while the connection above is paused, and the stream's credit then stops the peer.
 */
import type { AbortOptions, MessageStreamDirection, Connection } from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import { AbstractMultiaddrConnection } from '@libp2p/utils'
import { CODE_P2P, CODE_P2P_CIRCUIT, multiaddr } from '@multiformats/multiaddr'
import { SwarmError, errorText } from '../../base/errors.ts'
import { nodeIdOf } from '../../identity/peer-id.ts'
import { SEND_BYTES_MAX } from '../streams/frames.ts'
import type { Duplex } from '../interfaces.ts'
import { silentLog } from '../transport/silent-logger.ts'

/** Queue size at which the multiplexer is told to stop sending. */
export const WIRE_QUEUE_BYTES = 128 * 1024

/** Identifies the two ends of a `TunnelWire`. */
interface WireEnds {
  /** The peer ID that the remote end must authenticate as. */
  readonly peerId: string
  /** The neighbour that relays the bytes. */
  readonly relayPeerId: string
  readonly direction: MessageStreamDirection
}

interface Bytes {
  readonly byteLength: number
  subarray(): Uint8Array
}

/** The transport of one tunnel. */
export class TunnelWire extends AbstractMultiaddrConnection {
  readonly #duplex: Duplex
  readonly #closed = Promise.withResolvers<void>()
  readonly #queue: Uint8Array[] = []
  #queuedBytes = 0
  /** Whether the multiplexer was told to stop and is waiting for `drain`. */
  #full = false
  #pumping: Promise<void> | undefined
  #resumed: (() => void) | undefined
  #paused = false

  constructor(duplex: Duplex, { peerId, relayPeerId, direction }: WireEnds) {
    const remoteAddr = multiaddr(`/p2p/${relayPeerId}/p2p-circuit/p2p/${peerId}`)
    super({ remoteAddr, direction, log: silentLog })
    this.#duplex = duplex
    this.addEventListener('close', () => this.#closed.resolve())
    // The read loop ends with the stream, and its errors abort the wire.
    void this.#read()
  }

  /** Resolves when the wire is closed, for whatever reason. */
  get closed(): Promise<void> {
    return this.#closed.promise
  }

  override sendData(data: Bytes): { sentBytes: number; canSendMore: boolean } {
    const sentBytes = data.byteLength
    this.#queue.push(data.subarray())
    this.#queuedBytes += sentBytes
    this.#pumping ??= this.#pump()
    this.#full = this.#queuedBytes >= WIRE_QUEUE_BYTES
    return { sentBytes, canSendMore: !this.#full }
  }

  override async sendClose(options?: AbortOptions): Promise<void> {
    options?.signal?.throwIfAborted()
    await this.#pumping
    await this.#duplex.end()
  }

  override sendReset(error: Error): void {
    this.#resumed?.()
    this.#duplex.abort(error)
  }

  override sendPause(): void {
    this.#paused = true
  }

  override sendResume(): void {
    this.#paused = false
    this.#resumed?.()
  }

  async #pump(): Promise<void> {
    try {
      while (this.#queue.length > 0) {
        const batch = this.#nextBatch()
        await this.#duplex.write(batch)
        this.#queuedBytes -= batch.length
        this.#maybeDrain()
      }
    } catch (error) {
      this.abort(wireError(error))
    } finally {
      this.#pumping = undefined
    }
  }

  #maybeDrain(): void {
    if (!this.#full || this.#queuedBytes >= WIRE_QUEUE_BYTES) return
    this.#full = false
    this.safeDispatchEvent('drain')
  }

  /** Combines the small writes of one event loop iteration into one frame. */
  #nextBatch(): Uint8Array {
    const parts: Uint8Array[] = []
    let bytes = 0
    let [head] = this.#queue
    while (head !== undefined && (parts.length === 0 || bytes + head.length <= SEND_BYTES_MAX)) {
      parts.push(head)
      bytes += head.length
      this.#queue.shift()
      head = this.#queue[0]
    }
    const [only] = parts
    return parts.length === 1 && only !== undefined ? only : Buffer.concat(parts, bytes)
  }

  async #read(): Promise<void> {
    try {
      for await (const chunk of this.#duplex.source) {
        while (this.#paused && this.status === 'open') await this.#untilResumed()
        this.onData(chunk)
      }
      this.onRemoteCloseWrite()
      await this.close()
    } catch (error) {
      this.abort(wireError(error))
    }
  }

  #untilResumed(): Promise<void> {
    return new Promise((resolve) => (this.#resumed = resolve))
  }
}

/** Returns the neighbour that relays `connection`, or undefined if it is direct. */
export function relayOf(connection: Pick<Connection, 'remoteAddr'>): string | undefined {
  const parts = connection.remoteAddr.getComponents()
  const circuit = parts.findIndex((part) => part.code === CODE_P2P_CIRCUIT)
  const relay = parts.slice(0, Math.max(0, circuit)).findLast((part) => part.code === CODE_P2P)
  const key = relay?.value === undefined ? undefined : peerIdFromString(relay.value).publicKey
  return key === undefined ? undefined : nodeIdOf(key.raw)
}

function wireError(error: unknown): Error {
  return error instanceof Error ? error : new SwarmError('UNAVAILABLE', errorText(error))
}
