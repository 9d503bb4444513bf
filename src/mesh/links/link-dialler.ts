/**
 * Opens the sessions of one link. It dials the member's addresses while there is no direct session,
 * and tries tunnels through other members while there is no session at all. Both back off with
 * jitter, and share their slots with the node's other links.
 */
import type { Connection } from '@libp2p/interface'
import { deadline, discountingStalls } from '../../base/deadline.ts'
import { errorText, SwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { Member } from '../interfaces.ts'
import type { LinkComponents, LinkTimers } from './link-interfaces.ts'
import { helloTimeoutMs, type Session } from './session.ts'

/** A session that lasted this long counts as stable, so its loss resets the backoff. */
const STABLE_SESSION_MS = 2_000
/**
 * Maximum number of times that the dial timeout is extended, for slow hardware, busy hosts and long
 * links.
 */
const DIAL_TIMEOUT_EXTENSIONS_MAX = 3
/**
 * Number of addresses tried before other links may dial. The next round continues with the
 * remaining addresses.
 */
const DIALS_PER_ROUND = 2
/**
 * Head start that a direct dial gets before a tunnel is tried. The node with the larger peer ID
 * waits twice as long.
 */
const TUNNEL_DELAY_MS = 300
/** Maximum time that tunnels are held back for a first dial that is queued or making progress. */
const FIRST_DIAL_WAIT_MS = 10_000
/**
 * The maximum backoff for tunnel attempts is this many times that for dials, because link updates
 * from other members trigger a retry anyway.
 */
const TUNNEL_BACKOFF_FACTOR = 3
/**
 * Overall timeout for opening a tunnel and its streams. Each step also has its own, shorter
 * timeout.
 */
const TUNNEL_STREAMS_TIMEOUT_MS = 8_000

/** What the dialler needs to know about its link. */
interface DialledLink {
  member(): Member
  needsDial(): boolean
  needsTunnel(): boolean
  /** Whether a direct session is up and is not due for renewal. */
  isDirect(): boolean
  createSession(connection: Connection): Session
}

interface DiallerOptions {
  readonly timers: LinkTimers
  /** True on the node with the smaller peer ID, which goes first so that duplicates are rare. */
  readonly goesFirst: boolean
  /** Extra delay before the first dial. */
  readonly waitMs: number
}

export class LinkDialler {
  readonly #components: LinkComponents
  readonly #link: DialledLink
  readonly #timers: LinkTimers
  readonly #dialDelayMs: number
  readonly #tunnelDelayMs: number
  /** When the first dial is due. */
  readonly #startMs: number
  /** Until then, a first dial that has not finished keeps tunnels from being tried early. */
  #headStartEndMs: number
  readonly #dialLoop: RetryLoop
  readonly #tunnelLoop: RetryLoop
  /** Addresses already tried in this round. */
  readonly #dialled = new Set<string>()
  #firstDial: 'queued' | 'unanswered' | 'answered' | 'over' = 'queued'
  #hasTriedAllAddresses = false
  /** The address whose latest dial was accepted, and is unfinished or has timed out. */
  #answeringAddress: string | undefined
  /** The state of the current dial's handshake. It is `bypassed` once a tunnel has failed. */
  #handshake: 'none' | 'running' | 'bypassed' = 'none'
  #isStopped = false

  constructor(components: LinkComponents, link: DialledLink, options: DiallerOptions) {
    const { timers, goesFirst, waitMs } = options
    this.#components = components
    this.#link = link
    this.#timers = timers
    this.#dialDelayMs = goesFirst ? 0 : timers.dialYieldMs
    this.#tunnelDelayMs = goesFirst ? TUNNEL_DELAY_MS : 2 * TUNNEL_DELAY_MS
    this.#startMs = components.clock.monotonicMs() + waitMs
    this.#headStartEndMs = this.#startMs + this.#tunnelDelayMs
    this.#dialLoop = new RetryLoop(components, timers, {
      isNeeded: () => link.needsDial(),
      attempt: async (failures) => {
        await this.#dialAddresses(failures)
        this.#firstDial = 'over'
      },
    })
    const backoffMaxMs = TUNNEL_BACKOFF_FACTOR * timers.backoffMaxMs
    this.#tunnelLoop = new RetryLoop(
      { ...components, clock: discountingStalls(components.clock), slots: components.tunnelSlots },
      { backoffMinMs: timers.backoffMinMs, backoffMaxMs },
      { isNeeded: () => link.needsTunnel(), attempt: () => this.#openTunnel() },
    )
    this.#dialLoop.schedule(waitMs + this.#dialDelayMs)
    this.#tunnelLoop.schedule(waitMs + this.#tunnelDelayMs)
  }

  /** Whether a dial to each of the member's addresses has failed since the last session. */
  get hasTriedAllAddresses(): boolean {
    return this.#hasTriedAllAddresses
  }

  /** Whether one of the member's addresses accepts connections, but is slow to continue. */
  get hasAnswered(): boolean {
    return this.#answeringAddress !== undefined
  }

  /** Whether the first dial is still queued or in progress. */
  get isStarting(): boolean {
    return this.#firstDial !== 'over'
  }

  /** Dials without yielding to the member, which has no reason to dial at the same time. */
  dialNow(): void {
    const endMs = this.#components.clock.monotonicMs() + this.#tunnelDelayMs
    this.#headStartEndMs = Math.min(this.#headStartEndMs, endMs)
    this.#dialLoop.schedule(0)
  }

  /** Dials soon regardless of backoff, because the network seems to be back. */
  retrySoon(): void {
    if (this.#isWaiting) return
    this.#dialLoop.nudge()
    this.retryTunnelSoon()
  }

  /** Tries a tunnel soon, because other members have new links. */
  retryTunnelSoon(): void {
    if (this.#isWaiting) return
    const headStartMs = this.#headStartEndMs - this.#components.clock.monotonicMs()
    if (this.isStarting && headStartMs > 0) this.#tunnelLoop.scheduleWithin(headStartMs)
    else this.#tunnelLoop.nudge()
  }

  onAddressesChanged(): void {
    const { addresses } = this.#link.member()
    this.#answeringAddress = addresses.find((address) => address === this.#answeringAddress)
    this.#dialled.clear()
    this.#dialLoop.schedule(this.#dialDelayMs)
  }

  /** Opens a session of the same kind to replace `session`. */
  renew({ via }: Session): void {
    const attempts = via === undefined ? this.#dialLoop : this.#tunnelLoop
    attempts.restart(this.#dialDelayMs)
  }

  onUp({ via }: Session): void {
    this.#firstDial = 'over'
    this.#hasTriedAllAddresses = false
    this.#answeringAddress = undefined
    this.#tunnelLoop.pause()
    if (via === undefined) this.#dialLoop.pause()
  }

  onClosed({ via, upSinceMs }: Session): void {
    const livedMs = this.#components.clock.monotonicMs() - upSinceMs
    const attempts = via === undefined ? this.#dialLoop : this.#tunnelLoop
    if (upSinceMs > 0 && livedMs >= STABLE_SESSION_MS) attempts.restart(this.#dialDelayMs)
    else attempts.failed()
    if (via === undefined) this.#tunnelLoop.scheduleWithin(this.#tunnelDelayMs)
  }

  stop(): void {
    this.#isStopped = true
    this.#dialLoop.stop()
    this.#tunnelLoop.stop()
  }

  get #isWaiting(): boolean {
    return this.#firstDial === 'queued' && this.#components.clock.monotonicMs() < this.#startMs
  }

  async #dialAddresses(failures: number): Promise<void> {
    const factor = 1 + Math.min(failures, DIAL_TIMEOUT_EXTENSIONS_MAX)
    // Reread the list each time, so that newly learnt addresses come first.
    const nextAddress = (): string | undefined =>
      this.#link.member().addresses.find((address) => !this.#dialled.has(address))
    for (let dials = 0; dials < DIALS_PER_ROUND; dials += 1) {
      const address = nextAddress()
      if (address === undefined) break
      this.#dialled.add(address)
      if (this.#isStopped || this.#link.isDirect()) return
      if (await this.#dial(address, factor * this.#timers.dialTimeoutMs)) {
        this.#dialled.clear()
        return
      }
    }
    if (nextAddress() !== undefined) return
    this.#dialled.clear()
    this.#hasTriedAllAddresses = true
  }

  async #dial(address: string, timeoutMs: number): Promise<boolean> {
    const clock = discountingStalls(this.#components.clock)
    const subject = `dial ${address}`
    using answer = deadline(clock, timeoutMs, subject)
    using step = deadline(clock, timeoutMs + this.#components.busyAllowanceMs(), subject)
    const extend = (): void => {
      answer[Symbol.dispose]()
      step.extend()
      this.#answeringAddress = address
      if (this.#handshake === 'none') this.#handshake = 'running'
      if (this.#firstDial !== 'over') this.#firstDial = 'answered'
    }
    if (this.#firstDial !== 'over') this.#firstDial = 'unanswered'
    const { peerId } = this.#link.member()
    const limit = { signal: AbortSignal.any([answer.signal, step.signal]), extend }
    const isConnected = await this.#connect(
      () => this.#components.dial(peerId, address, limit),
      address,
    )
    const isSlow = isConnected || step.signal.aborted
    if (!isSlow && this.#answeringAddress === address) this.#answeringAddress = undefined
    if (this.#handshake !== 'none') this.#tunnelLoop.nudge()
    this.#handshake = 'none'
    return isConnected
  }

  /**
   * Whether a dial is merely slow, which means that one end is busy. A tunnel would add to that.
   * The path may be at fault instead, so a large swarm tries one tunnel for each later handshake.
   */
  get #isDialSlow(): boolean {
    const { clock } = this.#components
    if (this.#handshake === 'bypassed' && this.#components.busyAllowanceMs() > 0) return true
    const isDialling = this.#firstDial === 'queued' || this.#firstDial === 'answered'
    return isDialling && clock.monotonicMs() - this.#startMs < FIRST_DIAL_WAIT_MS
  }

  async #openTunnel(): Promise<void> {
    const { clock } = this.#components
    if (this.#isDialSlow) return
    const connect = async (): Promise<Connection | undefined> => {
      try {
        return await this.#components.tunnel(this.#link.member().nodeId)
      } catch (error) {
        if (this.#handshake === 'running') this.#handshake = 'bypassed'
        throw error
      }
    }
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
      if (this.#isStopped) {
        connection.abort(new SwarmError('ABORTED', 'link: closed while dialling'))
        return false
      }
      session = this.#link.createSession(connection)
      const timeoutMs = helloTimeoutMs(this.#components)
      using hello = deadline(this.#components.clock, timeoutMs, `hello to ${how}`, signal)
      await session.openStreams(hello.signal)
      return session.status !== 'closed'
    } catch (error) {
      this.#components.log.debug({ how, err: error }, 'dial failed')
      session?.close('closed', `failed to open streams: ${errorText(error)}`)
      return false
    }
  }
}
