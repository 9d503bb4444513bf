/**
 * Uses echo requests to determine whether the overlay tunnel to one node works in both directions.
 *
 * ```
 *          large probe answered             no probe answered
 *   open ◄───────────────────── probing ─────────────────────► cut
 *    │                           ▲   ▲                          │
 *    └─ small probe unanswered ──┘   └── small probe answered ──┘
 * ```
 *
 * Only packets of the overlay's full MTU prove that a tunnel works, because some paths drop them
 * while passing small ones. Late replies count too, so that a slow link is not mistaken for a cut
 * one. The previous state holds until a reply arrives or the probes run out, and initially the
 * tunnel is assumed to work. The peer may still be setting up its end, so probes are repeated for a
 * while.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { ECHO_BYTES_MIN } from './echo-socket.ts'

/** Interval between probes while the tunnel's state is in doubt. */
export const TRY_MS = 400
/**
 * Number of unanswered attempts (ten seconds) after which the tunnel counts as cut. Switching paths
 * breaks masqueraded connections, so a briefly overloaded host must not trigger it. Large probes
 * are only sent on attempts 1, 2, 4, 8 and so on, because sending all of them would saturate a 4
 * kB/s link.
 */
export const TRIES = 25
/**
 * Number of final attempts that also send a small probe, to find out whether size is the problem.
 */
const SMALL_TRIES = 3
/**
 * Interval between checks of a working tunnel. Both ends probe, so there is one every ten seconds.
 */
export const OPEN_MS = 20_000
/** Interval between checks of a cut tunnel. It doubles while only small packets pass. */
export const CUT_MS = 10_000
export const CUT_MS_MAX = 320_000
/**
 * One in this many checks of a working tunnel uses a large packet, that is, one every ten minutes.
 */
const LARGE_EVERY = 30

/** The packet sizes that a tunnel lets through. */
export type Passing = 'all' | 'small' | 'none'

interface TrialComponents {
  readonly clock: Pick<Clock, 'after'>
  /** Sends an echo request of the given size. */
  readonly ask: (bytes: number) => void
  /** Called when `passing` changes. */
  readonly changed: () => void
  /** Returns the minimum interval between checks, for metered links. */
  readonly restMs: () => number
}

/** The state of one tunnel. */
export class TunnelTrial {
  readonly #components: TrialComponents
  /** Size of the overlay's largest packets. */
  #largeBytes = 0
  #passing: Passing
  /** The current probe size and the remaining attempts; undefined between checks. */
  #probing: { readonly size: 'small' | 'large'; left: number } | undefined
  #timer: Timer | undefined
  /** How many times the delay between probes of a cut tunnel has doubled. */
  #cutDoublings = 0
  /** Whether a small packet has passed since the path last changed. */
  #hasSmall = false
  #checks = 0

  constructor(components: TrialComponents, presumed: Passing = 'all') {
    this.#passing = presumed
    this.#components = components
  }

  /** The latest result, or the presumed state until there is one. */
  get passing(): Passing {
    return this.#passing
  }

  /** Starts probing immediately. Call it when the path has changed. */
  begin(largeBytes: number): void {
    this.#largeBytes = largeBytes
    this.#cutDoublings = 0
    this.#hasSmall = false
    this.#probe('large')
  }

  /** Adopts the peer's view that the tunnel is cut, until a probe is answered. */
  doubt(): void {
    if (this.#probing?.size === 'large') this.#set('none')
  }

  /** Stops probing and keeps the current result. */
  pause(): void {
    this.#timer?.cancel()
    this.#probing = undefined
  }

  /** Handles a reply of the given size. */
  onAnswer(bytes: number): void {
    if (bytes >= this.#largeBytes) {
      this.#cutDoublings = 0
      this.#set('all')
      this.#scheduleCheck(OPEN_MS)
      return
    }
    this.#hasSmall = true
    if (this.#probing?.size === 'large') return
    if (this.#passing !== 'all') this.#probe('large')
    else if (this.#probing !== undefined) this.#scheduleCheck(OPEN_MS)
  }

  #probe(size: 'small' | 'large'): void {
    // The periodic check of a cut tunnel sends a single packet.
    this.#probing = { size, left: size === 'small' && this.#passing !== 'all' ? 1 : TRIES }
    this.#sendAttempt()
  }

  #sendAttempt(): void {
    this.#timer?.cancel()
    const { ask, clock } = this.#components
    const probing = this.#probing
    if (probing === undefined) return
    if (probing.left === 0) {
      this.#onTimeout(probing.size)
      return
    }
    probing.left -= 1
    if (probing.size === 'large' && isPowerOfTwo(TRIES - probing.left)) ask(this.#largeBytes)
    if (probing.size === 'small' || probing.left < SMALL_TRIES) ask(ECHO_BYTES_MIN)
    this.#timer = clock.after(TRY_MS, () => this.#sendAttempt())
  }

  #onTimeout(size: 'small' | 'large'): void {
    if (size === 'small') this.#hasSmall = false
    this.#set(this.#hasSmall ? 'small' : 'none')
    this.#scheduleCheck(backoffMs(this.#cutDoublings, { minMs: CUT_MS, maxMs: CUT_MS_MAX }))
    if (this.#hasSmall) this.#cutDoublings += 1
  }

  #scheduleCheck(delayMs: number): void {
    this.#timer?.cancel()
    this.#probing = undefined
    const restMs = Math.max(delayMs, this.#components.restMs())
    this.#timer = this.#components.clock.after(restMs, () => this.#check())
  }

  #check(): void {
    this.#checks += 1
    const isLarge = this.#passing === 'all' && this.#checks % LARGE_EVERY === 0
    this.#probe(isLarge ? 'large' : 'small')
  }

  #set(passing: Passing): void {
    if (passing === this.#passing) return
    this.#passing = passing
    this.#components.changed()
  }
}

function isPowerOfTwo(count: number): boolean {
  return (count & (count - 1)) === 0
}
