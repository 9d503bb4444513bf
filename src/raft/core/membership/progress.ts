/**
 * A leader's view of one member: what it has, what to send next, and whether sending is paused.
 *
 *            rejected, unreachable
 *          +-----------------------+
 *          v                       |
 *        probe --- accepted --> replicate
 *          |  ^                    |
 *   log    |  | snapshot done      | log compacted
 * compacted|  | or failed          |
 *          v  |                    |
 *        snapshot <----------------+
 *
 * Invariants: match < next. In `probe`, at most one message with entries is in flight. In
 * `snapshot`, nothing is sent and next = pendingSnapshot + 1. Follows the semantics of etcd-io/raft
 * `tracker/progress.go`.
 */
import type { Index } from '../log/entry.ts'
import type { Inflights } from './inflights.ts'
import type { ProgressMode, ProgressStatus } from '../status.ts'

/** Replication progress of one member. Owned by the leader's tracker. */
export class Progress {
  /** Last index known to be durable on the member. */
  match: Index = 0
  /** Next index to send. */
  next: Index
  mode: ProgressMode = 'probe'
  /** Index of the snapshot in flight; 0 unless `mode` is `snapshot`. */
  pendingSnapshot: Index = 0
  /** Whether the member was heard from recently enough to count as alive. */
  recentActive = false
  /** Ticks since the member was last heard from, updated at each quorum check. */
  silentTicks = 0
  /** Ticks since the last regular heartbeat to the member. */
  ticksSinceHeartbeat = 0
  /** Whether sending is paused until an append or heartbeat response arrives. */
  flowPaused = false
  isLearner: boolean
  readonly inflights: Inflights
  /**
   * Highest commit index sent to the member. It is lowered when the message that carried it was
   * probably lost.
   */
  #sentCommit: Index = 0

  constructor(next: Index, inflights: Inflights, isLearner: boolean) {
    this.next = next
    this.inflights = inflights
    this.isLearner = isLearner
  }

  /** Records that a message arrived from the member. */
  markActive(): void {
    this.recentActive = true
    this.silentTicks = 0
  }

  becomeProbe(): void {
    const installed = this.mode === 'snapshot' ? this.pendingSnapshot : 0
    this.#enter('probe')
    this.next = Math.max(this.match, installed) + 1
    this.#lowerSentCommit()
  }

  becomeReplicate(): void {
    this.#enter('replicate')
    this.next = this.match + 1
  }

  becomeSnapshot(index: Index): void {
    this.#enter('snapshot')
    this.pendingSnapshot = index
    this.next = index + 1
    this.#sentCommit = index
  }

  get isPaused(): boolean {
    return this.mode === 'snapshot' || this.flowPaused
  }

  /** Records an append of `count` entries totalling `bytes`. Not valid in `snapshot` mode. */
  sentEntries(count: number, bytes: number): void {
    if (this.mode === 'probe') {
      this.flowPaused ||= count > 0
      return
    }
    if (count > 0) {
      this.next += count
      this.inflights.add(this.next - 1, bytes)
    }
    this.flowPaused = this.inflights.full
  }

  sentCommit(index: Index): void {
    this.#sentCommit = index
  }

  /**
   * Reports whether sending `index` would advance the member's commit index further than the
   * messages already in flight.
   */
  canBumpCommit(index: Index): boolean {
    return index > this.#sentCommit && this.#sentCommit < this.next - 1
  }

  /** Records that the member has all entries up to `index`. Returns false if already known. */
  maybeUpdate(index: Index): boolean {
    if (index <= this.match) return false
    this.match = index
    this.next = Math.max(this.next, index + 1)
    this.flowPaused = false
    return true
  }

  /**
   * Backs off after the member rejected an append. `rejected` is the index that preceded the
   * append's entries, and `hint` is the index at which the member suggests retrying. Returns false
   * if the rejection is stale: `rejected` is already known to match, or is not the index being
   * probed.
   */
  maybeDecrease(rejected: Index, hint: Index): boolean {
    if (this.mode === 'replicate') {
      if (rejected <= this.match) return false
      this.next = this.match + 1
    } else {
      if (this.next - 1 !== rejected) return false
      this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1)
      this.flowPaused = false
    }
    this.#lowerSentCommit()
    return true
  }

  clone(): Progress {
    const copy = new Progress(this.next, this.inflights.clone(), this.isLearner)
    copy.match = this.match
    copy.mode = this.mode
    copy.pendingSnapshot = this.pendingSnapshot
    copy.recentActive = this.recentActive
    copy.silentTicks = this.silentTicks
    copy.ticksSinceHeartbeat = this.ticksSinceHeartbeat
    copy.flowPaused = this.flowPaused
    copy.#sentCommit = this.#sentCommit
    return copy
  }

  status(): ProgressStatus {
    return {
      mode: this.mode,
      match: this.match,
      next: this.next,
      pendingSnapshot: this.pendingSnapshot,
      recentActive: this.recentActive,
      paused: this.isPaused,
      isLearner: this.isLearner,
      inflight: this.inflights.count,
      inflightFull: this.inflights.full,
    }
  }

  #enter(mode: ProgressMode): void {
    this.flowPaused = false
    this.pendingSnapshot = 0
    this.mode = mode
    this.inflights.reset()
  }

  #lowerSentCommit(): void {
    this.#sentCommit = Math.min(this.#sentCommit, this.next - 1)
  }
}
