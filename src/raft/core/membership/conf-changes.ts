/**
 * Validates proposed configuration changes on the leader, and applies committed ones. A change
 * takes effect when it is applied, not when it is appended. Source: etcd-io/raft `raft.go`
 * (`stepLeader` MsgProp, `applyConfChange`, `switchToConfig`).
 */
import { assert } from '../../base/assert.ts'
import { isRaftError } from '../../base/errors.ts'
import { ConfChanger, leavesJoint } from './conf-changer.ts'
import { decodeConfChange } from './conf-change-codec.ts'
import { isConfChange, NO_PEER, type ConfChange, type ConfState } from '../log/entry.ts'
import type { ProposedEntry } from '../message.ts'
import type { LeaderState, Raft } from '../raft.ts'
import { respondToConfirmedReads, serveEarlyReads } from '../reads/read-requests.ts'
import { broadcastAppend, maybeCommit, maybeSendEntries } from '../roles/replication.ts'

/** Placeholder in events for a change that could not be decoded. */
const NO_CHANGE: ConfChange = { transition: 'auto', changes: [] }

/**
 * Returns the proposals to append. A rejected configuration change becomes an empty entry, so that
 * the other proposals keep their indexes. Only one change may be pending: the next is rejected
 * until the previous one is applied.
 */
export function validateConfChanges(
  raft: Raft,
  leader: LeaderState,
  proposals: readonly ProposedEntry[],
): { readonly admitted: readonly ProposedEntry[]; readonly refused: boolean } {
  if (!proposals.some(({ type }) => isConfChange(type)))
    return { admitted: proposals, refused: false }
  let hasRejectedChange = false
  const accepted = proposals.map((proposal, position): ProposedEntry => {
    if (!isConfChange(proposal.type)) return proposal
    const change = tryDecode(proposal.data)
    const reason = change === undefined ? 'it is malformed' : rejectionReason(raft, leader, change)
    if (reason === undefined || (change && raft.options.disableConfChangeValidation)) {
      leader.pendingConfIndex = raft.log.lastIndex + position + 1
      return proposal
    }
    hasRejectedChange = true
    const conf = raft.tracker.confState()
    const entryType = proposal.type
    raft.emit({
      type: 'confChangeIgnored',
      entryType,
      change: change ?? NO_CHANGE,
      conf,
      reason,
    })
    return { type: 'normal', data: new Uint8Array() }
  })
  return { admitted: accepted, refused: hasRejectedChange }
}

/**
 * Decodes a change, or returns `undefined` if the data is malformed. A peer may send malformed
 * data, which must not enter the log.
 */
function tryDecode(data: Uint8Array): ConfChange | undefined {
  try {
    return decodeConfChange(data)
  } catch (error) {
    if (isRaftError(error, 'INVALID_ARGUMENT')) return undefined
    throw error
  }
}

function rejectionReason(raft: Raft, leader: LeaderState, change: ConfChange): string | undefined {
  const { isJoint } = raft.tracker.membership.voters
  const { applied } = raft.log
  if (leader.pendingConfIndex > applied)
    return `possible unapplied conf change at index ${leader.pendingConfIndex} (applied to ${applied})`
  if (isJoint && !leavesJoint(change)) return 'must transition out of joint config first'
  if (!isJoint && leavesJoint(change)) return 'not in joint state; refusing empty conf change'
  const result = new ConfChanger(raft.tracker, raft.log.lastIndex).change(change)
  return result.ok ? undefined : result.reason
}

/**
 * Applies a committed change and returns the configuration. The change is skipped while a snapshot
 * is pending, because it predates the snapshot's configuration, which is already in effect.
 */
export function applyConfChange(raft: Raft, change: ConfChange): ConfState {
  if (raft.log.unstable.snapshot !== undefined) return raft.tracker.confState()
  const result = new ConfChanger(raft.tracker, raft.log.lastIndex).change(change)
  assert(
    result.ok,
    `a committed configuration change is invalid${result.ok ? '' : `: ${result.reason}`}`,
  )
  raft.tracker = result.tracker
  const conf = raft.tracker.confState()
  raft.emit({ type: 'configurationChanged', conf })
  const { leader } = raft
  if (leader === undefined) return conf
  const selfProgress = raft.tracker.progress(raft.id)
  if (selfProgress === undefined || selfProgress.isLearner) {
    if (raft.options.stepDownOnRemoval) raft.becomeFollower(raft.term, NO_PEER)
    return conf
  }
  onNewConfiguration(raft, leader)
  return conf
}

/**
 * Commits entries and confirms reads again, because the new quorum may be smaller. Also probes new
 * members.
 */
function onNewConfiguration(raft: Raft, leader: LeaderState): void {
  if (maybeCommit(raft)) {
    serveEarlyReads(raft, leader)
    broadcastAppend(raft)
  } else {
    for (const [id, progress] of raft.tracker.entries()) {
      if (id !== raft.id) maybeSendEntries(raft, id, progress)
    }
  }
  respondToConfirmedReads(raft, leader)
  if (!raft.tracker.membership.voters.has(leader.transferee)) leader.transferee = NO_PEER
}
