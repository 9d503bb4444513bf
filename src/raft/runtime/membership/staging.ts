/**
 * Stages new voters. A voter that lacks the log reduces availability, because it raises the quorum
 * but cannot contribute until it has caught up. A staged server therefore joins as a learner and
 * catches up in rounds, each of which replicates everything that the leader had when the round
 * began. The server is promoted once a round takes at most an election timeout, since the remaining
 * gap is then small.
 *
 *   not a member ─► learner ─► round ─► … ─► round within an election timeout ─► voter
 *                                 └─► no progress, timeout, leadership lost: stays a learner
 *
 * Source: Ongaro §4.2.1; LogCabin's staging; etcd, which does not promote a lagging learner.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { RaftError, isRaftError } from '../../base/errors.ts'
import type { Index, Term } from '../../core/log/entry.ts'
import type { Role } from '../../core/ready.ts'
import type { MembershipChange, MembershipOptions } from './membership-changes.ts'
import type { Observation, StagingPhase } from '../observability/observations.ts'
import {
  CAUGHT_UP_ENTRIES,
  CATCH_UP_STALL_TIMEOUTS,
  STAGING_TIMEOUT_MS,
  type ResolvedRaftOptions,
} from '../options.ts'
import type { CallOptions } from '../log/pending-calls.ts'
import type { Configuration, ServerId } from '../interfaces.ts'
import type { MemberProgress } from '../leadership/succession.ts'

/** Options for `Raft.addVoter`. */
export interface AddVoterOptions extends MembershipOptions {
  /**
   * Adds the server as a learner and promotes it once it has caught up. `observe` reports the
   * progress.
   */
  readonly staging?: boolean
  /** Adds the voter even if it is unreachable or far behind. It still counts towards the quorum. */
  readonly force?: boolean
}

/** The subset of `Raft` that staging uses. */
interface StagingMember {
  readonly role: Role
  readonly term: Term
  readonly lastIndex: Index
  readonly configuration: Configuration
  progressOf(id: ServerId): MemberProgress | undefined
  lastContactMs(id: ServerId): number | undefined
  /** Resolves once the changes have taken effect. Throws like `Raft.changeMembership`. */
  changeMembership(
    changes: readonly MembershipChange[],
    options?: MembershipOptions,
  ): Promise<Index>
}

interface StagingComponents {
  readonly raft: StagingMember
  readonly clock: Clock
  readonly options: () => ResolvedRaftOptions
  /** Reports whether another membership change is in progress. */
  readonly isChangePending: () => boolean
  readonly emit: (observation: Observation) => void
  /** Aborts when the member stops. */
  readonly stopped: AbortSignal
}

/** A server that is being staged. */
interface Candidate {
  readonly id: ServerId
  readonly address: string
  /** The leader's term. Staging is abandoned when this term ends. */
  readonly term: Term
  readonly endMs: number
  readonly signal: AbortSignal
  rounds: number
  /** The last known match index. `sinceMs` is when it last advanced. */
  match: Index
  sinceMs: number
}

/** Tracks the servers that this leader is staging. */
export class Staging {
  readonly #components: StagingComponents
  readonly #candidates = new Set<ServerId>()

  constructor(components: StagingComponents) {
    this.#components = components
  }

  /**
   * Promotes `id` to voter once it has caught up, and returns the index of the promotion.
   * @throws FAILED_PRECONDITION if it is already being staged, NOT_FOUND if it is removed
   * @throws NOT_LEADER, TIMED_OUT, ABORTED
   */
  async run(id: ServerId, address: string, options: CallOptions): Promise<Index> {
    if (this.#candidates.has(id)) {
      throw new RaftError('FAILED_PRECONDITION', `server ${id} is already being staged`)
    }
    const candidate = this.#begin(id, address, options)
    this.#candidates.add(id)
    this.#emit(candidate, 'started')
    try {
      const index = await this.#stage(candidate)
      this.#emit(candidate, 'promoted')
      return index
    } catch (error) {
      if (isRaftError(error)) this.#emit(candidate, 'abandoned', error)
      throw error
    } finally {
      this.#candidates.delete(id)
    }
  }

  /** Reports whether `id` was heard from within an election timeout and is nearly up to date. */
  isCaughtUp(id: ServerId): boolean {
    const { raft } = this.#components
    const progress = raft.progressOf(id)
    if (progress === undefined || progress.mode === 'snapshot' || !this.#hasRecentContact(id))
      return false
    return progress.behind <= CAUGHT_UP_ENTRIES
  }

  #begin(id: ServerId, address: string, options: CallOptions): Candidate {
    const { clock, raft, stopped } = this.#components
    const nowMs = clock.monotonicMs()
    const { signal, timeoutMs = STAGING_TIMEOUT_MS } = options
    return {
      id,
      address,
      term: raft.term,
      endMs: nowMs + timeoutMs,
      signal: signal === undefined ? stopped : AbortSignal.any([signal, stopped]),
      rounds: 0,
      match: 0,
      sinceMs: nowMs,
    }
  }

