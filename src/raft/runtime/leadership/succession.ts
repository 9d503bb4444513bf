/**
 * To whom a leader hands over when the caller names nobody: the voter that is reachable and
 * furthest.
 */
import { RaftError } from '../../base/errors.ts'
import type { Index } from '../../core/log/entry.ts'
import type { PeerContacts } from './peer-contacts.ts'
import type { Configuration, ServerId } from '../ports.ts'

/** What a leader knows of a member. */
export interface MemberProgress {
  /** Last index known to be durable there. */
  readonly match: Index
  /** Entries it lacks. */
  readonly behind: number
  /** Heard from within the last election timeout. */
  readonly recentActive: boolean
  readonly mode: 'probe' | 'replicate' | 'snapshot'
}

/** A member that leads, as far as its succession is concerned. */
export interface Leader {
  readonly id: ServerId
  readonly configuration: Configuration
  progressOf(id: ServerId): MemberProgress | undefined
}

/** What tells who cannot be reached, before an election timeout does. */
type Contacts = Pick<PeerContacts, 'isCutOff'>

/** Voters that could lead in place of `leader`. */
function heirs({ id: self, configuration }: Leader): readonly ServerId[] {
  return configuration.servers
    .filter(({ id, suffrage }) => suffrage === 'voter' && id !== self)
    .map(({ id }) => id)
}

/** Whether there is no use in a hand-over: no other voter can be reached. */
export function isLastOne(leader: Leader, contacts: Contacts): boolean {
  return heirs(leader).every((id) => contacts.isCutOff(id))
}

/** @throws FAILED_PRECONDITION when there is no other voter */
export function bestSuccessor(leader: Leader, contacts: Contacts): ServerId {
  const rankOf = (id: ServerId): number =>
    contacts.isCutOff(id) ? -1 : rank(leader.progressOf(id))
  const [best] = heirs(leader)
    .map((id) => ({ id, rank: rankOf(id) }))
    .toSorted((a, b) => b.rank - a.rank)
  if (best !== undefined) return best.id
  throw new RaftError('FAILED_PRECONDITION', 'raft: there is no other voter to lead')
}

/** Reachable members before others, then by how far they are. */
function rank(progress: MemberProgress | undefined): number {
  if (progress === undefined) return -1
  return progress.recentActive ? progress.match + 1 : 0
}
