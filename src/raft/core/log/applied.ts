/**
 * Bookkeeping after the state machine has applied entries. Source: etcd-io/raft `raft.go`
 * (`appliedTo`).
 */
import type { Entry, Index, Snapshot } from './entry.ts'
import { propose } from '../roles/leader.ts'
import type { Raft } from '../raft.ts'
import { totalBytes } from './raft-log.ts'
import { dataBytes } from '../roles/replication.ts'

export function onEntriesApplied(raft: Raft, entries: readonly Entry[]): void {
  const last = entries.at(-1)
  if (last === undefined) return
  const bytes = totalBytes(entries, raft.options.entrySize)
  appliedTo(raft, last.index, bytes)
  const { leader } = raft
  if (leader !== undefined)
    leader.uncommittedBytes = Math.max(0, leader.uncommittedBytes - dataBytes(entries))
}

export function onSnapshotApplied(raft: Raft, snapshot: Snapshot): void {
  raft.log.unstable.stableSnapshotTo(snapshot.metadata.index)
  appliedTo(raft, snapshot.metadata.index, 0)
}

/**
 * Proposes leaving a joint configuration if `autoLeave` is set. The proposal is dropped during a
 * leadership transfer; it is then retried by the new leader, or by this one if the transfer fails.
 */
export function maybeLeaveJoint(raft: Raft): void {
  const { leader, tracker, log } = raft
  if (leader === undefined || !tracker.membership.autoLeave) return
  if (log.applied < leader.pendingConfIndex) return
  const conf = tracker.confState()
  const result = propose(raft, leader, [{ type: 'confChangeV2', data: new Uint8Array() }])
  raft.emit({ type: 'autoLeave', conf, proposed: result === 'ok' })
}

function appliedTo(raft: Raft, index: Index, bytes: number): void {
  raft.log.appliedTo(Math.max(index, raft.log.applied), bytes)
  maybeLeaveJoint(raft)
}
