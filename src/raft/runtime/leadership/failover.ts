/**
 * Fast failover. When a leader's process exits, its connections close, so its followers need not
 * wait for the election timeout. Each follower forgets the leader and starts a pre-vote after a
 * short random delay. This is safe for two reasons. Members that still hear from the leader reject
 * the pre-vote, so it only succeeds if a quorum has lost contact with the leader. And a member with
 * no known leader is not bound by a lease.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'

/** Delay before the first attempt, to give the other followers time to notice. */
const FIRST_DELAY_MS = 5
/** Maximum jitter added to each delay, so that one follower campaigns first and wins. */
const JITTER_MS = 60
/** Fraction of the slowest link's delay allowance that is added to the maximum jitter. */
const LINK_DELAY_FRACTION = 0.25
/** Resolution of the jitter. */
const JITTER_STEPS_PER_MS = 100
/** Delay before retrying after a split vote or a missing quorum. */
const RETRY_DELAY_MS = 80
/** Attempts before falling back to the normal election timeout. */
const ATTEMPTS_MAX = 4

interface FailoverHooks {
  /** Reports whether no leader is known. False if this node is the leader. */
  readonly isLeaderless: () => boolean
  readonly campaign: () => void
  /**
   * Returns the slowest link's extra delay. The jitter grows with this delay, because overlapping
   * vote requests split the vote.
   */
  readonly lateMs: () => number
}

/** Campaigns shortly after the leader's connection closes. */
export class Failover {
  readonly #components: { readonly clock: Clock; readonly random: Random }
  readonly #hooks: FailoverHooks
  #timer: Timer | undefined

  constructor(
    components: { readonly clock: Clock; readonly random: Random },
    hooks: FailoverHooks,
  ) {
    this.#components = components
    this.#hooks = hooks
  }

  /** Starts failing over. The caller must already have forgotten the leader. */
  start(): void {
    this.#arm(FIRST_DELAY_MS, ATTEMPTS_MAX)
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #arm(delayMs: number, attempts: number): void {
    this.stop()
    if (attempts === 0) return
    const { clock, random } = this.#components
    const maxJitterMs = Math.round(JITTER_MS + LINK_DELAY_FRACTION * this.#hooks.lateMs())
    const jitterMs = random.integer(maxJitterMs * JITTER_STEPS_PER_MS) / JITTER_STEPS_PER_MS
    this.#timer = clock.after(delayMs + jitterMs, () => {
      this.#timer = undefined
      if (!this.#hooks.isLeaderless()) return
      this.#hooks.campaign()
      this.#arm(RETRY_DELAY_MS, attempts - 1)
    })
  }
}
