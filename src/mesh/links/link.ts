/**
 * The link to one member. It dials until there is a session, keeps only one if both sides dialled,
 * detects a silent peer, and reconnects until it is closed. While direct dials fail, it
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
import type { Logger } from '../../base/log.ts'
import type { ControlLane } from '../streams/control-lane.ts'
import type { FrameChannel } from '../streams/frame-channel.ts'
import { heartbeatIntervals, keepaliveIntervals } from './heartbeat-intervals.ts'
import type { HeartbeatIntervals } from './heartbeat-intervals.ts'
import { MONITORED_HEARTBEAT_MS, MONITORED_HEARTBEAT_FACTOR } from './heartbeat-intervals.ts'
import type { LinkComponents, LinkEvents, LinkSelf, LinkTimers } from './link-interfaces.ts'
import type { Member, PeerState } from '../interfaces.ts'
import type { Line } from '../../raft/runtime/interfaces.ts'
import { RttEstimator } from './rtt-estimator.ts'
import { LinkDialler } from './link-dialler.ts'
import { Session, type LossReason } from './session.ts'
import { isAcknowledged } from '../transport/tcp-options.ts'
import type { Neighbour } from '../tunnel/link-states.ts'
import { DuplicateDetector } from './duplicate-identity.ts'
import { peerSupports } from './peer-features.ts'

/** A connection goes idle after this long without a frame. */
const IDLE_AFTER_MS = 1_000
/**
 * An idle period this long is usually ended by a single message, so the link goes straight back
 * to idle mode afterwards.
 */
const LONG_IDLE_MS = 2_000
/**
 * Interval between RTT measurements on a link with long idle periods. A link that has become slow
 * leaves idle mode.
 */
const IDLE_MEASURE_MS = 120_000
/** How long a duplicate session stays open, so that responses in flight can arrive. */
const DUPLICATE_GRACE_MS = 2_000
/** Maximum time that a slow relay adds to the liveness timeout. */
const RELAYED_ALLOWANCE_MAX_MS = 500

export class Link {
  readonly dialler: LinkDialler
  readonly #components: LinkComponents
  readonly #self: LinkSelf
  readonly #timers: LinkTimers
  readonly #events: LinkEvents
  readonly #log: Logger
  #member: Member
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
  /** Whether another member has lost this one, which has not answered a ping since. */
  #isSuspected = false
  /** Whether the member is a manager whose link would have timed out if it were not busy. */
  #isStalled = false
  #lastPingMs = 0
  /** The value of `meteredMs` when the connection last went idle. */
  #idleMeteredMs = 0
  /** When the connection went idle. Reset by the first liveness check afterwards. */
  #idleSinceMs = Number.POSITIVE_INFINITY
  /** Raft does not poll an idle link, so it must be told when idle mode ends. */
  #idleListener: (() => void) | undefined
  /** When the most recently closed session last received anything. */
  #lastReceivedMs: number
  /** Kept across sessions, because the next one usually takes the same network path. */
  readonly #roundTrips = new RttEstimator()

