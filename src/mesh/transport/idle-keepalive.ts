/**
 * Idle mode for a connection that has no traffic. Both ends send only keepalives, which are empty
 * messages encrypted in advance for each direction. The native addon (`native/quiet.c`) writes our
 * keepalives and compares incoming bytes with the keepalives expected from the peer, so no
 * JavaScript runs. Anything else that arrives stays in the socket to be read normally, and sending
 * anything ends idle mode first. To libp2p the keepalives are ordinary messages, so either end can
 * be in idle mode independently.
 */
import { Socket } from 'node:net'
import type { Connection, MessageStream } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import { descriptorOf, setReading } from '../../host/socket-descriptor.ts'
import { withHandshakeHooks } from './handshake-hooks.ts'
import { useSocketDirectly } from './direct-paths.ts'
import { takeOverMessages, type ConnectionLayers } from './noise-messages.ts'
import { CapturingCrypto } from './transport-cipher.ts'
import { requireAddon } from '../../host/addon.ts'

/** Number of keepalives prepared at a time, enough for half a minute on a fast link. */
const DEFAULT_BATCH_SIZE = 64
/**
 * Number of keepalives prepared after an idle period has used up a whole batch, since that link may
 * stay idle for days.
 */
const MAX_BATCH_SIZE = 512
/**
 * On a metered link, one end sends slightly later so that its keepalive also acknowledges the other
 * end's. On other links all keepalives are sent together, so the process wakes only once.
 */
const SECOND_SENDER_DELAY_MS = 30
const METERED_THRESHOLD_MS = 5_000

/** The timing of idle mode. */
export interface KeepaliveIntervals {
  /** Interval at which each end sends a keepalive. */
  readonly beatMs: number
  /** Idle mode ends after this long without a keepalive from the peer. */
  readonly silentMs: number
}

interface KeepaliveAddon {
  quietOpen(onEnd: (id: number) => void): object
  quietClose(handle: object): void
  quietBegin(
    handle: object,
    fd: number,
    messages: Uint8Array,
    beatMs: number,
    afterMs: number,
    silentMs: number,
  ): number
  quietEnd(handle: object, id: number): [sent: number, received: number, silentMs: number]
}

/** Manages the idle connections of a host. Without the addon, idle mode is unavailable. */
export class IdleKeepalives {
  readonly #addon: KeepaliveAddon | undefined
  #handle: object | undefined
  readonly #keepalives = new Map<number, () => void>()

  constructor() {
    try {
      this.#addon = requireAddon<KeepaliveAddon>()
      this.#handle = this.#addon.quietOpen((id) => this.#keepalives.get(id)?.())
    } catch {
      // The addon is not built, or was built for a Node without libuv. Links work without idle
      // mode.
    }
  }

  /** Whether idle mode is available. */
  get isAvailable(): boolean {
    return this.#handle !== undefined
  }

