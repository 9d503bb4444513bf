/** Picks the default target of a leadership transfer: the most up-to-date reachable voter. */
import { RaftError } from '../../base/errors.ts'
import type { Index } from '../../core/log/entry.ts'
import type { PeerContacts } from './peer-contacts.ts'
import type { Configuration, ServerId } from '../interfaces.ts'

/** The leader's view of a member's replication progress. */
export interface MemberProgress {
  /** Last index known to be durable on the member. */
  readonly match: Index
  /** Number of entries that the member is missing. */
  readonly behind: number
  /** Whether the member was heard from within the last election timeout. */
  readonly recentActive: boolean
  readonly mode: 'probe' | 'replicate' | 'snapshot'
}

/** The subset of `Raft` needed to choose a successor. */
export interface Leader {
  readonly id: ServerId
  readonly configuration: Configuration
  progressOf(id: ServerId): MemberProgress | undefined
}

/** Identifies unreachable peers sooner than an election timeout would. */
type Contacts = Pick<PeerContacts, 'isDisconnected'>

/** Returns the voters other than the leader. */
function otherVoters({ id: self, configuration }: Leader): readonly ServerId[] {
  return configuration.servers
    .filter(({ id, suffrage }) => suffrage === 'voter' && id !== self)
    .map(({ id }) => id)
}

/** Reports whether a transfer is pointless because no other voter is reachable. */
export function hasNoReachableSuccessor(leader: Leader, contacts: Contacts): boolean {
  return otherVoters(leader).every((id) => contacts.isDisconnected(id))
}

/** @throws FAILED_PRECONDITION when there is no other voter */
export function bestSuccessor(leader: Leader, contacts: Contacts): ServerId {
  const rankOf = (id: ServerId): number =>
    contacts.isDisconnected(id) ? -1 : rank(leader.progressOf(id))
  const [best] = otherVoters(leader)
    .map((id) => ({ id, rank: rankOf(id) }))
    .toSorted((a, b) => b.rank - a.rank)
  if (best !== undefined) return best.id
  throw new RaftError('FAILED_PRECONDITION', 'raft: there is no other voter to take over')
}

/** Ranks active members above inactive ones, and then by match index. */
function rank(progress: MemberProgress | undefined): number {
  if (progress === undefined) return -1
  return progress.recentActive ? progress.match + 1 : 0
}
