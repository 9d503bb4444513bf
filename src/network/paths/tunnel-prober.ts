/**
 * Uses echo requests to determine whether the overlay tunnel to one node works in both directions.
 *
 * ```
 *          large probe answered             no probe answered
 *   open ◄───────────────────── probing ─────────────────────► blocked
 *    │                           ▲   ▲                          │
 *    └─ small probe unanswered ──┘   └── small probe answered ──┘
 * ```
 *
 * Only packets of the overlay's full MTU prove that a tunnel works, because some paths drop large
 * packets while delivering small ones. Late replies count too, so that a slow link is not mistaken
 * for a blocked one. The previous state holds until a reply arrives or all attempts have failed.
 * Initially the tunnel is assumed to work. The peer may still be setting up its end, so probes are
 * repeated for a while.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { ECHO_BYTES_MIN } from './echo-socket.ts'

/** Interval between probes while the tunnel's state is in doubt. */
export const PROBE_INTERVAL_MS = 400
/**
 * Number of unanswered attempts (ten seconds) after which the tunnel counts as blocked. Switching
 * paths breaks masqueraded connections, so a briefly overloaded host must not trigger a switch.
 * Large probes are only sent on attempts 1, 2, 4, 8 and so on, because sending one on every attempt
 * would saturate a 4 kB/s link.
 */
export const PROBE_ATTEMPTS = 25
/**
 * Number of final attempts that also send a small probe, to find out whether size is the problem.
 */
const SMALL_PROBE_ATTEMPTS = 3
/**
 * Interval between checks of a working tunnel. Both ends probe, so the tunnel is checked every ten
 * seconds on average.
 */
export const OPEN_CHECK_MS = 20_000
/** The interval grows with the number of tunnels, so that probing costs no more than with eight. */
const OPEN_CHECK_PER_TUNNEL_MS = OPEN_CHECK_MS / 8
/** Those checks are spread over the interval in batches, because each wake-up costs CPU time. */
const BATCH_INTERVAL_MS = 5_000
/** Multiples of the golden ratio spread consecutive peers, such as a site, evenly over batches. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2
/**
 * Number of unanswered attempts after which a node that has only just started would have replied.
 */
const DOUBT_ATTEMPTS = 10
/** Interval between checks of a blocked tunnel. It doubles while only small packets pass. */
export const BLOCKED_CHECK_MS = 10_000
export const BLOCKED_CHECK_MS_MAX = 320_000
/** One in this many checks of a working tunnel uses a large packet. */
const CHECKS_PER_LARGE_PROBE = 30

/** The packet sizes that a tunnel lets through. */
export type TunnelReachability = 'all' | 'small' | 'none'

interface ProberComponents {
  readonly clock: Pick<Clock, 'after' | 'monotonicMs'>
  /** Sends an echo request of the given size. */
  readonly sendProbe: (bytes: number) => void
  /** Called when `reachability` changes. */
  readonly changed: () => void
  /** Called when a tunnel that was thought to work has not replied for a few seconds. */
  readonly onDoubt?: () => void
  /** Called with true when replies are overdue, and with false when the tunnel has answered. */
  readonly onSilence?: (isSilent: boolean) => void
  /** Returns the number of tunnels that this node probes. */
  readonly tunnelCount: () => number
  /** Any integer. It determines the batch in which this tunnel is checked. */
  readonly position: number
  /** Returns the minimum interval between checks, for metered links. */
  readonly minIntervalMs: () => number
}

/** The state of one tunnel. */
export class TunnelProber {
  readonly #components: ProberComponents
  /** Size of the overlay's largest packets. */
  #largeBytes = 0
  #reachability: TunnelReachability
  /** The current probe size and the remaining attempts; undefined between checks. */
  #probing: { readonly size: 'small' | 'large'; remaining: number } | undefined
  #timer: Timer | undefined
  /** How many times the delay between probes of a blocked tunnel has doubled. */
  #backoffSteps = 0
  /** Whether a small probe has been answered since the path last changed. */
  #hasSmallReply = false
  #hasWorked = false
  #checkCount = 0

  constructor(components: ProberComponents, presumed: TunnelReachability = 'all') {
    this.#reachability = presumed
    this.#components = components
  }

  /** The latest result, or the presumed state until there is one. */
  get reachability(): TunnelReachability {
    return this.#reachability
  }

  /** Starts probing immediately. Call it when the path has changed. */
  begin(largeBytes: number): void {
    this.#largeBytes = largeBytes
    this.#backoffSteps = 0
    this.#hasSmallReply = false
    this.#probe('large')
  }

