/** Statistics about one member, for display and metrics. */
import type { Index, Term } from '../../core/log/entry.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { Role } from '../../core/ready.ts'
import type { StoredSnapshot } from '../../storage/interfaces.ts'
import type { LogCache } from '../log/log-cache.ts'

export interface DriverStats {
  readonly role: Role
  readonly term: Term
  readonly firstIndex: Index
  readonly lastIndex: Index
  readonly commitIndex: Index
  readonly appliedIndex: Index
  readonly snapshotIndex: Index
  /** Bytes of entry data in the log. */
  readonly logBytes: number
  /** Number of proposals in the log whose outcome is not known yet. */
  readonly proposalsWaiting: number
}

interface StatsSources {
  readonly role: Role
  readonly core: Pick<RaftCore, 'term' | 'lastIndex' | 'commitIndex'>
  readonly cache: Pick<LogCache, 'firstIndex' | 'sizeBytes'>
  readonly appliedIndex: Index
  readonly snapshots: { readonly newest: StoredSnapshot | undefined }
  readonly proposals: { readonly waitingCount: number }
}

export function collectStats(sources: StatsSources): DriverStats {
  const { role, core, cache, appliedIndex, snapshots, proposals } = sources
  return {
    role,
    term: core.term,
    firstIndex: cache.firstIndex(),
    lastIndex: core.lastIndex,
    commitIndex: core.commitIndex,
    appliedIndex,
    snapshotIndex: snapshots.newest?.metadata.index ?? 0,
    logBytes: cache.sizeBytes,
    proposalsWaiting: proposals.waitingCount,
  }
}
