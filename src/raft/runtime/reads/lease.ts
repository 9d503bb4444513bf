/**
 * A leader's lease, measured in real time. A member that responds to a round of heartbeats votes
 * for no one else for an election timeout after receiving the heartbeat. So once a quorum
 * acknowledges a round, no other leader can exist until almost an election timeout after that round
 * was *sent*. Until then, this leader may serve reads locally.
 *
 * - The lease is checked against the monotonic clock at the time of the read, so a leader that was
 *   suspended finds it expired regardless of its tick count (sofa-jraft 25, 34).
 * - A round's timestamp is never later than the moment it was sent.
 * - The lease is two ticks shorter than the election timeout, because each side may be partway
 *   through a tick, and is shortened further to allow for clock drift.
 * - A leadership transfer ends the lease for the rest of the term, because voters ignore leases
 *   when the transfer's target campaigns (the core then exposes no rounds). A configuration change
 *   suspends the lease until the new voters confirm a round.
 *
 * Limitation: if the monotonic clock stops while the machine sleeps (a suspended laptop, a paused
 * virtual machine), a lease lasts too long. Do not use leases on such machines. Source: Ongaro
 * §6.4.1; etcd-io/raft `ReadOnlyLeaseBased`.
 */
import type { Clock } from '../../base/clock.ts'
import type { Term } from '../../core/log/entry.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { LeaseRounds } from '../../core/reads/reads.ts'
import type { ResolvedRaftOptions } from '../options.ts'

/** Ticks that may be partly over already: one on the leader and one on the follower. */
const PARTIAL_TICKS = 2
/** Fraction of the lease given up to allow for clock drift. */
const DRIFT_FRACTION = 0.1
/** Maximum unconfirmed rounds. Dropping the oldest only delays the start of the lease. */
const ROUNDS_MAX = 64

interface SentRound {
  readonly round: number
  /** A monotonic time no later than when the round was sent. */
  readonly atMs: number
}

/** Timestamps heartbeat rounds and decides whether the lease is valid. */
class Lease {
  #term: Term = 0
  /** The timestamped rounds, sorted by round number. */
  #sent: SentRound[] = []

  /** Records that all new rounds up to `rounds.openedRound` were sent at or after `atMs`. */
  record(term: Term, rounds: LeaseRounds, atMs: number): void {
    this.#resetIfNewTerm(term)
    const round = rounds.openedRound
    if (round <= (this.#sent.at(-1)?.round ?? 0)) return
    this.#sent.push({ round, atMs })
    this.#prune(rounds.confirmedRound)
  }

  /** Discards all rounds, because confirmations by the previous voters no longer count. */
  forget(): void {
    this.#sent = []
  }

  /** Whether a lease of `durationMs` holds at `nowMs`. */
  isHeld(
    term: Term,
    rounds: LeaseRounds,
    { nowMs, durationMs }: { readonly nowMs: number; readonly durationMs: number },
  ): boolean {
    this.#resetIfNewTerm(term)
    const start = this.#sent.findLast(({ round }) => round <= rounds.confirmedRound)
    return start !== undefined && nowMs - start.atMs < durationMs
  }

  #resetIfNewTerm(term: Term): void {
    if (term === this.#term) return
    this.#term = term
    this.#sent = []
  }

  /** Discards the rounds before the latest confirmed round, which are no longer needed. */
  #prune(confirmed: number): void {
    const newest = this.#sent.findLastIndex(({ round }) => round <= confirmed)
    if (newest > 0) this.#sent.splice(0, newest)
    if (this.#sent.length > ROUNDS_MAX) this.#sent.shift()
  }
}

interface LeaseComponents {
  readonly clock: Clock
  readonly core: Pick<RaftCore, 'term' | 'leaseRounds'>
}

type LeaseOptions = Pick<ResolvedRaftOptions, 'leaseReads' | 'tickMs' | 'electionTicks'>

/** The lease of a member while it leads. */
export class LeaderLease {
  readonly #components: LeaseComponents
  readonly #lease = new Lease()

  constructor(components: LeaseComponents) {
    this.#components = components
  }

  /**
   * Timestamps the heartbeat round sent by a tick that began at `startMs`. `openedRound` is the
   * latest round from before the tick. That earlier round gets no timestamp, because a read may
   * have sent it long ago, before the process was suspended.
   */
  onTick(
    { leaseReads }: LeaseOptions,
    {
      startMs,
      openedRound,
    }: { readonly startMs: number; readonly openedRound: number | undefined },
  ): void {
    if (!leaseReads) return
    const { term, leaseRounds } = this.#components.core
    if (leaseRounds === undefined || openedRound === undefined) return
    if (leaseRounds.openedRound > openedRound) this.#lease.record(term, leaseRounds, startMs)
  }

  /** Invalidates the lease after the voters have changed. */
  forget(): void {
    this.#lease.forget()
  }

  /** Reports whether the lease is valid now. A sole voter's lease is always valid. */
  isHeld({ leaseReads, tickMs, electionTicks }: LeaseOptions, isOnlyVoter: boolean): boolean {
    const { term, leaseRounds } = this.#components.core
    if (!leaseReads || leaseRounds === undefined) return false
    if (isOnlyVoter) return true
    const nowMs = this.#components.clock.monotonicMs()
    const durationMs = leaseDurationMs(tickMs, electionTicks)
    return this.#lease.isHeld(term, leaseRounds, { nowMs, durationMs })
  }
}

/** Returns how long a lease lasts after its round was sent. */
function leaseDurationMs(tickMs: number, electionTicks: number): number {
  return Math.max(0, electionTicks - PARTIAL_TICKS) * tickMs * (1 - DRIFT_FRACTION)
}