  /** Adopts the peer's view that the tunnel is blocked, until a probe is answered. */
  assumeBlocked(): void {
    if (this.#probing?.size === 'large') this.#setReachability('none')
  }

  /** Checks a working tunnel ahead of time, unless that is already happening. */
  checkNow(): void {
    if (this.#probing === undefined && this.#reachability === 'all') this.#probe('small')
  }

  /** Stops probing and keeps the current result. */
  pause(): void {
    this.#timer?.cancel()
    this.#probing = undefined
  }

  /** Handles a reply of the given size. */
  onReply(bytes: number): void {
    if (bytes >= this.#largeBytes) {
      this.#backoffSteps = 0
      this.#setReachability('all')
      this.#scheduleOpenCheck()
      return
    }
    const isFirstReply = !this.#hasSmallReply
    this.#hasSmallReply = true
    if (this.#probing?.size === 'large') {
      // The peer may have come up only after the last large probe.
      if (isFirstReply) this.#components.sendProbe(this.#largeBytes)
      return
    }
    if (this.#reachability !== 'all') this.#probe('large')
    else if (this.#probing !== undefined) this.#scheduleOpenCheck()
  }

  #probe(size: 'small' | 'large'): void {
    // The periodic check of a blocked tunnel sends a single packet.
    this.#probing = {
      size,
      remaining: size === 'small' && this.#reachability !== 'all' ? 1 : PROBE_ATTEMPTS,
    }
    this.#sendAttempt()
  }

  #sendAttempt(): void {
    this.#timer?.cancel()
    const { sendProbe, clock } = this.#components
    const probing = this.#probing
    if (probing === undefined) return
    if (probing.remaining === 0) {
      this.#onTimeout(probing.size)
      return
    }
    const unanswered = PROBE_ATTEMPTS - probing.remaining
    if (this.#reachability === 'all') this.#reportUnanswered(unanswered)
    probing.remaining -= 1
    if (probing.size === 'large' && isPowerOfTwo(PROBE_ATTEMPTS - probing.remaining))
      sendProbe(this.#largeBytes)
    // Small probes fill the gaps between the large ones, so that a peer is noticed once it is up.
    const isWaiting = unanswered > 0 && !this.#hasSmallReply
    if (probing.size === 'small' || isWaiting || probing.remaining < SMALL_PROBE_ATTEMPTS)
      sendProbe(ECHO_BYTES_MIN)
    this.#timer = clock.after(PROBE_INTERVAL_MS, () => this.#sendAttempt())
  }

  #reportUnanswered(count: number): void {
    if (count === (this.#hasWorked ? DOUBT_ATTEMPTS : 1)) this.#components.onSilence?.(true)
    if (count === DOUBT_ATTEMPTS) this.#components.onDoubt?.()
  }

  #onTimeout(size: 'small' | 'large'): void {
    if (size === 'small') this.#hasSmallReply = false
    this.#setReachability(this.#hasSmallReply ? 'small' : 'none')
    this.#scheduleCheck(
      backoffMs(this.#backoffSteps, { minMs: BLOCKED_CHECK_MS, maxMs: BLOCKED_CHECK_MS_MAX }),
    )
    if (this.#hasSmallReply) this.#backoffSteps += 1
  }

  #scheduleOpenCheck(): void {
    this.#hasWorked = true
    this.#components.onSilence?.(false)
    const { clock, position, tunnelCount } = this.#components
    const batches = Math.ceil((OPEN_CHECK_PER_TUNNEL_MS * tunnelCount()) / BATCH_INTERVAL_MS)
    const intervalMs = batches * BATCH_INTERVAL_MS
    if (intervalMs <= OPEN_CHECK_MS) return this.#scheduleCheck(OPEN_CHECK_MS)
    const batch = Math.floor(((position * GOLDEN_RATIO) % 1) * batches)
    const sinceBatchMs = (clock.monotonicMs() + batch * BATCH_INTERVAL_MS) % intervalMs
    const untilBatchMs = intervalMs - sinceBatchMs
    // A timer may fire slightly early, and must not be followed by another for the same batch.
    this.#scheduleCheck(untilBatchMs + (untilBatchMs < BATCH_INTERVAL_MS ? intervalMs : 0))
  }

  #scheduleCheck(delayMs: number): void {
    this.#timer?.cancel()
    this.#probing = undefined
    const intervalMs = Math.max(delayMs, this.#components.minIntervalMs())
    this.#timer = this.#components.clock.after(intervalMs, () => this.#check())
  }

  #check(): void {
    this.#checkCount += 1
    const isLarge = this.#reachability === 'all' && this.#checkCount % CHECKS_PER_LARGE_PROBE === 0
    this.#probe(isLarge ? 'large' : 'small')
  }

  #setReachability(reachability: TunnelReachability): void {
    if (reachability === this.#reachability) return
    this.#reachability = reachability
    this.#components.changed()
  }
}

function isPowerOfTwo(count: number): boolean {
  return (count & (count - 1)) === 0
}
