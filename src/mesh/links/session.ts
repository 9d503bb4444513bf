/**
 * A session is one libp2p connection to a member, with its two long-lived streams. The side that
 * dialled opens them, the Raft stream first because Yamux gives write priority in order of
 * creation. The session is up once both sides have sent a hello on the control stream.
 *
 *   opening ──streams and hello──► up ──connection, a stream, or liveness lost──► closed
 *      └───────────────timeout, rejection─────────────────────────────────────────┘
 */
import type { Socket } from 'node:net'
import type { Connection } from '@libp2p/interface'
import type { Clock, Timer } from '../../base/clock.ts'
import { errorText, preconditionError, SwarmError } from '../../base/errors.ts'
import { COMMAND_BYTES_MAX, INFLIGHT_BYTES_MAX } from '../../raft/runtime/options.ts'
import { ipOf, withoutPeerId } from '../addresses.ts'
import { CongestionWindow } from '../streams/congestion-window.ts'
import { ControlLane, type RequestHandlers } from '../streams/control-lane.ts'
import type { Hello } from '../streams/control-message.ts'
import { FrameChannel } from '../streams/frame-channel.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import {
  type IdleKeepalive,
  type KeepaliveIntervals,
  keepaliveOf,
} from '../transport/idle-keepalive.ts'
import { readTcpStats, socketOf } from '../transport/tcp-options.ts'
import { relayOf } from '../tunnel/tunnel-wire.ts'

/** Protocol ID of the Raft stream. */
export const RAFT_PROTOCOL = '/skein/raft/1'
/** Protocol ID of the stream for requests, responses and pings. */
export const CONTROL_PROTOCOL = '/skein/control/1'

/** Timeout for opening the streams and exchanging hellos on a new connection. */
const HELLO_TIMEOUT_MS = 5_000
/** Maximum frame size on the Raft stream: one command plus its envelope. */
export const RAFT_FRAME_BYTES_MAX = COMMAND_BYTES_MAX + 64 * 1024
/**
 * Maximum size of the Raft messages queued for a slow peer: Raft's in-flight limit plus one
 * command. Further messages are dropped, and Raft resends them.
 */
const RAFT_QUEUE_BYTES_MAX = INFLIGHT_BYTES_MAX + RAFT_FRAME_BYTES_MAX

/** Weight of a new sample in the smoothed round-trip time (RFC 6298: 1/8). */
const RTT_GAIN = 1 / 8

/** Why a session ended: its process or connection went away, or the peer stopped responding. */
export type LossReason = 'closed' | 'timeout'

/** How long a peer has been silent. */
interface Silence {
  /** The silence up to now, or up to the start of this process's current stall. */
  readonly silentMs: number
  /** The part of the silence during which this process was not stalled. */
  readonly listenedMs: number
}

interface SessionComponents {
  readonly clock: Clock
  readonly handlers: RequestHandlers
  /** Returns how much longer a peer may take if it is alive but busy. */
  busyAllowanceMs(): number
}

/** A busy peer gets longer, because giving up now would waste the handshake's computation. */
export function helloTimeoutMs(components: Pick<SessionComponents, 'busyAllowanceMs'>): number {
  return HELLO_TIMEOUT_MS + components.busyAllowanceMs()
}

/** The two ends of a session, which never change. */
interface SessionPeers {
  readonly nodeId: string
  readonly peerId: string
  readonly self: Pick<Hello, 'version' | 'nodeId' | 'incarnation' | 'format'>
}

/** The events that a session reports to its link. */
interface SessionEvents {
  onUp(session: Session): void
  onRaftFrame(body: Uint8Array): void
  /** A ping response arrived after `rttMs`. */
  onRoundTrip(rttMs: number): void
  /** The peer uses a different mesh protocol version, so the session cannot come up. */
  onVersionMismatch(version: number): void
  /** Called exactly once, whether or not the session was ever up. */
  onClosed(session: Session, reason: LossReason, cause: string): void
}

