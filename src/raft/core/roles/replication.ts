/**
 * The leader's side of replication: what to send to each member, and when to commit. Source: Raft
 * §5.3, §5.4.2; follows the semantics of etcd-io/raft `raft.go` (`maybeSendAppend`, `appendEntry`).
 */
import { assert } from '../../base/assert.ts'
import type { Entry, Index, PeerId } from '../log/entry.ts'
import type { ProposedEntry } from '../message.ts'
import type { Progress } from '../membership/progress.ts'
import type { LeaderState, Raft } from '../raft.ts'
import { totalBytes } from '../log/raft-log.ts'

/** Up to this many learners get each proposal before it is committed. */
export const EAGER_LEARNERS_MAX = 5

/** Returns the payload size, which counts against the in-flight and uncommitted limits. */
export function dataBytes(entries: readonly ProposedEntry[]): number {
  return totalBytes(entries as readonly Entry[], (entry) => entry.data.length)
}

/**
 * Appends proposals to the leader's log. The leader sends itself an acknowledgement once they are
 * durable. Returns false and appends nothing if the proposals would exceed `maxUncommittedBytes`. A
 * proposal is always accepted if it is empty or if the log has no uncommitted data.
 */
export function appendEntries(
  raft: Raft,
  leader: LeaderState,
  proposals: readonly ProposedEntry[],
): boolean {
  const bytes = dataBytes(proposals)
  const { uncommittedBytes } = leader
  const fits = uncommittedBytes + bytes <= raft.options.maxUncommittedBytes
  if (uncommittedBytes > 0 && bytes > 0 && !fits) {
    raft.emit({
      type: 'proposalDropped',
      reason: 'uncommittedBytes',
      peer: raft.id,
      term: raft.term,
    })
    return false
  }
  leader.uncommittedBytes += bytes
  const first = raft.log.lastIndex + 1
  raft.log.append(
    proposals.map(({ type, data }, position) => ({
      index: first + position,
      term: raft.term,
      type,
      data,
    })),
  )
  sendAcceptance(raft, raft.id, raft.log.lastIndex)
  return true
}

/** Acknowledges to `to` that the log matches up to `index`, once the write completes. */
export function sendAcceptance(raft: Raft, to: PeerId, index: Index): void {
  // Avoid spreading `raft.envelope()`: on this hot path, the spread would cost more than the rest
  // of building the message.
  raft.send({
    type: 'appResp',
    from: raft.id,
    to,
    term: raft.term,
    index,
    reject: false,
    rejectHint: 0,
    logTerm: 0,
    commit: raft.log.committed,
  })
}

/**
 * Commits the highest index that a quorum has stored, provided that its entry is from this term.
 * Returns whether the commit index advanced.
 */
export function maybeCommit(raft: Raft): boolean {
  return raft.log.maybeCommit({ term: raft.term, index: raft.tracker.committedIndex() })
}

/** Reports whether an entry of this term, and hence every earlier entry, is committed. */
export function committedInTerm(raft: Raft): boolean {
  return raft.log.termOrZero(raft.log.committed) === raft.term
}

/** Sends every other member its missing entries, or at least the commit index. */
export function broadcastAppend(raft: Raft): void {
  for (const [id, progress] of raft.tracker.entries()) {
    if (id !== raft.id) sendAppend(raft, id, progress)
  }
}

/**
 * Sends new proposals to the other members. If there are many learners, they get the entries only
 * with the commit index that follows, which halves their messages. They cannot apply them sooner.
 */
export function broadcastProposals(raft: Raft): void {
  const skipsLearners = raft.tracker.membership.learners.size > EAGER_LEARNERS_MAX
  for (const [id, progress] of raft.tracker.entries()) {
    if (id !== raft.id && !(skipsLearners && progress.isLearner)) sendAppend(raft, id, progress)
  }
}

/** Sends entries, an empty append, or a snapshot, unless `to` is paused. */
export function sendAppend(raft: Raft, to: PeerId, progress: Progress): void {
  trySend(raft, to, { progress, evenIfEmpty: true })
}

/** Sends entries or a snapshot. Returns false if there is nothing to send or the window is full. */
export function maybeSendEntries(raft: Raft, to: PeerId, progress: Progress): boolean {
  return trySend(raft, to, { progress, evenIfEmpty: false })
}

function trySend(
  raft: Raft,
  to: PeerId,
  { progress, evenIfEmpty }: { readonly progress: Progress; readonly evenIfEmpty: boolean },
): boolean {
  if (progress.isPaused) return false
  const previous = progress.next - 1
  const logTerm = raft.log.term(previous)
  if (logTerm === 'compacted') return maybeSendSnapshot(raft, to, progress)
  const entries = logTerm === 'unavailable' ? logTerm : entriesToSend(raft, progress)
  if (entries === 'compacted') return maybeSendSnapshot(raft, to, progress)
  if (entries === 'unavailable' || logTerm === 'unavailable') {
    raft.emit({ type: 'entriesUnavailable', peer: to, next: progress.next })
    return false
  }
  if (entries.length === 0 && !evenIfEmpty) return false
  const commit = raft.log.committed
  const { id: from, term } = raft
  raft.send({ type: 'app', from, to, term, index: previous, logTerm, entries, commit })
  progress.sentEntries(entries.length, dataBytes(entries))
  progress.sentCommit(commit)
  return true
}

/**
 * Returns the next entries to send, or none while the in-flight window is full. An empty append is
 * still sent in that case, so that a follower whose messages were all lost can reject it and be
 * probed again (the `stuck-follower` bug family).
 */
function entriesToSend(raft: Raft, progress: Progress): ReturnType<typeof raft.log.entries> {
  if (progress.mode === 'replicate' && progress.inflights.full) return []
  return raft.log.entries(progress.next, raft.options.maxBytesPerMessage)
}

/** Sends the latest snapshot, provided that the member is recently active. */
function maybeSendSnapshot(raft: Raft, to: PeerId, progress: Progress): boolean {
  if (!progress.recentActive) {
    raft.emit({ type: 'snapshotNotSent', peer: to, reason: 'inactive' })
    return false
  }
  const snapshot = raft.log.snapshot()
  if (snapshot === 'unavailable') {
    raft.emit({ type: 'snapshotNotSent', peer: to, reason: 'unavailable' })
    return false
  }
  const { index, term } = snapshot.metadata
  assert(index > 0, 'a compacted log must have a snapshot')
  raft.emit({
    type: 'snapshotSent',
    peer: to,
    snapshot: { index, term },
    firstIndex: raft.log.firstIndex,
    commit: raft.log.committed,
    progress: progress.status(),
  })
  progress.becomeSnapshot(index)
  raft.emit({ type: 'replicationPaused', peer: to, progress: progress.status() })
  raft.send({ type: 'snap', ...raft.envelope(to), snapshot })
  return true
}

/** Sends a heartbeat carrying `round` (0 for none) to each other member that `include` accepts. */
export function broadcastHeartbeat(
  raft: Raft,
  round: number,
  include: (peer: PeerId, progress: Progress) => boolean,
): void {
  for (const [id, progress] of raft.tracker.entries()) {
    if (id === raft.id || !include(id, progress)) continue
    const commit = Math.min(progress.match, raft.log.committed)
    raft.send({ type: 'heartbeat', ...raft.envelope(id), commit, context: round })
    progress.sentCommit(commit)
  }
}
