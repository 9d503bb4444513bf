/**
 * Tracks a proven upper bound on the age of the local state, for bounded reads.
 *
 * If a read index requested at time `t` returns `i`, then every write acknowledged before `t` has
 * an index of at most `i`, because the leader confirms its leadership with a quorum after receiving
 * the request (Ongaro §6.4). A state that has applied `i` is therefore at most `now - t` old,
 * however long the response took.
 *
 * - Both times come from this member's monotonic clock, and `t` is read before the request is sent.
 *   Nothing is assumed about other clocks, delays or leases.
 * - Recent contact with a leader proves nothing: the message may have been delayed, the leader may
 *   have been deposed, and a heartbeat's commit index is capped at what its receiver is known to
 *   have.
 * - Limitation: if the monotonic clock runs slow or stops while the machine sleeps, the state is
 *   older than reported by that amount.
 *
 * While bounded reads are being made, read indexes are renewed in the background (`needsRenewal`)
 * so that the reads can be served locally. A member with no bounded reads sends no requests.
 */
import type { Clock } from '../../base/clock.ts'
import type { Index } from '../../core/log/entry.ts'

/** Maximum read indexes waiting to be applied. Further ones are ignored until there is space. */
const UNAPPLIED_MAX = 64
/** A new read index is requested once the state's age exceeds this fraction of the bound. */
const RENEWAL_FRACTION = 0.5
/** How long background renewal continues after the last bounded read. */
export const BOUNDED_READS_IDLE_MS = 10_000

interface ReadIndexResult {
  readonly requestedAtMs: number
  readonly index: Index
}

export class Freshness {
  readonly #clock: Clock
  /**
   * Read indexes that have not been applied yet. A result is dropped if a later request returned
   * the same or a lower index.
   */
  #unapplied: ReadIndexResult[] = []
  /** Every write acknowledged before this time has been applied locally. */
  #freshAsOfMs = Number.NEGATIVE_INFINITY
  #demand = { boundMs: 0, untilMs: Number.NEGATIVE_INFINITY }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records that a request made at `requestedAtMs` returned `index`. */
  record(requestedAtMs: number, index: Index): void {
    const isRedundant = this.#unapplied.some(
      (other) => other.requestedAtMs >= requestedAtMs && other.index <= index,
    )
    if (isRedundant) return
    this.#unapplied = this.#unapplied.filter(
      (other) => other.requestedAtMs > requestedAtMs || other.index < index,
    )
    if (this.#unapplied.length < UNAPPLIED_MAX) this.#unapplied.push({ requestedAtMs, index })
  }

  /** Returns the maximum age of a state that has applied `appliedIndex`. May be infinite. */
  ageMs(appliedIndex: Index): number {
    const isApplied = ({ index }: ReadIndexResult): boolean => index <= appliedIndex
    for (const result of this.#unapplied) {
      if (isApplied(result)) this.#freshAsOfMs = Math.max(this.#freshAsOfMs, result.requestedAtMs)
    }
    this.#unapplied = this.#unapplied.filter((result) => !isApplied(result))
    return this.#clock.monotonicMs() - this.#freshAsOfMs
  }

  /** Records a read with this staleness bound. */
  requireBound(boundMs: number): void {
    const nowMs = this.#clock.monotonicMs()
    const tightestBoundMs = this.hasRecentReads ? Math.min(boundMs, this.#demand.boundMs) : boundMs
    this.#demand = { boundMs: tightestBoundMs, untilMs: nowMs + BOUNDED_READS_IDLE_MS }
  }

  /** Whether there was a bounded read recently. */
  get hasRecentReads(): boolean {
    return this.#clock.monotonicMs() < this.#demand.untilMs
  }

  /** Reports whether a new read index should be requested now. */
  needsRenewal(appliedIndex: Index): boolean {
    if (!this.hasRecentReads) return false
    return this.ageMs(appliedIndex) > this.#demand.boundMs * RENEWAL_FRACTION
  }
}