  /**
   * Hands a socket to the addon and returns an ID, or undefined if that fails. `onEnd` is called
   * when the caller must call `end`.
   */
  begin(
    fd: number,
    messages: Uint8Array,
    { beatMs, silentMs, afterMs }: KeepaliveIntervals & { readonly afterMs: number },
    onEnd: () => void,
  ): number | undefined {
    if (this.#addon === undefined || this.#handle === undefined) return undefined
    const intervals = [beatMs, afterMs, silentMs] as const
    try {
      const id = this.#addon.quietBegin(this.#handle, fd, messages, ...intervals)
      this.#keepalives.set(id, onEnd)
      return id
    } catch {
      // The addon is out of descriptors or memory, so JavaScript keeps sending the keepalives.
      return undefined
    }
  }

  end(id: number): readonly [sent: number, received: number, silentMs: number] {
    this.#keepalives.delete(id)
    if (this.#addon === undefined || this.#handle === undefined) return [0, 0, 0]
    return this.#addon.quietEnd(this.#handle, id)
  }

  /** Ends idle mode on all connections and disables it. */
  close(): void {
    for (const end of this.#keepalives.values()) end()
    const handle = this.#handle
    this.#handle = undefined
    if (handle !== undefined) this.#addon?.quietClose(handle)
  }
}

/** Returns a Noise encrypter whose connections support idle mode. */
export function keepaliveNoise(keepalives: IdleKeepalives): ReturnType<typeof noise> {
  const capturing = new CapturingCrypto()
  return withHandshakeHooks(noise({ crypto: capturing.crypto }), {
    before: (wire) => {
      const socket = socketUnder(wire)
      if (socket !== undefined) useSocketDirectly(wire, socket)
    },
    after: (secured, wire) => {
      const layers = { secured, wire, ciphers: capturing.takeOver(secured) }
      const idleKeepalive = new IdleKeepalive(keepalives, layers)
      takeOverMessages(layers, () => idleKeepalive.end())
      Object.assign(wire, { idleKeepalive })
    },
  })
}

/** Returns a connection's keepalive controller, or undefined if it does not support idle mode. */
export function keepaliveOf(connection: Connection): IdleKeepalive | undefined {
  const wire = 'maConn' in connection ? connection.maConn : undefined
  const hasKeepalive = typeof wire === 'object' && wire !== null && 'idleKeepalive' in wire
  return hasKeepalive && wire.idleKeepalive instanceof IdleKeepalive
    ? wire.idleKeepalive
    : undefined
}

function socketUnder(wire: MessageStream): Socket | undefined {
  return 'socket' in wire && wire.socket instanceof Socket ? wire.socket : undefined
}

/** Controls idle mode on one connection. */
export class IdleKeepalive {
  readonly #keepalives: IdleKeepalives
  readonly #layers: ConnectionLayers
  readonly #socket: Socket | undefined
  #id: number | undefined
  /** Number of keepalives to prepare in each direction for the next idle period. */
  #batchSize = DEFAULT_BATCH_SIZE
  #onEnd: ((silentMs: number | undefined) => void) | undefined

  constructor(keepalives: IdleKeepalives, layers: ConnectionLayers) {
    this.#keepalives = keepalives
    this.#layers = layers
    this.#socket = socketUnder(layers.wire)
    this.#socket?.once('close', () => this.end())
  }

  get inIdleMode(): boolean {
    return this.#id !== undefined
  }

  /** Number of messages so far in the busier direction. */
  get messageCount(): number {
    const { sending, receiving } = this.#layers.ciphers
    return Math.max(sending.count, receiving.count)
  }

  /** Whether this connection can enter idle mode. */
  get supportsIdleMode(): boolean {
    return this.#socket !== undefined && this.#keepalives.isAvailable
  }

  /**
   * Enters idle mode, unless data is waiting to be sent. If `isSecond` is set, this end sends its
   * keepalives just after the peer's on a metered link. `onEnd` is called when idle mode ends, with
   * the time since the peer's last keepalive, or undefined if none has arrived.
   */
  begin(
    intervals: KeepaliveIntervals,
    isSecond: boolean,
    onEnd: (silentMs: number | undefined) => void,
  ): boolean {
    const { secured, ciphers } = this.#layers
    const socket = this.#socket
    if (socket === undefined || this.inIdleMode || !this.#keepalives.isAvailable) return false
    const fd = descriptorOf(socket)
    if (fd === undefined) return false
    if (socket.writableLength > 0 || secured.writableNeedsDrain) return false
    if (!setReading(socket, false)) return false
    const { sending, receiving } = ciphers
    const messages = Buffer.concat([
      sending.emptyMessages(this.#batchSize),
      receiving.emptyMessages(this.#batchSize),
    ])
    const afterMs =
      isSecond && intervals.beatMs >= METERED_THRESHOLD_MS ? SECOND_SENDER_DELAY_MS : 0
    const id = this.#keepalives.begin(fd, messages, { ...intervals, afterMs }, () => this.end())
    if (id === undefined) return !setReading(socket, true)
    this.#id = id
    this.#onEnd = onEnd
    // libp2p would otherwise close a connection on which this process has sent nothing for minutes.
    socket.setTimeout(0)
    return true
  }

  /** Leaves idle mode. */
  end(): void {
    if (this.#id === undefined) return
    const [sent, received, silentMs] = this.#keepalives.end(this.#id)
    this.#id = undefined
    // Both ends start at about the same time, so the peer's keepalives may run out just before
    // ours.
    this.#batchSize = sent >= DEFAULT_BATCH_SIZE - 4 ? MAX_BATCH_SIZE : DEFAULT_BATCH_SIZE
    this.#layers.ciphers.sending.skip(sent)
    this.#layers.ciphers.receiving.skip(received)
    if (this.#socket !== undefined) setReading(this.#socket, true)
    this.#onEnd?.(received > 0 ? silentMs : undefined)
  }

  /** Sends a single keepalive, which is the cheapest possible message. */
  sendKeepalive(): void {
    const { wire, ciphers } = this.#layers
    if (this.inIdleMode || wire.status !== 'open' || wire.writableNeedsDrain) return
    const message = ciphers.sending.emptyMessages(1)
    ciphers.sending.skip(1)
    wire.send(message)
  }
}
