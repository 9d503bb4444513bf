/**
 * Quorum calculations for majority and joint configurations.
 *
 * A joint configuration needs the agreement of both halves (Ongaro §4.3). An empty half agrees with
 * everything, so a plain configuration is a joint one with an empty outgoing half. Source:
 * etcd-io/raft `quorum/majority.go`, `quorum/joint.go`.
 */
import { at } from '../../base/assert.ts'
import type { Index, PeerId } from '../log/entry.ts'

type VoteResult = 'pending' | 'lost' | 'won'

/** Returns the index that a member has acknowledged, or `undefined` if it is unknown. */
type AckedIndex = (peer: PeerId) => Index | undefined

/** Returns the IDs as a new sorted array. */
export function sortedIds(peers: Iterable<PeerId>): PeerId[] {
  return [...peers].toSorted((a, b) => a - b)
}

/** A set of voters that decides by majority. Immutable. */
export class MajorityConfig {
  /** The voters, in ascending order. */
  readonly ids: readonly PeerId[]
  readonly #members: ReadonlySet<PeerId>

  constructor(ids: Iterable<PeerId> = []) {
    this.#members = new Set(ids)
    this.ids = sortedIds(this.#members)
  }

  get size(): number {
    return this.ids.length
  }

  has(peer: PeerId): boolean {
    return this.#members.has(peer)
  }

  /** The highest index that a majority acknowledged; infinite for the empty set. */
  committedIndex(acked: AckedIndex): Index {
    if (this.size === 0) return Number.POSITIVE_INFINITY
    const indexes = this.ids.map((id) => acked(id) ?? 0).toSorted((a, b) => a - b)
    return at(indexes, this.size - (Math.floor(this.size / 2) + 1))
  }

  /** Returns the result of an election given the votes so far. The empty set always wins. */
  voteResult(votes: ReadonlyMap<PeerId, boolean>): VoteResult {
    if (this.size === 0) return 'won'
    const quorum = Math.floor(this.size / 2) + 1
    let granted = 0
    let missing = 0
    for (const id of this.ids) {
      const vote = votes.get(id)
      if (vote === undefined) missing += 1
      else if (vote) granted += 1
    }
    if (granted >= quorum) return 'won'
    return granted + missing >= quorum ? 'pending' : 'lost'
  }
}

/** Two majorities that must both agree. Immutable. */
export class JointConfig {
  readonly incoming: MajorityConfig
  /** Empty unless a joint change is in progress. */
  readonly outgoing: MajorityConfig
  /** Members of either half, in ascending order. */
  readonly ids: readonly PeerId[]

  constructor(incoming = new MajorityConfig(), outgoing = new MajorityConfig()) {
    this.incoming = incoming
    this.outgoing = outgoing
    this.ids = outgoing.size === 0 ? incoming.ids : union(incoming.ids, outgoing.ids)
  }

  get isJoint(): boolean {
    return this.outgoing.size > 0
  }

  /** Whether a single voter forms a quorum. */
  get isSingleton(): boolean {
    return this.incoming.size === 1 && !this.isJoint
  }

  has(peer: PeerId): boolean {
    return this.incoming.has(peer) || this.outgoing.has(peer)
  }

  /** The highest index that both majorities acknowledged. */
  committedIndex(acked: AckedIndex): Index {
    return Math.min(this.incoming.committedIndex(acked), this.outgoing.committedIndex(acked))
  }

  /** An election is lost as soon as either half is lost, and won once both are won. */
  voteResult(votes: ReadonlyMap<PeerId, boolean>): VoteResult {
    const first = this.incoming.voteResult(votes)
    const second = this.outgoing.voteResult(votes)
    if (first === second) return first
    return first === 'lost' || second === 'lost' ? 'lost' : 'pending'
  }
}

function union(a: readonly PeerId[], b: readonly PeerId[]): PeerId[] {
  return sortedIds(new Set([...a, ...b]))
}
