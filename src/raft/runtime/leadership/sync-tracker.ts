/**
 * Estimates whether this member is keeping up with a leader and, if not, when it last was. It uses
 * only the messages that arrive anyway, so it proves nothing: the estimate is for display, and
 * `reads/freshness.ts` provides the bound on which reads rely.
 */
import type { Index, Term } from '../../core/log/entry.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { ServerId } from '../interfaces.ts'
import { lastLedMs, type ContactSources } from './last-led.ts'

/**
 * A heartbeat does not reveal that entries are missing. A member that has had a leader for this
 * long, without an append that says otherwise, is assumed to have been up to date.
 */
export const UNCONFIRMED_MS = 10_000

export interface SyncStatus {
  /** Whether this member has a leader, and is not known to lack committed entries. */
  readonly isCurrent: boolean
  /** If it is not current, the time since it last was. Undefined if that was before it started. */
  readonly ageMs?: number | undefined
}

interface Components extends ContactSources {
  readonly core: Pick<RaftCore, 'term' | 'commitIndex'>
  readonly applier: { readonly appliedIndex: Index }
}

export class SyncTracker {
  readonly #components: Components
  #leader: ServerId | undefined
  /** The member is catching up until it has applied this index. */
  #awaitedIndex: Index = 0
  /** Monotonic time from which having a leader counts as being up to date. */
  #confirmedFromMs = Number.POSITIVE_INFINITY
  /** Monotonic time at which the member last stopped being current. */
  #lastCurrentMs: number | undefined

  constructor(components: Components) {
    this.#components = components
  }

  get status(): SyncStatus {
    if (this.#leader !== undefined && !this.#isCatchingUp) return { isCurrent: true }
    const lastMs = this.#lastCurrentMs
    const ageMs = lastMs === undefined ? undefined : this.#components.clock.monotonicMs() - lastMs
    return { isCurrent: false, ageMs }
  }

  onLeader(leader: ServerId | undefined): void {
    const { clock, members } = this.#components
    if (leader !== undefined) {
      const isSelf = leader === members.nameOf(members.self)
      const fromMs = isSelf ? Number.NEGATIVE_INFINITY : clock.monotonicMs() + UNCONFIRMED_MS
      this.#confirmedFromMs = Math.min(this.#confirmedFromMs, fromMs)
    } else if (this.#leader !== undefined) {
      this.#recordCurrent(lastLedMs(this.#components, this.#leader))
      this.#confirmedFromMs = Number.POSITIVE_INFINITY
      this.#awaitedIndex = 0
    }
    this.#leader = leader
  }

  /** Takes the leader's commit index from an append just handled, or an offered snapshot. */
  onLeaderCommit(term: Term, leaderIndex: Index): void {
    const { core, clock } = this.#components
    if (term < core.term) return
    if (leaderIndex <= core.commitIndex) {
      this.#confirmedFromMs = Number.NEGATIVE_INFINITY
      return
    }
    this.#recordCurrent(clock.monotonicMs())
    this.#awaitedIndex = leaderIndex
  }

  get #isCatchingUp(): boolean {
    return this.#components.applier.appliedIndex < this.#awaitedIndex
  }

  #recordCurrent(atMs: number): void {
    if (!this.#isCatchingUp && atMs >= this.#confirmedFromMs) this.#lastCurrentMs = atMs
  }
}
