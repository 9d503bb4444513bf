/**
 * Whether the overlay's tunnel gets through to one node, both ways: found out by echo requests.
 *
 * ```
 *        large ones answered                 none answered
 *  open ◄──────────────────── asking ──────────────────────► cut
 *   │                           ▲ ▲                           │
 *   └─ seldom a small one: none ┘ └─ seldom a small one: answered
 * ```
 *
 * Only packets as large as the overlay's count as proof: some paths swallow them and let small ones
 * pass. An answer that comes late counts, too, so that a slow link is not taken for a cut one. What
 * was known holds until there is an answer or none; at first the tunnel is trusted. A node may have
 * to make its end first, so requests are repeated for a while.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { ECHO_BYTES_MIN } from './echo-socket.ts'

/** Milliseconds between requests while it is in doubt. */
export const TRY_MS = 400
/**
 * Requests without an answer after which the tunnel counts as cut: ten seconds. Another way ends
 * connections that are masqueraded, so a host that is busy for a moment must not change it. Of
 * large ones only the first, second, fourth, eighth … are sent: all would fill a line of 4 kB/s.
 */
export const TRIES = 25
/** Of the last of these requests small ones go along: they say whether it is the size. */
const SMALL_TRIES = 3
/** Milliseconds between looks at a tunnel that works: each end asks, which makes one in ten. */
export const OPEN_MS = 20_000
/** Milliseconds between looks at one that is cut; doubled while only small packets pass. */
export const CUT_MS = 10_000
export const CUT_MS_MAX = 320_000
/** One look of so many at a tunnel that works is by a large packet: each ten minutes. */
const LARGE_EVERY = 30

/** What a tunnel lets through. */
export type Passing = 'all' | 'small' | 'none'

/** What a trial needs. */
interface TrialParts {
  readonly clock: Pick<Clock, 'after'>
  /** Sends a request of so many bytes. */
  readonly ask: (bytes: number) => void
  /** `passing` has another value. */
  readonly changed: () => void
  /** Least time between two looks, where each costs something. */
  readonly restMs: () => number
}

/** The state of one tunnel. */
export class TunnelTrial {
  readonly #parts: TrialParts
  /** Size of the overlay's largest packets. */
  #largeBytes = 0
  #passing: Passing
  /** What is asked now, and how many requests are left; undefined between looks. */
  #asking: { readonly size: 'small' | 'large'; left: number } | undefined
  #timer: Timer | undefined
  /** How many times the delay between probes of a cut tunnel has doubled. */
  #cutDoublings = 0
  /** Whether a small packet passed since the last change of the way. */
  #hasSmall = false
  #looks = 0

  constructor(parts: TrialParts, presumed: Passing = 'all') {
    this.#passing = presumed
    this.#parts = parts
  }

  /** What was found out last; until then what was presumed. */
  get passing(): Passing {
    return this.#passing
  }

  /** Something of the way has changed: finds out at once. */
  begin(largeBytes: number): void {
    this.#largeBytes = largeBytes
    this.#cutDoublings = 0
    this.#hasSmall = false
    this.#ask('large')
  }

  /** The other node takes it for cut: so does this one, until a request is answered. */
  doubt(): void {
    if (this.#asking?.size === 'large') this.#set('none')
  }

  /** Finds out nothing more, and leaves it at what is known. */
  pause(): void {
    this.#timer?.cancel()
    this.#asking = undefined
  }

  /** An answer has come, of so many bytes. */
  onAnswer(bytes: number): void {
    if (bytes >= this.#largeBytes) {
      this.#cutDoublings = 0
      this.#set('all')
      this.#rest(OPEN_MS)
      return
    }
    this.#hasSmall = true
    if (this.#asking?.size === 'large') return
    if (this.#passing !== 'all') this.#ask('large')
    else if (this.#asking !== undefined) this.#rest(OPEN_MS)
  }

  #ask(size: 'small' | 'large'): void {
    // Seldom looks at a cut tunnel are one packet each.
    this.#asking = { size, left: size === 'small' && this.#passing !== 'all' ? 1 : TRIES }
    this.#try()
  }

  #try(): void {
    this.#timer?.cancel()
    const { ask, clock } = this.#parts
    const asking = this.#asking
    if (asking === undefined) return
    if (asking.left === 0) {
      this.#onSilence(asking.size)
      return
    }
    asking.left -= 1
    if (asking.size === 'large' && isPowerOfTwo(TRIES - asking.left)) ask(this.#largeBytes)
    if (asking.size === 'small' || asking.left < SMALL_TRIES) ask(ECHO_BYTES_MIN)
    this.#timer = clock.after(TRY_MS, () => this.#try())
  }

  #onSilence(size: 'small' | 'large'): void {
    if (size === 'small') this.#hasSmall = false
    this.#set(this.#hasSmall ? 'small' : 'none')
    this.#rest(backoffMs(this.#cutDoublings, { minMs: CUT_MS, maxMs: CUT_MS_MAX }))
    if (this.#hasSmall) this.#cutDoublings += 1
  }

  #rest(delayMs: number): void {
    this.#timer?.cancel()
    this.#asking = undefined
    const restMs = Math.max(delayMs, this.#parts.restMs())
    this.#timer = this.#parts.clock.after(restMs, () => this.#look())
  }

  #look(): void {
    this.#looks += 1
    const isLarge = this.#passing === 'all' && this.#looks % LARGE_EVERY === 0
    this.#ask(isLarge ? 'large' : 'small')
  }

  #set(passing: Passing): void {
    if (passing === this.#passing) return
    this.#passing = passing
    this.#parts.changed()
  }
}

function isPowerOfTwo(count: number): boolean {
  return (count & (count - 1)) === 0
}