/** One connection and its streams. */
export class Session {
  readonly connection: Connection
  /** Whether this side dialled. */
  readonly dialled: boolean
  /** The neighbour that relays the connection. Undefined if it is direct. */
  readonly via: string | undefined
  /** The peer's IP address. Undefined if the connection is relayed. */
  readonly address: string | undefined
  /** The address that this side dialled. Undefined for an inbound or relayed connection. */
  readonly dialledAddress: string | undefined
  /** The underlying socket. Undefined if the connection is relayed. */
  readonly socket: Socket | undefined
  /** Undefined if this connection does not support idle mode. */
  readonly #keepalive: IdleKeepalive | undefined
  /** Shared by all byte streams sent on this connection. */
  readonly congestionWindow: CongestionWindow
  readonly #components: SessionComponents
  readonly #peers: SessionPeers
  readonly #events: SessionEvents
  readonly #helloTimer: Timer
  #status: 'opening' | 'up' | 'closed' = 'opening'
  #control: ControlLane | undefined
  #raft: FrameChannel | undefined
  #peerHello: Hello | undefined
  /** Monotonic time at which anything was last received. */
  #lastReceivedMs: number
  /** When the last frame was received. Bytes outside frames only show that the peer is alive. */
  #lastFrameMs: number
  /**
   * The socket's `bytesRead` when anything was last received, including bytes not yet decrypted.
   */
  #receivedBytes = 0
  /** Total reported stall time of this process since anything was last received. */
  #stalledMs = 0
  #upSinceMs = 0
  #rttMs: number | undefined
  #minRttMs: number | undefined
  /** The send count when `#lastSentMs` was last set. */
  #sendCount = 0
  #lastSentMs: number
  /** Number of open duplex streams on this connection. */
  #openStreamCount = 0

