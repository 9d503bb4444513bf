/**
 * A member whose disk is an old copy, restored from a backup or cloned, has forgotten what it
 * acknowledged, and perhaps whom it voted for. It cannot know that, but its leader can: a heartbeat
 * names the last committed entry for which the leader has this member's word. A member that lacks
 * it must not vote again, nor be fed anew as if it had only been slow.
 *
 * The opposite happens after `recoverCluster`: the leader lacks entries that this member has
 * committed. Raft would acknowledge the leader's entries in their place without storing them.
 */
import { RaftError } from '../../base/errors.ts'
import type { EntryId } from '../../core/log/entry.ts'
import type { AppendRequest, Message } from '../../core/message.ts'
import type { RaftCore } from '../../core/raft-core.ts'

type OwnLog = Pick<RaftCore, 'term' | 'lastIndex' | 'commitIndex' | 'termAt'>

/** Why this member must take no part any more, if `message` proves it. */
export function lossToldBy(message: Message, log: OwnLog): RaftError | undefined {
  const { term, lastIndex } = log
  if (message.term < term) return undefined
  if (message.type === 'app') return conflictIn(message, log)
  if (message.type !== 'heartbeat' || message.commit <= lastIndex) return undefined
  const facts = `it ends at entry ${lastIndex}, and this member has acknowledged ${message.commit}`
  const cause = 'its disk was restored from a backup, cloned, or lost writes'
  return new RaftError('STORAGE_CORRUPT', `raft log: ${facts}: ${cause}`)
}

function conflictIn(append: AppendRequest, log: OwnLog): RaftError | undefined {
  if (append.index > log.commitIndex) return undefined
  const conflicts = ({ index, term }: EntryId): boolean => {
    const own = index <= log.commitIndex ? log.termAt(index) : 0
    return own !== 0 && own !== term
  }
  const previous = { index: append.index, term: append.logTerm }
  const conflict = conflicts(previous) ? previous : append.entries.find(conflicts)
  if (conflict === undefined) return undefined
  const facts = `entry ${conflict.index} is committed here, and the leader has a different one`
  const cause = 'a new cluster was forced on a member that lacked it'
  return new RaftError('STORAGE_CORRUPT', `raft log: ${facts}: ${cause}`)
}
