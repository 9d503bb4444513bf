/**
 * Detects lost log entries. A member whose disk was cloned or restored from a backup has forgotten
 * entries that it acknowledged, and possibly its vote. The member cannot detect this by itself, but
 * each heartbeat carries the last committed index that the member has acknowledged to the leader. A
 * member that lacks that entry must not vote again, and must not catch up as if it were merely
 * slow.
 *
 * The opposite can happen after `recoverCluster`: the leader lacks entries that this member has
 * committed. Without this check, the member would acknowledge the leader's entries at those indexes
 * without storing them.
 */
import { RaftError } from '../../base/errors.ts'
import type { EntryId } from '../../core/log/entry.ts'
import type { AppendRequest, Message } from '../../core/message.ts'
import type { RaftCore } from '../../core/raft-core.ts'

type LocalLog = Pick<RaftCore, 'term' | 'lastIndex' | 'commitIndex' | 'termAt'>

/** Returns a fatal error if `message` proves that entries were lost. */
export function detectLostEntries(message: Message, log: LocalLog): RaftError | undefined {
  const { term, lastIndex } = log
  if (message.term < term) return undefined
  if (message.type === 'app') return detectConflict(message, log)
  if (message.type !== 'heartbeat' || message.commit <= lastIndex) return undefined
  const problem = `the last entry is ${lastIndex}, but this member acknowledged ${message.commit}`
  const cause = 'its disk was restored from a backup, cloned, or lost writes'
  return new RaftError('STORAGE_CORRUPT', `raft log: ${problem}: ${cause}`)
}

function detectConflict(append: AppendRequest, log: LocalLog): RaftError | undefined {
  if (append.index > log.commitIndex) return undefined
  const conflicts = ({ index, term }: EntryId): boolean => {
    const localTerm = index <= log.commitIndex ? log.termAt(index) : 0
    return localTerm !== 0 && localTerm !== term
  }
  const previous = { index: append.index, term: append.logTerm }
  const conflict = conflicts(previous) ? previous : append.entries.find(conflicts)
  if (conflict === undefined) return undefined
  const problem = `entry ${conflict.index} is committed here, and the leader has a different one`
  const cause = 'a new cluster was forced on a member that lacked it'
  return new RaftError('STORAGE_CORRUPT', `raft log: ${problem}: ${cause}`)
}
