/**
 * The link to one member. It dials until there is a session, keeps only one if both sides dialled,
 * detects a silent peer, and reconnects until the member is removed. While direct dials fail, it
 * tunnels through other members (`tunnel/`), and it returns to a direct session when it can.
 *
 * Invariants:
 * - Requests and Raft messages are sent only on `#current`, but every open session is read.
 * - `#current` is a direct session if there is one. Between two of the same kind, it is the one
 *   dialled by the smaller peer ID, so both sides choose the same.
 * - A superseded session stays open until nothing is in flight on it, so a path change loses no
 *   request. A session near its message limit is superseded in the same way by a new one of its
 *   kind.
 *
 * The link checks liveness itself, because a cut cable would otherwise go unnoticed for minutes.
 * libp2p's connection monitor is unsuitable: when its ping is queued behind data, it resets a
 * connection that is merely busy.
 *
 * A stall of this process is not the peer's fault, so a stall that has just ended does not count as
 * silence, and a peer is declared dead only after this process has listened for longer than a live
 * peer is ever silent. Earlier stalls do count, since whatever arrived during them has been read.
 * This lets a busy process detect a dead peer too.
 */
import type { Connection } from '@libp2p/interface'
import { errorText, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { ControlLane } from '../streams/control-lane.ts'
import { deadline } from '../../base/deadline.ts'
import type { FrameChannel } from '../streams/frame-channel.ts'
import { heartbeatIntervals, keepaliveIntervals } from './heartbeat-intervals.ts'
import type { HeartbeatIntervals } from './heartbeat-intervals.ts'
import { MONITORED_HEARTBEAT_MS, MONITORED_HEARTBEAT_FACTOR } from './heartbeat-intervals.ts'
import type { LinkComponents, LinkEvents, LinkSelf, LinkTimers } from './link-interfaces.ts'
import type { Member, PeerState } from '../ports.ts'
import type { Line } from '../../raft/runtime/ports.ts'
import { RttEstimator } from './rtt-estimator.ts'
import { HELLO_TIMEOUT_MS, Session, type LossReason } from './session.ts'
import type { Neighbour } from '../tunnel/link-states.ts'
import { DuplicateDetector } from './duplicate-identity.ts'
import { peerSupports } from './peer-features.ts'

/** A session that lasted this long counts as stable, so its loss resets the backoff. */
const STABLE_SESSION_MS = 2_000
/**
 * Maximum number of times that the dial timeout is extended, for slow hardware, busy hosts and long
 * links.
 */
const DIAL_TIMEOUT_EXTENSIONS_MAX = 3
/**
 * Number of addresses tried before other links get a turn to dial. The next turn continues with the
 * remaining addresses.
 */
const DIALS_PER_TURN = 2
/** A connection goes idle after this long without a frame. */
const IDLE_AFTER_MS = 1_000
/**
 * An idle period this long is usually ended by a single heartbeat, so the link goes straight back
 * to idle mode afterwards.
 */
const LONG_IDLE_MS = 10_000
/**
 * Interval between RTT measurements on a link with long idle periods. A link that has become slow
 * leaves idle mode.
 */
const IDLE_MEASURE_MS = 120_000
/** How long a duplicate session stays open, so that responses in flight can arrive. */
const DUPLICATE_GRACE_MS = 2_000
/**
 * Head start that a direct dial gets before a tunnel is tried. The node with the larger peer ID
 * waits twice as long.
 */
const TUNNEL_DELAY_MS = 300
/**
 * The maximum backoff for tunnel attempts is this many times that for dials, because link updates
 * from other members trigger a retry anyway.
 */
const TUNNEL_BACKOFF_FACTOR = 3
/** Maximum time that a slow relay adds to the liveness timeout. */
const RELAYED_ALLOWANCE_MAX_MS = 500
/**
 * Overall timeout for opening a tunnel and its streams. Each step also has its own, shorter
 * timeout.
 */
const TUNNEL_STREAMS_TIMEOUT_MS = 8_000

export class Link {
  readonly #components: LinkComponents
  readonly #self: LinkSelf
  readonly #timers: LinkTimers
  readonly #events: LinkEvents
  readonly #log: Logger
  #member: Member
  #closed = false
  /** Sessions that are opening or up, by connection ID. */
  readonly #sessions = new Map<string, Session>()
  #current: Session | undefined
  /** The last session for which a replacement was started. */
  #renewing: Session | undefined
  /** The newest format that the member can read, as last advertised. */
  #format: number | undefined
  /** The member's protocol version, while it differs from ours. */
  #foreignVersion: number | undefined
  readonly #duplicates = new DuplicateDetector()
  #sinceMs: number
  #lastPingMs = 0
  /** The value of `meteredMs` when the connection last went idle. */
  #idleMeteredMs = 0
  /** When the connection went idle. Reset by the first liveness check afterwards. */
  #idleSinceMs = Number.POSITIVE_INFINITY
  /** When the most recently closed session last received anything. */
  #lastReceivedMs: number
  /** Kept across sessions, because the next one usually takes the same network path. */
  readonly #roundTrips = new RttEstimator()
  /** Dials the member's addresses while there is no direct session. */
  readonly #dialLoop: RetryLoop
  /** Addresses already tried in this round. */
  readonly #dialled = new Set<string>()
  /** Tries to open a tunnel through other members while there is no session. */
  readonly #tunnelLoop: RetryLoop

  constructor(
    member: Member,
    self: LinkSelf,
    components: LinkComponents,
    options: { readonly timers: LinkTimers; readonly events: LinkEvents },
  ) {
    this.#member = member
    this.#self = self
    this.#components = components
    this.#timers = options.timers
    this.#events = options.events
    this.#log = components.log.child({ peer: member.nodeId })
    this.#sinceMs = components.clock.monotonicMs()
    this.#lastReceivedMs = this.#sinceMs
    this.#dialLoop = new RetryLoop(components, this.#timers, {
      isNeeded: () => !this.#freshSessions().some((session) => session.via === undefined),
      attempt: (failures) => this.#dialAddresses(failures),
    })
    const tunnelComponents = { ...components, slots: components.tunnelSlots }
    const { backoffMinMs, backoffMaxMs } = this.#timers
    const tunnelTimers = { backoffMinMs, backoffMaxMs: TUNNEL_BACKOFF_FACTOR * backoffMaxMs }
    this.#tunnelLoop = new RetryLoop(tunnelComponents, tunnelTimers, {
      isNeeded: () =>
        this.direct === undefined && this.#freshSessions().every(({ via }) => via === undefined),
      attempt: () => this.#openTunnel(),
    })
    this.#dialLoop.schedule(this.#dialDelayMs())
    this.#tunnelLoop.schedule(this.#tunnelDelayMs())
  }

  get state(): PeerState {
    const { rttMs, via, address, dialledAddress: dialled } = this.#current ?? {}
    return {
      nodeId: this.#member.nodeId,
      reachable: this.#current !== undefined,
      sinceMs: this.#sinceMs,
      link: this.#current === undefined ? 'connecting' : 'up',
      rttMs,
      via,
      address,
      dialled,
      meteredMs: this.meteredMs,
      format: this.#format,
      foreignVersion: this.#foreignVersion,
      duplicateAddresses: this.#duplicates.duplicateAddresses(this.#components.clock.monotonicMs()),
    }
  }

  get member(): Member {
    return this.#member
  }

  /** The current control lane, or undefined while the member is unreachable. */
  get control(): ControlLane | undefined {
    return this.#current?.control
  }

  /** The current Raft channel, or undefined while the member is unreachable. */
  get raft(): FrameChannel | undefined {
    return this.#current?.raft
  }

  /** The session to open streams on, or undefined while the member is unreachable. */
  get session(): Session | undefined {
    return this.#current
  }

  /** The current session if it is direct. */
  get direct(): Session | undefined {
    return this.#current?.via === undefined ? this.#current : undefined
  }

  /** The member as a possible relay for tunnels, or undefined if it is not directly connected. */
  get neighbour(): Neighbour | undefined {
    const session = this.direct
    if (session === undefined) return undefined
    const { rttMs, incarnation = '' } = session
    return { nodeId: this.#member.nodeId, incarnation, rttMs }
  }

  /** The link timing from which Raft derives its timeouts. */
  get line(): Line {
    const lateMs = this.#roundTrips.lateMs ?? 0
    const { meteredMs } = this
    if (!this.supportsPacing) return { lateMs, beatMs: 0 }
    const beatMs = Math.max(MONITORED_HEARTBEAT_MS, MONITORED_HEARTBEAT_FACTOR * meteredMs)
    const expectedSilenceMs = this.#intervals.deadAfterMs - lateMs - this.#timers.deadAfterMs
    const silentMs = Math.max(0, this.#silentMs - (meteredMs === 0 ? 0 : expectedSilenceMs))
    const canIdle = this.#current?.supportsIdleMode === true
    return { lateMs, beatMs: canIdle ? beatMs : meteredMs, watched: { silentMs, beatMs } }
  }

  /** Whether the member supports reduced heartbeat rates. */
  get supportsPacing(): boolean {
    return peerSupports(this.#format, 'pacedHeartbeats')
  }

  /** The heartbeat interval if the link is metered, otherwise 0. */
  get meteredMs(): number {
    return this.supportsPacing ? this.#components.heartbeatMs(this.#member) : 0
  }

  /** Whether `tick` has nothing to do until the next `onBusy`. */
  get isIdle(): boolean {
    return this.#sessionList().every(({ inIdleMode }) => inIdleMode)
  }

  get #intervals(): HeartbeatIntervals {
    const { lateMs, isSettled } = this.#roundTrips
    return heartbeatIntervals(this.#timers, { lateMs, isSettled, beatMs: this.meteredMs })
  }

  get #silentMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    return this.#current?.silence(0).silentMs ?? nowMs - this.#lastReceivedMs
  }

  /**
   * Updates the member. If its addresses changed and there is no direct session, dials them soon.
   */
  update(member: Member): void {
    const changed = member.addresses.join() !== this.#member.addresses.join()
    this.#member = member
    if (!changed) return
    this.#dialled.clear()
    this.#dialLoop.schedule(this.#dialDelayMs())
  }

  /** Applies a new heartbeat interval after the number of links or their metering has changed. */
  updateHeartbeatInterval(): void {
    if (this.meteredMs === this.#idleMeteredMs) return
    for (const session of this.#sessions.values()) session.endIdle()
  }

  /** Dials soon regardless of backoff, because the network seems to be back. */
  retrySoon(): void {
    this.#dialLoop.nudge()
    this.#tunnelLoop.nudge()
  }

  /** Tries a tunnel soon, because other members have new links. */
  retryTunnelSoon(): void {
    this.#tunnelLoop.nudge()
  }

  /** Returns the session of `connection`, creating it for the connection's first stream. */
  getOrCreateSession(connection: Connection): Session {
    const existing = this.#sessions.get(connection.id)
    if (existing !== undefined) return existing
    const { nodeId, peerId } = this.#member
    const session: Session = new Session(
      connection,
      { nodeId, peerId, self: this.#self },
      this.#components,
      {
        onUp: (opened) => this.#onUp(opened),
        onRaftFrame: (body) => this.#events.onRaftFrame(nodeId, body),
        onRoundTrip: (rttMs) => {
          this.#roundTrips.record(rttMs)
          this.#checkDuplicate(session)
        },
        onVersionMismatch: (version) => this.#onVersionMismatch(version),
        onClosed: (closed, reason, cause) => this.#onClosed(closed, reason, cause),
      },
    )
    if (session.status !== 'closed') this.#sessions.set(connection.id, session)
    return session
  }

  /** Called a few times a second. `stalledMs` is how late the caller's timer fired. */
  tick(stalledMs: number): void {
    for (const session of this.#sessions.values()) {
      if (session.status === 'up') this.#checkLiveness(session, stalledMs)
    }
    this.#renew()
    this.#dropDuplicates()
  }

  /** Closes the link permanently and aborts every connection to the peer. */
  close(cause: string): void {
    this.#closed = true
    this.#dialLoop.stop()
    this.#tunnelLoop.stop()
    for (const session of this.#sessions.values()) session.close('closed', cause)
    this.#components.disconnect(this.#member.peerId)
  }

  #checkLiveness(session: Session, stalledMs: number): void {
    if (session.inIdleMode) return
    const { silentMs, listenedMs } = session.silence(stalledMs)
    const intervals = this.#intervals
    const { pingIntervalMs } = intervals
    const deadAfterMs = intervals.deadAfterMs + relayedAllowanceMs(session)
    if (silentMs >= deadAfterMs && listenedMs >= pingIntervalMs) {
      session.close('timeout', `silent for ${Math.round(silentMs)} ms`)
      return
    }
    // On unmetered links between peers that support it, both ends send keepalives.
    const useKeepalives = this.supportsPacing && this.meteredMs === 0
    if (this.#maybeResumeIdle(session, intervals, silentMs)) return
    const sinceMs = this.#components.clock.monotonicMs() - this.#lastPingMs
    const needsRttSample = session === this.#current && sinceMs >= intervals.measureAfterMs
    if (!needsRttSample && this.#maybeBeginIdle(session, intervals, silentMs, IDLE_AFTER_MS)) return
    if (useKeepalives) session.sendKeepalive(pingIntervalMs / 2)
    const needsPing =
      silentMs >= pingIntervalMs || (!useKeepalives && session.sinceLastSendMs() >= pingIntervalMs)
    // Avoid repeating a ping that may still be in flight on a slow link.
    if ((needsPing && sinceMs >= pingIntervalMs / 2) || needsRttSample) this.#ping(session)
  }

  /** On the first check after a long idle period, returns to idle mode if possible. */
  #maybeResumeIdle(session: Session, intervals: HeartbeatIntervals, silentMs: number): boolean {
    const nowMs = this.#components.clock.monotonicMs()
    const wasLong = nowMs - this.#idleSinceMs >= LONG_IDLE_MS
    this.#idleSinceMs = Number.POSITIVE_INFINITY
    const hasRecentRtt = this.#roundTrips.isSettled && nowMs - this.#lastPingMs < IDLE_MEASURE_MS
    if (!wasLong || !hasRecentRtt || this.meteredMs > 0) return false
    // The native addon's first keepalive may be half a second away, so send a keepalive now.
    session.sendKeepalive(0)
    return this.#maybeBeginIdle(session, intervals, silentMs, 0)
  }

  /**
   * Puts the session into idle mode if it is the only session, supports that mode and has had no
   * frame for `afterMs`.
   */
  #maybeBeginIdle(
    session: Session,
    intervals: HeartbeatIntervals,
    silentMs: number,
    afterMs: number,
  ): boolean {
    if (!this.supportsPacing || session !== this.#current || this.#sessions.size > 1) return false
    // A peer whose silence ended idle mode must respond before idle mode resumes.
    if (silentMs >= intervals.pingIntervalMs) return false
    this.#idleMeteredMs = this.meteredMs
    if (!session.beginIdle(keepaliveIntervals(intervals), afterMs, () => this.#events.onBusy()))
      return false
    this.#idleSinceMs = this.#components.clock.monotonicMs()
    return true
  }

  #ping(session: Session): void {
    session.control?.ping()
    this.#lastPingMs = this.#components.clock.monotonicMs()
  }

  /**
   * Starts replacing the current session if it is near its message limit. Both ends do this, since
   * only one of them may be able to dial.
   */
  #renew(): void {
    const current = this.#current
    if (current === undefined || current === this.#renewing || !this.#needsRenewal(current)) return
    this.#renewing = current
    this.#updateCurrent()
    const attempts = current.via === undefined ? this.#dialLoop : this.#tunnelLoop
    attempts.restart(this.#dialDelayMs())
  }

  /**
   * Always false for a peer on release 0.1.0, which would keep the old session and close the new
   * one.
   */
  #needsRenewal({ messageCount }: Session): boolean {
    return this.supportsPacing && messageCount >= this.#timers.renewAfterMessages
  }

  #freshSessions(): Session[] {
    return this.#sessionList().filter((session) => !this.#needsRenewal(session))
  }

  #dropDuplicates(): void {
    const current = this.#current
    // Keep the old sessions until the peer has responded on the new one. Until then, the peer may
    // still time out waiting for our hello.
    if (current?.rttMs === undefined) return
    const now = this.#components.clock.monotonicMs()
    for (const session of this.#sessions.values()) {
      const age = now - Math.max(session.upSinceMs, current.upSinceMs)
      const isSuperseded = session !== current && session.status === 'up'
      if (isSuperseded && session.idle && age > DUPLICATE_GRACE_MS) {
        session.close('closed', 'duplicate session')
      }
    }
  }

  /** The peer keeps reconnecting, so log each version only once. */
  #onVersionMismatch(version: number): void {
    if (version === this.#foreignVersion) return
    this.#foreignVersion = version
    const own = this.#self.version
    this.#log.warn({ version, own }, 'peer uses a different mesh protocol version; cannot connect')
  }

  #onUp(session: Session): void {
    this.#foreignVersion = undefined
    for (const other of this.#sessions.values()) {
      const stale = other.incarnation !== undefined && other.incarnation !== session.incarnation
      if (stale) other.close('closed', 'the peer restarted')
    }
    this.#tunnelLoop.pause()
    if (session.via === undefined) this.#dialLoop.pause()
    this.#updateCurrent()
    // The response provides the first RTT sample, which sets the liveness timeout.
    this.#ping(session)
    this.#events.onBusy()
  }

  #checkDuplicate({ incarnation = '', address }: Session): void {
    const now = this.#components.clock.monotonicMs()
    if (!this.#duplicates.record(incarnation, address, now)) return
    const places = this.#duplicates.duplicateAddresses(now)
    const message = 'two machines are running as this peer; its disk may have been cloned'
    this.#log.warn({ places }, message)
    this.#events.onPathChange(this.state)
  }

  #onClosed(session: Session, reason: LossReason, cause: string): void {
    this.#sessions.delete(session.connection.id)
    const nowMs = this.#components.clock.monotonicMs()
    if (session.upSinceMs > 0) this.#lastReceivedMs = nowMs - session.silence(0).silentMs
    const livedMs = nowMs - session.upSinceMs
    const wasStable = session.upSinceMs > 0 && livedMs >= STABLE_SESSION_MS
    this.#log.debug({ reason, cause, dialled: session.dialled }, 'session closed')
    // The way a relayed session ended says nothing about the member behind the relay.
    this.#updateCurrent(session.via === undefined ? reason : 'timeout')
    if (session.via === undefined) {
      if (wasStable) this.#dialLoop.restart(this.#dialDelayMs())
      else this.#dialLoop.failed()
      this.#tunnelLoop.scheduleWithin(this.#tunnelDelayMs())
    } else if (wasStable) this.#tunnelLoop.restart(this.#dialDelayMs())
    else this.#tunnelLoop.failed()
  }

  /** Selects `#current` and reports any change. No other method assigns it. */
  #updateCurrent(reason?: LossReason): void {
    const before = this.#current
    const now = this.#bestSession()
    this.#current = now
    this.#format = now?.format ?? this.#format
    const reachable = now !== undefined
    const reachabilityChanged = reachable !== (before !== undefined)
    if (reachabilityChanged) this.#sinceMs = this.#components.clock.monotonicMs()
    const pathChanged = now?.via !== before?.via || now?.incarnation !== before?.incarnation
    if (reachabilityChanged || pathChanged) {
      this.#log.info({ reachable, via: now?.via, reason }, 'peer reachability changed')
      this.#events.onPathChange(this.state)
    }
    if (reachabilityChanged) this.#events.onReachable(this.state, reason)
  }

  #bestSession(): Session | undefined {
    const up = this.#sessionList().filter((session) => session.status === 'up')
    const direct = up.filter((session) => session.via === undefined)
    const candidates = direct.length > 0 ? direct : up
    const preferDialled = this.#self.peerId < this.#member.peerId
    const fresh = candidates.filter((session) => !this.#needsRenewal(session))
    return (
      fresh.find((session) => session.dialled === preferDialled) ?? fresh[0] ?? candidates.at(-1)
    )
  }

  #sessionList(): Session[] {
    return [...this.#sessions.values()]
  }

  #dialDelayMs(): number {
    return this.#self.peerId < this.#member.peerId ? 0 : this.#timers.dialYieldMs
  }

  /** The node with the smaller peer ID goes first, so that only one tunnel is opened. */
  #tunnelDelayMs(): number {
    return this.#self.peerId < this.#member.peerId ? TUNNEL_DELAY_MS : 2 * TUNNEL_DELAY_MS
  }

  async #dialAddresses(failures: number): Promise<void> {
    const factor = 1 + Math.min(failures, DIAL_TIMEOUT_EXTENSIONS_MAX)
    const timeoutMs = this.#timers.dialTimeoutMs * factor
    for (let dials = 0; dials < DIALS_PER_TURN; dials += 1) {
      // Reread the list each time, so that newly learnt addresses come first.
      const address = this.#member.addresses.find((candidate) => !this.#dialled.has(candidate))
      if (address === undefined) break
      this.#dialled.add(address)
      if (this.#closed || (this.direct !== undefined && !this.#needsRenewal(this.direct))) return
      using timeout = deadline(this.#components.clock, timeoutMs, `dial ${address}`)
      const { peerId } = this.#member
      const dial = (): Promise<Connection> => this.#components.dial(peerId, address, timeout)
      if (await this.#connect(dial, address)) {
        this.#dialled.clear()
        return
      }
    }
    if (this.#member.addresses.every((entry) => this.#dialled.has(entry))) this.#dialled.clear()
  }

  async #openTunnel(): Promise<void> {
    const { clock } = this.#components
    const connect = (): Promise<Connection | undefined> =>
      this.#components.tunnel(this.#member.nodeId)
    using timeout = deadline(clock, TUNNEL_STREAMS_TIMEOUT_MS, 'tunnel')
    await this.#connect(connect, 'tunnel', timeout.signal)
  }

  /**
   * Opens a connection and a session on it, and returns false on failure. Once the connection is
   * established, the hello gets a timeout long enough for a slow link. Otherwise the two sides
   * would keep dropping each other's dials.
   */
  async #connect(
    connect: () => Promise<Connection | undefined>,
    how: string,
    signal?: AbortSignal,
  ): Promise<boolean> {
    let session: Session | undefined
    try {
      const connection = await connect()
      if (connection === undefined) return false
      if (this.#closed) {
        connection.abort(new SwarmError('ABORTED', 'link: closed while dialling'))
        return false
      }
      session = this.getOrCreateSession(connection)
      using hello = deadline(this.#components.clock, HELLO_TIMEOUT_MS, `hello to ${how}`, signal)
      await session.openStreams(hello.signal)
      return session.status !== 'closed'
    } catch (error) {
      this.#log.debug({ how, err: errorText(error) }, 'dial failed')
      session?.close('closed', `failed to open streams: ${errorText(error)}`)
      return false
    }
  }
}

/**
 * Allows two more round trips, up to half a second, because a busy relay delays the member's
 * frames.
 */
function relayedAllowanceMs({ via, rttMs = 0 }: Session): number {
  return via === undefined ? 0 : Math.min(RELAYED_ALLOWANCE_MAX_MS, 2 * rttMs)
}
