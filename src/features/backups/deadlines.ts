/** Computes when a backup is due. */
import { parseCron } from '../../formats/cron.ts'
import type { BackupStatus } from '../../store/tables/backups.ts'

/** A backup may be late by one period of its schedule, within these limits. */
export const GRACE_MS_MIN = 10 * 60_000
const GRACE_MS_MAX = 6 * 3_600_000

/**
 * Returns the deadlines of the backup after the one at `lastMs`. The first backup is due
 * immediately, and so is one whose predecessor seems to be in the future because a clock was wrong.
 */
export function deadlines(
  expression: string,
  { lastMs, nowMs }: { readonly lastMs: number | undefined; readonly nowMs: number },
): Pick<BackupStatus, 'dueMs' | 'overdueMs'> {
  const next = parseCron({ expression, timezone: 'UTC' })
  // Only a release that did not know the label can have stored an invalid expression.
  if (typeof next === 'string') return { dueMs: nowMs, overdueMs: nowMs }
  const isKnown = lastMs !== undefined && lastMs <= nowMs + GRACE_MS_MIN
  const dueMs = isKnown ? next(lastMs) : nowMs
  const followingMs = next(dueMs)
  const periodMs = next(followingMs) - followingMs
  return { dueMs, overdueMs: dueMs + Math.min(GRACE_MS_MAX, Math.max(GRACE_MS_MIN, periodMs)) }
}
