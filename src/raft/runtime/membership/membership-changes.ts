/**
 * Validates the caller's membership changes and converts them for the core. A single change is
 * applied directly. Several at once, such as swapping voters, use joint consensus, which the leader
 * leaves automatically (Ongaro §4.3; etcd `confchange`).
 */
import { RaftError } from '../../base/errors.ts'
import type { ConfChange, ConfChangeSingle, Index, PeerId } from '../../core/log/entry.ts'
import { memberNumber } from './member-numbers.ts'
import { encodeContext, type Membership, type NamedAddress } from './membership.ts'
import type { CallOptions } from '../log/pending-calls.ts'
import type { ServerId } from '../interfaces.ts'

/** A change to a single member. */
export type MembershipChange =
  /** Adds a voter, promotes a learner, or updates a voter's address. */
  | { readonly type: 'addVoter'; readonly id: ServerId; readonly address: string }
  /** Adds a learner or updates its address. */
  | { readonly type: 'addLearner'; readonly id: ServerId; readonly address: string }
  | { readonly type: 'demoteVoter'; readonly id: ServerId }
  | { readonly type: 'removeServer'; readonly id: ServerId }

/** Options for calls that change the membership. */
export interface MembershipOptions extends CallOptions {
  /**
   * Makes the change only if `configuration.index` still has this value, so that concurrent
   * operators cannot silently undo each other's changes.
   */
  readonly prevIndex?: Index | undefined
}

/** @throws FAILED_PRECONDITION when the configuration has changed since `prevIndex` */
export function assertUnchanged(index: Index, { prevIndex }: MembershipOptions): void {
  if (prevIndex === undefined || prevIndex === index) return
  const message = `membership: the configuration index is ${index}, not ${prevIndex}`
  throw new RaftError('FAILED_PRECONDITION', message)
}

/**
 * Validates `changes` and converts them to a `ConfChange`.
 * @throws INVALID_ARGUMENT, NOT_FOUND, or FAILED_PRECONDITION if no voter would remain
 */
export function toConfChange(
  membership: Membership,
  changes: readonly MembershipChange[],
): ConfChange {
  checkIds(membership, changes)
  const singleChanges = changes.map(toSingleChange)
  checkVotersRemain(membership, singleChanges)
  const named = changes.filter((change): change is MembershipChange & NamedAddress => {
    return change.type === 'addVoter' || change.type === 'addLearner'
  })
  const context = encodeContext(named.map(({ id, address }) => ({ id, address })))
  return { transition: 'auto', changes: singleChanges, context }
}

function toSingleChange(change: MembershipChange): ConfChangeSingle {
  const peer = memberNumber(change.id)
  switch (change.type) {
    case 'addVoter':
      return { type: 'addVoter', peer }
    case 'addLearner':
    case 'demoteVoter':
      return { type: 'addLearner', peer }
    case 'removeServer':
      return { type: 'remove', peer }
    default:
      return change satisfies never
  }
}

function checkIds(membership: Membership, changes: readonly MembershipChange[]): void {
  if (changes.length === 0) throw new RaftError('INVALID_ARGUMENT', 'membership: nothing to change')
  const numbers = new Set(changes.map(({ id }) => memberNumber(id)))
  if (numbers.size !== changes.length) {
    throw new RaftError('INVALID_ARGUMENT', 'membership: a server is listed twice')
  }
  for (const { type, id } of changes) {
    if (type === 'addVoter' || type === 'addLearner') membership.assertDistinct(id)
    else if (!membership.has(id)) {
      throw new RaftError('NOT_FOUND', `server ${id} is not a member`)
    }
    if (type === 'addLearner' && membership.suffrageOf(id) === 'voter') {
      throw new RaftError('FAILED_PRECONDITION', `server ${id} is a voter; demote it instead`)
    }
  }
}

function checkVotersRemain(
  membership: Membership,
  singleChanges: readonly ConfChangeSingle[],
): void {
  const voters = new Set<PeerId>(membership.conf.voters)
  for (const { type, peer } of singleChanges) {
    if (type === 'addVoter') voters.add(peer)
    else voters.delete(peer)
  }
  if (voters.size === 0) {
    throw new RaftError('FAILED_PRECONDITION', 'membership: cannot remove or demote the last voter')
  }
}