  constructor(
    member: Member,
    self: LinkSelf,
    components: LinkComponents,
    options: { readonly timers: LinkTimers; readonly events: LinkEvents; readonly waitMs: number },
  ) {
    this.#member = member
    this.#self = self
    this.#components = components
    this.#timers = options.timers
    this.#events = options.events
    this.#log = components.log.child({ peer: member.nodeId })
    this.#lastReceivedMs = components.clock.monotonicMs()
    this.dialler = new LinkDialler(
      { ...components, log: this.#log },
      {
        member: () => this.#member,
        needsDial: () => !this.#freshSessions().some(({ via }) => via === undefined),
        needsTunnel: () =>
          this.direct === undefined && this.#freshSessions().every(({ via }) => via === undefined),
        isDirect: () => this.direct !== undefined && !this.#needsRenewal(this.direct),
        createSession: (connection) => this.getOrCreateSession(connection),
      },
      { ...options, goesFirst: self.peerId < member.peerId },
    )
  }

  get details(): Omit<PeerState, 'nodeId' | 'reachable' | 'sinceMs' | 'link'> {
    const { rttMs, minRttMs, via, address, dialledAddress: dialled } = this.#current ?? {}
    return {
      rttMs,
      minRttMs,
      via,
      address,
      dialled,
      meteredMs: this.meteredMs,
      format: this.#format,
      foreignVersion: this.#foreignVersion,
      duplicateAddresses: this.#duplicates.duplicateAddresses(this.#components.clock.monotonicMs()),
    }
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

  /** The link as it is announced to other members, or undefined while it is down. */
  get neighbour(): Neighbour | undefined {
    if (this.#current === undefined) return undefined
    const { rttMs, via, connection } = this.#current
    const { nodeId } = this.#member
    return { nodeId, sessionId: connection.id, rttMs, via, isSuspected: this.#isSuspected }
  }

  /** The link timing from which Raft derives its timeouts. */
  get line(): Line {
    const lateMs = this.#roundTrips.lateMs ?? 0
    const { meteredMs } = this
    if (!this.supportsPacing) return { lateMs, beatMs: 0 }
    const beatMs = Math.max(MONITORED_HEARTBEAT_MS, MONITORED_HEARTBEAT_FACTOR * meteredMs)
    const expectedSilenceMs = this.#intervals.deadAfterMs - lateMs - this.#timers.deadAfterMs
    const totalSilentMs = this.#silentMs
    const silentMs = Math.max(0, totalSilentMs - (meteredMs === 0 ? 0 : expectedSilenceMs))
    const canIdle = this.#current?.supportsIdleMode === true
    const onIdleEnd = (listener: () => void): void => void (this.#idleListener = listener)
    const idle = this.#current?.inIdleMode === true && { onIdleEnd }
    const watched = { silentMs, totalSilentMs, beatMs, ...idle }
    return { lateMs, beatMs: canIdle ? beatMs : meteredMs, watched }
  }

  /** Whether the member supports reduced heartbeat rates. */
  get supportsPacing(): boolean {
    return peerSupports(this.#format, 'pacedHeartbeats')
  }

  /** The heartbeat interval if the link is metered, otherwise 0. */
  get meteredMs(): number {
    const isLocal = this.#member.sharesUplink === true && this.#current?.via === undefined
    if (isLocal && peerSupports(this.#format, 'freeSiteLinks')) return 0
    return this.supportsPacing ? this.#components.heartbeatMs(this.#member) : 0
  }

  /** Whether the link takes longer to time out than one on a fast network. */
  get isSlow(): boolean {
    return this.#isStalled || this.#intervals.deadAfterMs > this.#timers.deadAfterMs
  }

  /** Whether a stream or request is open on any session, including a superseded one. */
  get isInUse(): boolean {
    return this.#sessionList().some(({ idle }) => !idle)
  }

  /** Whether `tick` has nothing to do until the next `onBusy`. */
  get isIdle(): boolean {
    return this.#sessionList().every(({ inIdleMode }) => inIdleMode)
  }

  get #intervals(): HeartbeatIntervals {
    const { lateMs, isSettled, isConfirmed } = this.#roundTrips
    const beatMs = this.meteredMs
    const isInLargeSwarm = this.#components.busyAllowanceMs() > 0
    const measurements = { lateMs, isSettled, isConfirmed, beatMs, isInLargeSwarm }
    return heartbeatIntervals(this.#timers, measurements)
  }

  get #silentMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    const current = this.#current
    if (current === undefined) return nowMs - this.#lastReceivedMs
    const { silentMs } = current.silence(0)
    return silentMs > this.#timers.pingIntervalMs && this.#isBusy(current, silentMs) ? 0 : silentMs
  }

  /** Whether a silent member may just be overloaded, because its kernel acknowledges data. */
  #isBusy({ socket }: Session, silentMs: number): boolean {
    const allowanceMs = this.#components.busyAllowanceMs()
    if (allowanceMs === 0 || silentMs >= this.#intervals.deadAfterMs + allowanceMs) return false
    return socket !== undefined && isAcknowledged(socket)
  }

  /**
   * Updates the member. If its addresses changed and there is no direct session, dials them soon.
   */
  update(member: Member): void {
    const changed = member.addresses.join() !== this.#member.addresses.join()
    this.#member = member
    if (changed) this.dialler.onAddressesChanged()
  }

  /** Applies a new heartbeat interval after the number of links or their metering has changed. */
  updateHeartbeatInterval(): void {
    if (this.meteredMs === this.#idleMeteredMs) return
    for (const session of this.#sessions.values()) session.endIdle()
  }

  /**
   * Handles another member's report that it has lost this one. A slow or metered link would take
   * much longer to notice, so it is not announced until the member answers a ping.
   */
  suspect(): void {
    if (this.#current === undefined || this.#isSuspected || !this.isSlow) return
    this.#isSuspected = true
    this.#ping(this.#current)
    this.#events.onChange(false)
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
        onRaftFrame: (body) => this.#events.onRaftFrame(body),
        onRoundTrip: (rttMs) => {
          this.#roundTrips.record(rttMs)
          this.#clearSuspicion()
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
    this.dialler.stop()
    for (const session of this.#sessions.values()) session.close('closed', cause)
    this.#components.disconnect(this.#member.peerId, cause)
  }

  #checkLiveness(session: Session, stalledMs: number): void {
    if (session.inIdleMode) return
    const { silentMs, listenedMs } = session.silence(stalledMs)
    const intervals = this.#intervals
    const { pingIntervalMs } = intervals
    if (listenedMs >= pingIntervalMs && this.#hasTimedOut(session, silentMs)) {
      session.close('timeout', `silent for ${Math.round(silentMs)} ms`)
      return
    }
    this.#setStalled(session, silentMs >= intervals.deadAfterMs)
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

  /** A stalled hub would not announce the death of a member, so the topology must know. */
  #setStalled(session: Session, isStalled: boolean): void {
    if (session !== this.#current || isStalled === this.#isStalled) return
    if (isStalled && this.#member.role !== 'manager') return
    this.#isStalled = isStalled
    this.#events.onChange(false)
  }

  #hasTimedOut(session: Session, silentMs: number): boolean {
    const deadAfterMs = this.#intervals.deadAfterMs + relayedAllowanceMs(session)
    return silentMs >= deadAfterMs && !this.#isBusy(session, silentMs)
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
    const onEnd = (): void => {
      this.#reportIdleEnd()
      this.#events.onBusy()
    }
    if (!session.beginIdle(keepaliveIntervals(intervals), afterMs, onEnd)) return false
    this.#idleSinceMs = this.#components.clock.monotonicMs()
    return true
  }

  #reportIdleEnd(): void {
    const listener = this.#idleListener
    this.#idleListener = undefined
    listener?.()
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
    this.dialler.renew(current)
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
    this.dialler.onUp(session)
    this.#updateCurrent()
    // The response provides the first RTT sample, which sets the liveness timeout.
    this.#ping(session)
    this.#events.onBusy()
  }

  #clearSuspicion(): void {
    if (!this.#isSuspected || this.#current === undefined) return
    this.#isSuspected = false
    this.#events.onChange(false)
  }

  #checkDuplicate({ incarnation = '', address }: Session): void {
    const now = this.#components.clock.monotonicMs()
    if (!this.#duplicates.record(incarnation, address, now)) return
    const places = this.#duplicates.duplicateAddresses(now)
    const message = 'two machines are running as this peer; its disk may have been cloned'
    this.#log.warn({ places }, message)
    if (this.#current !== undefined) this.#events.onChange(true)
  }

  #onClosed(session: Session, reason: LossReason, cause: string): void {
    this.#sessions.delete(session.connection.id)
    const nowMs = this.#components.clock.monotonicMs()
    if (session.upSinceMs > 0) this.#lastReceivedMs = nowMs - session.silence(0).silentMs
    this.#log.debug({ reason, cause, dialled: session.dialled }, 'session closed')
    // The way a relayed session ended says nothing about the member behind the relay.
    this.#updateCurrent(session.via === undefined ? reason : 'timeout')
    this.dialler.onClosed(session)
  }

  /** Selects `#current` and reports any change. No other method assigns it. */
  #updateCurrent(reason: LossReason = 'closed'): void {
    const before = this.#current
    const now = this.#bestSession()
    this.#current = now
    this.#format = now?.format ?? this.#format
    if (now === before) return
    this.#isSuspected = false
    this.#isStalled = false
    this.#reportIdleEnd()
    if (now === undefined) this.#events.onLost(reason)
    else this.#events.onChange(before !== undefined && now.incarnation !== before.incarnation)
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
}

/**
 * Allows two more round trips, up to half a second, because a busy relay delays the member's
 * frames.
 */
function relayedAllowanceMs({ via, rttMs = 0 }: Session): number {
  return via === undefined ? 0 : Math.min(RELAYED_ALLOWANCE_MAX_MS, 2 * rttMs)
}
