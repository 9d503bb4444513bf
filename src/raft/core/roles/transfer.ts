/**
 * Leadership transfer: the leader stops accepting proposals, brings the target up to date, and
 * tells it to campaign immediately. The transfer is aborted after one election timeout, or longer
 * if the target is on a slow link (`peer-timing.ts`). Source: Ongaro §3.10, etcd-io/raft `raft.go`.
 */
import { NO_PEER, type PeerId } from '../log/entry.ts'
import type { Progress } from '../membership/progress.ts'
import type { LeaderState, Raft } from '../raft.ts'
import { sendAppend } from './replication.ts'

/** Starts a transfer to `to`, aborting any transfer to another member. */
export function startTransfer(
  raft: Raft,
  leader: LeaderState,
  target: { readonly to: PeerId; readonly progress: Progress },
): void {
  const { to, progress } = target
  const previous = leader.transferee
  if (progress.isLearner) return emitTransfer(raft, 'toLearner', to)
  if (previous === to) return emitTransfer(raft, 'repeated', to)
  if (previous !== NO_PEER) {
    leader.transferee = NO_PEER
    emitTransfer(raft, 'replaced', previous)
  }
  if (to === raft.id) return emitTransfer(raft, 'toSelf', to)
  emitTransfer(raft, 'started', to)
  // Give up the lease: voters ignore it when the target campaigns, however late the target's vote
  // request arrives.
  leader.reads.forfeitLease()
  raft.electionElapsed = 0
  leader.transferee = to
  leader.transferSince = raft.now
  if (progress.match < raft.log.lastIndex) {
    sendAppend(raft, to, progress)
    return undefined
  }
  sendTimeoutNow(raft, to)
  emitTransfer(raft, 'upToDate', to)
  return undefined
}

/** Completes the transfer if `from` is the target and has caught up. */
export function maybeFinishTransfer(raft: Raft, leader: LeaderState, from: PeerId): void {
  if (leader.transferee !== from) return
  if (raft.tracker.progress(from)?.match !== raft.log.lastIndex) return
  emitTransfer(raft, 'caughtUp', from)
  sendTimeoutNow(raft, from)
}

function sendTimeoutNow(raft: Raft, to: PeerId): void {
  raft.send({ type: 'timeoutNow', ...raft.envelope(to) })
}

type Phase = 'started' | 'repeated' | 'replaced' | 'toSelf' | 'toLearner' | 'upToDate' | 'caughtUp'

function emitTransfer(raft: Raft, phase: Phase, peer: PeerId): void {
  raft.emit({ type: 'transfer', phase, peer, term: raft.term })
}
