/**
 * What this node's pairs know about their volumes (docs/internals/volumes.md#copies). They take
 * over without a leader, so the replica may still name another node or an older branch.
 */
import type { Backup } from '../store/tables/backups.ts'
import type { Task } from '../store/tables/tasks.ts'

export type PairVerdict =
  | { readonly type: 'wait'; readonly reason: string; readonly volumes: readonly string[] }
  /** The task belongs to a pair, and the `verified` volumes hold that pair's data. */
  | { readonly type: 'paired'; readonly verified: readonly string[] }

/** The caller of a check must hold the volumes exclusively. */
export interface PairGuard {
  /** Moves the oldest kept volumes of the backup's pair to its repository, until `bytes` fit. */
  reclaimForBackup(backup: Backup, bytes: number, signal: AbortSignal): Promise<void>
  /** Returns undefined if the replica alone decides whether the task may open the volumes. */
  beforeStart(task: Task, names: readonly string[]): Promise<PairVerdict | undefined>
  /**
   * Checks a volume for a user other than its pair, such as a backup. `obstacle` completes the
   * sentence "the node …". Returns undefined if no pair knows anything about the volume.
   */
  examine(name: string): Promise<{ readonly obstacle: string | undefined } | undefined>
}
