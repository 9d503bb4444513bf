/**
 * Fast failover. When a leader's process exits, its connections close, so its followers need not
 * wait for the election timeout. Each follower forgets the leader and starts a pre-vote after a
 * short random delay. This is safe for two reasons. Members that still hear from the leader reject
 * the pre-vote, so it only succeeds if a quorum has lost contact with the leader. And a member with
 * no known leader is not bound by a lease.
 *
 * The attempts continue at doubling intervals until the election timeout takes over. They are
 * skipped rather than cancelled while a leader is known, because a rival may still depose it.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import type { CoreEvent } from '../../core/core-event.ts'
import { compareLogs } from '../../core/log/entry.ts'
import type { Message } from '../../core/message.ts'

/** Delay before the first attempt, to give the other followers time to notice. */
const FIRST_DELAY_MS = 5
/** Maximum jitter added to each delay, so that the followers do not campaign in lockstep. */
const JITTER_MS = 10
/** Fraction of the slowest link's delay allowance that is added to the maximum jitter. */
const LINK_DELAY_FRACTION = 0.25
/** Resolution of the jitter. */
const JITTER_STEPS_PER_MS = 100
/** Delay before the second attempt. */
const RETRY_DELAY_MS = 50
/** Time left for a candidate to win, which takes a round trip and a write on a slow disk. */
const ELECTION_MS = 250
/** Attempts before falling back to the normal election timeout. */
const ATTEMPTS_MAX = 6
/** How long after an unexplained loss of the leader a pre-vote confirms that it has exited. */
const SUSPICION_MS = 250

interface FailoverHooks {
  /** Reports whether no leader is known. False if this node is the leader. */
  readonly isLeaderless: () => boolean
  readonly isVoter: () => boolean
  readonly forgetLeader: () => void
  readonly campaign: () => void
  /** Returns the slowest link's extra delay. */
  readonly lateMs: () => number
}

/** Campaigns shortly after the leader's connection closes. */
export class Failover {
  readonly #components: { readonly clock: Clock; readonly random: Random }
  readonly #hooks: FailoverHooks
  /** Defined while a failover is in progress. */
  #timer: Timer | undefined
  #attempts = 0
  /** Whether this member has voted, for itself or another, since its last attempt. */
  #hasVoted = false
  #suspectsUntilMs = Number.NEGATIVE_INFINITY

  constructor(
    components: { readonly clock: Clock; readonly random: Random },
    hooks: FailoverHooks,
  ) {
    this.#components = components
    this.#hooks = hooks
  }

  /**
   * Handles the loss of a follower's link to the leader. Unless the leader closed it, a relay may
   * be at fault, so the failover only starts if another member loses the leader at the same time.
   */
  onLeaderLost(reason: 'closed' | 'timeout'): void {
    if (reason === 'closed') this.#start()
    else this.#suspectsUntilMs = this.#components.clock.monotonicMs() + SUSPICION_MS
  }

  /** Must be called before the core receives the message. */
  onMessage({ type }: Message): void {
    if (type === 'app' || type === 'heartbeat') this.#suspectsUntilMs = Number.NEGATIVE_INFINITY
    if (type !== 'preVote' || this.#hooks.isLeaderless()) return
    if (this.#components.clock.monotonicMs() < this.#suspectsUntilMs) this.#start()
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /**
   * Postpones the next attempt while a candidate can win, because it would depose that candidate.
   * Brings it forward if a member with a shorter log campaigns, because that member has lost the
   * leader too, and may need this one to take over.
   */
  onEvent(event: CoreEvent): void {
    if (this.#timer === undefined) return
    if (isVoteCast(event)) {
      this.#hasVoted = true
      this.#arm(Math.max(ELECTION_MS + this.#hooks.lateMs(), this.#retryDelayMs))
    }
    if (event.type !== 'voteAnswered' || this.#hasVoted) return
    if (event.decision === 'granted') this.#arm(this.#retryDelayMs)
    else if (event.decision === 'refused' && compareLogs(event.candidateLast, event.last) < 0)
      this.#arm(0)
  }

  #start(): void {
    this.#hooks.forgetLeader()
    this.#attempts = 0
    this.#hasVoted = false
    if (this.#hooks.isVoter()) this.#arm(FIRST_DELAY_MS)
  }

  get #retryDelayMs(): number {
    return RETRY_DELAY_MS * 2 ** Math.max(0, this.#attempts - 1)
  }

  #arm(delayMs: number): void {
    this.stop()
    const { clock, random } = this.#components
    const maxJitterMs = Math.round(JITTER_MS + LINK_DELAY_FRACTION * this.#hooks.lateMs())
    const jitterMs = random.integer(maxJitterMs * JITTER_STEPS_PER_MS) / JITTER_STEPS_PER_MS
    this.#timer = clock.after(delayMs + jitterMs, () => this.#attempt())
  }

  #attempt(): void {
    this.#timer = undefined
    this.#hasVoted = false
    this.#attempts += 1
    if (this.#attempts < ATTEMPTS_MAX) this.#arm(this.#retryDelayMs)
    if (this.#hooks.isLeaderless()) this.#hooks.campaign()
  }
}

function isVoteCast(event: CoreEvent): boolean {
  if (event.type === 'roleChanged') return event.role === 'candidate'
  return event.type === 'voteAnswered' && event.kind === 'vote' && event.decision === 'granted'
}