  constructor(
    connection: Connection,
    peers: SessionPeers,
    components: SessionComponents,
    events: SessionEvents,
  ) {
    this.connection = connection
    this.dialled = connection.direction === 'outbound'
    this.via = relayOf(connection)
    const remote = connection.remoteAddr.toString()
    this.address = ipOf(remote)
    const isDirectDial = this.dialled && this.via === undefined
    this.dialledAddress = isDirectDial ? withoutPeerId(remote) : undefined
    const socket = socketOf(connection)
    this.socket = socket
    this.congestionWindow = new CongestionWindow(
      components.clock,
      () => socket && readTcpStats(socket)?.queueMs,
    )
    this.#components = components
    this.#peers = peers
    this.#events = events
    this.#lastReceivedMs = components.clock.monotonicMs()
    this.#lastFrameMs = this.#lastReceivedMs
    this.#lastSentMs = this.#lastReceivedMs
    this.#keepalive = keepaliveOf(connection)
    this.#helloTimer = components.clock.after(helloTimeoutMs(components), () => {
      this.close('timeout', 'timed out waiting for hello')
    })
    connection.addEventListener('close', (event) => {
      const cause = event.error === undefined ? 'connection closed' : errorText(event.error)
      this.#onClosed(lossReason(event.error), cause)
    })
    if (connection.status !== 'open') this.#onClosed('closed', 'connection closed')
  }

  get nodeId(): string {
    return this.#peers.nodeId
  }

  get status(): 'opening' | 'up' | 'closed' {
    return this.#status
  }

  /**
   * Identifies the peer's current run, and changes when it restarts. Undefined before its hello.
   */
  get incarnation(): string | undefined {
    return this.#peerHello?.incarnation
  }

  /** The newest format that the peer can read. Undefined before its hello. */
  get format(): number | undefined {
    return this.#peerHello?.format
  }

  get rttMs(): number | undefined {
    return this.#rttMs
  }

  get minRttMs(): number | undefined {
    return this.#minRttMs
  }

  get upSinceMs(): number {
    return this.#upSinceMs
  }

  /** Number of Noise messages so far in the busier direction. */
  get messageCount(): number {
    return this.#keepalive?.messageCount ?? 0
  }

  /** The control lane, while the session is up. */
  get control(): ControlLane | undefined {
    return this.#status === 'up' ? this.#control : undefined
  }

  /** The Raft channel, while the session is up. */
  get raft(): FrameChannel | undefined {
    return this.#status === 'up' ? this.#raft : undefined
  }

  /** Whether the session has no open streams and no requests in flight. */
  get idle(): boolean {
    return this.#openStreamCount === 0 && (this.#control?.inFlight ?? 0) === 0
  }

  /** Opens both streams and sends the hello. Only the dialling side calls this. */
  async openStreams(signal: AbortSignal): Promise<void> {
    const [raft, control] = await Promise.all([
      this.connection.newStream(RAFT_PROTOCOL, { signal }),
      this.connection.newStream(CONTROL_PROTOCOL, { signal }),
    ])
    this.attachRaft(raft)
    this.attachControl(control)
    this.#sendHello()
  }

  attachRaft(stream: MuxedStream): void {
    if (this.#raft !== undefined || this.#status === 'closed') {
      stream.abort(preconditionError('this session already has a raft stream'))
      return
    }
    const limits = { frameBytesMax: RAFT_FRAME_BYTES_MAX, queueBytesMax: RAFT_QUEUE_BYTES_MAX }
    // Entries should be in transit before the leader starts its own disk write.
    const options = { ...limits, sendsAtOnce: true }
    this.#raft = new FrameChannel(stream, options, {
      onBytes: () => this.recordFrame(),
      onFrame: (body) => this.#events.onRaftFrame(body),
      onClose: (reason) => this.close('closed', `raft stream: ${reason}`),
    })
    this.#maybeUp()
  }

  attachControl(stream: MuxedStream): void {
    if (this.#control !== undefined || this.#status === 'closed') {
      stream.abort(preconditionError('this session already has a control stream'))
      return
    }
    const { clock, handlers } = this.#components
    const components = { clock, handlers, stream }
    this.#control = new ControlLane(this.#peers.nodeId, components, {
      onBytes: () => this.recordFrame(),
      onHello: (hello) => this.#onHello(hello),
      onRoundTrip: (rttMs) => this.#onRoundTrip(rttMs),
      onClose: (reason) => this.close('closed', `control stream: ${reason}`),
    })
    this.#maybeUp()
  }

  /** Counts a duplex stream until `closed` resolves. */
  async trackDuplex(closed: Promise<unknown>): Promise<void> {
    this.#openStreamCount += 1
    await closed
    this.#openStreamCount -= 1
  }

  /**
   * Whether the connection is in idle mode, where only keepalives flow and no checks are needed.
   */
  get inIdleMode(): boolean {
    return this.#keepalive?.inIdleMode === true
  }

  /** Whether `beginIdle` can succeed once the traffic stops. */
  get supportsIdleMode(): boolean {
    return this.#keepalive?.supportsIdleMode === true
  }

  /**
   * Enters idle mode if there has been no frame for `afterMs`. `onEnd` is called when idle mode
   * ends.
   */
  beginIdle(intervals: KeepaliveIntervals, afterMs: number, onEnd: () => void): boolean {
    const nowMs = this.#components.clock.monotonicMs()
    const isActive = nowMs - this.#lastFrameMs < afterMs || this.sinceLastSendMs() < afterMs
    if (isActive || this.#keepalive === undefined) return false
    return this.#keepalive.begin(intervals, !this.dialled, (silentMs) => {
      // If no keepalive arrived, keep counting the earlier silence. Otherwise sending would hide a
      // dead peer. The silence is capped, so that the peer still has time to answer a ping.
      const endMs = this.#components.clock.monotonicMs()
      this.#lastReceivedMs = Math.max(
        this.#lastReceivedMs,
        endMs - (silentMs ?? intervals.silentMs),
      )
      this.#stalledMs = 0
      onEnd()
    })
  }

  /** Leaves idle mode, if the connection is in it. */
  endIdle(): void {
    this.#keepalive?.end()
  }

  /** Sends a keepalive if no frame has been sent for `afterMs`. */
  sendKeepalive(afterMs: number): void {
    if (this.sinceLastSendMs() >= afterMs) this.#keepalive?.sendKeepalive()
  }

  /** Records that all or part of a frame arrived from the peer. */
  recordFrame(): void {
    this.#lastFrameMs = this.#components.clock.monotonicMs()
    this.#onBytes()
  }

  #onBytes(): void {
    this.#lastReceivedMs = this.#components.clock.monotonicMs()
    this.#receivedBytes = this.socket?.bytesRead ?? 0
    this.#stalledMs = 0
  }

  /**
   * Returns how long the peer has been silent, given that this process was stalled for the last
   * `stalledMs`. Data that arrived during that stall is read after this call, whereas data from
   * earlier stalls has already been read.
   */
  silence(stalledMs: number): Silence {
    if (this.inIdleMode) return { silentMs: 0, listenedMs: 0 }
    // On a slow link a message takes seconds to arrive and cannot be decrypted until it is
    // complete.
    if ((this.socket?.bytesRead ?? 0) > this.#receivedBytes) this.#onBytes()
    const sinceMs = this.#components.clock.monotonicMs() - this.#lastReceivedMs
    this.#stalledMs += Math.min(stalledMs, sinceMs)
    return {
      silentMs: Math.max(0, sinceMs - stalledMs),
      listenedMs: Math.max(0, sinceMs - this.#stalledMs),
    }
  }

  /**
   * Returns the time since a frame was last sent. Sends are noticed only when this method is
   * called, so the result is only as precise as the interval between calls.
   */
  sinceLastSendMs(): number {
    const now = this.#components.clock.monotonicMs()
    const sends = (this.#control?.sends ?? 0) + (this.#raft?.sends ?? 0)
    if (sends !== this.#sendCount) this.#lastSentMs = now
    this.#sendCount = sends
    return now - this.#lastSentMs
  }

  /** Aborts the connection immediately. */
  close(reason: LossReason, cause: string): void {
    if (this.#status === 'closed') return
    this.#onClosed(reason, cause)
    this.connection.abort(new SwarmError('UNAVAILABLE', `session: ${cause}`))
  }

  #sendHello(): void {
    const { version, nodeId, incarnation, format } = this.#peers.self
    this.#control?.hello({ type: 'hello', version, nodeId, incarnation, format })
  }

  #onHello(hello: Hello): void {
    if (hello.version !== this.#peers.self.version) {
      this.#events.onVersionMismatch(hello.version)
      throw preconditionError(
        `node ${this.#peers.nodeId} uses mesh protocol version ${hello.version}`,
      )
    }
    if (hello.nodeId !== this.#peers.nodeId || this.#peerHello !== undefined) {
      throw preconditionError(`node ${this.#peers.nodeId}: unexpected hello`)
    }
    this.#peerHello = hello
    this.#maybeUp()
  }

  #maybeUp(): void {
    if (this.#status !== 'opening' || this.#peerHello === undefined) return
    if (this.#raft === undefined || this.#control === undefined) return
    this.#status = 'up'
    this.#upSinceMs = this.#components.clock.monotonicMs()
    this.#helloTimer.cancel()
    if (!this.dialled) this.#sendHello()
    this.#events.onUp(this)
  }

  #onRoundTrip(sampleMs: number): void {
    const before = this.#rttMs ?? sampleMs
    this.#rttMs = before + (sampleMs - before) * RTT_GAIN
    this.#minRttMs = Math.min(this.#minRttMs ?? sampleMs, sampleMs)
    this.#events.onRoundTrip(sampleMs)
  }

  #onClosed(reason: LossReason, cause: string): void {
    if (this.#status === 'closed') return
    this.#status = 'closed'
    this.#helloTimer.cancel()
    this.#events.onClosed(this, reason, cause)
  }
}

/**
 * Errors with which the kernel gives up on a silent peer. Any other error means a deliberate close.
 */
const TIMEOUT_CODES: ReadonlySet<unknown> = new Set(['ETIMEDOUT', 'EHOSTUNREACH', 'ENETUNREACH'])

function lossReason(error: Error | undefined): LossReason {
  return error !== undefined && 'code' in error && TIMEOUT_CODES.has(error.code)
    ? 'timeout'
    : 'closed'
}
