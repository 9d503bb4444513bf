/** Follows the writes that a takeover has left on the other node, for as long as that matters. */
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
