/**
 * Reads that bypass the log: the leader records its commit index, confirms that it is still the
 * leader, and then responds (Ongaro §6.4).
 *
 * Leadership is confirmed by a round of heartbeats. Round numbers increase and are never reused, so
 * a late response to an earlier round cannot confirm a later one (see etcd-io/etcd#20418 and the
 * bug family `reused-read-id`). A response to one round also confirms all earlier rounds, because
 * the member heard from this leader, in this term, after the reads of those rounds arrived.
 *
 * With leases, a confirmed round also lets the leader serve reads locally for a while, measured
 * from when the round was sent, because voters reject other candidates for an election timeout
 * after hearing from the leader. A leadership transfer overrides that rule, so the first TimeoutNow
 * disables leases for the rest of the term (see the bug family `long-lease`). Source: etcd-io/raft
 * `read_only.go`.
 */
import type { Index, PeerId } from '../log/entry.ts'
import type { JointConfig } from '../membership/quorum.ts'

/** A read waiting for leadership to be confirmed. */
export interface PendingRead {
  /** The requester, which may be this member. */
  readonly from: PeerId
  /** The requester's ID for the read. */
  readonly context: number
}

/** A read whose index is confirmed. */
interface ConfirmedRead extends PendingRead {
  readonly index: Index
}

/** The state of a leader's heartbeat rounds, from which the runtime measures its lease. */
export interface LeaseRounds {
  /** The latest round sent. */
  readonly openedRound: number
  /** The latest round acknowledged by a quorum. */
  readonly confirmedRound: number
}

/** Maximum unconfirmed reads. On overflow the oldest is dropped, and its requester retries. */
export const MAX_WAITING_READS = 16_384

/**
 * Maximum number of rounds tracked for the lease. Dropping the oldest only delays the renewal of
 * the lease.
 */
const MAX_OPEN_ROUNDS = 1024

interface WaitingRead extends ConfirmedRead {
  readonly round: number
}

/** Heartbeat rounds and the reads that they confirm. Exists only while leading. */
export class LeaderReads implements LeaseRounds {
  #round = 0
  #confirmed = 0
  readonly #acknowledged = new Map<PeerId, number>()
  /** Sorted by round. */
  #waiting: WaitingRead[] = []
  /** The tick at which each unconfirmed round was sent, sorted by round. */
  #sentAt: { readonly round: number; readonly tick: number }[] = []
  #leaseStart = Number.NEGATIVE_INFINITY
  #leaseForfeited = false

  get openedRound(): number {
    return this.#round
  }

  get confirmedRound(): number {
    return this.#confirmed
  }

  /** Whether leases are disabled for the rest of the term. */
  get leaseForfeited(): boolean {
    return this.#leaseForfeited
  }

  /** Opens a round that will be sent at `tick` and returns its number. */
  openRound(tick: number): number {
    this.#round += 1
    this.#sentAt.push({ round: this.#round, tick })
    if (this.#sentAt.length > MAX_OPEN_ROUNDS) this.#sentAt.shift()
    return this.#round
  }

  /** Queues `read` at commit index `index` until the latest round is confirmed. */
  add(read: PendingRead, index: Index): void {
    this.#waiting.push({ ...read, index, round: this.#round })
    if (this.#waiting.length > MAX_WAITING_READS) this.#waiting.shift()
  }

  /** The latest round that a read is waiting for, or 0 if no read is waiting. */
  get pendingRound(): number {
    return this.#waiting.at(-1)?.round ?? 0
  }

  /** Records that `peer` responded to `round`. */
  acknowledge(peer: PeerId, round: number): void {
    if (round > (this.#acknowledged.get(peer) ?? 0)) this.#acknowledged.set(peer, round)
  }

  /** Removes and returns the reads confirmed by a quorum of `voters`. `self` always counts. */
  confirm(voters: JointConfig, self: PeerId): readonly ConfirmedRead[] {
    const quorum = voters.committedIndex((id) =>
      id === self ? this.#round : this.#acknowledged.get(id),
    )
    const confirmed = Math.min(quorum, this.#round)
    if (confirmed <= this.#confirmed) return []
    this.#confirmed = confirmed
    const sent = this.#sentAt.findLast(({ round }) => round <= confirmed)
    if (sent !== undefined) this.#leaseStart = sent.tick
    this.#sentAt = this.#sentAt.filter(({ round }) => round > confirmed)
    const done = this.#waiting.filter(({ round }) => round <= confirmed)
    this.#waiting = this.#waiting.filter(({ round }) => round > confirmed)
    return done
  }

  /** Whether a lease of `leaseTicks` holds at `tick`. */
  holdsLease(tick: number, leaseTicks: number): boolean {
    return !this.#leaseForfeited && tick - this.#leaseStart < leaseTicks
  }

  /**
   * Disables leases, because another member was told to campaign and its campaign overrides the
   * lease.
   */
  forfeitLease(): void {
    this.#leaseForfeited = true
  }
}
