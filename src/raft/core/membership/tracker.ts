/**
 * Tracks the current configuration and each member's progress. Exactly the members of the
 * configuration have a progress entry. Source: etcd-io/raft `tracker/tracker.go`.
 */
import type { ConfState, Index, PeerId } from '../log/entry.ts'
import { Inflights } from './inflights.ts'
import { Progress } from './progress.ts'
import { sortedIds, JointConfig } from './quorum.ts'

/** The voters and learners. Immutable. */
interface Membership {
  readonly voters: JointConfig
  readonly learners: ReadonlySet<PeerId>
  /** Voters of the outgoing half that become learners when the joint configuration is left. */
  readonly learnersNext: ReadonlySet<PeerId>
  readonly autoLeave: boolean
}

const EMPTY_MEMBERSHIP: Membership = {
  voters: new JointConfig(),
  learners: new Set(),
  learnersNext: new Set(),
  autoLeave: false,
}

/** Limits on the in-flight appends to one follower. */
interface WindowLimits {
  readonly maxInflightMessages: number
  readonly maxInflightBytes: number
}

/** A membership with the progress of each member. */
export class Tracker {
  readonly limits: WindowLimits
  readonly membership: Membership
  readonly #progress: ReadonlyMap<PeerId, Progress>
  readonly #entries: readonly (readonly [PeerId, Progress])[]

  constructor(
    limits: WindowLimits,
    membership = EMPTY_MEMBERSHIP,
    progress: ReadonlyMap<PeerId, Progress> = new Map(),
  ) {
    this.limits = limits
    this.membership = membership
    this.#progress = progress
    this.#entries = [...progress].toSorted(([a], [b]) => a - b)
  }

  progress(peer: PeerId): Progress | undefined {
    return this.#progress.get(peer)
  }

  /** Returns members and their progress in ID order, which is the order messages are sent in. */
  entries(): readonly (readonly [PeerId, Progress])[] {
    return this.#entries
  }

  newProgress(next: Index, isLearner: boolean): Progress {
    const { maxInflightMessages, maxInflightBytes } = this.limits
    return new Progress(next, new Inflights(maxInflightMessages, maxInflightBytes), isLearner)
  }

  /** Returns a tracker with the same members and reset progress, for a new term or role. */
  withFreshProgress(self: PeerId, lastIndex: Index): Tracker {
    const fresh = new Map<PeerId, Progress>()
    for (const [id, old] of this.#progress) {
      const progress = this.newProgress(lastIndex + 1, old.isLearner)
      if (id === self) progress.match = lastIndex
      fresh.set(id, progress)
    }
    return new Tracker(this.limits, this.membership, fresh)
  }

  /** Returns the highest index that is durable on a quorum. */
  committedIndex(): Index {
    return this.membership.voters.committedIndex((id) => this.#progress.get(id)?.match)
  }

  /**
   * Whether `peer` is one of the voters with the most entries that form a quorum with `leader`.
   * Ties go to the lower ID. In a joint configuration, every voter is.
   */
  isInFastestQuorum(peer: PeerId, leader: PeerId): boolean {
    const { incoming, outgoing } = this.membership.voters
    if (outgoing.size > 0) return incoming.has(peer) || outgoing.has(peer)
    if (!incoming.has(peer)) return false
    const match = this.#progress.get(peer)?.match ?? 0
    let ahead = 0
    for (const id of incoming.ids) {
      const other = this.#progress.get(id)?.match ?? 0
      if (id === leader || other > match || (other === match && id < peer)) ahead += 1
    }
    return ahead <= Math.floor(incoming.size / 2)
  }

  /** Whether a quorum was heard from since the last check. */
  quorumActive(): boolean {
    const votes = new Map<PeerId, boolean>()
    for (const [id, progress] of this.#progress) {
      if (!progress.isLearner) votes.set(id, progress.recentActive)
    }
    return this.membership.voters.voteResult(votes) === 'won'
  }

  confState(): ConfState {
    const { voters, learners, learnersNext, autoLeave } = this.membership
    return {
      voters: voters.incoming.ids,
      votersOutgoing: voters.outgoing.ids,
      learners: sortedIds(learners),
      learnersNext: sortedIds(learnersNext),
      autoLeave,
    }
  }
}
