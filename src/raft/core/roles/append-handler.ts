/**
 * The follower's side of replication: handles appends, heartbeats and snapshots from the leader.
 * Source: Raft §5.3, §7; follows the semantics of etcd-io/raft `raft.go` (`handleAppendEntries`,
 * `restore`).
 */
import { restoreTracker } from '../membership/conf-changer.ts'
import { NO_PEER, type Snapshot } from '../log/entry.ts'
import type { AppendRequest, HeartbeatRequest, SnapshotRequest } from '../message.ts'
import type { Raft } from '../raft.ts'
import { sendAcceptance } from './replication.ts'
import { Tracker } from '../membership/tracker.ts'

/** A message that only the leader of a term sends. */
type LeaderMessage = AppendRequest | HeartbeatRequest | SnapshotRequest

/** Handles a message from the leader of the current term. */
export function onLeaderMessage(raft: Raft, message: LeaderMessage): void {
  switch (message.type) {
    case 'app':
      onAppend(raft, message)
      break
    case 'heartbeat':
      raft.log.commitTo(message.commit)
      raft.send({
        type: 'heartbeatResp',
        ...raft.envelope(message.from),
        context: message.context,
      })
      break
    case 'snap':
      onSnapshot(raft, message)
      break
    default:
      message satisfies never
  }
}

function onAppend(raft: Raft, message: AppendRequest): void {
  const { from, index, logTerm, entries, commit } = message
  if (index < raft.log.committed) {
    sendAcceptance(raft, from, raft.log.committed)
    return
  }
  const matched = raft.log.maybeAppend({ index, term: logTerm }, entries, commit)
  if (matched !== undefined) {
    sendAcceptance(raft, from, matched)
    return
  }
  raft.emit({
    type: 'appendRefused',
    from,
    at: { index, term: logTerm },
    ownTerm: raft.log.termOrZero(index),
  })
  // The hint lets the leader back off one term per rejection, not one entry (see the bug family
  // `slow-back-off`).
  const hint = raft.log.findConflictByTerm(Math.min(index, raft.log.lastIndex), logTerm)
  raft.send({
    type: 'appResp',
    ...raft.envelope(from),
    index,
    reject: true,
    rejectHint: hint.index,
    logTerm: hint.term,
    commit: raft.log.committed,
  })
}

function onSnapshot(raft: Raft, message: SnapshotRequest): void {
  const { index, term } = message.snapshot.metadata
  const restored = restore(raft, message.snapshot)
  raft.emit({
    type: restored ? 'snapshotInstalled' : 'snapshotIgnored',
    snapshot: { index, term },
    commit: raft.log.committed,
  })
  sendAcceptance(raft, message.from, restored ? raft.log.lastIndex : raft.log.committed)
}

/**
 * Replaces the log and configuration with the snapshot. Returns false if the snapshot is not
 * needed: either it is behind the commit index, or the log already contains the snapshot's last
 * entry, in which case only the commit index advances. A log with a different term at that index is
 * discarded entirely (see the bug family `conflicting-log`).
 */
function restore(raft: Raft, snapshot: Snapshot): boolean {
  const { index, term, conf } = snapshot.metadata
  if (index <= raft.log.committed) return false
  if (raft.role !== 'follower') {
    raft.emit({ type: 'snapshotRefused', reason: 'role', conf })
    raft.becomeFollower(raft.term + 1, NO_PEER)
    return false
  }
  if (![...conf.voters, ...conf.learners, ...conf.votersOutgoing].includes(raft.id)) {
    raft.emit({ type: 'snapshotRefused', reason: 'notMember', conf })
    return false
  }
  if (raft.log.matches({ index, term })) {
    emitRestored(raft, 'snapshotFastForwarded', snapshot)
    raft.log.commitTo(index)
    return false
  }
  raft.log.restore(snapshot)
  raft.tracker = restoreTracker(new Tracker(raft.options), conf, raft.log.lastIndex)
  raft.emit({ type: 'configurationChanged', conf: raft.tracker.confState() })
  emitRestored(raft, 'snapshotRestored', snapshot)
  return true
}

function emitRestored(
  raft: Raft,
  type: 'snapshotRestored' | 'snapshotFastForwarded',
  { metadata: { index, term } }: Snapshot,
): void {
  raft.emit({
    type,
    snapshot: { index, term },
    commit: raft.log.committed,
    last: raft.log.last,
  })
}
