/**
 * A leader stops sending to a member once it applies that member's removal, so the member would
 * never learn that the removal is committed. The leader therefore sends a final heartbeat with the
 * commit index. This notifies the member, provided that it has received the removal entry.
 */
import type { ConfChange, Index } from '../../core/log/entry.ts'
import type { HeartbeatRequest } from '../../core/message.ts'
import type { CoreStatus } from '../../core/status.ts'

/** Builds the final heartbeats for the members removed by `change`, the entry at `index`. */
export function removalNotices(
  { id, role, hard, progress }: CoreStatus,
  change: ConfChange,
  index: Index,
): readonly HeartbeatRequest[] {
  if (role !== 'leader') return []
  return change.changes.flatMap(({ type, peer }) => {
    const match = progress.get(peer)?.match
    if (type !== 'remove' || peer === id || match === undefined) return []
    const commit = Math.min(match, index)
    return [{ type: 'heartbeat', from: id, to: peer, term: hard.term, commit, context: 0 }]
  })
}