  async #stage(candidate: Candidate): Promise<Index> {
    const { raft, clock } = this.#components
    const { id } = candidate
    if (!this.#isMember(id)) {
      await this.#waitForPendingChange(candidate)
      await this.#proposeChange(candidate, 'addLearner')
    }
    for (;;) {
      // Wait for any pending change before timing the round. A fast round that is followed by a
      // long wait does not show that the server is still caught up.
      await this.#waitForPendingChange(candidate)
      const startMs = clock.monotonicMs()
      await this.#waitForCatchUp(candidate, raft.lastIndex)
      candidate.rounds += 1
      this.#emit(candidate, 'caughtUpRound')
      if (this.#components.isChangePending()) continue
      if (clock.monotonicMs() - startMs <= this.#electionTimeoutMs) break
    }
    return this.#proposeChange(candidate, 'addVoter')
  }

  #isMember(id: ServerId): boolean {
    return this.#components.raft.configuration.servers.some((server) => server.id === id)
  }

  /** Waits until no other membership change is pending. */
  async #waitForPendingChange(candidate: Candidate): Promise<void> {
    while (this.#components.isChangePending()) await this.#waitOneTick(candidate)
  }

  #proposeChange(candidate: Candidate, type: 'addLearner' | 'addVoter'): Promise<Index> {
    this.#assertCanContinue(candidate)
    const { id, address } = candidate
    const { signal, endMs } = candidate
    const timeoutMs = endMs - this.#components.clock.monotonicMs()
    return this.#components.raft.changeMembership([{ type, id, address }], { signal, timeoutMs })
  }

  /** Runs one round: waits until the candidate has all entries up to `target`. */
  async #waitForCatchUp(candidate: Candidate, target: Index): Promise<void> {
    for (;;) {
      if (!this.#isMember(candidate.id)) throw removedError(candidate)
      const progress = this.#components.raft.progressOf(candidate.id)
      const match = progress?.match ?? 0
      if (match >= target && this.#hasRecentContact(candidate.id)) return
      if (match > candidate.match || progress?.mode === 'snapshot') {
        candidate.match = match
        candidate.sinceMs = this.#components.clock.monotonicMs()
      }
      await this.#waitOneTick(candidate)
    }
  }

  async #waitOneTick(candidate: Candidate): Promise<void> {
    this.#assertCanContinue(candidate)
    const { tickMs } = this.#components.options()
    try {
      await delay(this.#components.clock, tickMs, candidate.signal)
    } catch (error) {
      throw abortedError(candidate, error)
    }
  }

  #assertCanContinue(candidate: Candidate): void {
    const { raft, clock } = this.#components
    const { id, term, endMs, sinceMs, signal } = candidate
    if (signal.aborted) throw abortedError(candidate, signal.reason)
    if (raft.role !== 'leader' || raft.term !== term) {
      throw new RaftError('NOT_LEADER', `server ${id}: leadership was lost during staging`)
    }
    const nowMs = clock.monotonicMs()
    if (nowMs >= endMs) throw new RaftError('TIMED_OUT', `server ${id} did not catch up in time`)
    if (nowMs - sinceMs >= CATCH_UP_STALL_TIMEOUTS * this.#electionTimeoutMs) {
      throw new RaftError('TIMED_OUT', `server ${id} is not making progress; it remains a learner`)
    }
  }

  #hasRecentContact(id: ServerId): boolean {
    const lastMs = this.#components.raft.lastContactMs(id)
    return (
      lastMs !== undefined &&
      this.#components.clock.monotonicMs() - lastMs <= this.#electionTimeoutMs
    )
  }

  get #electionTimeoutMs(): number {
    const { tickMs, electionTicks } = this.#components.options()
    return tickMs * electionTicks
  }

  #emit({ id, rounds }: Candidate, phase: StagingPhase, error?: RaftError): void {
    const behind = this.#components.raft.progressOf(id)?.behind
    const base = { type: 'staging', id, phase, rounds, behind } as const
    this.#components.emit(error === undefined ? base : { ...base, error })
  }
}

/** Builds the error for adding a lagging voter without `staging` or `force`. */
export function notCaughtUpError(id: ServerId): RaftError {
  const message =
    `server ${id} is unreachable or far behind, so adding it could cost the cluster its ` +
    'quorum; use staging or force'
  return new RaftError('FAILED_PRECONDITION', message)
}

/**
 * Builds the error for a server that was removed during staging, which must not be re-added as a
 * voter.
 */
function removedError({ id }: Candidate): RaftError {
  return new RaftError('NOT_FOUND', `server ${id} was removed during staging`)
}

function abortedError({ id }: Candidate, reason: unknown): RaftError {
  if (isRaftError(reason)) return reason
  return new RaftError('ABORTED', `server ${id}: staging was aborted`, { cause: reason })
}
