/**
 * The link to one member: dials until there is a session, keeps one session when both sides
 * dialled, notices a peer that fell silent, and begins again. For ever, until the member is
 * removed. While no dial succeeds it goes through other members (`tunnel/`), and comes back.
 *
 * Invariants: requests and Raft messages leave on `#current` alone, while every open session is
 * read; `#current` is a direct session when there is one, and of two of a kind the one dialled by
 * the smaller peer id, so that both sides choose the same one. A session that was superseded stays
 * until nobody waits for anything on it: the way changes and no request is lost. A worn session
 * is superseded in the same way, by a new one of its kind.
 * Why own liveness: without it a peer behind a cut cable is noticed after minutes, and libp2p's
 * monitor resets connections that are merely busy: its ping waits behind the data. A late timer of
 * our own is not the peer's fault: a stall that has just ended does not count as silence, and a
 * peer is declared dead only after this process has listened for longer than a living peer is ever
 * silent. Earlier stalls do count, since what arrived in them has been read: so a busy process
 * notices a death, too.
 */
import type { Connection } from '@libp2p/interface'
import { errorText, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { ControlLane } from '../streams/control-lane.ts'
import { deadline } from '../../base/deadline.ts'
import type { FrameChannel } from '../streams/frame-channel.ts'
import { linkPace, type LinkPace, quietPace } from './heartbeat-intervals.ts'
import { WATCHED_BEAT_MS, WATCHED_BEATS } from './heartbeat-intervals.ts'
import type { LinkComponents, LinkEvents, LinkSelf, LinkTimers } from './link-parts.ts'
import type { Member, PeerState } from '../ports.ts'
import type { Line } from '../../raft/runtime/ports.ts'
import { RoundTrips } from './round-trips.ts'
import { HELLO_TIMEOUT_MS, Session, type LossReason } from './session.ts'
import type { Neighbour } from '../tunnel/link-states.ts'
import { TwinWatch } from './duplicate-identity.ts'
import { peerSupports } from './peer-features.ts'

/** A session that lasted so long ended for another reason than the one before. */
const STABLE_SESSION_MS = 2_000
/** How often a dial's timeout is lengthened for slow boards, busy hosts and long lines. */
const DIAL_PATIENCE_MAX = 3
/** Addresses tried before others have their turn to dial; the next turn goes on with the rest. */
const DIALS_PER_TURN = 2
/** After so long without a frame a connection is quiet. */
const QUIET_AFTER_MS = 1_000
/** What ends a quiet that lasted so long is mostly one heartbeat: the next begins at once. */
const LONG_QUIET_MS = 10_000
/** Round trips of such a link are measured this often; one that has become slow ends its quiet. */
const IDLE_MEASURE_MS = 120_000
/** How long the second session stays, so that answers on their way arrive. */
const DUPLICATE_GRACE_MS = 2_000
/** What a direct dial has before a way through others is sought; the larger peer id waits twice. */
const TUNNEL_YIELD_MS = 300
/** How much less often a tunnel is sought that nobody can carry: news of others' links hurry it. */
const TUNNEL_PATIENCE = 3
/** Bound of what a slow relay adds to the time after which a silent member is dead. */
const RELAYED_ALLOWANCE_MAX_MS = 500
/** Time for a tunnel and its streams; each part of it has a shorter one of its own. */
const TUNNEL_STREAMS_TIMEOUT_MS = 8_000

/** The link to one member. */
export class Link {
  readonly #components: LinkComponents
  readonly #self: LinkSelf
  readonly #timers: LinkTimers
  readonly #events: LinkEvents
  readonly #log: Logger
  #member: Member
  #closed = false
  /** Open sessions by connection id: opening or up. */
  readonly #sessions = new Map<string, Session>()
  #current: Session | undefined
  /** The last session for which a successor was sought. */
  #worn: Session | undefined
  /** What the member said last of the formats that it reads. */
  #format: number | undefined
  /** The version that the member speaks, while it is not ours. */
  #foreignVersion: number | undefined
  readonly #twins = new TwinWatch()
  #sinceMs: number
  #lastPingMs = 0
  /** `meteredMs` when the connection became quiet last. */
  #quietMeteredMs = 0
  /** When the quiet began, until the first look after it. */
  #restedMs = Number.POSITIVE_INFINITY
  /** When anything came on the session that was the last one. */
  #heardMs: number
  /** Outlives sessions: the next one is mostly on the same line. */
  readonly #roundTrips = new RoundTrips()
  /** Dials the member's addresses while there is no direct session. */
  readonly #dials: RetryLoop
  /** Addresses that had their turn. */
  readonly #dialled = new Set<string>()
  /** Seeks a way through others while there is no session. */
  readonly #tunnels: RetryLoop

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
    this.#heardMs = this.#sinceMs
    this.#dials = new RetryLoop(components, this.#timers, {
      isNeeded: () => !this.#freshSessions().some((session) => session.via === undefined),
      attempt: (failures) => this.#dialAddresses(failures),
    })
    const tunnelComponents = { ...components, slots: components.tunnelSlots }
    const { backoffMinMs, backoffMaxMs } = this.#timers
    const tunnelTimers = { backoffMinMs, backoffMaxMs: TUNNEL_PATIENCE * backoffMaxMs }
    this.#tunnels = new RetryLoop(tunnelComponents, tunnelTimers, {
      isNeeded: () =>
        this.direct === undefined && this.#freshSessions().every(({ via }) => via === undefined),
      attempt: () => this.#openTunnel(),
    })
    this.#dials.schedule(this.#yieldMs())
    this.#tunnels.schedule(this.#tunnelYieldMs())
  }

  get state(): PeerState {
    const { rttMs, via, address, dialledAddress: dialled } = this.#current ?? {}
    return {
      nodeId: this.#member.nodeId,
      reachable: this.#current !== undefined,
      sinceMs: this.#sinceMs,
      rttMs,
      via,
      address,
      dialled,
      meteredMs: this.meteredMs,
      format: this.#format,
      foreignVersion: this.#foreignVersion,
      twins: this.#twins.places(this.#components.clock.monotonicMs()),
    }
  }

  get member(): Member {
    return this.#member
  }

  /** The control lane to use now; undefined while unreachable. */
  get control(): ControlLane | undefined {
    return this.#current?.control
  }

  /** The raft channel to use now; undefined while unreachable. */
  get raft(): FrameChannel | undefined {
    return this.#current?.raft
  }

  /** The session to open streams on; undefined while unreachable. */
  get session(): Session | undefined {
    return this.#current
  }

  /** As `session`, when it needs no other member. */
  get direct(): Session | undefined {
    return this.#current?.via === undefined ? this.#current : undefined
  }

  /** The member as one who may carry tunnels; undefined when it needs one itself. */
  get neighbour(): Neighbour | undefined {
    const session = this.direct
    if (session === undefined) return undefined
    const { rttMs, incarnation = '' } = session
    return { nodeId: this.#member.nodeId, incarnation, rttMs }
  }

  /** What Raft's timeouts follow. */
  get line(): Line {
    const lateMs = this.#roundTrips.lateMs ?? 0
    const { meteredMs } = this
    if (!this.isPaced) return { lateMs, beatMs: 0 }
    const beatMs = Math.max(WATCHED_BEAT_MS, WATCHED_BEATS * meteredMs)
    const usualMs = this.#pace.deadAfterMs - lateMs - this.#timers.deadAfterMs
    const silentMs = Math.max(0, this.#silentMs - (meteredMs === 0 ? 0 : usualMs))
    const isSpared = this.#current?.mayBeQuiet === true
    return { lateMs, beatMs: isSpared ? beatMs : meteredMs, watched: { silentMs, beatMs } }
  }

  /** Whether the member expects few beats where it need not have more. */
  get isPaced(): boolean {
    return peerSupports(this.#format, 'pacedHeartbeats')
  }

  /** Time between two beats where they cost something; else 0. */
  get meteredMs(): number {
    return this.isPaced ? this.#components.beatMs(this.#member) : 0
  }

  /** Whether `tick` has nothing to look at before `onBusy`. */
  get isAtRest(): boolean {
    return this.#sessionList().every(({ isQuiet }) => isQuiet)
  }

  get #pace(): LinkPace {
    const { lateMs, isSettled } = this.#roundTrips
    return linkPace(this.#timers, { lateMs, isSettled, beatMs: this.meteredMs })
  }

  get #silentMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    return this.#current?.silence(0).silentMs ?? nowMs - this.#heardMs
  }

  /** New addresses; dials them soon when there is no direct session and they changed. */
  update(member: Member): void {
    const changed = member.addresses.join() !== this.#member.addresses.join()
    this.#member = member
    if (!changed) return
    this.#dialled.clear()
    this.#dials.schedule(this.#yieldMs())
  }

  /** Links have come or gone, or what they cost has changed: so has the time between beats. */
  reprice(): void {
    if (this.meteredMs === this.#quietMeteredMs) return
    for (const session of this.#sessions.values()) session.stir()
  }

  /** The network seems to be back: dials soon, whatever failed before. */
  nudge(): void {
    this.#dials.nudge()
    this.#tunnels.nudge()
  }

  /** Others have new links: seeks a way through them soon. */
  nudgeTunnel(): void {
    this.#tunnels.nudge()
  }

  /** The session of `connection`, made when this is its first stream. */
  sessionOf(connection: Connection): Session {
    const known = this.#sessions.get(connection.id)
    if (known !== undefined) return known
    const { nodeId, peerId } = this.#member
    const session: Session = new Session(
      connection,
      { nodeId, peerId, self: this.#self },
      this.#components,
      {
        onUp: (which) => this.#onUp(which),
        onRaftFrame: (body) => this.#events.onRaftFrame(nodeId, body),
        onRoundTrip: (rttMs) => {
          this.#roundTrips.note(rttMs)
          this.#watchTwins(session)
        },
        onForeign: (version) => this.#onForeign(version),
        onClosed: (which, reason, cause) => this.#onClosed(which, reason, cause),
      },
    )
    if (session.status !== 'closed') this.#sessions.set(connection.id, session)
    return session
  }

  /** Called a few times a second; `stalledMs` is how late the caller's timer was. */
  tick(stalledMs: number): void {
    for (const session of this.#sessions.values()) {
      if (session.status === 'up') this.#checkLiveness(session, stalledMs)
    }
    this.#renew()
    this.#dropDuplicates()
  }

  /** Ends the link for good and cuts every connection to the peer. */
  close(cause: string): void {
    this.#closed = true
    this.#dials.stop()
    this.#tunnels.stop()
    for (const session of this.#sessions.values()) session.close('closed', cause)
    this.#components.hangUp(this.#member.peerId)
  }

  #checkLiveness(session: Session, stalledMs: number): void {
    if (session.isQuiet) return
    const { silentMs, listenedMs } = session.silence(stalledMs)
    const pace = this.#pace
    const { pingIntervalMs } = pace
    const deadAfterMs = pace.deadAfterMs + relayedAllowanceMs(session)
    if (silentMs >= deadAfterMs && listenedMs >= pingIntervalMs) {
      session.close('timeout', `silent for ${Math.round(silentMs)} ms`)
      return
    }
    // Between nodes of this release both ends show that they live, where that costs nothing.
    const isShown = this.isPaced && this.meteredMs === 0
    if (this.#restAgain(session, pace, silentMs)) return
    const sinceMs = this.#components.clock.monotonicMs() - this.#lastPingMs
    const isUnmeasured = session === this.#current && sinceMs >= pace.measureAfterMs
    if (!isUnmeasured && this.#rest(session, pace, silentMs, QUIET_AFTER_MS)) return
    if (isShown) session.show(pingIntervalMs / 2)
    const isQuiet = silentMs >= pingIntervalMs || (!isShown && session.quietMs() >= pingIntervalMs)
    // A question that is under way on a slow line is not asked again at once.
    if ((isQuiet && sinceMs >= pingIntervalMs / 2) || isUnmeasured) this.#ping(session)
  }

  /** At the first look after a long quiet, begins the next one if it can. */
  #restAgain(session: Session, pace: LinkPace, silentMs: number): boolean {
    const nowMs = this.#components.clock.monotonicMs()
    const wasLong = nowMs - this.#restedMs >= LONG_QUIET_MS
    this.#restedMs = Number.POSITIVE_INFINITY
    const isMeasured = this.#roundTrips.isSettled && nowMs - this.#lastPingMs < IDLE_MEASURE_MS
    if (!wasLong || !isMeasured || this.meteredMs > 0) return false
    // The addon's first beat may be half a second away.
    session.show(0)
    return this.#rest(session, pace, silentMs, 0)
  }

  /** Lets the only session be quiet if it can, and has had no frame for `afterMs`. */
  #rest(session: Session, pace: LinkPace, silentMs: number, afterMs: number): boolean {
    if (!this.isPaced || session !== this.#current || this.#sessions.size > 1) return false
    // Who ended the quiet by being silent must answer before there is another.
    if (silentMs >= pace.pingIntervalMs) return false
    this.#quietMeteredMs = this.meteredMs
    if (!session.rest(quietPace(pace), afterMs, () => this.#events.onBusy())) return false
    this.#restedMs = this.#components.clock.monotonicMs()
    return true
  }

  #ping(session: Session): void {
    session.control?.ping()
    this.#lastPingMs = this.#components.clock.monotonicMs()
  }

  /** Both ends seek a successor for a worn session, since only one of them may be able to dial. */
  #renew(): void {
    const current = this.#current
    if (current === undefined || current === this.#worn || !this.#isWorn(current)) return
    this.#worn = current
    this.#choose()
    const attempts = current.via === undefined ? this.#dials : this.#tunnels
    attempts.restart(this.#yieldMs())
  }

  /** Release 0.1.0 would keep the old session and close the new one. */
  #isWorn({ messageCount }: Session): boolean {
    return this.isPaced && messageCount >= this.#timers.wornAfterMessages
  }

  #freshSessions(): Session[] {
    return this.#sessionList().filter((session) => !this.#isWorn(session))
  }

  #dropDuplicates(): void {
    const current = this.#current
    // Until it has answered there, the peer may still give up waiting for our hello.
    if (current?.rttMs === undefined) return
    const now = this.#components.clock.monotonicMs()
    for (const session of this.#sessions.values()) {
      const age = now - Math.max(session.upSinceMs, current.upSinceMs)
      if (
        session !== current &&
        session.status === 'up' &&
        session.idle &&
        age > DUPLICATE_GRACE_MS
      ) {
        session.close('closed', 'second session to the same peer')
      }
    }
  }

  /** It calls again and again: the first time is news. */
  #onForeign(version: number): void {
    if (version === this.#foreignVersion) return
    this.#foreignVersion = version
    const own = this.#self.version
    this.#log.warn({ version, own }, 'peer speaks another version of the mesh: no link to it')
  }

  #onUp(session: Session): void {
    this.#foreignVersion = undefined
    for (const other of this.#sessions.values()) {
      const stale = other.incarnation !== undefined && other.incarnation !== session.incarnation
      if (stale) other.close('closed', 'the peer was started anew')
    }
    this.#tunnels.pause()
    if (session.via === undefined) this.#dials.pause()
    this.#choose()
    // How patient to be is known as soon as this is answered.
    this.#ping(session)
    this.#events.onBusy()
  }

  #watchTwins({ incarnation = '', address }: Session): void {
    const now = this.#components.clock.monotonicMs()
    if (!this.#twins.note(incarnation, address, now)) return
    const places = this.#twins.places(now)
    this.#log.warn({ places }, 'two machines run as this peer: one disk is a copy of the other')
    this.#events.onWay(this.state)
  }

  #onClosed(session: Session, reason: LossReason, cause: string): void {
    this.#sessions.delete(session.connection.id)
    const nowMs = this.#components.clock.monotonicMs()
    if (session.upSinceMs > 0) this.#heardMs = nowMs - session.silence(0).silentMs
    const livedMs = nowMs - session.upSinceMs
    const lasted = session.upSinceMs > 0 && livedMs >= STABLE_SESSION_MS
    this.#log.debug({ reason, cause, dialled: session.dialled }, 'session closed')
    // How a relay ended says nothing of the member behind it.
    this.#choose(session.via === undefined ? reason : 'timeout')
    if (session.via === undefined) {
      if (lasted) this.#dials.restart(this.#yieldMs())
      else this.#dials.failed()
      this.#tunnels.scheduleWithin(this.#tunnelYieldMs())
    } else if (lasted) this.#tunnels.restart(this.#yieldMs())
    else this.#tunnels.failed()
  }

  /** Assigns `#current`, the only place that does, and tells what changed. */
  #choose(reason?: LossReason): void {
    const before = this.#current
    const now = this.#best()
    this.#current = now
    this.#format = now?.format ?? this.#format
    const reachable = now !== undefined
    const turned = reachable !== (before !== undefined)
    if (turned) this.#sinceMs = this.#components.clock.monotonicMs()
    if (turned || now?.via !== before?.via || now?.incarnation !== before?.incarnation) {
      this.#log.info({ reachable, via: now?.via, reason }, 'peer reachability changed')
      this.#events.onWay(this.state)
    }
    if (turned) this.#events.onReachable(this.state, reason)
  }

  #best(): Session | undefined {
    const up = this.#sessionList().filter((session) => session.status === 'up')
    const direct = up.filter((session) => session.via === undefined)
    const kind = direct.length > 0 ? direct : up
    const preferDialled = this.#self.peerId < this.#member.peerId
    const fresh = kind.filter((session) => !this.#isWorn(session))
    return fresh.find((session) => session.dialled === preferDialled) ?? fresh[0] ?? kind.at(-1)
  }

  #sessionList(): Session[] {
    return [...this.#sessions.values()]
  }

  #yieldMs(): number {
    return this.#self.peerId < this.#member.peerId ? 0 : this.#timers.dialYieldMs
  }

  /** The smaller peer id asks first, so that one tunnel is made. */
  #tunnelYieldMs(): number {
    return this.#self.peerId < this.#member.peerId ? TUNNEL_YIELD_MS : 2 * TUNNEL_YIELD_MS
  }

  async #dialAddresses(failures: number): Promise<void> {
    const patience = 1 + Math.min(failures, DIAL_PATIENCE_MAX)
    const timeoutMs = this.#timers.dialTimeoutMs * patience
    for (let dials = 0; dials < DIALS_PER_TURN; dials += 1) {
      // Read anew each time: what is learnt meanwhile comes first.
      const address = this.#member.addresses.find((one) => !this.#dialled.has(one))
      if (address === undefined) break
      this.#dialled.add(address)
      if (this.#closed || (this.direct !== undefined && !this.#isWorn(this.direct))) return
      using limit = deadline(this.#components.clock, timeoutMs, `dial ${address}`)
      const { peerId } = this.#member
      const dial = (): Promise<Connection> => this.#components.dial(peerId, address, limit)
      if (await this.#begin(dial, address)) {
        this.#dialled.clear()
        return
      }
    }
    if (this.#member.addresses.every((one) => this.#dialled.has(one))) this.#dialled.clear()
  }

  async #openTunnel(): Promise<void> {
    const { clock } = this.#components
    const connect = (): Promise<Connection | undefined> =>
      this.#components.tunnel(this.#member.nodeId)
    using limit = deadline(clock, TUNNEL_STREAMS_TIMEOUT_MS, 'tunnel')
    await this.#begin(connect, 'tunnel', limit.signal)
  }

  /**
   * Makes a connection and a session on it; false when that failed. An address that has answered is
   * given the time that a slow line takes, or both sides would drop each other's dial in turn.
   */
  async #begin(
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
      session = this.sessionOf(connection)
      using hello = deadline(this.#components.clock, HELLO_TIMEOUT_MS, `hello to ${how}`, signal)
      await session.openStreams(hello.signal)
      return session.status !== 'closed'
    } catch (error) {
      this.#log.debug({ how, err: errorText(error) }, 'dial failed')
      session?.close('closed', `streams not opened: ${errorText(error)}`)
      return false
    }
  }
}

/**
 * A busy relay delays what the member sends: allows two round trips more, half a second at most.
 */
function relayedAllowanceMs({ via, rttMs = 0 }: Session): number {
  return via === undefined ? 0 : Math.min(RELAYED_ALLOWANCE_MAX_MS, 2 * rttMs)
}
