/** Follows the writes that a takeover has left on the other node, for as long as that matters. */
import type { PairReport } from '../../store/tables/tasks.ts'
import type { PairCopy, Rollback } from './interfaces.ts'

/** Returns undefined once the other node has turned out to hold no such writes, or no longer. */
export function followRollback(
  rollback: Rollback,
  copy: PairCopy,
  isNewCopy: boolean,
): Rollback | undefined {
  if (rollback.keptAs === undefined && !isNewCopy) return rollback
  const names = rollback.keptAs ?? copy.newlyKept ?? []
  const keptAs = names.filter((name) => copy.keptAs?.includes(name) ?? true)
  return keptAs.length === 0 ? undefined : { ...rollback, keptAs }
}

/** Describes a rollback to the leader, until the other node has returned. */
export function rollbackReport(rollback: Rollback): PairReport['rollback'] {
  const { fromMs: takenMs, untilMs, isCopyOld = false, keptAs } = rollback
  if (takenMs === undefined || keptAs !== undefined) return undefined
  return { takenMs, ageMs: Math.max(0, untilMs - takenMs), isCopyOld }
}
